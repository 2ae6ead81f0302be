"""Clients that users write: plain classes with a method for each operation, which may block or be a coroutine.

Responsible for deadlines, and for turning exceptions into outcomes. Where the methods run is up to `client_threads`.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from inspect import isawaitable, iscoroutine, iscoroutinefunction
from typing import Any

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.systems import cas_objects
from splitbrain.harness.systems.adapter_errors import NO_CLIENT, FirstCalls
from splitbrain.harness.systems.client import Definite, Indefinite, Mismatch, Versioned
from splitbrain.harness.systems.client_threads import ClientLoops, ClientThread, Steps


class OwnClient:
    """A client whose calls are those of an object that `new` returns; see `systems.client.Client`.

    Exceptions of the types `definite` prove that nothing happened; all others leave that open. After such an error, or
    without an answer in time, the object may be out of step with its node, so the next call gets a new one.
    """

    def __init__(
        self,
        new: Callable[[], object],
        timeout_s: float,
        definite: tuple[type[Exception], ...] = (),
        loops: ClientLoops | None = None,
        first_calls: FirstCalls | None = None,
    ) -> None:
        self._new = new
        self.timeout_s = timeout_s
        self._definite = definite
        self._loops, self._first_calls = loops or ClientLoops(), first_calls or FirstCalls()
        self._thread, self._loop = ClientThread(), self._loops.for_a_client()
        self._is_apart = self._loops.are_apart
        self._client: object = None

    @property
    def is_open(self) -> bool:
        """Whether there is an object, on the loop where it belongs by now."""
        return self._client is not None and self._is_apart == self._loops.are_apart

    async def open(self) -> None:
        """Create the object, in the thread that will call it, since it may connect at once."""
        making = self._thread.submit(self._new)
        try:
            async with asyncio.timeout(self.timeout_s):
                made = await asyncio.wrap_future(making)
                client = await asyncio.wrap_future(self._loop.submit(lambda: made)) if iscoroutine(made) else made
        except UsageError:
            raise
        except Exception as error:  # without a client, no operation can have begun
            self._loops.close(lambda: _discard(making), self._thread, self._loop)
            self._renew()
            self._first_calls.note(NO_CLIENT, error, self._new)
            raise Definite(_text(error)) from error
        self._client = client

    async def call(self, operation: str, *arguments: object) -> object:
        if not self.is_open:
            self.close()
            await self.open()
        method = getattr(self._client, operation, None)
        try:
            result = _recordable(await self._call(operation, *arguments))
        except (Definite, Indefinite) as error:
            if isinstance(error, Indefinite):
                self.close()
            self._first_calls.note(operation, error.__cause__, method)
            raise
        self._first_calls.note(operation, None, method)
        return result

    async def _call(self, operation: str, *arguments: object) -> object:
        method = getattr(self._client, operation, None)
        if method is None and operation in cas_objects.RECIPES and hasattr(self._client, "cas"):
            return await cas_objects.carry_out(self._call, operation, *arguments)
        if method is None:
            raise UsageError(f"{type(self._client).__name__} has no method `{operation}`, which this workload calls")
        try:
            async with asyncio.timeout(self.timeout_s):
                if iscoroutinefunction(method):
                    return await self._await(operation, lambda: method(*arguments))
                result = await asyncio.wrap_future(self._thread.submit(lambda: method(*arguments)))
                return await self._await(operation, lambda: result) if isawaitable(result) else result
        except asyncio.CancelledError as error:
            if (task := asyncio.current_task()) is not None and task.cancelling():
                raise
            raise Indefinite("CancelledError: raised by the client itself") from error
        except (Definite, Indefinite, UsageError):
            raise
        except self._definite as error:
            raise Definite(_text(error)) from error
        except Exception as error:  # whatever it is, the operation may have happened
            self._loops.note_error(error)
            raise Indefinite(_text(error)) from error

    async def _await(self, operation: str, call: Callable[[], Awaitable[object]]) -> object:
        """Return the result of a coroutine, which runs on the client's loop."""
        steps, timed_out = Steps(call), False
        try:
            return await asyncio.wrap_future(self._loop.submit(lambda: steps))
        except asyncio.CancelledError:
            timed_out = True
            raise
        finally:
            self._loops.note(operation, steps, timed_out)

    def close(self) -> None:
        if (close := getattr(self._client, "close", None)) is not None:
            self._loops.close(close, self._thread, self._loop)
        else:
            self._loops.end(self._loop)
        self._renew()

    def _renew(self) -> None:
        self._thread.end()
        self._client = None
        self._thread, self._loop = ClientThread(), self._loops.for_a_client()
        self._is_apart = self._loops.are_apart


def _discard(making: Future[Any]) -> object:
    """Close a client that came too late, or drop what a failed one had opened. Else nodes run out of connections."""
    if (error := making.exception()) is not None:
        traceback.clear_frames(error.__traceback__)
        return None
    made = making.result()
    return made.close() if hasattr(made, "close") and not iscoroutine(made) else None


def _recordable(result: object) -> object:
    """Return the result. Raises `Indefinite` if a history cannot hold it: then nobody knows what it means."""
    value = result.value if isinstance(result, Versioned) else result.actual if isinstance(result, Mismatch) else result
    try:
        msgspec.json.encode(value)
    except Exception as error:
        raise Indefinite(f"returned a {type(value).__name__} that is no JSON value") from error
    return result


def _text(error: Exception) -> str:
    try:
        text = str(error)
    except Exception:  # noqa: BLE001 - a mistake in the user's class
        text = "an error without a text"
    return "timed out" if isinstance(error, TimeoutError) and not text else short(f"{type(error).__name__}: {text}")
