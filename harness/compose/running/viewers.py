"""Keep the views of the nodes' data live during a run, and account for the views that become stale.

A *viewer* is another service that mounts a node's data. The disk layer covers a node's volumes only inside that node's
containers, so a viewer starts through a launcher that mounts the layer for it (`agent.views`). As in a node,
set-user-ID programs such as `sudo` then gain no privileges. A job that finishes before the nodes start needs no
launcher, and works on the plain directory. Every other viewer starts after the jobs, once the layer covers the data.

A viewer keeps running when the node loses power. Its directories stay valid, but its open files do not. The layer
reports such files, and any writes of the viewer, so that their effects are not held against the system.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from splitbrain.harness.agent.layers import VIEWS
from splitbrain.harness.compose.model import views
from splitbrain.harness.compose.model.mounts import Storage
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.startup import COMPLETED, ServiceState, needs_node
from splitbrain.harness.compose.model.views import View
from splitbrain.harness.nodes.warnings import Warnings


class Viewers:
    """The viewers of one run. Creating it changes the storage's model. The nodes wait for the `filling_jobs`."""

    def __init__(self, storage: Storage, filling_jobs: Collection[str], has_layer: bool, warnings: Warnings) -> None:
        self._storage = storage
        self._has_layer = has_layer
        self._warnings = warnings
        self.live: list[View] = []
        self.stale: dict[View, str] = {}
        """The views that may not show what the node has written, each with a sentence about it."""

        services = storage.model["services"]
        self._init_jobs = _list_init_jobs(services, storage.roots, filling_jobs)
        self._servers = _list_needed(services, storage.roots) - storage.roots.keys()
        self._views = views.find_views(storage)
        self._earlier = _list_needed(services, {view.viewer for view in self._views} & self._init_jobs)
        """The services that must start before a job has prepared the data."""
        for view in self._views:
            self._connect(view)

    def _connect(self, view: View) -> None:
        is_copy = view.data_path in self._storage.origins.get(view.node, {})
        obstacle = views.find_obstacle(view, self._views)
        if view.viewer in self._init_jobs:
            if not is_copy and obstacle is None:  # a copy is made later, of what the job has written
                views.connect(self._storage, view)
            return

        is_early = view.viewer in self._earlier
        too_early = "it starts before a job that prepares the data; remove it from that job's `depends_on`"
        if is_early and is_copy:
            obstacle = too_early
        obstacle = obstacle or views.connect(self._storage, view)
        if is_early and self._has_layer:
            obstacle = too_early
        if obstacle is None:
            self.live.append(view)
        else:
            self._note_stale(view, obstacle)

    def _note_stale(self, view: View, reason: str) -> None:
        problem = f"in {view.target}, the service {view.viewer} may see wrong data, because {reason}"
        self.stale.setdefault(view, problem)
        self._warnings.add(
            f"service {view.viewer}", problem, "if the nodes or clients need it, test without disk faults"
        )

    # -- starting

    def list_viewed(self, viewer: str) -> list[str]:
        """Return the nodes whose data must be ready when the service starts."""
        if viewer in self._earlier:
            return []
        return list(dict.fromkeys(view.node for view in self.live if view.viewer == viewer))

    def find_wait(self, viewer: str, states: Mapping[str, ServiceState]) -> str | None:
        """Describe a job that has yet to prepare the data that the service mounts; None if there is none."""
        nodes = {viewer, *self.list_viewed(viewer)}
        jobs = {view.viewer for view in self._views if view.node in nodes} & self._init_jobs
        for job in sorted(jobs):
            if job not in states or states[job].exit_code is None:
                return f"{job} has not finished"
        return None

    def list_launchers(self, viewer: str) -> list[str]:
        """Return the programs that must precede the service's own."""
        return [f"{mount['target']}/launch" for mount in self.list_launcher_mounts(viewer)]

    def list_launcher_mounts(self, viewer: str) -> list[Model]:
        if not self._has_layer:
            return []
        mounts = []
        for node in self.list_viewed(viewer):
            source = f"{posixpath.dirname(self._storage.roots[node])}/{VIEWS}/{viewer}"
            mounts.append(views.describe_bind(source, f"/.splitbrain/{viewer}/{node}", is_read_only=True))
        return mounts

    def describe_for_agent(self, node: str) -> dict[str, list[tuple[str, str, bool]]]:
        """Return the argument of `FaultLayers.install_views`; nothing if the node needs no such call."""
        described: dict[str, list[tuple[str, str, bool]]] = {}
        for view in self.live:
            if self._has_layer and view.node == node:
                mount = str(view.locate(self._storage)), view.target, view.is_read_only
                described.setdefault(view.viewer, []).append(mount)
        return described

    # -- faults

    def note_outdated_files(self, node: str, running: Collection[str]) -> None:
        """Note that a viewer still has a file of the node open that it opened before a disk fault."""
        for view in self.live:
            if view.node == node and view.viewer in running:
                self._note_stale(view, f"a file of {node} was kept open across a disk fault; open it for each read")

    def note_writes(self, node: str, running: Collection[str]) -> None:
        """Note that one of these services may have written to the node's data, where faults hit it as it runs."""
        for view in self.live:
            if view.node == node and view.viewer in running and not view.is_read_only:
                self._note_stale(view, f"the faults of {node} also hit what it writes there; give it its own volume")

    def can_pass_on_files(self, viewer: str) -> bool:
        """Return whether the viewer can write to a mount that another service has, apart from the nodes' data."""
        mounts = self._storage.original_mounts
        targets = {view.target for view in self._views if view.viewer == viewer}
        others = mounts.keys() - {viewer} - self._init_jobs
        shared = {mount["source"] for name in others for mount in mounts[name] if mount["source"]}
        writable = [mount for mount in mounts[viewer] if not mount.get("read_only")]
        return any(mount["source"] in shared and mount["target"] not in targets for mount in writable)

    def note_wipe(self, node: str, running: Collection[str]) -> None:
        """Note that all directories inside the node's volumes are deleted, which ends the mounts of and on them."""
        of_node = [view for view in self.live if view.node == node and view.viewer in running]
        for view in of_node:
            targets = {Path(other.target) for other in of_node if other.viewer == view.viewer}
            is_nested = not targets.isdisjoint(Path(view.target).parents)
            if view.inside != Path() or is_nested:
                self._note_stale(view, f"a wipe of {node} deleted that directory; mount whole volumes, side by side")
        if not self._has_layer:  # then nothing shows who writes, but a server that the nodes need probably does
            self.note_writes(node, self._servers.intersection(running))


def _list_init_jobs(services: Mapping[str, Model], nodes: Collection[str], filling_jobs: Iterable[str]) -> set[str]:
    """Return the helpers that finish before the nodes start."""
    early_jobs = {job for job in filling_jobs if not needs_node(job, services, nodes)}
    waiting = {*nodes, *early_jobs}
    for name in waiting | _list_needed(services, waiting):
        for other, need in services[name].get("depends_on", {}).items():
            if need["condition"] == COMPLETED and not needs_node(other, services, nodes):
                early_jobs.add(other)
    return early_jobs


def _list_needed(services: Mapping[str, Model], names: Iterable[str]) -> set[str]:
    """Return the services on which these depend, even through others."""
    needed: set[str] = set()
    pending = list(names)
    while pending:
        added = set(services[pending.pop()].get("depends_on", ())) - needed
        needed |= added
        pending += added
    return needed
