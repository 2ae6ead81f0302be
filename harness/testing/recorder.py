"""Record the calls of a user's own clients as a history that can be checked.

Calls may overlap in any way: in threads, in asyncio tasks, or nested. So logical processes are not tied to threads:
each call takes a free process, preferably the process that its thread or task used last. A process whose call had an
indeterminate outcome, or never ended, is not reused.
"""

from __future__ import annotations

import os
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from contextvars import ContextVar
from functools import wraps
from inspect import (
    Parameter,
    Signature,
    isasyncgenfunction,
    isawaitable,
    iscoroutinefunction,
    isgeneratorfunction,
    signature,
)
from pathlib import Path
from threading import Lock
from types import TracebackType
from typing import Any, TypeVar, overload

from msgspec import UNSET

from splitbrain.checkers.formats import jsonl
from splitbrain.checkers.history import Event, EventType, History, HistoryError, Key
from splitbrain.checkers.history.display import READ_OPERATIONS, UPDATES, one_line
from splitbrain.harness.clients.base import Definite, Mismatch, Versioned, is_listed_as_definite

Function = TypeVar("Function", bound=Callable[..., Any])

_last_process: ContextVar[int] = ContextVar("splitbrain_process", default=0)
"""The process of the last call of a thread or task. Only a preference, so recorders can share it."""


class Recorder:
    """A recorder of the operations of clients. It is safe to use from any thread and from asyncio.

    `definite` lists the exception types which prove that an operation did not take effect. `reads` lists the names of
    the read-only operations.

    When an operation raises an exception, the recorder records one of these outcomes and re-raises the exception:

    - `fail`, if the exception is a `splitbrain.Definite` or has a type in `definite`.
    - `fail`, if the operation's name is in `reads`, because a read cannot have changed anything.
    - `info` (indeterminate) in all other cases.

    A timeout proves nothing, so listing `OSError` or `TimeoutError` in `definite` does not make timeouts definite.
    """

    def __init__(
        self, *, definite: tuple[type[BaseException], ...] = (), reads: Collection[str] = ("read", "get")
    ) -> None:
        self._definite = (*definite, Definite)
        self._reads = frozenset(reads)
        self._events: list[Event] = []
        self._lock = Lock()
        self._free_processes: set[int] = set()
        self._process_count = 0
        self._start_ns = time.monotonic_ns()
        self._pid = os.getpid()

    @property
    def history(self) -> History:
        """The history up to now. Calls that have not returned are indeterminate."""
        return History.of_events(self._copy_events(), "recorder")

    def save(self, path: Path | str) -> None:
        """Write the history up to now as JSON, one event per line, for `splitbrain check` and `splitbrain report`."""
        try:
            jsonl.write(path, self._copy_events())
        except (TypeError, ValueError) as error:
            raise HistoryError(f"{path}: a value cannot be written as JSON: {error}") from error

    def operation(self, f: str, value: object = None, key: Key = None) -> RecordedCall:
        """Return a context manager that records its block as one operation.

        `f` is the name of the operation, and `value` its argument. If the operation has a result, assign the result
        inside the block: `with recorder.operation("read") as call: call.result = client.read()`.
        """
        return RecordedCall(self, f, value, key)

    @overload
    def record(self, function: Function, /) -> Function: ...

    @overload
    def record(self, function: str, /) -> Callable[[Function], Function]: ...

    def record(self, function: Function | str, /) -> Any:
        """Decorate a function so that each call is recorded as an operation.

        The operation is named after the function, unless you pass a name, as in `@recorder.record("read")`. An argument
        named `key` becomes the operation's key, and all other arguments become its value. The function may be a
        coroutine or a Python generator. For a generator, the recorded result is the list of the values that it yields.
        """
        if isinstance(function, str):
            return lambda decorated: _wrap_function(self, decorated, function)
        return _wrap_function(self, function, function.__name__)

    def _copy_events(self) -> list[Event]:
        """Return a copy of the events recorded so far, taken under the lock."""
        with self._lock:
            return self._events.copy()

    def only_looks(self, f: str) -> bool:
        """Return whether the operation is a read, so that any result, even None or False, is an observed value."""
        return f in self._reads or f in READ_OPERATIONS

    def outcome_of(self, f: str, error: BaseException) -> EventType:
        """Return the completion type of an operation that raised `error`: "fail" or "info"."""
        return "fail" if f in self._reads or is_listed_as_definite(error, self._definite) else "info"

    def begin(self, f: str, value: object, key: Key) -> Event:
        """Record an invocation on a free process, and return it. Raises RuntimeError in a forked child."""
        if os.getpid() != self._pid:
            raise RuntimeError("a Recorder records one process: make all calls from the process that created it")
        with self._lock:
            process = self._acquire_process()
            _last_process.set(process)
            return self._append("invoke", process, f, _snapshot_value(value), key)

    def end(self, invocation: Event, type_: EventType, **reply: Any) -> None:  # noqa: ANN401 - fields of an event
        """Record the completion of an invocation, and free its process unless the type is "info".

        `reply` has further fields of the event. Its `value` defaults to that of the invocation.
        """
        with self._lock:
            value = reply.pop("value", invocation.value)
            self._append(type_, invocation.process, invocation.f, value, invocation.key, **reply)
            if type_ != "info":
                self._free_processes.add(int(invocation.process))

    def _acquire_process(self) -> int:
        """Take a free process number, preferably the number that this context used last, or else allocate a new one."""
        if not self._free_processes:
            self._process_count += 1
            return self._process_count - 1
        preferred = _last_process.get()
        process = preferred if preferred in self._free_processes else min(self._free_processes)
        self._free_processes.remove(process)
        return process

    def _append(self, type_: EventType, process: Any, f: str, value: object, key: Key, **reply: Any) -> Event:  # noqa: ANN401
        """Append an event with the next index and the current time, and return it."""
        time_ns = time.monotonic_ns() - self._start_ns
        event = Event(
            index=len(self._events), time=time_ns, type=type_, process=process, f=f, key=key, value=value, **reply
        )
        self._events.append(event)
        return event


class RecordedCall:
    """One operation, from the beginning of its block to the end. Set its `result` before the end."""

    def __init__(self, recorder: Recorder, f: str, value: object, key: Key) -> None:
        self._recorder = recorder
        self._f = f
        self._value = value
        self._key = key
        self.result: object = UNSET
        """The operation's result. It may be a `Versioned` value, or a `Mismatch` if the operation had no effect. For an
        update, False also means that it had no effect.
        """

    def __enter__(self) -> RecordedCall:
        self.result = UNSET
        self._invocation = self._recorder.begin(self._f, self._value, self._key)
        return self

    def __exit__(self, _: type[BaseException] | None, error: BaseException | None, __: TracebackType | None) -> None:
        """Record the exception or the result. A read without a result ends as "info", and raises HistoryError."""
        if error is not None:
            text = one_line(f"{type(error).__name__}: {error}")
            self._recorder.end(self._invocation, self._recorder.outcome_of(self._f, error), error=text)
        elif self.result is UNSET and self._recorder.only_looks(self._f):
            self._recorder.end(self._invocation, "info", error="no result")
            raise HistoryError(f"operation {self._f}: set its `result` before the block ends")
        else:
            self._record_reply()

    def _record_reply(self) -> None:
        """Record the completion for `result`: `fail` for a `Mismatch` or an update that returned False, else `ok`."""
        result = self.result
        reported_version = result.version if isinstance(result, Versioned | Mismatch) else None
        version = UNSET if reported_version is None else reported_version
        if isinstance(result, Mismatch):
            self._recorder.end(
                self._invocation, "fail", error="mismatch", actual=_snapshot_value(result.actual), version=version
            )
        elif result is False and not self._recorder.only_looks(self._f):
            self._recorder.end(self._invocation, "fail", error="mismatch" if self._f == "cas" else "refused")
        else:
            value = result.value if isinstance(result, Versioned) else result
            # An update that is only acknowledged has no result, and its completion repeats the argument.
            is_acknowledgement = value is UNSET or value is None or value is True  # 1 is a token, not True
            replied = not is_acknowledgement or self._recorder.only_looks(self._f)
            value_field = {"value": _snapshot_value(value)} if replied else {}
            self._recorder.end(self._invocation, "ok", version=version, replied=replied, **value_field)


def _snapshot_value(value: object) -> object:
    """Return a copy of the value, since the client may mutate it later."""
    if isinstance(value, list | tuple):
        return [_snapshot_value(item) for item in value]
    if isinstance(value, dict):
        return {name: _snapshot_value(item) for name, item in value.items()}
    return frozenset(value) if isinstance(value, set) else value


def _get_signature(function: Callable[..., Any]) -> Signature:
    """Return the function's signature, or one that accepts anything if it has none, like some C functions."""
    try:
        return signature(function)
    except ValueError:
        return signature(lambda *args, **kwargs: None)


def _bind_arguments(parameters: Signature, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, Any]:
    """Return the arguments of a call by name. Variadic positional arguments are named like `args[0]`."""
    arguments: dict[str, Any] = {}
    for name, value in parameters.bind(*args, **kwargs).arguments.items():
        kind = parameters.parameters[name].kind
        if kind is Parameter.VAR_POSITIONAL:
            arguments |= {f"{name}[{index}]": item for index, item in enumerate(value)}
        elif kind is Parameter.VAR_KEYWORD:
            arguments |= value
        else:
            arguments[name] = value
    return arguments


def _extract_key_and_value(
    f: str, parameters: Signature, args: tuple[Any, ...], kwargs: dict[str, Any]
) -> tuple[Any, Any]:
    """Return the argument `key` of a call, and its other arguments: None, the only one, or a list of several."""
    arguments = _bind_arguments(parameters, args, kwargs)
    if next(iter(arguments), None) in ("self", "cls"):
        arguments.pop(next(iter(arguments)))
    key = arguments.pop("key", None)
    if not arguments and f in UPDATES:  # a default argument is also a written value
        defaults = {name: parameter.default for name, parameter in parameters.parameters.items() if name != "key"}
        arguments = {name: value for name, value in defaults.items() if value is not Parameter.empty}
    values = [*arguments.values()]
    if not values:
        return key, None
    if len(values) == 1:
        return key, values[0]
    return key, values


def _wrap_function(recorder: Recorder, function: Callable[..., Any], f: str) -> Callable[..., Any]:
    """Wrap the function so that each call is recorded as an operation named `f`.

    `self` and `cls` are not recorded. If the function returns an awaitable or is a generator, the operation ends when
    that does.
    """
    parameters = _get_signature(function)

    def call(*args: Any, **kwargs: Any) -> RecordedCall:  # noqa: ANN401
        key, value = _extract_key_and_value(f, parameters, args, kwargs)
        return recorder.operation(f, value, key)

    @wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:  # noqa: ANN401
        with ExitStack() as stack:
            operation = stack.enter_context(call(*args, **kwargs))
            operation.result = function(*args, **kwargs)
            if isawaitable(operation.result):  # as from an async client: the operation has not run yet
                return await_result(operation, stack.pop_all())
            return operation.result

    async def await_result(operation: RecordedCall, stack: ExitStack) -> Any:  # noqa: ANN401
        with stack:
            operation.result = await operation.result  # type: ignore[misc]  # see above
            return operation.result

    @wraps(function)
    async def coroutine(*args: Any, **kwargs: Any) -> Any:  # noqa: ANN401
        with call(*args, **kwargs) as operation:
            operation.result = await function(*args, **kwargs)
            return operation.result

    @wraps(function)
    def generator(*args: Any, **kwargs: Any) -> Iterator[Any]:  # noqa: ANN401
        with call(*args, **kwargs) as operation:
            items = []
            for item in function(*args, **kwargs):
                items.append(item)
                yield item
            operation.result = items

    @wraps(function)
    async def async_generator(*args: Any, **kwargs: Any) -> AsyncIterator[Any]:  # noqa: ANN401
        with call(*args, **kwargs) as operation:
            items = []
            async for item in function(*args, **kwargs):
                items.append(item)
                yield item
            operation.result = items

    if iscoroutinefunction(function):
        return coroutine
    if isasyncgenfunction(function):
        return async_generator
    return generator if isgeneratorfunction(function) else wrapper
