"""Show services the files in the user's read-only directories and volumes, but not what listens there.

A read-only mount does not keep a process from connecting to a socket or writing to a named pipe, and a search would
miss a socket that appears later. But the kernel finds a listener by its inode. So each such mount is replaced with a
*sealed* volume, which has the same files under other inodes: an overlay of the directory, which costs nothing, or a
copy where the engine cannot mount an overlay that shows everything.

The volumes have the labels of the run, and are removed with it.
"""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Literal, NamedTuple

from splitbrain.harness.agent.deadline import scale_to_load
from splitbrain.harness.agent.processes.exec_supervisor import CommandResult
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.running.calls import COPY_TIMEOUT_S, require_copied
from splitbrain.harness.environments.docker import containers, resources
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.whole_containers import ENGINE_DEADLINE_S
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.errors import UsageError

if TYPE_CHECKING:
    from docker import DockerClient

_CHECK_OVERLAY = """
! grep -q ' /original/' /proc/self/mounts &&
    [ "$(stat -c %z /original)" = "$(stat -c %z /sealed)" ] &&
    ls /sealed >/dev/null
"""
"""An overlay lacks the mounts below its directory. And if the engine translates the paths of bind mounts, as Docker
Desktop does, the overlay's path may be another directory, which then has another time of its last change.
"""


class Source(NamedTuple):
    """A directory of the user: a path for a bind mount, or the name of a volume."""

    kind: Literal["bind", "volume"]
    name: str


def find_source(mount: Model, volumes: Mapping[str, Model]) -> Source | None:
    """Return the directory that a mount shows, if that may hold a socket. `volumes` is the section of the model."""
    source: str = mount.get("source", "")
    if mount["type"] == "volume" and volumes.get(source, {}).get("external"):
        return Source("volume", str(volumes[source].get("name", source)))
    if mount["type"] == "bind" and os.path.isdir(source):
        is_sysfs = Path(source).resolve().is_relative_to("/sys")  # which cannot hold sockets
        return None if is_sysfs else Source("bind", source)
    return None


def list_sources(model: Model, copy_root: str) -> set[Source]:
    """Return the user's directories that are still mounted after `Storage` has replaced the writable mounts."""
    mounts = [mount for service in model["services"].values() for mount in service["volumes"]]
    originals = [mount for mount in mounts if not Path(mount["source"]).is_relative_to(copy_root)]
    return {source for mount in originals if (source := find_source(mount, model["volumes"]))}


def mount_sealed(model: Model, sealed: Mapping[Source, str]) -> Model:
    """Return the model with the sealed volumes in place of their sources."""

    def replace(mount: Model) -> Model:
        source = find_source(mount, model["volumes"])
        if source is None or source not in sealed:
            return mount
        options = {**mount.get("volume", {}), "nocopy": True}
        place = {"type": "volume", "source": sealed[source], "target": mount["target"]}
        return {**place, "read_only": True, "volume": options}

    services = {
        name: {**service, "volumes": [*map(replace, service["volumes"])]} for name, service in model["services"].items()
    }
    volumes = {name: {"name": name, "external": True} for name in sealed.values()}
    return {**model, "services": services, "volumes": {**model["volumes"], **volumes}}


async def seal_all(engine: DockerEngine, run: str, image: str, sources: Iterable[Source]) -> dict[Source, str]:
    """Return the name of a new sealed volume for each source. `image` must have a shell and coreutils.

    Raises `UsageError` and `EnvironmentFailure`.
    """

    async def seal(source: Source) -> tuple[Source, str]:
        def work(client: DockerClient) -> str:
            return _Sealer(client, run, image, source).seal()

        return source, await engine.call(f"mount {source.name}", work, COPY_TIMEOUT_S + ENGINE_DEADLINE_S, creates=True)

    return dict(await gather_all(map(seal, sources)))


class _Sealer(NamedTuple):
    """The calls of the engine that seal one source."""

    client: DockerClient
    run: str
    image: str
    source: Source

    def seal(self) -> str:
        """Return the name of the sealed volume. Raises `UsageError` and OSError."""
        from docker.errors import APIError

        directory = self._locate_source()
        spare = self._create_volume()
        if directory is not None:
            if Path(spare["Mountpoint"]).is_relative_to(directory):
                problem = f"a service mounts {self.source.name}, which holds the data of the Docker Engine"
                raise UsageError(f"{problem}; remove that, or give the service a profile to leave it out")
            # An overlay without a writable layer needs two layers, so the spare volume serves as an empty one.
            layers = ":".join(re.sub(r"[\\:,]", r"\\\g<0>", layer) for layer in (directory, spare["Mountpoint"]))
            with suppress(APIError):
                overlay = self._create_volume(type="overlay", device="overlay", o=f"lowerdir={layers}")
                if self._run_script(_CHECK_OVERLAY, overlay["Name"], is_read_only=True).status == 0:
                    return str(overlay["Name"])
        require_copied(self._run_script("cp -aT /original /sealed", spare["Name"], is_read_only=False))
        return str(spare["Name"])

    def _locate_source(self) -> str | None:
        """Return the source's path on the engine's machine; None for a volume that is mounted only while it is used."""
        from docker.errors import NotFound

        if self.source.kind == "bind":
            return os.path.realpath(self.source.name)
        try:
            volume = self.client.api.inspect_volume(self.source.name)
        except NotFound:
            raise UsageError(f"the external volume {self.source.name} does not exist: create it") from None
        return volume["Mountpoint"] if volume["Driver"] == "local" and not volume["Options"] else None

    def _create_volume(self, **options: str) -> Model:
        name = f"{self.run}-sealed-{secrets.token_hex(4)}"
        return dict(self.client.api.create_volume(name, driver_opts=options, labels=resources.run_labels(self.run)))

    def _run_script(self, script: str, volume: str, is_read_only: bool) -> CommandResult:
        """Run a script that has the source at /original, and the volume at /sealed."""
        from docker.types import Mount

        is_volume = self.source.kind == "volume"
        original = Mount("/original", self.source.name, self.source.kind, read_only=True, no_copy=is_volume)
        sealed = Mount("/sealed", volume, read_only=is_read_only, no_copy=True)
        labels = resources.run_labels(self.run)
        container = self.client.containers.create(
            self.image, ["sh", "-c", script], labels=labels, network_mode="none", mounts=[original, sealed]
        )
        try:
            return containers.run_to_completion(self.client, str(container.id), scale_to_load(COPY_TIMEOUT_S))
        finally:
            resources.remove_container(self.client, str(container.id))
