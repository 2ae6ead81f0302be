"""Time, tasks and connections: all that adapters and clients need of an environment.

They are plain coroutines that await only what a `Runtime` provides. So the same code runs on asyncio against real nodes
and on virtual time against simulated nodes, like httpcore with its `_backends/base.py`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Annotated, Any, ClassVar, Protocol, TypeVar, TypeVarTuple

import msgspec

from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.policy import Policy

Node = str

K = TypeVar("K")
T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")
T_contra = TypeVar("T_contra", contravariant=True)


class ConnectFailed(Exception):  # noqa: N818
    """An error for a connection that was not made. Nothing was sent, so the operation certainly did not happen."""


class CallFailed(Exception):  # noqa: N818
    """An error for a request that may have been delivered, but got no reply: the operation may have happened."""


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


_ClockReading = Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]
"""A stored run is untrusted, and a much larger number would overflow a float."""


class Origin(msgspec.Struct, frozen=True):
    """The readings of the machine's clocks at time 0 of a history, which convert the timestamps of logs and traces."""

    clock: str
    """The machine's boot id, which identifies the monotonic clock, since that clock restarts at each boot. It is empty
    if the nodes' monotonic clocks have drifted, so that their times cannot be converted.
    """
    monotonic_ns: _ClockReading
    """The reading of the monotonic clock."""
    wall_ns: _ClockReading
    """The reading of the wall clock."""


class Runtime(ABC):
    """A provider of time and tasks: asyncio on real time, or the simulator's event loop."""

    is_simulated: ClassVar[bool] = False
    """Whether time is virtual, so that the seed determines the whole run."""
    has_processes: ClassVar[bool] = True
    """Whether nodes are processes that run the adapter's commands, with logs and files, and not objects in this one."""
    policy: ClassVar[Policy] = Policy()
    has_stop_reached_nodes = False
    """Whether the signal that stops the run went to the nodes' processes too, as it does under a service manager."""

    @property
    def origin(self) -> Origin | None:
        """The clocks at time 0; None for the simulated Raft, whose traces have the same times as histories."""
        return None

    @abstractmethod
    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Return the result of `main`, run to completion. SIGTERM and Ctrl-C cancel it."""

    @abstractmethod
    def now_ns(self) -> int:
        """Return the nanoseconds since this runtime was created; monotonic, unaffected by clock faults."""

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
        """Run `action` concurrently on all nodes (or other keys), and return the result for each.

        Raises the first `EnvironmentFailure` after all actions have finished.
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
    """A source of connections from clients to nodes."""

    nodes: tuple[Node, ...]

    @abstractmethod
    async def connect(self, node: Node, timeout_s: float) -> Connection:
        """Return a new connection to the node. Raises `ConnectFailed`."""

    def location(self, node: Node) -> NodeLocation:
        """Return where the node is, with the address and port at which the harness reaches it."""
        raise EnvironmentFailure(f"{node}: a simulated node has no address")

    async def is_healthy(self, node: Node) -> bool | None:
        """Return whether the node passes the health check of its container; None if it has none."""
        return None

    async def call_adapter(self, function: Callable[[*Arguments], Awaitable[T]], *arguments: *Arguments) -> T:
        """Return the result of code that uses the adapter to reach the nodes, such as `system.ask_status`.

        Only simulated code can reach a simulated program. There the call is pickled and made in another process, in
        which the system and the environment stand for that process's own.
        """
        return await function(*arguments)

    def create_client(self, open_client: Callable[[Connections, Node, float], T], node: Node, timeout_s: float) -> T:
        """Return a client that `open_client`, usually the system's, creates wherever `call_adapter` runs code."""
        return open_client(self, node, timeout_s)


class Forwarding(ABC):
    """What applies only if connections to a node may pass through a forwarder, as with a published port.

    A forwarder accepts every connection, even if the node does not listen.
    """

    @abstractmethod
    def own_location(self, node: Node) -> NodeLocation:
        """Return where the node is, with the address and port on which it has to listen."""

    @abstractmethod
    async def is_forwarded_in_vain(self, node: Node) -> bool:
        """Return whether the node has a forwarder, and nothing listens behind it. Raises `EnvironmentFailure`."""


def find_own_location(connections: Connections, node: Node) -> NodeLocation:
    """Return where the node is, with its own address and port instead of those of any forwarder."""
    return connections.own_location(node) if isinstance(connections, Forwarding) else connections.location(node)


async def is_forwarded_in_vain(connections: Connections, node: Node) -> bool:
    """Return whether only a forwarder accepts connections for the node. Raises `EnvironmentFailure`."""
    return isinstance(connections, Forwarding) and await connections.is_forwarded_in_vain(node)
