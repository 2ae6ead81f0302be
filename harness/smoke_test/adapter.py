"""The code of the smoke test that calls the adapter, and so must run wherever `Connections.call_adapter` runs code.

For simulated programs that is another process, from which exceptions arrive without their tracebacks and causes. So
whatever a step needs from a traceback or a cause is extracted here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from inspect import isawaitable, iscoroutine
from typing import NamedTuple

from splitbrain.harness.clients.base import Blocking, Client, Definite, Indefinite
from splitbrain.harness.clients.deletes import ask_for_deletes
from splitbrain.harness.clients.wrapper import UserClient, is_timeout
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.real.tasks import run_in_thread
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.runtime import Connections
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.safety.escape import short
from splitbrain.harness.smoke_test.errors import NotApplicable, StepFailed
from splitbrain.harness.systems.base import NodeStatus, System, format_error_location
from splitbrain.harness.systems.run_state import find_loops

PROGRAMMING_ERRORS = (TypeError, AttributeError, NameError, ImportError, KeyError, IndexError)


def short_repr(value: object) -> str:
    return short(repr(value), 60)


class Cause(NamedTuple):
    """The reason why a client's call failed. `location` is ` (file:line)` in the user's code, or empty."""

    location: str = ""
    is_timeout: bool = False


def get_cause(error: Exception) -> Cause:
    """Return the cause of an error that a `DiagnosedClient` has raised."""
    return getattr(error, "smoke_test_cause", Cause())


@contextmanager
def _attach_cause(system: System) -> Iterator[None]:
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
        self._client: Client = (system.client_process_pool or system).open_client(connections, node, timeout_s)

    async def open(self) -> None:
        with _attach_cause(self._system):
            await self._client.open()

    async def list_deletes(self) -> Collection[str]:
        return await ask_for_deletes(self._client)

    async def call(self, operation: str, *arguments: object) -> object:
        with _attach_cause(self._system):
            return await self._client.call(operation, *arguments)

    def close(self) -> None:
        self._client.close()


async def find_blocking(system: System) -> Blocking:
    loops = find_loops(system)
    return Blocking(loops.blocking, loops.are_apart)


async def query_status(system: System, connections: Connections, node: Node) -> NodeStatus | str | None:
    """Return what `status` returns, a message if that method is faulty, or None if the node is not ready."""
    location = connections.location(node)
    nodes = [connections.location(name) for name in connections.nodes]
    try:
        answer = await run_in_thread("status", lambda: system.status(location, nodes), system.status_timeout_s)
    except PROGRAMMING_ERRORS as error:
        return f"`status` raised {type(error).__name__}: {error}{format_error_location(error, type(system))}"
    except Exception:  # noqa: BLE001 - the node is not ready
        return None
    if answer is not None and not isinstance(answer, NodeStatus):
        return f"`status` returned {short_repr(answer)}: return a NodeStatus, or None while the node is not ready"
    return answer


async def use_and_close_client(system: System, connections: Connections, key: int, timeout_s: float) -> None:
    """Read a key with a new client of the first node, and close that client.

    Raises `Definite` if it cannot be opened, `NotApplicable` if it has no `close`, and `StepFailed` if that fails.
    """
    nodes = [connections.location(name) for name in connections.nodes]
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[BaseException | None] = loop.create_future()

    def end(error: BaseException | None) -> None:
        loop.call_soon_threadsafe(_set_result_once, ended, error)

    client = UserClient(lambda: _observe_close(system.client(nodes[0], nodes), end), timeout_s)
    try:
        with _attach_cause(system):
            await client.open()
        with suppress(Definite, Indefinite, UsageError):  # the `read` step reports these
            await client.call("read", key)
    finally:
        client.close()
    try:
        async with asyncio.timeout(system.close_timeout_s):
            error = await ended
    except TimeoutError:
        hint = f"it must not wait for the node, unless you raise {describe_setting('close_timeout')}"
        raise StepFailed(f"`close` did not return within {system.close_timeout_s:g} s; {hint}") from None
    if isinstance(error, NotApplicable):
        raise error
    if error is not None:
        location = format_error_location(error.__cause__ or error, type(system))
        raise StepFailed(f"`close` raised {type(error).__name__}: {error}{location}")


def _set_result_once(ended: asyncio.Future[BaseException | None], error: BaseException | None) -> None:
    if not ended.done():
        ended.set_result(error)


class _CloseObserver:
    """A proxy for a client that calls `end` with the exception that `close` raised, or with None."""

    def __init__(self, client: object, end: Callable[[BaseException | None], None]) -> None:
        self._client = client
        self._end = end

    def __getattr__(self, name: str) -> object:
        return getattr(self._client, name)

    def close(self) -> Awaitable[None] | None:
        """Close the wrapped client, and pass the resulting exception, or None, to the `end` callback.

        A missing `close` is reported as `NotApplicable`. The result, unless None, must be awaited for the report.
        """
        try:
            if not hasattr(self._client, "close"):
                raise NotApplicable("clients have no `close`, so connections stay open until garbage collection")
            return self._report(self._client.close())
        except BaseException as error:  # noqa: BLE001 - reported
            self._end(error)
            return None

    async def _report(self, closing: object) -> None:
        """Await the result of `close` if it is awaitable, and pass its exception, or None, to the `end` callback."""
        try:
            if isawaitable(closing):
                await closing
        except BaseException as error:  # noqa: BLE001 - reported
            self._end(error)
        else:
            self._end(None)


async def _observe_close(client: object, end: Callable[[BaseException | None], None]) -> _CloseObserver:
    """Wrap the client, awaiting it first if necessary, so that `end` receives the outcome of closing it."""
    return _CloseObserver(await client if iscoroutine(client) else client, end)
