"""The adapter of `damaged_store`. It lies beside that package, because an adapter can import from its own folder."""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from functools import partialmethod
from pathlib import Path
from typing import ClassVar

from damaged_store.datatypes import Key
from damaged_store.defects import DEFECTS
from damaged_store.promises import PROMISES
from damaged_store.replica import PRIMARY
from damaged_store.wire import receive, send

from splitbrain import Definite, NodeLocation, NodeStatus, System

PACKAGE = Path(__file__).with_name("damaged_store")
TIMEOUT_S = 0.9


class DamagedStore(System):
    about = "a replicated store that records its own damage"
    workloads: ClassVar[Sequence[str]] = tuple(PROMISES)
    settings: ClassVar[Mapping[str, Sequence[str]]] = {"defect": tuple(DEFECTS)}
    has_leader = True
    has_failover = False
    startup_timeout_s = 5
    recovery_timeout_s = 5
    convergence_s = 1
    max_value_bytes = 8192

    def files(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> dict[str, str]:
        return {f"{PACKAGE.name}/{path.name}": path.read_text() for path in sorted(PACKAGE.glob("*.py"))}

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        arguments = [node.name, str(node.port), node.data, nodes[0].address, str(self.tuning["defect"])]
        return [node.python, "-m", "damaged_store.server", *arguments]

    def status(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> NodeStatus:
        # The roles are fixed, so it is enough that the node accepts a connection.
        Client(node).close()
        return NodeStatus(leads=node.name == PRIMARY, leader=PRIMARY)

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Client:
        return Client(node)


class Client:
    """Passes each call to one node."""

    def __init__(self, node: NodeLocation) -> None:
        self._connection = socket.create_connection((node.address, node.port), TIMEOUT_S)
        self._positions: dict[int, int] = {}

    def _ask(self, *request: object) -> object:
        send(self._connection, {"request": request})
        response = receive(self._connection)
        if "error" in response:
            raise Definite(response["error"])
        return response["reply"]

    read = partialmethod(_ask, "read")
    write = partialmethod(_ask, "write")
    cas = partialmethod(_ask, "cas")
    add = partialmethod(_ask, "add")
    members = partialmethod(_ask, "members")
    enqueue = partialmethod(_ask, "enqueue")
    dequeue = partialmethod(_ask, "dequeue")
    increase = partialmethod(_ask, "increase")
    total = partialmethod(_ask, "total")
    generate = partialmethod(_ask, "generate")
    acquire = partialmethod(_ask, "acquire")
    release = partialmethod(_ask, "release")
    transfer = partialmethod(_ask, "transfer")
    balances = partialmethod(_ask, "balances")
    append = partialmethod(_ask, "append")
    poll = partialmethod(_ask, "poll")
    transact = partialmethod(_ask, "transact")
    put = partialmethod(_ask, "put")
    delete = partialmethod(_ask, "delete")
    scan = partialmethod(_ask, "scan")

    def erase(self, key: Key) -> None:
        self._ask("erase", key)

    def remove(self, key: Key, element: int) -> None:
        self._ask("remove", key, element)

    def watch(self, key: Key, slot: int, after: int | None) -> dict[str, object]:
        """Return the stream's next events. The server has no streams, so the client remembers where each one is."""
        if after is not None:
            self._positions[slot] = after
        events = self._ask("watch", key, self._positions[slot])
        assert isinstance(events, list)
        self._positions[slot] += len(events)
        return {"events": events}

    def close(self) -> None:
        self._connection.close()
