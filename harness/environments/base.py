"""Contracts of an environment: where the nodes of a test run, and how they are broken.

    Runtime       time and tasks            the driver, and whatever waits
    Connections   requests to nodes         clients
    FaultActions  breaking and repairing    faults
    Machines      setup, teardown, logs     the runner

The last three include the runtime, because nobody talks to a node without waiting for it. Code takes the smallest
contract that it needs; only the runner, which hands them on, takes an `Environment`.

Driver, clients and faults are plain coroutines that wait only on what a `Runtime` hands out. So the same code runs on
asyncio against real nodes and on virtual time against simulated ones, as httpcore does it in `_backends/base.py`.

The suite in tests/conformance runs on every implementation.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar, Protocol, TypeVar

import msgspec

from splitbrain.harness.agent.measurements import Ending, Listener, Measurement
from splitbrain.harness.agent.traffic_shaping import Traffic
from splitbrain.harness.environments.digest import Digest
from splitbrain.harness.environments.fault_settings import Capability as Capability
from splitbrain.harness.environments.fault_settings import ClockSetting as ClockSetting
from splitbrain.harness.environments.fault_settings import DiskSetting as DiskSetting
from splitbrain.harness.environments.fault_settings import PacketFilter as PacketFilter
from splitbrain.harness.environments.location import NodeLocation
from splitbrain.harness.errors import EnvironmentFailure

Node = str

Pair = tuple[Node, Node]
"""A direction of the network: (source, destination)."""

Grudge = Mapping[Node, frozenset[Node]]
"""Whose packets each node drops: destination -> sources (Jepsen's grudge)."""

K = TypeVar("K")
T = TypeVar("T")
M = TypeVar("M", bound=Measurement)
T_contra = TypeVar("T_contra", contravariant=True)


class NodeObservation(msgspec.Struct, frozen=True):
    """What can be seen of a node from outside, without asking its service."""

    pid: int | None = None
    """None if the process is not running. In the simulator, the number of its starts."""
    paused: bool = False
    """Whether all of its processes are stopped, and all that listen on its port (`PortUse`)."""
    caught: Mapping[PacketFilter, int] = {}
    """The packet filters in force, each with the number of packets that it has dropped or queued, without probes."""
    probes: int = 0
    """How many probes (`FaultActions.heard`) a partition has dropped here."""
    measured: tuple[Measurement, ...] = ()
    """Evidence that only one kind of fault looks for."""
    member: str = ""
    """The name of the member that the node has data for."""

    def get(self, kind: type[M]) -> M:
        """Return the measurement of that kind; its default value if none was taken."""
        return next((found for found in self.measured if isinstance(found, kind)), kind())


class ConnectFailed(Exception):  # noqa: N818
    """No connection was made, so nothing was sent: the operation certainly did not happen."""


class CallFailed(Exception):  # noqa: N818
    """The request may have been delivered, but no reply came: the operation may have happened."""


class Connection(Protocol):
    """A framed request-response connection to one node; one call at a time."""

    async def call(self, frame: bytes, timeout_s: float) -> bytes:
        """Return the reply. Raises `CallFailed` after `timeout_s` or when the connection is lost."""

    def close(self) -> None:
        """Close at once; safe to call twice."""


class Future(Protocol[T_contra]):
    """A value that will be set once, awaited by at most one coroutine."""

    def set_result(self, value: T_contra, /) -> None: ...
    def done(self) -> bool: ...
    def __await__(self) -> Any: ...  # noqa: ANN401 - the generator protocol of `await`


class Origin(msgspec.Struct, frozen=True):
    """What this machine's clocks showed at time 0 of a history, to find the times of logs and traces in it.

    `clock` names the monotonic one; it is the boot of the machine, since another boot has another clock.
    """

    clock: str
    monotonic_ns: int
    wall_ns: int


class Runtime(ABC):
    """Time and tasks: asyncio on real time, or the simulator's event loop."""

    is_simulated: ClassVar[bool] = False
    """Whether time is virtual and nodes are objects in this process, so that the seed determines the whole run."""

    @property
    def origin(self) -> Origin | None:
        """The clocks at time 0; None on virtual time, on which traces have the same times as histories."""
        return None

    @abstractmethod
    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Return the result of `main`, run to completion. SIGTERM and Ctrl-C cancel it."""

    @abstractmethod
    def now_ns(self) -> int:
        """Return the nanoseconds since `run` began; monotonic, unaffected by clock faults."""

    @abstractmethod
    def call_at(self, time_ns: int, callback: Callable[[], None]) -> None:
        """Call `callback` once, when `now_ns() >= time_ns`."""

    @abstractmethod
    def spawn(self, task: Coroutine[Any, Any, None]) -> None:
        """Run `task` concurrently. An exception that escapes it ends `run` with that exception."""

    @abstractmethod
    def future(self) -> Future[Any]:
        """Return a new, unset future."""

    @abstractmethod
    def sleep(self, seconds: float) -> Awaitable[None]:
        """Wait for that long in this runtime's time."""

    async def on_all(self, nodes: Sequence[K], action: Callable[[K], Awaitable[T]]) -> dict[K, T]:
        """Return what `action` returned for each node, or whatever is given, run on all of them concurrently.

        Raises the first `EnvironmentFailure` after all of them have finished.
        """
        outcomes: dict[K, T] = {}
        failures: list[EnvironmentFailure] = []
        finished = self.future()

        async def act(node: K) -> None:
            try:
                outcomes[node] = await action(node)
            except EnvironmentFailure as failure:
                failures.append(failure)
            if len(outcomes) + len(failures) == len(nodes) and not finished.done():  # the waiter may be cancelled
                finished.set_result(None)

        for node in nodes:
            self.spawn(act(node))
        if nodes:
            await finished
        if failures:
            raise failures[0]
        return {node: outcomes[node] for node in nodes}


class Connections(Runtime):
    """The way from a client to the nodes."""

    nodes: tuple[Node, ...]

    @abstractmethod
    async def connect(self, node: Node, timeout_s: float) -> Connection:
        """Return a new connection to the node. Raises `ConnectFailed`."""

    def location(self, node: Node) -> NodeLocation:
        """Return where the node is, with the address and port at which the harness reaches it."""
        raise EnvironmentFailure(f"{node}: a simulated node has no address")


class MemberActions(Protocol):
    """What can be done to the members of a cluster. A majority of them must work for it."""

    failure: EnvironmentFailure | None
    """What a machine had wrong at the last attempt to change them."""

    def change(self, *steps: Collection[Node]) -> None:
        """Have the cluster consist of these nodes, step after step, whatever was requested before.

        Nodes that leave are wiped, and new members are started at those that come back. Returns at once, since it may
        take until a majority works.
        """

    async def end(self, node: Node) -> None:
        """End the member at a node for good, with its data, although the cluster still counts on it."""

    def is_vacant(self, node: Node) -> bool:
        """Return whether the node's member has ended, and no new one is to run there yet."""

    async def transfer(self, node: Node) -> bool:
        """Ask the leader to hand over to the node, and return whether it agreed."""


class FaultActions(Runtime):
    """What can be done to nodes, and undone. Every action may be repeated, and raises `EnvironmentFailure`."""

    nodes: tuple[Node, ...]
    capabilities: frozenset[Capability]
    """What can be injected here. Complete after `Machines.setup`, which removes what this machine lacks."""

    async def obstacles(self) -> Mapping[Capability, str]:
        """Return what turns out to be impossible with the nodes as they run, each with the reason."""
        return {}

    def follow(self, kinds: Collection[str], notify: Callable[[Node, str, int], None]) -> None:
        """From now on, report trace records of these kinds and no others: the node, the kind and the time."""

    # -- processes

    @abstractmethod
    async def start(self, node: Node) -> None:
        """Start the node on its existing data, unless it is running."""

    @abstractmethod
    async def stop(self, node: Node) -> None:
        """Shut the node down in an orderly way and wait until it has exited."""

    @abstractmethod
    async def kill(self, node: Node) -> bool:
        """SIGKILL the node; what it had written stays. Return whether it was running."""

    @abstractmethod
    async def pause(self, node: Node) -> bool:
        """SIGSTOP the node, which keeps its memory and sockets. Return whether it was running."""

    @abstractmethod
    async def resume(self, node: Node) -> None:
        """SIGCONT the node, if it is paused."""

    @abstractmethod
    async def slow(self, node: Node, share: float) -> None:
        """Stop the node for that share of every 100 ms; 0 lifts it."""

    async def throttle(self, node: Node, quota_ms: float) -> None:
        """Limit the CPU time of the node's machine to `quota_ms` in every 100 ms; 0 lifts it."""
        raise EnvironmentFailure(f"{node}: CPU quotas are not supported here")

    @abstractmethod
    async def consume_memory(self, node: Node, megabytes: int) -> None:
        """Take that much of the memory of the node's machine; 0 gives it back."""

    # -- network

    @abstractmethod
    async def cut(self, grudge: Grudge) -> None:
        """Drop packets along `grudge`, which replaces the previous one."""

    async def heal(self) -> None:
        """Lift the grudge, so that all nodes hear each other."""
        await self.cut({})

    async def isolate(self, node: Node | None) -> None:
        """Drop all packets between the node and its peers, whatever the grudge says; None lifts it."""
        raise EnvironmentFailure(f"{node}: cannot be isolated here")

    async def replay(self, node: Node, within_s: float) -> bool:
        """Have old packets of peers and clients arrive at the node again. Return whether there are any."""
        raise EnvironmentFailure(f"{node}: packets cannot be replayed here")

    @abstractmethod
    async def cut_clients(self, nodes: Iterable[Node]) -> None:
        """Let these nodes, and no others, drop what does not come from their peers."""

    @abstractmethod
    async def shape(self, traffic: Mapping[Node, Traffic]) -> None:
        """Shape the packets that these nodes, and no others, receive from their peers."""

    @abstractmethod
    async def heard(self, pairs: Iterable[Pair]) -> frozenset[Pair]:
        """Return those of the pairs that no partition separates now, by sending probes, which are never shaped."""

    async def talking(self) -> frozenset[Pair] | None:
        """Watch for a moment, and return the pairs between which the system sent a packet; None if nobody can watch."""
        return None

    # -- clocks and disks

    @abstractmethod
    async def set_clock(self, node: Node, setting: ClockSetting) -> None:
        """Set the node's clock, running or not. Like a real clock it survives a restart of the node."""

    @abstractmethod
    async def set_disk(self, node: Node, setting: DiskSetting) -> None:
        """Set how the node's disk behaves from the next write on, whether the node is running or not."""

    # -- members

    members: MemberActions

    @abstractmethod
    async def wipe(self, node: Node) -> None:
        """SIGKILL the node and remove its data. Its next start is the first one of another member of the cluster."""

    @abstractmethod
    def member(self, node: Node) -> tuple[str, str]:
        """Return the name of the member at the node, and its address if it was not among the first members."""


class Machines(Runtime):
    """The machines of a run, from setup to teardown, and what can be learned from them."""

    name: ClassVar[str]
    nodes: tuple[Node, ...]
    is_formed: bool = False
    """Whether the nodes are a cluster already, which must not be formed again."""

    @classmethod
    @abstractmethod
    def unavailable(cls) -> str | None:
        """Return in one line why this environment cannot be used here; None if it can. Quick, and changes nothing."""

    @abstractmethod
    async def setup(self) -> None:
        """Clean up after dead harnesses, prepare the machines and start every node, without waiting for a leader.

        Raises `UsageError` if that is impossible here, `EnvironmentFailure` if it failed.
        """

    @abstractmethod
    async def teardown(self) -> bool:
        """Stop and remove everything that `setup` made, and return whether all of it is gone.

        Safe after a failed `setup`, and twice. What cannot be removed is reported through `say`, not raised.
        """

    @abstractmethod
    def remains(self) -> Mapping[str, object] | None:
        """Return, as JSON, what `reclaim` needs if this process dies; None if no ledger is needed."""

    @classmethod
    async def reclaim(cls, remains: Mapping[str, object], say: Callable[[str], None]) -> None:
        """Remove what a dead run left behind, given its `remains`, and report each removal in one line.

        Raises `EnvironmentFailure` if something could not be removed; may then be called again.
        """

    @classmethod
    async def reclaim_unrecorded(cls, say: Callable[[str], None]) -> None:
        """Remove what dead harnesses left behind without a ledger, and report each removal in one line."""

    @abstractmethod
    async def observe(self, node: Node) -> NodeObservation:
        """Return what can be seen of the node now."""

    async def running(self, node: Node) -> bool:
        """Return whether the node's process exists; a paused one does."""
        return (await self.observe(node)).pid is not None

    async def unattended(self, node: Node) -> Sequence[Listener]:
        """Return who listens on the node's port although the node's command has ended by itself."""
        return ()

    async def endings(self, node: Node) -> Sequence[Ending]:
        """Return how the node's process ended each time that the harness did not end it."""
        return ()

    async def last_words(self, node: Node) -> str | None:
        """Return the last line that the node printed; None if it printed nothing."""
        return None

    @abstractmethod
    async def fetch(self, directory: Path) -> None:
        """Copy each node's log and trace to `directory/<node>/`; what is missing is reported through `say`."""


class Environment(Machines, FaultActions, Connections):
    """Where nodes run. Create one for each run; `setup` and `teardown` bracket its use."""

    capabilities = frozenset(Capability) - {Capability.PACKET_REPLAY}

    def __init__(self, nodes: tuple[Node, ...], say: Callable[[str], None]) -> None:
        """`say` takes one-line notices for the user, such as what is being built."""
        self.nodes = nodes
        self.say = say

    @property
    def operator(self) -> Connections:
        """The way for what is asked of nodes by the harness itself, not by clients."""
        return self

    @property
    def digest(self) -> Digest | None:
        """Return the digest of everything that happened, if a seed reproduces the run; None on real time."""
        return None
