"""The nodes of a live cluster, as far as its members, its damaged nodes and its custom faults all need them."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager

from splitbrain.harness.agent.measurements import NO_ROLE, ProcessCounts
from splitbrain.harness.cluster.crash_gate import CrashGate
from splitbrain.harness.cluster.exits import ExitMonitor
from splitbrain.harness.cluster.leadership import Leadership
from splitbrain.harness.cluster.ledger import KILLED, PAUSED, SHUT_DOWN, UPGRADED, DisruptionLedger
from splitbrain.harness.cluster.load import LostTime
from splitbrain.harness.cluster.start_hooks import StartHooks
from splitbrain.harness.environments.base import (
    Capability,
    Deployment,
    Environment,
    Node,
    NodeObservation,
    Programs,
    Shutdown,
)
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.warnings import SHUTDOWN
from splitbrain.harness.systems.base import NodeStatus, System

_POLL_S = 0.1
_NO_LINK_LAYER = "the nodes have no link layer"

_MAX_TRAFFIC_SAMPLES = 4
"""Together they take longer than the default operation timeout, after which a blocked client sends again."""


class LiveNodes:
    """The nodes of an environment, and the system that runs on them.

    Nodes are stopped and started only through this class, so that the ledger has all of their downtime.
    """

    def __init__(self, environment: Environment, system: System) -> None:
        self.environment = environment
        self.system = system
        self.on_all = environment.on_all
        self.leadership = Leadership()
        self.exits = ExitMonitor(environment)
        self.lost_time = LostTime()
        self.served_ns: dict[Node, int] = {}
        """When the latest operation was invoked that a client of each node got an answer to."""
        self.ledger = DisruptionLedger(environment, self.exits, self.served_ns)
        self.list_unreachable: Callable[[], Collection[Node]] = tuple
        """Returns the nodes to which a fault drops packets. Those of the harness must not count as its evidence."""
        self.crash_gate = CrashGate(environment)
        self.start_hooks = StartHooks(environment, system, self.exits)
        self._shut_down: set[Node] = set()
        """The nodes that were told to stop gracefully, and have not been started since."""
        self._paused: dict[Node, str] = {}
        """The role that was told to pause at each node, or `NO_ROLE`."""
        self._kill_counts = Counter[Node]()
        """How often a crash has hit each node during an action in the background."""
        self._starting: list[Node] = []
        self._interrupted: Collection[Node] = ()
        self._counts_after_setup: Mapping[Node, Mapping[str, ProcessCounts]] = {}
        self._is_quiet = False

    @property
    def programs(self) -> Programs:
        """The environment, if its nodes are programs. Raises `EnvironmentFailure` otherwise."""
        if not isinstance(self.environment, Programs):
            raise EnvironmentFailure(f"the nodes of {self.environment.name} have no processes or files")
        return self.environment

    @property
    def has_status(self) -> bool:
        """Whether the system itself says when a node is ready. Otherwise an open port, or a health check, has to do."""
        system = type(self.system)
        is_told = self.system.client_process_pool is not None and self.system.has_leader
        return is_told or system.status is not System.status or system.ask_status is not System.ask_status

    # -- stopping and starting

    async def setup(self) -> None:
        """Create the nodes, and start them for the first time. The ledger must account for every later start."""
        if isinstance(self.environment, Deployment):
            # Its setup waits for the health of a node on which another depends, and that may take the hook.
            self.start_hooks.begin()
            await self.environment.setup()
        else:
            await self.environment.setup()
            self.start_hooks.begin()
        self._counts_after_setup = await self._count_processes()

    async def start(self, node: Node) -> None:
        """Start those of the node's processes that are not running."""
        while node in self._interrupted:
            await self.environment.sleep(_POLL_S)
        self._shut_down.discard(node)
        self._starting.append(node)
        try:
            await self._start_and_record(node)
        finally:
            self._starting.remove(node)

    async def start_after_crash(self, node: Node) -> None:
        """Start the node, unless the crash has interrupted an action that was stopping it, and will start it."""
        if not (self.crash_gate.is_closed and node in self._shut_down):
            await self.start(node)

    async def _start_and_record(self, node: Node) -> None:
        environment = self.environment
        stopped = {role for role, down in self.ledger.find_downtime(node).items() if down.cause != PAUSED}
        self._paused.pop(node, None)
        self.ledger.note_up(node)
        if NO_ROLE in stopped:
            await environment.start(node)
            return

        # A process may exit at any moment, so only its supervisor can tell whether there was anything to start.
        before = await environment.count_processes(node)
        await environment.start(node)
        after = await environment.count_processes(node)
        for role, counts in after.items():
            if role not in stopped and counts.starts > before.get(role, ProcessCounts()).starts:
                self.ledger.note_restart_after_exit(node, role)

    async def kill(self, node: Node, cause: str = KILLED, role: str = NO_ROLE) -> bool:
        """Kill the node, or one of its roles. Return whether it was running."""
        if self.crash_gate.is_closed:
            self._kill_counts[node] += 1
        if role == NO_ROLE:
            was_running = await self.environment.kill(node)
        else:
            was_running = await self.programs.kill_role(node, role)
        self.ledger.note_down(node, cause, role, has_ended_process=was_running)
        return was_running

    async def stop(self, node: Node, timeout_s: float, cause: str = SHUT_DOWN) -> Shutdown:
        self._shut_down.add(node)
        kills_before = self._kill_counts[node]
        outcome = await self.environment.stop(node, timeout_s)
        self.ledger.note_down(node, cause, has_ended_process=outcome.was_running)
        if self._kill_counts[node] > kills_before:  # a crash has cut the shutdown short, and not its timeout
            return Shutdown(was_running=True, was_killed=False)
        if outcome.was_killed:
            warning = f"{node} did not exit within {timeout_s:g} s of SIGTERM, and was killed"
            advice = f"look for the cause in {node}/node.log"
            if cause == SHUT_DOWN:
                advice += ", or raise the limit, as in shutdown:timeout=30s"
            self.environment.warnings.add(SHUTDOWN, warning, advice, may_be_damage=True)
        return outcome

    async def upgrade(self, node: Node) -> str | None:
        """Restart the node gracefully with the new version, and describe that. Return None if it has it already."""
        if (await self.observe_node(node)).is_upgraded:
            return None
        await self.stop(node, self.programs.upgrade_timeout_s, UPGRADED)
        async with self.crash_gate.enter():
            await self.programs.upgrade(node)
            await self.start(node)
        return self.programs.describe_version(node)

    async def pause(self, node: Node, role: str = NO_ROLE) -> bool:
        """Threads stop some time after the signal, so the downtime begins only when `observe_node` sees that."""
        self._paused[node] = role
        if role == NO_ROLE:
            return await self.environment.pause(node)
        return await self.programs.pause_role(node, role)

    async def resume(self, node: Node) -> None:
        self._paused.pop(node, None)
        self.ledger.note_up(node, PAUSED)
        await self.environment.resume(node)

    @asynccontextmanager
    async def interrupt(self, nodes: Sequence[Node]) -> AsyncIterator[None]:
        """Keep the nodes down during the block. Then each runs, is paused or stays down, as it did before."""
        self._interrupted = nodes
        try:
            while any(node in self._starting for node in nodes):
                await self.environment.sleep(_POLL_S)
            samples = await self.on_all(nodes, self.environment.sample_process)
            running = [node for node in nodes if samples[node].is_running]
            await self.on_all(running, self.kill)
            yield
        finally:
            self._interrupted = ()
        await self.on_all(running, self._restore)

    async def _restore(self, node: Node) -> None:
        """Start an interrupted node, and repeat what active faults have done to its processes."""
        paused_role = self._paused.get(node)
        downtime = self.ledger.find_downtime(node)
        await self.start(node)
        for role, down in downtime.items():
            if role != NO_ROLE and down.cause != PAUSED:
                await self.kill(node, down.cause, role)
        if paused_role is not None:
            await self.pause(node, paused_role)

    async def find_unrecorded(self) -> str | None:
        """Describe starts or stops that the harness has caused, but that the ledger lacks; None if there are none."""
        for node, roles in (await self._count_processes()).items():
            for role, seen in roles.items():
                initial = self._counts_after_setup[node].get(role, ProcessCounts())
                recorded = initial.add(*self.ledger.count_processes(node, role))
                if seen.starts > recorded.starts or seen.stops > recorded.stops:
                    action = "stopped" if seen.stops > recorded.stops else "started"
                    return f"splitbrain {action} {node} without recording its downtime; please report this bug"
        return None

    async def _count_processes(self) -> dict[Node, Mapping[str, ProcessCounts]]:
        return {node: await self.environment.count_processes(node) for node in self.environment.nodes}

    # -- observing

    async def observe_node(self, node: Node) -> NodeObservation:
        observation = await self.environment.observe(node)
        role = self._paused.get(node)
        if role is not None and observation.roles.get(role, observation).paused:
            self.ledger.note_down(node, PAUSED, role)
        return observation

    async def describe_missing_points(self, at_requests: bool = False) -> str | None:
        """Return why the nodes cannot be held at file operations, or at requests; None if they can."""
        environment = self.environment
        has_proxies = environment.helpers is not None and environment.helpers.proxies is not None
        if at_requests:
            return None if has_proxies else (await environment.find_obstacles()).get(Capability.LINK, _NO_LINK_LAYER)
        if environment.points is not None and not has_proxies:
            return None
        default = None if has_proxies else "the nodes have no disk layer"
        return (await environment.find_obstacles()).get(Capability.DISK, default)

    async def is_any_running(self, nodes: Collection[Node]) -> bool:
        return any((await self.environment.on_all(sorted(nodes), self.environment.is_running)).values())

    async def find_nodes_with_clients(self) -> frozenset[Node]:
        """Return the nodes that clients are using; all nodes if clients send too little to tell.

        Requests for a status wait meanwhile, since their packets look like those of a client.
        """
        self._is_quiet = True
        try:
            for _ in range(_MAX_TRAFFIC_SAMPLES):
                if nodes := await self.environment.find_nodes_with_clients():
                    return nodes
            return frozenset(self.environment.nodes)
        finally:
            self._is_quiet = False

    async def statuses(self, nodes: Sequence[Node] | None = None) -> dict[Node, NodeStatus]:
        """Return the status of each node that answers, out of `nodes` or of all. They are asked concurrently.

        A node is not asked until `after_start` has succeeded for its process.
        """

        async def ask(node: Node) -> NodeStatus | None:
            if not await self.start_hooks.has_succeeded(node):
                return None
            connections = self.environment.admin_connections
            system = self.system
            return await connections.call_adapter(system.ask_status, connections, node, system.status_timeout_s)

        while self._is_quiet:
            await self.environment.sleep(_POLL_S)
        answers = await self.environment.on_all(self.environment.nodes if nodes is None else nodes, ask)
        statuses = {node: status for node, status in answers.items() if isinstance(status, NodeStatus)}
        self.leadership.observe(statuses)
        return statuses
