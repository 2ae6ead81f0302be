"""The code of the smoke test that calls the adapter, and so must run wherever `Connections.call_adapter` runs code.

For simulated programs that is another process, from which exceptions arrive without their tracebacks and causes. So
whatever a step needs from those is extracted here.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from splitbrain.harness.environments.asyncio_helpers import run_in_thread
from splitbrain.harness.environments.base import Connections, Node
from splitbrain.harness.escape import short
from splitbrain.harness.systems.base import NodeStatus, System, format_error_location
from splitbrain.harness.systems.client import Blocking, Client, Definite, Indefinite
from splitbrain.harness.systems.user_client_wrapper import is_timeout

PROGRAMMING_ERRORS = (TypeError, AttributeError, NameError, ImportError, KeyError, IndexError)


def short_repr(value: object) -> str:
    return short(repr(value), 60)


class Cause(NamedTuple):
    """Why a client's call failed. `location` is ` (file:line)` in the user's code, or empty."""

    location: str = ""
    is_timeout: bool = False


def get_cause(error: Exception) -> Cause:
    """Return the cause of an error that a `DiagnosedClient` has raised."""
    return getattr(error, "smoke_test_cause", Cause())


@contextmanager
def attach_cause(system: System) -> Iterator[None]:
    try:
        yield
    except (Definite, Indefinite) as error:
        location = format_error_location(error.__cause__ or error, type(system))
        vars(error)["smoke_test_cause"] = Cause(location, is_timeout(error.__cause__))  # attributes are pickled
        raise


class DiagnosedClient:
    """A client of the system whose errors have a `Cause`."""

    def __init__(self, system: System, connections: Connections, node: Node, timeout_s: float) -> None:
        self._system = system
        self._client: Client = system.open_client(connections, node, timeout_s)

    async def open(self) -> None:
        with attach_cause(self._system):
            await self._client.open()

    async def call(self, operation: str, *arguments: object) -> object:
        with attach_cause(self._system):
            return await self._client.call(operation, *arguments)

    def close(self) -> None:
        self._client.close()


async def find_blocking(system: System) -> Blocking:
    return system.blocking()


async def query_status(system: System, connections: Connections, node: Node) -> NodeStatus | str | None:
    """Return what `status` returns, a message if that method is faulty, or None if the node is not ready."""
    location, nodes = connections.location(node), [connections.location(name) for name in connections.nodes]
    try:
        answer = await run_in_thread("status", lambda: system.status(location, nodes), system.status_timeout_s)
    except PROGRAMMING_ERRORS as error:
        return f"`status` raised {type(error).__name__}: {error}{format_error_location(error, type(system))}"
    except Exception:  # noqa: BLE001 - the node is not ready
        return None
    if answer is not None and not isinstance(answer, NodeStatus):
        return f"`status` returned {short_repr(answer)}: return a NodeStatus, or None while the node is not ready"
    return answer
