"""Wrap the clients that users write: plain classes with one blocking or async method per operation.

This module enforces timeouts and maps exceptions to outcomes. `threads` decides where the methods run.

It also aborts a run early if the first client calls all fail with the same kind of programming error.
"""

from __future__ import annotations

import asyncio
import sysconfig
import traceback
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection
from concurrent.futures import Future
from functools import partial
from inspect import isawaitable, iscoroutine, iscoroutinefunction
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.clients import cas_objects
from splitbrain.harness.clients.base import Definite, Indefinite, Mismatch, Versioned, is_listed_as_definite
from splitbrain.harness.clients.deletes import find_defined_deletes
from splitbrain.harness.clients.threads import ClientLoops, ClientThread, Reply, ReplyTimer, TimedCoroutine
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.safety.escape import short

PROGRAMMING_ERRORS = (TypeError, AttributeError, NameError, ImportError)

_MAX_STREAK_OVERALL = 10
_MAX_STREAK_PER_METHOD = 30
"""A single method gets more attempts, since it may begin to work once other methods have been called."""

NO_CLIENT = "client"
"""The method name under which a failure to create a client is recorded."""


class BrokenClients(EnvironmentFailure):
    """An error for a run in which all clients fail with a programming error, so that there is nothing to test."""


class _Streak:
    """A count of calls for as long as all of them, from the first on, raise the same kind of programming error."""

    def __init__(self) -> None:
        self._kinds: set[type[Exception] | None] = set()
        self._count = 0

    def add(self, error: BaseException | None) -> int:
        """Record the outcome of a call. Return the length of the streak, or 0 once it is broken."""
        if None in self._kinds:
            return 0
        self._kinds.add(next((kind for kind in PROGRAMMING_ERRORS if isinstance(error, kind)), None))
        self._count += 1
        return self._count if len(self._kinds) == 1 and None not in self._kinds else 0


class EarlyErrorDetector:
    """A detector that tracks the first calls of all clients, both overall and per method."""

    def __init__(self) -> None:
        self._all = _Streak()
        self._methods: defaultdict[str, _Streak] = defaultdict(_Streak)

    def record(self, method: str, error: BaseException | None, function: object) -> None:
        """Record the outcome of a call of `function`; `error` is None if it succeeded.

        Raises `BrokenClients` if the first calls, overall or of this method, all raised the same one of
        `PROGRAMMING_ERRORS`.
        """
        overall_streak = self._all.add(error)
        method_streak = self._methods[method].add(error)
        is_general = overall_streak >= _MAX_STREAK_OVERALL and (len(self._methods) > 1 or method == NO_CLIENT)
        if error is not None and (is_general or (method_streak >= _MAX_STREAK_PER_METHOD and method != NO_CLIENT)):
            calls = f"{overall_streak} calls of clients" if is_general else f"{method_streak} calls of `{method}`"
            mistake = f"{type(error).__name__}: {short(str(error))} ({_locate_error(error, function)})"
            raise BrokenClients(f"the first {calls} all ended like this: {mistake}")


def _locate_error(error: BaseException, function: object) -> str:
    """Return `file:line` of the error: the innermost frame in user code, or else the definition of `function`."""
    installed = (*(sysconfig.get_path(name) for name in ("stdlib", "purelib")), str(Path(__file__).parents[2]), "<")
    frames = [(frame.filename, frame.lineno) for frame in traceback.extract_tb(error.__traceback__)]
    user_frames = [frame for frame in frames if not frame[0].startswith(installed)]
    if not user_frames and (code := getattr(getattr(function, "func", function), "__code__", None)) is not None:
        user_frames = [(code.co_filename, code.co_firstlineno)]
    file, line = (user_frames or frames or [("an unknown file", 0)])[-1]
    return f"{file}:{line}"


class UnrecordableResult(Indefinite):
    """A client method returned a value that cannot be written to the history as JSON."""


class UserClient:
    """A `clients.base.Client` that calls the methods of the object that `new` returns.

    An exception of one of the `definite` types proves that the operation did not take effect. Any other exception, or a
    timeout, leaves it indeterminate. The object may then be out of sync with its node, so the next call creates a new
    object.
    """

    def __init__(
        self,
        new: Callable[[], object],
        timeout_s: float,
        definite: tuple[type[Exception], ...] = (),
        loops: ClientLoops | None = None,
        first_calls: EarlyErrorDetector | None = None,
    ) -> None:
        self._new = new
        self.timeout_s = timeout_s
        self._definite = definite
        self._loops = loops or ClientLoops()
        self._first_calls = first_calls or EarlyErrorDetector()
        self._thread = ClientThread(self._loops.wake_queue)
        self._loop = self._loops.loop_for_new_client()
        self._is_apart = self._loops.are_apart
        self._timer = ReplyTimer()
        self._client: object = None

    @property
    def is_open(self) -> bool:
        """Whether the user's object exists, and its loop matches the current choice of shared or separate loops."""
        return self._client is not None and self._is_apart == self._loops.are_apart

    async def open(self) -> None:
        """Create the object, in the thread that will call it, since it may connect at once.

        Raises `Definite` if that fails or times out, and `BrokenClients` as `EarlyErrorDetector.record` does.
        """
        creation = self._thread.submit(self._new)
        try:
            async with asyncio.timeout(self.timeout_s):
                created = await asyncio.wrap_future(creation)
                client = (
                    await asyncio.wrap_future(self._loop.submit(lambda: created)) if iscoroutine(created) else created
                )
        except UsageError:
            raise
        except Exception as error:  # without a client, no operation can have begun
            self._loops.close(lambda: _discard_client(creation), self._thread, self._loop)
            self._reset()
            self._first_calls.record(NO_CLIENT, error, self._new)
            raise Definite(_describe_error(error)) from error
        self._client = client

    async def has_method(self, name: str) -> bool:
        return getattr(self._client, name, None) is not None

    async def list_deletes(self) -> Collection[str]:
        return find_defined_deletes(self._client)

    async def call(self, operation: str, *arguments: object) -> object:
        """Return the result of the user's method. The client is opened if needed, and closed on `Indefinite`.

        Raises `UnrecordableResult` for a result that is not JSON, and `BrokenClients` as `open` does.
        """
        if not self.is_open:
            self.close()
            await self.open()
        method = getattr(self._client, operation, None)
        try:
            result = _require_json(await self._call(operation, *arguments))
        except (Definite, Indefinite) as error:
            if isinstance(error, Indefinite):
                self.close()
            self._first_calls.record(operation, error.__cause__, method)
            raise
        self._first_calls.record(operation, None, method)
        return result

    async def _call(self, operation: str, *arguments: object) -> object:
        """Call the user's method with a timeout, or emulate a missing method with `read` and `cas`.

        Its exceptions become `Definite` or `Indefinite`. A method that cannot be emulated raises `UsageError`.
        """
        method = getattr(self._client, operation, None)
        if method is None and operation in cas_objects.TRANSITIONS and hasattr(self._client, "cas"):
            return await cas_objects.execute_with_cas(self._call, operation, *arguments)
        if method is None:
            raise UsageError(f"{type(self._client).__name__} has no method `{operation}`, which this workload calls")
        inbox = self._loops.caller_inbox
        call = partial(method, *arguments)
        deadline_s = inbox.loop.time() + self.timeout_s
        try:
            if iscoroutinefunction(method):
                return await self._await(operation, call, deadline_s)
            reply = Reply(inbox)
            self._thread.start(call, reply)
            result = await self._timer.wait(reply, deadline_s)
            return await self._await(operation, lambda: result, deadline_s) if isawaitable(result) else result
        except asyncio.CancelledError as error:
            if (task := asyncio.current_task()) is not None and task.cancelling():
                raise
            raise Indefinite("CancelledError: raised by the client itself") from error
        except (Definite, Indefinite, UsageError):
            raise
        except Exception as error:
            if is_listed_as_definite(error, self._definite):
                raise Definite(_describe_error(error)) from error
            self._loops.record_error(error)  # whatever it is, the operation may have happened
            raise Indefinite(_describe_error(error)) from error

    async def _await(self, operation: str, call: Callable[[], Awaitable[object]], deadline_s: float) -> object:
        """Return the result of a coroutine, which runs on the client's loop, and record whether it blocked the loop.

        The coroutine is cancelled if it times out, or if the caller is cancelled.
        """
        reply = Reply(self._loops.caller_inbox)
        inbox = self._loop.inbox
        coroutine = TimedCoroutine(call, reply)
        inbox.post_soon(coroutine.start)
        try:
            return await self._timer.wait(reply, deadline_s)
        finally:
            if timed_out := reply.cancelled():
                inbox.post(coroutine.cancel)
            self._loops.record_call(operation, coroutine, timed_out)

    def close(self) -> None:
        """Call the user's `close` if there is one, release the event loop, and reset the client for reopening."""
        if (close := getattr(self._client, "close", None)) is not None:
            self._loops.close(close, self._thread, self._loop)
        else:
            self._loops.end(self._loop)
        self._reset()

    def _reset(self) -> None:
        """Forget the user's object, and prepare a new thread and event loop for the next one."""
        self._thread.end()
        self._client = None
        self._thread = ClientThread(self._loops.wake_queue)
        self._loop = self._loops.loop_for_new_client()
        self._is_apart = self._loops.are_apart


def _discard_client(creation: Future[Any]) -> object:
    """Close a client that was created too late, or release what a failed constructor opened, to avoid leaking
    connections.
    """
    if (error := creation.exception()) is not None:
        traceback.clear_frames(error.__traceback__)
        return None
    client = creation.result()
    return client.close() if hasattr(client, "close") and not iscoroutine(client) else None


def _require_json(result: object) -> object:
    """Return the result unchanged. Raises `UnrecordableResult` if it cannot be encoded as JSON."""
    value: object = result
    if isinstance(result, Versioned):
        value = result.value
    elif isinstance(result, Mismatch):
        value = result.actual
    try:
        msgspec.json.encode(value)
    except Exception as error:
        raise UnrecordableResult(f"returned a {type(value).__name__} that is no JSON value") from error
    return result


def is_timeout(error: BaseException | None) -> bool:
    """Return whether the error is a bare `TimeoutError`, as raised when a call exceeds its timeout."""
    return isinstance(error, TimeoutError) and not _safe_str(error)


def _describe_error(error: Exception) -> str:
    """Return the text under which an exception is recorded in the history."""
    return "timed out" if is_timeout(error) else short(f"{type(error).__name__}: {_safe_str(error)}")


def _safe_str(error: BaseException) -> str:
    """Return `str(error)`, or a placeholder if that raises."""
    try:
        return str(error)
    except Exception:  # noqa: BLE001 - a bug in the user's exception class
        return "an error without a text"
