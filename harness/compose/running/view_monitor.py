"""Ask the running project which views have become stale, and whether a client may have read through a stale view."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.agent.layers import DISK
from splitbrain.harness.compose.model.mounts import Storage
from splitbrain.harness.compose.model.views import View
from splitbrain.harness.compose.running.containers import ServiceContainers
from splitbrain.harness.compose.running.data import FILLED
from splitbrain.harness.compose.running.helpers import HelperDependencies
from splitbrain.harness.compose.running.viewers import Viewers
from splitbrain.harness.environments.base import Doubt, Node
from splitbrain.harness.environments.docker.resources import VOLUME
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.errors import EnvironmentFailure


@dataclass
class ViewMonitor:
    """The link between `Viewers` and the running project. It asks the agents and the engine."""

    viewers: Viewers
    storage: Storage
    dependencies: HelperDependencies
    call_agent: AgentCall
    containers: ServiceContainers

    async def create_directories(self, services: Collection[str]) -> None:
        """Create the subdirectories that these services mount. The engine would let only root write to them."""
        for view in self.viewers.live:
            if view.viewer in services and view.inside != Path():
                await self._run_script(view, 'umask 0 && mkdir -p "$0"')

    async def note_start(self, node: Node) -> None:
        if await self._ask_layer(node, "has_outdated_files"):  # from now on, those miss the node's writes
            self.viewers.note_outdated_files(node, await self._list_running())

    async def note_wipe(self, node: Node) -> None:
        self.viewers.note_wipe(node, await self._list_running())

    async def list_doubts(self, lasting: Collection[str]) -> list[Doubt]:
        """Return the doubts at the end of a run. The `lasting` services were running when the cluster had formed."""
        for node in self.dependencies.nodes:
            with suppress(EnvironmentFailure):  # a layer that has failed puts the whole run in doubt
                if await self._ask_layer(node, "has_viewer_written"):
                    self.viewers.note_writes(node, lasting)

        doubts = []
        for view, problem in self.viewers.stale.items():
            try:
                doubt = await self._assess(view, problem, lasting)
            except EnvironmentFailure:  # then nothing shows that it was harmless
                doubt = Doubt(problem, reaches_nodes=True)
            if doubt is not None:
                doubts.append(doubt)
        return doubts

    async def _assess(self, view: View, problem: str, lasting: Collection[str]) -> Doubt | None:
        """Return a doubt if what the viewer saw may have reached a client. A viewer may also keep it to itself."""
        if view.is_file and not await self._run_script(view, f'[ ! -e "$0" ] || find "$0" -newer {FILLED}'):
            return None  # the node has not written it, so it is rather a certificate or a setting
        nodes = self.dependencies.nodes
        of_nodes = await gather_all(map(self.dependencies.list_of_node, nodes))
        needed = {dependency.helper for of_node in of_nodes for dependency in of_node}
        if view.viewer in (*nodes, *needed):
            return Doubt(problem, reaches_nodes=True)

        if view.viewer == self.dependencies.client_service or self.viewers.can_pass_on_files(view.viewer):
            may_reach_clients = True
        elif view.viewer in await self._list_running():
            may_reach_clients = bool(await self.dependencies.list_neighbours(view.viewer))
        else:  # its network is gone, and with it the record of who has talked to it
            may_reach_clients = view.viewer in lasting
        return Doubt(problem, reaches_nodes=False) if may_reach_clients else None

    async def _ask_layer(self, node: Node, question: str) -> bool:
        """Return the answer of the node's disk layer; False if no other service mounts one."""
        if not self.viewers.describe_for_agent(node):
            return False
        return bool(await self.call_agent(node, "call_layer", layer=DISK, method=question, arguments={}))

    async def _run_script(self, view: View, script: str) -> str:
        """Return the output of a shell script beside the node. Its `$0` is the path that the view should show."""
        path = f"{VOLUME}/{view.node}/data/{view.locate(self.storage)}"
        return await self.containers.run_beside(view.node, ["sh", "-c", script, path], f"reach the data of {view.node}")

    async def _list_running(self) -> list[str]:
        states = await self.containers.inspect_started()
        return [name for name, state in states.items() if state.exit_code is None]
