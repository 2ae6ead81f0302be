"""Plan how a project starts on its nodes' saved data, without the harness. It is isolated just as in a run.

The nodes start together, as after a fault. The jobs that have formed the cluster or filled it do not run again.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Collection, Mapping, Sequence
from graphlib import TopologicalSorter
from ipaddress import IPv4Network
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.compose.model import network
from splitbrain.harness.compose.model.expansion import expand_replicas, name_replicas
from splitbrain.harness.compose.model.files import list_bind_sources, list_mounted, read_texts
from splitbrain.harness.compose.model.mounts import Storage, locate_in_source
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.startup import COMPLETED, needs_node
from splitbrain.harness.compose.system import ComposeSystem, list_jobs


class Site(NamedTuple):
    """Where the project starts. Each node has an address, a container that holds it, and a root for its data."""

    network: str
    subnet: IPv4Network
    addresses: Mapping[str, str]
    holders: Mapping[str, str]
    roots: Mapping[str, str]
    labels: Mapping[str, str]


class RestartPlan:
    """A plan of how a bug report restarts a Compose project.

    `images` maps each service in the file to the engine's description of its image.
    `separates` must be as in the run; see `Storage`.

    Bind mounts in `model` still name the team's paths, so the caller must replace the paths. Raises `UsageError`.
    """

    def __init__(self, system: ComposeSystem, site: Site, images: Mapping[str, Model], separates: bool) -> None:
        assert system.project is not None
        self._project = system.project
        self._system = system
        self._nodes = list(site.addresses)
        self.replicas = name_replicas(self._project.services, system.nodes, len(self._nodes))
        self.images = {name: images[service] for service, names in self.replicas.items() for name in names}
        self._original = expand_replicas(self._project.model, self.replicas)
        self._services: Mapping[str, Model] = self._original["services"]

        moved = network.move_to_network(self._original, site.network, site.subnet, site.addresses, site.holders)
        self.model = moved.model
        self.hosts = moved.hosts
        addresses = network.add_helper_addresses(self._original, site.subnet, site.addresses)
        self.renamed = network.map_addresses(self._original, site.subnet, addresses)
        self.storage = self._replace_mounts(site, separates)

        self._used = self._find_used_services()
        jobs = self._list_jobs()
        self.skipped = [job for job in jobs if not self._prepares_start(job)]
        self.init_jobs = [job for job in jobs if job not in self.skipped]
        for job in self.skipped:
            del self.model["services"][job]

    def _replace_mounts(self, site: Site, separates: bool) -> Storage:
        listed = [posixpath.normpath(path) for path in self._system.data]
        declared = {}
        for name, image in self.images.items():
            declared[name] = {posixpath.normpath(path) for path in image["Config"].get("Volumes") or ()}
            if name in self._nodes:
                declared[name].update(listed)
        copied = [Path(posixpath.normpath(self._project.file.parent / path)) for path in (".", *self._system.copied)]
        copy_root = f"/{site.network}"
        storage = Storage(self.model, site.roots, copy_root, declared, copied, site.labels, listed, separates=separates)
        storage.replace_mounts()
        mounts = [mount for service in self.model["services"].values() for mount in service["volumes"]]
        mounts += [mount for origins in storage.origins.values() for mount in origins.values()]
        for mount in mounts:
            mount["source"] = str(storage.find_original(mount) or mount["source"])
        return storage

    # -- which helpers start, and when

    def _find_used_services(self) -> set[str]:
        """Return the nodes, and the services that they name in their settings or files, even through others."""
        aliases = network.list_aliases(self._original)
        used = set(self._nodes)
        pending = list(self._nodes)
        while pending:
            words = self._list_words(self._services[pending.pop()])
            for name, service in self._services.items():
                if name not in used and words.intersection([*aliases[name], *network.list_addresses(service)]):
                    used.add(name)
                    pending.append(name)
        return used

    def _list_words(self, service: Model) -> set[str]:
        settings = [service.get(key) for key in ("entrypoint", "command", "environment")]
        # A mount of the whole project has the Compose file, which names every service.
        paths = [path for path in list_mounted(self._original, service) if not self._project.file.is_relative_to(path)]
        texts = [json.dumps(settings), *service["depends_on"], *(text for _, text in read_texts(paths))]
        return set(re.findall(r"[\w.-]+", " ".join(texts)))

    def _list_jobs(self) -> list[str]:
        jobs = {name for job in list_jobs(type(self._system)) for name in self.replicas[job]}
        if self._system.jobs is None:  # they are guessed, and one that the nodes name is rather a server
            jobs -= self._used
        return [name for name in self._services if name in jobs or self._is_awaited(name)]

    def _is_awaited(self, job: str) -> bool:
        needs = (service["depends_on"].get(job, {}) for service in self._services.values())
        return any(need.get("condition") == COMPLETED for need in needs)

    def _prepares_start(self, job: str) -> bool:
        """Return whether a job runs before the nodes. One that writes to no mount probably waits for them instead."""
        if self.follows_nodes(job):
            return False
        return self._is_awaited(job) or bool(self._list_writable(job) or self._services[job]["volumes_from"])

    def follows_nodes(self, helper: str) -> bool:
        return needs_node(helper, self._services, self._nodes)

    def list_helpers(self) -> list[str]:
        """Return the helpers that start, each after those on which it depends."""
        order = TopologicalSorter({name: service["depends_on"] for name, service in self._services.items()})
        return [name for name in order.static_order() if name not in (*self._nodes, *self.skipped)]

    def list_conditions(self, names: Collection[str]) -> list[tuple[str, str]]:
        """Return each service that these wait for, with its condition in `depends_on`."""
        conditions = set()
        for name in names:
            for other, need in self._services[name]["depends_on"].items():
                if other not in self.skipped and need.get("required", True):
                    conditions.add((other, need["condition"]))
        return sorted(conditions)

    def list_used_servers(self) -> list[str]:
        """Return the helpers that keep running, and that the nodes seem to use."""
        return [name for name in self.list_helpers() if name in self._used and name not in self.init_jobs]

    # -- data

    def _list_writable(self, name: str) -> Sequence[Model]:
        mounts = self.model["services"][name]["volumes"]
        return [mount for mount in mounts if mount["type"] != "tmpfs" and not mount.get("read_only")]

    def list_replaced_paths(self) -> set[Path]:
        """Return the team's directories for which volumes stand in. Their content is the team's own data."""
        before = {path for service in self._services.values() for path in list_bind_sources(service)}
        after = {path for service in self.model["services"].values() for path in list_bind_sources(service)}
        of_skipped = {path for job in self.skipped for path in list_bind_sources(self._services[job])}
        paths = set(map(Path, before - after - of_skipped))
        for origins in self.storage.origins.values():
            paths.update(mount["source"] / locate_in_source(mount, path) for path, mount in origins.items())
        return paths

    def find_unsaved_state(self) -> str | None:
        """Return a clause about data that may have survived the crash in the run, but is in no node's archive."""
        for node, saved in self.storage.data.items():
            if not saved:
                return f"{node} has no volume of its own, so its data was not saved"
            for path in self.storage.listed:
                if not any(Path(path).is_relative_to(target) for target in saved):
                    return f"the data of {node} in {path} was not saved"
        for helper in self.list_used_servers():
            has_volume = any(mount["type"] == "volume" for mount in self._list_writable(helper))
            if has_volume or self.images[helper]["Config"].get("Volumes"):
                return f"the data of the service {helper} was not saved"
        return None
