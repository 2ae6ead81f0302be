"""Test a client's `close` method. Like `adapter_calls`, this runs wherever the adapter's code does."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from inspect import isawaitable, iscoroutine

from splitbrain.harness.environments.base import Connections
from splitbrain.harness.errors import UsageError
from splitbrain.harness.smoke_test.adapter_calls import attach_cause
from splitbrain.harness.smoke_test.step_exceptions import NotApplicable, StepFailed
from splitbrain.harness.systems.base import System, format_error_location
from splitbrain.harness.systems.client import Definite, Indefinite
from splitbrain.harness.systems.timeouts import describe_setting
from splitbrain.harness.systems.user_client_wrapper import UserClient


async def use_and_close_client(system: System, connections: Connections, key: int, timeout_s: float) -> None:
    """Read a key with a new client of the first node, and close that client.

    Raises `Definite` if it cannot be opened, `NotApplicable` if it has no `close`, and `StepFailed` if that fails.
    """
    nodes, loop = [connections.location(name) for name in connections.nodes], asyncio.get_running_loop()
    ended: asyncio.Future[BaseException | None] = loop.create_future()

    def end(error: BaseException | None) -> None:
        loop.call_soon_threadsafe(_set_result_once, ended, error)

    client = UserClient(lambda: _observe_close(system.client(nodes[0], nodes), end), timeout_s)
    try:
        with attach_cause(system):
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
        self._client, self._end = client, end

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
