"""A cluster for scenarios that are the same in every environment.

Waits in the environment's own time, never on a wall clock.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, TypeVar

import msgspec
import pytest

from splitbrain.harness.clients.base import Definite, Indefinite
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability, Environment, Grudge, Node, NodeObservation
from splitbrain.harness.nodes.runtime import CallFailed, ConnectFailed, Connection
from splitbrain.harness.systems.builtin.raft import Raft, RaftClient
from support.machines.environment_setup import NODES, Ground

T = TypeVar("T")
Fields = dict[str, Any]

_LIMIT_S = 60.0
_POLL_S = 0.05
_PROMPT_S = 0.2
_KEY = 1


@dataclass(frozen=True)
class Stage:
    """A cluster of registers. Requests are repeated until they succeed or a deadline passes."""

    environment: Environment
    system: Raft
    ground: Ground

    async def eventually(self, what: str, condition: Callable[[], Awaitable[T | None]]) -> T:
        """Return the first truthy answer."""
        deadline_ns = self.environment.now_ns() + int(_LIMIT_S * 1e9)
        while not (answer := await condition()):
            assert self.environment.now_ns() < deadline_ns, f"not within {_LIMIT_S:.0f} s: {what}"
            await self.environment.sleep(_POLL_S)
        return answer

    def need(self, *capabilities: Capability) -> None:
        """Skip the test if the environment lacks one of the capabilities, which are known after `setup`."""
        lacking = [need for need in capabilities if need not in self.environment.capabilities]
        if lacking:
            pytest.skip(f"{self.environment.name} lacks {', '.join(lacking)} here")

    async def wait_until(
        self, node: Node, what: str, condition: Callable[[NodeObservation], object]
    ) -> NodeObservation:
        """Return the first observation of the node that satisfies the condition."""

        async def look() -> NodeObservation | None:
            seen = await self.environment.observe(node)
            return seen if condition(seen) else None

        return await self.eventually(f"of {node} is seen: {what}", look)

    async def leader(self) -> Node:
        """Return the leader once all nodes answer and agree."""
        cluster = Cluster(self.environment, self.system)
        assert await cluster.wait_healthy(_LIMIT_S) is None

        async def only() -> Node | None:
            leaders = [*(await cluster.observe()).leaders]
            return leaders[0] if len(leaders) == 1 else None

        return await self.eventually("one node leads", only)

    async def clocks_s(self, node: Node) -> tuple[float, float]:
        """Return the true time and the node's, from a reply so prompt that they are of about the same moment."""

        async def prompt() -> tuple[float, float] | None:
            asked_s = self.environment.now_ns() / 1e9
            node_s = (await self.status(node))["clock_ns"] / 1e9
            true_s = self.environment.now_ns() / 1e9
            return (true_s, node_s) if true_s - asked_s < _PROMPT_S else None

        return await self.eventually(f"{node} tells its time promptly", prompt)

    async def leader_among(self, nodes: tuple[Node, ...], other_than: Node) -> Node:
        """Return the leader once these nodes agree on one that is not `other_than`."""

        async def agreed() -> Node | None:
            views = {(await self.tried_status(node)).get("leader") for node in nodes}
            (view, *others) = views
            return view if not others and view in nodes and view != other_than else None

        return await self.eventually(f"{nodes} follow one of them, not {other_than}", agreed)

    # -- one node's own words ------------------------------------------------------------------------------------------

    async def call(self, node: Node, request: Fields, timeout_s: float = 1.0) -> Fields:
        """Return the node's reply on a new connection. Raises `ConnectFailed` and `CallFailed`."""
        connection = await self.environment.connect(node, timeout_s)
        try:
            return await ask(connection, request, timeout_s)
        finally:
            connection.close()

    async def tried_status(self, node: Node) -> Fields:
        """Return the node's status; empty if it does not answer."""
        try:
            return await self.call(node, STATUS)
        except (ConnectFailed, CallFailed):
            return {}

    async def status(self, node: Node) -> Fields:
        """Return the node's status once it answers."""
        return await self.eventually(f"{node} answers", lambda: self.tried_status(node))

    # -- clients -------------------------------------------------------------------------------------------------------

    async def write(self, node: Node, value: int) -> None:
        """Write through that node, following redirects, until the write is acknowledged."""
        await self._acknowledged(node, lambda client: client.write(_KEY, value))

    async def read(self, node: Node) -> object:
        """Return the value that a client of that node reads."""
        value, _ = await self._acknowledged(node, lambda client: client.read(_KEY))
        return value

    async def _acknowledged(self, node: Node, operate: Callable[[RaftClient], Awaitable[T]]) -> T:
        async def attempt() -> tuple[T] | None:
            client = self.system.open_client(self.environment, node, timeout_s=2.0)
            try:
                await client.open()
                return (await operate(client),)
            except (Definite, Indefinite):
                return None
            finally:
                client.close()

        (answer,) = await self.eventually(f"{node} serves a client", attempt)
        return answer

    # -- packets -------------------------------------------------------------------------------------------------------

    async def hear_all_but(self, grudge: Grudge) -> None:
        """Wait until all packets that the grudge allows have arrived, and none that it forbids."""
        none: frozenset[Node] = frozenset()
        wanted = {node: frozenset(NODES) - {node} - grudge.get(node, none) for node in NODES}
        seen = dict.fromkeys(NODES, none)

        async def all_heard() -> bool:
            for node, sources in (await self.ground.heard()).items():
                assert sources <= wanted[node], f"{node} hears {sorted(sources)} in spite of {grudge}"
                seen[node] |= sources
            return seen == wanted

        await self.eventually(f"all is heard that {grudge} lets through", all_heard)


STATUS: Fields = {"type": "status", "id": 0}
READ: Fields = {"type": "request", "id": 0, "op": "read", "key": str(_KEY)}


async def ask(connection: Connection, request: Fields, timeout_s: float) -> Fields:
    """Return the reply to one request in the service's documented protocol."""
    answer: Fields = msgspec.msgpack.decode(await connection.call(msgspec.msgpack.encode(request), timeout_s))
    return answer


def isolated(node: Node) -> Grudge:
    """Return the grudge that separates the node from all others (Jepsen's `complete-grudge`)."""
    others = frozenset(NODES) - {node}
    return {node: others, **{other: frozenset({node}) for other in sorted(others)}}
