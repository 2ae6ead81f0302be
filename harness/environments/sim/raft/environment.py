"""The `sim` environment for the built-in Raft, whose nodes are objects in this process.

The harness's own connections to the nodes bypass the simulated network.

A recorded schedule reproduces its run only if observing the run does not change it. So an admin request arrives
instantly, and neither the request nor its reply consumes random numbers.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import Random

import msgspec

from splitbrain.harness.agent.measurements import NO_ROLE, DiskCounts, ProcessCounts, ProcessExit, Slowdown
from splitbrain.harness.environments.base import Capability, ClockSetting, DiskSetting, Node, NodeObservation, Shutdown
from splitbrain.harness.environments.sim.base import SimulatedEnvironment
from splitbrain.harness.environments.sim.loop import Loop, SimFuture, SimRuntime, Timeout
from splitbrain.harness.environments.sim.network import SimNetwork
from splitbrain.harness.environments.sim.raft.recorder import RecordedServer, note_drop
from splitbrain.harness.environments.sim.raft.server import TICK_NS, ReplyCallback, SimServer
from splitbrain.harness.environments.sim.recording import Recording
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.location import SHUTDOWN_TIMEOUT_S, next_member_name
from splitbrain.harness.nodes.policy import IN_PROCESS
from splitbrain.harness.nodes.runtime import CallFailed, ConnectFailed, Connection, Connections
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.builtin.raft import Raft
from splitbrain.harness.systems.builtin.raft_tuning import SEGMENT_SIZES, SIMULATED_DEFAULTS
from splitbrain.raft_impl.mutants import UnknownMutantError, find
from splitbrain.raft_impl.node import NodeConfig
from splitbrain.raft_impl.trace import TraceRecord

_NS_PER_MS = 1_000_000

_BATCH_SIZE = 256


class AdminConnections(SimRuntime, Connections):
    """Connections for status requests and administrative commands."""

    def __init__(self, loop: Loop, network: SimNetwork, servers: Mapping[Node, SimServer]) -> None:
        super().__init__(loop)
        self.nodes = tuple(servers)
        self._network = network
        self._servers = servers

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        if not self._servers[node].is_running:
            raise ConnectFailed(f"{node}: connection refused")
        return _AdminConnection(self._loop, self._network, self._servers[node])


class _AdminConnection:
    """A direct connection to a node. A call to a node that is down, paused or cut off fails without waiting."""

    def __init__(self, loop: Loop, network: SimNetwork, server: SimServer) -> None:
        self._loop = loop
        self._network = network
        self._server = server

    async def call(self, frame: bytes, timeout_s: float) -> bytes:
        """Pass a request directly to the server, without network delay, and return the reply. Raises `CallFailed`."""
        server = self._server
        outcome = SimFuture()
        if not server.is_running or server.paused or self._network.is_cut_from_clients(server.name):
            raise CallFailed(f"{server.name}: no answer")
        server.handle(frame, outcome.offer)
        if not outcome.done():
            self._loop.after(int(timeout_s * 1e9), outcome.offer, None)
        reply = await outcome
        if reply is None:
            raise CallFailed(f"{server.name}: no answer")
        assert isinstance(reply, bytes)
        return reply

    def close(self) -> None:
        """Do nothing: nothing was opened."""


class SimEnvironment(SimulatedEnvironment):
    """An environment of simulated Raft nodes.

    `seed` determines everything that happens; traces go to `directory/<node>/trace.jsonl`.

    With `sound_disks`, disk faults cannot be injected.
    """

    has_processes = False
    policy = IN_PROCESS
    capabilities = frozenset(Capability) - {
        Capability.LINK,
        Capability.MEMORY,
        Capability.CPU_QUOTA,
        Capability.CUSTOM,
        Capability.DATA,
        Capability.LOGS,
        Capability.UPGRADE,
    }

    def __init__(
        self,
        nodes: tuple[Node, ...],
        say: Callable[[str], None],
        system: System,
        seed: int,
        directory: Path,
        sound_disks: bool = False,
    ) -> None:
        assert isinstance(system, Raft), "only the built-in Raft has simulated nodes"
        super().__init__(nodes, say, seed)
        self._system = system
        self._directory = directory
        self._sound_disks = sound_disks
        self.servers: dict[Node, SimServer] = {}
        self._traces: list[SimTraceFile] = []
        self._next_connection = 0
        self._contacted: set[Node] = set()
        self._subscribers: dict[str, Callable[[Node, str, int], None]] = {}
        self._recording: Recording | None = None

    @classmethod
    def why_unavailable(cls) -> str | None:
        return None

    def record(self, times_ns: Iterable[int]) -> Recording:
        """See `SimulatedEnvironment.record`. The recording also has the nodes' states at each of the times."""
        self._recording = Recording(self._loop, times_ns)
        self.network.on_drop = note_drop
        return self._recording

    # -- machines and faults

    async def setup(self) -> None:
        """Create, connect and start the servers. Raises `UsageError` for an unknown mutant."""
        if self._system.mutant is not None:
            try:
                find(self._system.mutant)
            except UnknownMutantError as error:
                raise UsageError(str(error)) from error
        for node in self.nodes:
            self.servers[node] = self._create_server(node)
        for server in self.servers.values():
            server.connect_peers(self.servers.values())
        for server in self.servers.values():
            server.start()

    def _create_server(self, node: Node) -> SimServer:
        """Return an unstarted server whose trace events go to a new trace file and to the subscriber of `follow`."""
        trace = SimTraceFile(self._directory / node / "trace.jsonl", self._digest.add)
        self._traces.append(trace)

        def add(record: TraceRecord) -> None:
            trace.add(record)
            if record.kind in self._subscribers:
                self._subscribers[record.kind](node, record.kind, self._loop.now_ns)

        config = self._node_config(node, self.nodes)
        create = SimServer if self._recording is None else partial(RecordedServer, self._recording)
        return create(config, self._loop, self.network, self._seed, add, self._sound_disks)

    def _node_config(self, member: str, founders: tuple[Node, ...]) -> NodeConfig:
        """Return a member's Raft configuration: the defaults and a seeded segment size, overridden by the tuning."""
        random_settings = {"segment_bytes": Random(f"{self._seed}/segments/{member}").choice(SEGMENT_SIZES)}
        return NodeConfig(
            member,
            founders,
            election_ticks=self._system.election_ms * _NS_PER_MS // TICK_NS,
            heartbeat_ticks=self._system.heartbeat_ms * _NS_PER_MS // TICK_NS,
            mutant=self._system.mutant,
            **{**SIMULATED_DEFAULTS, **random_settings, **self._system.tuning},  # type: ignore[arg-type]  # checked when the option was parsed
        )

    async def teardown(self) -> bool:
        if self._recording is not None:
            self._recording.close()
        for server in self.servers.values():
            server.kill()
        for trace in self._traces:
            with suppress(EnvironmentFailure, OSError):  # reported when the write failed
                trace.close()
        return True

    async def start(self, node: Node) -> None:
        self.servers[node].start()

    async def stop(self, node: Node, timeout_s: float = SHUTDOWN_TIMEOUT_S) -> Shutdown:
        was_running = self.servers[node].is_running
        self.servers[node].stop()
        return Shutdown(was_running)

    async def kill(self, node: Node) -> bool:
        was_running = self.servers[node].is_running
        self.servers[node].kill()
        return was_running

    async def pause(self, node: Node) -> bool:
        self.servers[node].pause()
        return self.servers[node].is_running

    async def resume(self, node: Node) -> None:
        self.servers[node].resume()

    async def slow(self, node: Node, share: float) -> None:
        self.servers[node].slow(share)

    async def redeliver_packets(self, node: Node, within_s: float) -> bool:
        return self.servers[node].redeliver_packets(int(within_s * 1e9))

    async def set_clock(self, node: Node, setting: ClockSetting) -> None:
        self.servers[node].set_clock(setting)

    async def set_disk(self, node: Node, setting: DiskSetting) -> None:
        self.servers[node].disk.set(setting)

    async def wipe(self, node: Node) -> None:
        server = self.servers[node]
        server.replace(self._node_config(next_member_name(server.member), ()))
        for peer in self.servers.values():
            peer.connect_peers(self.servers.values())

    def member(self, node: Node) -> tuple[str, str]:
        """Return the name of the node's current member, such as `n3/2`, and an empty address, as none is simulated."""
        return self.servers[node].member, ""

    # -- evidence

    async def observe(self, node: Node) -> NodeObservation:
        server = self.servers[node]
        disk = self.servers[node].disk.evidence
        counts = DiskCounts(disk.delayed, disk.failed, disk.refused, disk.held, disk.misread, stalled=disk.stalled)
        observation = NodeObservation(
            pid=server.boot if server.is_running else None,
            paused=server.paused,
            measured=(Slowdown(server.stopped_share), counts),
            member=server.member,
        )
        return self._add_network_evidence(node, observation)

    def follow(self, kinds: Collection[str], notify: Callable[[Node, str, int], None]) -> None:
        self._subscribers = dict.fromkeys(kinds, notify)

    async def unexpected_exits(self, node: Node) -> list[ProcessExit]:
        return self.servers[node].unexpected_exits

    async def count_processes(self, node: Node) -> dict[str, ProcessCounts]:
        server = self.servers[node]
        return {NO_ROLE: ProcessCounts(server.boot, server.stop_count)}

    async def last_log_line(self, node: Node) -> str | None:
        return self.servers[node].error

    async def fetch(self, directory: Path) -> None:
        """Flush the traces, and copy them to `directory` unless they are there already. There are no logs."""
        for trace in self._traces:
            with suppress(EnvironmentFailure):
                trace.flush()
        if directory.resolve() != self._directory.resolve():
            for node in self.servers:
                copy = directory / node / "trace.jsonl"
                copy.parent.mkdir(parents=True, exist_ok=True)
                copy.write_bytes((self._directory / node / "trace.jsonl").read_bytes())

    # -- clients

    @property
    def admin_connections(self) -> AdminConnections:
        return AdminConnections(self._loop, self.network, self.servers)

    async def find_nodes_with_clients(self) -> frozenset[Node]:
        return frozenset(self._contacted)

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        outcome = SimFuture()
        server = self.servers[node]
        self._contacted.add(node)
        # The kernel accepts connections even while the process is stopped.
        self.network.send_to_node(
            node, lambda _: outcome.offer(None if server.is_running else "connection refused"), None
        )
        self._loop.after(int(timeout_s * 1e9), outcome.offer, "timed out")
        if (refusal := await outcome) is not None:
            raise ConnectFailed(f"{node}: {refusal}")
        self._next_connection += 1
        return SimConnection(self._loop, self.network, server, f"client {self._next_connection}")


class SimConnection:
    """One client's connection to a simulated server."""

    def __init__(self, loop: Loop, network: SimNetwork, server: SimServer, name: str) -> None:
        self._network = network
        self._server = server
        self._name = name
        self._boot = server.boot
        self._timeout = Timeout(loop)
        self._closed = False

    async def call(self, frame: bytes, timeout_s: float) -> bytes:
        """Send a request over the simulated network, and return the reply. A failure closes the connection."""
        if self._closed:
            raise CallFailed(f"{self._server.name}: connection closed")
        # The first of these wins: the reply (bytes), the loss of the connection (None), or the timeout (a string).
        outcome = SimFuture()
        answer_to_client = partial(self._network.send_to_client, self._server.name, outcome.offer)
        self._network.send_to_node(self._server.name, self._arrive, (frame, answer_to_client))
        self._timeout.arm(outcome, timeout_s)
        answer = await outcome
        if not isinstance(answer, bytes):
            self._closed = True
            raise CallFailed(f"{self._server.name}: {answer or 'connection lost'}")
        return answer

    def _arrive(self, request: tuple[bytes, ReplyCallback]) -> None:
        """Pass an arriving request to the server, or report a lost connection if it has restarted since connecting."""
        frame, answer = request
        if self._server.boot == self._boot:
            self._server.request(self._name, frame, answer)
        else:
            # The server has restarted since, and resets a connection that it does not know.
            answer(None)

    def close(self) -> None:
        self._closed = True


class SimTraceFile:
    """A trace file that writes a node's records in batches, which takes a third less time than one by one."""

    def __init__(self, path: Path, digest: Callable[[bytes], None]) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self._path = path
        self._file = path.open("wb")
        self._digest = digest
        self._encode_lines = msgspec.json.Encoder().encode_lines
        self._records: list[TraceRecord] = []

    def add(self, record: TraceRecord) -> None:
        """Add a record. Raises EnvironmentFailure if the file cannot be written."""
        self._records.append(record)
        if len(self._records) >= _BATCH_SIZE:
            self.flush()

    def flush(self) -> None:
        """Write all records added so far."""
        if not self._records:
            return  # the file may be closed already
        lines = self._encode_lines(self._records)
        self._records.clear()
        self._digest(lines)
        try:
            self._file.write(lines)
            self._file.flush()
        except OSError as error:
            raise EnvironmentFailure(f"{self._path} cannot be written: {error.strerror}") from error

    def close(self) -> None:
        """Write what is left, and close the file."""
        try:
            self.flush()
        finally:
            self._file.close()
