"""The layers of a run's nodes, which inject disk, clock and link faults into programs that have no support for them.

The layers themselves are daemons beside each node; see `agent.layers`.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from random import Random

import msgspec
from msgspec.structs import asdict

from splitbrain.harness.agent.data_files import list_data_paths
from splitbrain.harness.agent.layers import CLOCK, DISK, LINK
from splitbrain.harness.environments.base import ClockSetting, DiskSetting, Environment, Node
from splitbrain.harness.environments.clock_modes import MONOTONIC, NO_CLOCK_READ
from splitbrain.harness.environments.points import CrashPoints, LayerCall
from splitbrain.harness.environments.real.proxies import NodeProxies
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.environments.stray_data import StrayDataSearch
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.safety.escape import short

_NOTHING_WRITTEN = "no node wrote anything under"
_ERROR_LINES = 3
"""How many of a node's last lines may give the error with which it exited."""


class NodeLayers:
    """The layers of an environment's nodes. `wanted` names the layers that the run needs, and that may be possible."""

    def __init__(
        self,
        environment: Environment,
        call_agent: AgentCall,
        wanted: Collection[str],
        clock: str,
        logs: Sequence[str],
        disk_random: Mapping[Node, Random],
    ) -> None:
        """`logs` are the adapter's. Faults spare those below `node.data`, since they are evidence about the node."""
        self.wanted = frozenset(wanted) - {LINK}  # the link layer changes neither how nodes start nor their files
        self.proxies = NodeProxies(environment, call_agent, is_wanted=LINK in wanted)
        self.points: CrashPoints | None = None
        self.obstacles: dict[str, str] = {}
        """Why each of the layers that cannot work here has been ruled out."""
        self._environment = environment
        self._call_agent = call_agent
        self._disk_random = disk_random
        self.spared = list_data_paths(logs)
        self._clock = MONOTONIC if clock == MONOTONIC else "wall"
        self._has_tried = False
        self._installed: frozenset[str] = frozenset()
        self._set_up: set[Node] = set()
        self._disks: dict[Node, DiskSetting] = {}
        self._nodes_with_errors: set[Node] = set()

    @property
    def has_disk(self) -> bool:
        return DISK in self._installed

    @property
    def has_clock(self) -> bool:
        return CLOCK in self._installed

    def rule_out(self, layer: str, reason: str) -> None:
        """Do without the layer. If the user has named its fault, the reason becomes an error."""
        self.wanted -= {layer}
        self.obstacles.setdefault(layer, reason)

    async def rule_out_impossible(self) -> None:
        """Keep only the wanted layers that work on all nodes."""
        nodes = self._environment.nodes
        layers = sorted(self.wanted)
        if self._has_tried or not layers:
            return
        self._has_tried = True
        replies = await gather_all(self._call_agent(node, "layer_obstacles", layers=layers) for node in nodes)
        for node, obstacles in zip(nodes, msgspec.convert(replies, list[dict[str, str]]), strict=True):
            for layer, reason in obstacles.items():
                self.rule_out(layer, f"{node}: {reason}")

    async def install(
        self,
        *,
        is_machine_shared: bool = False,
        is_for_image: bool = False,
        targets: Mapping[Node, Mapping[str, str]] | None = None,
        as_init: bool = False,
    ) -> None:
        """Install the wanted layers that work on all nodes; with `targets`, only on the nodes in that.

        See `FaultLayers.install` for the arguments.
        """
        await self.rule_out_impossible()
        if self.wanted:
            layout = {"is_machine_shared": is_machine_shared, "is_for_image": is_for_image, "as_init": as_init}
            arguments = {"has_disk": DISK in self.wanted, "clock": self._clock if CLOCK in self.wanted else None}
            await gather_all(
                self._call_agent(node, "install_layers", **arguments, **layout, targets=(targets or {}).get(node, {}))
                for node in targets or self._environment.nodes
            )
            self._installed = self.wanted
            self._connect_points()

    async def install_proxies(self, addresses: Mapping[str, str]) -> None:
        """Install the link layer, if it is wanted, for the helpers with these addresses. No node may be running."""
        await self.proxies.install(addresses)
        if self.proxies.is_installed:
            assert self._environment.helpers is not None
            self._environment.helpers.proxies = self.proxies
            self._connect_points()

    def _connect_points(self) -> None:
        calls: list[LayerCall] = []
        if self.has_disk:
            calls.append(lambda node, verb, arguments: self._call(node, DISK, verb, **arguments))
        if self.proxies.is_installed:
            calls.append(self.proxies.call)
        self.points = CrashPoints(calls, self._environment.point_names) if calls else None

    async def _call(self, node: Node, layer: str, verb: str, **arguments: object) -> object:
        return await self._call_agent(node, "call_layer", layer=layer, method=verb, arguments=arguments)

    async def set_clock(self, node: Node, setting: ClockSetting) -> None:
        await self._call(node, CLOCK, "set_clock", **asdict(setting))

    async def find_clock_limitation(self) -> str | None:
        """Describe a node whose clock was skewed, and whose timers the layer may have left wrong."""
        if not self.has_clock:
            return None
        for node in self._environment.nodes:
            for limitation in msgspec.convert(await self._call(node, CLOCK, "limitations"), list[str]):
                return f"a clock fault may have stalled {node}, because {short(limitation, 300)}"
        return None

    # -- disks

    async def sync_baseline(self) -> None:
        """Forget that the nodes have read their clocks. Unless the first start is tested, make their files durable."""
        if self.has_clock:
            await gather_all(self.set_clock(node, ClockSetting()) for node in self._environment.nodes)
        if self.has_disk and self._environment.first_start_watch is None:
            await gather_all(self._call_agent(node, "sync_baseline") for node in self._environment.nodes)
        if self.proxies.is_installed and self._environment.first_start_watch is None:
            await gather_all(self._call(node, LINK, "count_points", reset=True) for node in self._environment.nodes)

    async def prepare_first_start(self, node: Node, may_be_awaited: bool) -> None:
        """If the first start is tested, make the node's setup durable, and begin to watch the nodes.

        A node `may_be_awaited` by the setup of another node, and must then not be held until all nodes are set up.
        """
        if (watch := self._environment.first_start_watch) is None or (points := self.points) is None:
            return
        if self.has_disk:
            await self._call_agent(node, "sync_baseline")
        if node not in watch.nodes:
            return
        self._set_up.add(node)
        # All nodes create their files alike, so one node is enough. But often only one creates the tables in a helper.
        needs_every_node = self.proxies.is_installed
        if needs_every_node and not may_be_awaited:
            await points.watch(node, watch)
        elif self._set_up.issuperset(watch.nodes):
            await gather_all(points.watch(each, watch) for each in (watch.nodes if needs_every_node else [node]))

    async def note_kill(self, node: Node) -> None:
        """Tell the layers that can hold a node that processes of the node have been killed."""
        if self.has_disk:
            await self._call(node, DISK, "note_kill")
        if self.proxies.is_installed:
            await self._call(node, LINK, "note_kill")

    @asynccontextmanager
    async def maintenance(self, node: Node) -> AsyncIterator[None]:
        """Let the harness change the files of a node that is down: without crash points, and durably."""
        if not self.has_disk:
            yield
            return
        await self._call(node, DISK, "skip_points", is_skipping=True)
        try:
            yield
        finally:
            await self._call(node, DISK, "skip_points", is_skipping=False)
        await self._call(node, DISK, "sync_all")

    async def set_disk(self, node: Node, setting: DiskSetting) -> None:
        """End the disk's current fault, and begin that of the setting. See `FaultActions.set_disk`.

        A volatile disk loses power when it stops being volatile.
        """
        previous = self._disks.get(node, DiskSetting())
        if previous != DiskSetting() and not (previous.volatile and setting.volatile):
            await self._repair_disk(node, previous)
        if setting == DiskSetting():
            return
        if setting.volatile and not previous.volatile:
            await self._search.mark(node)
        self._disks[node] = setting  # first, because a fault that was applied only in part must be repaired as well
        if setting.causes_errors:
            self._nodes_with_errors.add(node)
        await self._set_faults(node, setting)
        if setting.corrupt:
            await self._damage(node, "corrupt")

    async def _repair_disk(self, node: Node, setting: DiskSetting) -> None:
        if setting.volatile:
            options = {"torn": setting.torn, "posix": setting.posix is True, "midway": setting.midway is True}
            await self._damage(node, "lose_power", **options)
            await self._search.watch(node)
        if node in self._nodes_with_errors:
            if setting.corrupt:
                await self._call(node, DISK, "repair")
            else:
                await self._call(node, DISK, "evict_dropped_pages", spared=self.spared)
            self._nodes_with_errors.remove(node)
        await self._set_faults(node, DiskSetting())
        self._disks[node] = DiskSetting()

    async def _set_faults(self, node: Node, setting: DiskSetting) -> None:
        faults = {"sync_delay_ms": setting.sync_delay_ms, "sync_error": setting.sync_error, "full": setting.full}
        errors = {"write_error": setting.write_error is True, "times": setting.times or None}
        await self._call(node, DISK, "set_faults", **faults, **errors)

    async def _damage(self, node: Node, verb: str, **arguments: object) -> None:
        arguments |= {"seed": self._disk_random[node].getrandbits(32), "spared": self.spared}
        await self._call_agent(node, "damage_disk", request=secrets.token_hex(8), method=verb, arguments=arguments)

    @property
    def _search(self) -> StrayDataSearch:
        assert self._environment.stray_data is not None
        return self._environment.stray_data

    async def describe_stray_data(self) -> str | None:
        """See `Machines.describe_stray_data`."""
        if not self.has_disk or (files := await self._search.find()) is None:
            return None
        return str(files) if await self._has_written() else f"{_NOTHING_WRITTEN} {files.home}; {files}"

    async def _has_written(self) -> bool:
        counts = await gather_all(self._call(node, DISK, "counts", flush=True) for node in self._environment.nodes)
        return any(count["writes"] for count in msgspec.convert(counts, list[dict[str, int]]))

    async def find_unused(self) -> Mapping[str, str]:
        """See `Machines.find_unused`."""
        unused = {}
        nodes = self._environment.nodes
        if self.has_clock and not any(await gather_all(self._call(node, CLOCK, "was_read") for node in nodes)):
            unused[CLOCK] = NO_CLOCK_READ
        if self.has_disk and not await self._has_written() and not await self._search.find():
            unused[DISK] = f"{_NOTHING_WRITTEN} {self._search.home}"
        return unused

    # -- failures of the layers

    async def find_failure(self, needs_disk: bool) -> str | None:
        """See `Machines.find_layer_failure`."""
        nodes = self._environment.nodes if self._installed or self.proxies.is_installed else ()
        try:
            replies = await gather_all(self._call_agent(node, "layer_problems") for node in nodes)
            for node, problems in zip(nodes, msgspec.convert(replies, list[list[str]]), strict=True):
                if problems:
                    return f"{node}: {short(problems[0], 300)}"
            if self._installed and (side_effect := await self._find_side_effect(nodes)):
                return side_effect
            if needs_disk and self._disks and (unused := (await self.find_unused()).get(DISK)):
                return f"{unused}: keep the system's data there, or leave out disk faults"
        except EnvironmentFailure as failure:
            return f"the fault layers could not be checked: {failure}"
        return None

    async def _find_side_effect(self, nodes: Sequence[Node]) -> str | None:
        """Describe a node that exited with an error that it would not get without the layers."""
        for node in nodes:
            for ending in await self._environment.unexpected_exits(node):
                for line in (*ending.last_lines[-_ERROR_LINES:], ending.panic.message if ending.panic else ""):
                    if re.search(r"(?i)interrupted system call|\bEINTR\b", line):
                        return (
                            f"{node} exited after a signal interrupted a call that the layers intercept: {short(line)}"
                        )
                    if self.has_disk and re.search(r"(?i)cross-device link|\bEXDEV\b", line):
                        return f"{node} exited because node.data is a separate mount; create files in it: {short(line)}"
        return None
