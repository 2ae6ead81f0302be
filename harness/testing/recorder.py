"""A recorder for clients of your own: it turns their calls into a history that can be checked.

Calls may overlap in any way: in threads, in tasks of asyncio, or one inside the other. So processes are not tied to
threads: each call takes a free one, if possible the one that the thread or task had before. A process whose call ended
without a known outcome, or never ended, is not used again.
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
from splitbrain.harness.systems.client import Definite, Mismatch, Versioned

Function = TypeVar("Function", bound=Callable[..., Any])

_process: ContextVar[int] = ContextVar("splitbrain_process", default=0)
"""The process of the last call of a thread or task. Only a preference, so recorders can share it."""


class Recorder:
    """Records what clients did and saw. Safe to use from any thread and from asyncio.

    An exception of the types `definite`, or `splitbrain.Definite`, proves that the operation did not happen. After any
    other one it may have, unless its name is among `reads`, which change nothing. Exceptions are always passed on.
    """

    def __init__(
        self, *, definite: tuple[type[BaseException], ...] = (), reads: Collection[str] = ("read", "get")
    ) -> None:
        self._definite = (*definite, Definite)
        self._reads = frozenset(reads)
        self._events: list[Event] = []
        self._lock = Lock()
        self._free: set[int] = set()
        self._processes = 0
        self._start_ns = time.monotonic_ns()
        self._pid = os.getpid()

    @property
    def history(self) -> History:
        """The history up to now. Calls that have not returned are unfinished."""
        return History.of_events(self._so_far(), "recorder")

    def save(self, path: Path | str) -> None:
        """Write the history up to now as JSON, one event per line, for `splitbrain check` and `splitbrain report`."""
        try:
            jsonl.write(path, self._so_far())
        except (TypeError, ValueError) as error:
            raise HistoryError(f"{path}: a value cannot be written as JSON: {error}") from error

    def operation(self, f: str, value: object = None, key: Key = None) -> RecordedCall:
        """Return a context manager that records its block as one operation.

        Set `result` to what the operation returned, if it returns anything.
        """
        return RecordedCall(self, f, value, key)

    @overload
    def record(self, function: Function, /) -> Function: ...

    @overload
    def record(self, function: str, /) -> Callable[[Function], Function]: ...

    def record(self, function: Function | str, /) -> Any:
        """Decorate a function so that each call is recorded, under its own name or the given one.

        An argument `key` is the key, and all others are the value. The function may be a coroutine or a generator,
        whose result is the list of what it yields.
        """
        if isinstance(function, str):
            return lambda decorated: _recorded(self, decorated, function)
        return _recorded(self, function, function.__name__)

    def _so_far(self) -> list[Event]:
        with self._lock:
            return self._events.copy()

    def only_looks(self, f: str) -> bool:
        """Return whether the result of the operation is what it found, whatever that is."""
        return f in self._reads or f in READ_OPERATIONS

    def outcome_of(self, f: str, error: BaseException) -> EventType:
        """Return how an operation ended that raised this exception."""
        return "fail" if f in self._reads or isinstance(error, self._definite) else "info"

    def begin(self, f: str, value: object, key: Key) -> Event:
        """Record an invocation on a free process, and return it."""
        if os.getpid() != self._pid:
            raise RuntimeError("a Recorder records one process: make all calls from the one that created it")
        with self._lock:
            process = self._take_process()
            _process.set(process)
            return self._append("invoke", process, f, _copy(value), key)

    def end(self, invocation: Event, type_: EventType, **reply: Any) -> None:  # noqa: ANN401 - fields of an event
        """Record the completion of an invocation."""
        one = invocation
        with self._lock:
            self._append(type_, one.process, one.f, reply.pop("value", one.value), one.key, **reply)
            if type_ != "info":
                self._free.add(int(one.process))

    def _take_process(self) -> int:
        if not self._free:
            self._processes += 1
            return self._processes - 1
        preferred = _process.get()
        process = preferred if preferred in self._free else min(self._free)
        self._free.remove(process)
        return process

    def _append(self, type_: EventType, process: Any, f: str, value: object, key: Key, **reply: Any) -> Event:  # noqa: ANN401
        time_ns = time.monotonic_ns() - self._start_ns
        event = Event(
            index=len(self._events), time=time_ns, type=type_, process=process, f=f, key=key, value=value, **reply
        )
        self._events.append(event)
        return event


class RecordedCall:
    """One operation, from the beginning of its block to the end. Set its `result` before the end."""

    def __init__(self, recorder: Recorder, f: str, value: object, key: Key) -> None:
        self._recorder, self._f, self._value, self._key = recorder, f, value, key
        self.result: object = UNSET
        """What the operation returned: also a `Versioned` value, or a `Mismatch` if it did nothing. For operations that
        change something, False means the same."""

    def __enter__(self) -> RecordedCall:
        self.result = UNSET
        self._invocation = self._recorder.begin(self._f, self._value, self._key)
        return self

    def __exit__(self, _: type[BaseException] | None, error: BaseException | None, __: TracebackType | None) -> None:
        if error is not None:
            text = one_line(f"{type(error).__name__}: {error}")
            self._recorder.end(self._invocation, self._recorder.outcome_of(self._f, error), error=text)
        elif self.result is UNSET and self._recorder.only_looks(self._f):
            self._recorder.end(self._invocation, "info", error="no result")
            raise HistoryError(f"operation {self._f}: set its `result` before the block ends")
        else:
            self._end()

    def _end(self) -> None:
        found = self.result
        known = found.version if isinstance(found, Versioned | Mismatch) else None
        version = UNSET if known is None else known
        if isinstance(found, Mismatch):
            self._recorder.end(self._invocation, "fail", error="mismatch", actual=_copy(found.actual), version=version)
        elif found is False and not self._recorder.only_looks(self._f):
            self._recorder.end(self._invocation, "fail", error="mismatch" if self._f == "cas" else "refused")
        else:
            value = found.value if isinstance(found, Versioned) else found
            # An update that only says that it was done has no result, and its event repeats the argument.
            is_silent = value is UNSET or value is None or value is True  # 1 is a token, not True
            replied = not is_silent or self._recorder.only_looks(self._f)
            said = {"value": _copy(value)} if replied else {}
            self._recorder.end(self._invocation, "ok", version=version, replied=replied, **said)


def _copy(value: object) -> object:
    """Return the value as it is now, since the client may go on to change it."""
    if isinstance(value, list | tuple):
        return [_copy(item) for item in value]
    if isinstance(value, dict):
        return {name: _copy(item) for name, item in value.items()}
    return frozenset(value) if isinstance(value, set) else value


def _signature(function: Callable[..., Any]) -> Signature:
    """Return the parameters of a function, which some that are written in C do not tell."""
    try:
        return signature(function)
    except ValueError:
        return signature(lambda *args, **kwargs: None)


def _arguments(parameters: Signature, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, Any]:
    """Return the arguments of a call by name. Those without one have their position."""
    found: dict[str, Any] = {}
    for name, value in parameters.bind(*args, **kwargs).arguments.items():
        kind = parameters.parameters[name].kind
        if kind is Parameter.VAR_POSITIONAL:
            found |= {f"{name}[{place}]": one for place, one in enumerate(value)}
        elif kind is Parameter.VAR_KEYWORD:
            found |= value
        else:
            found[name] = value
    return found


def _recorded(recorder: Recorder, function: Callable[..., Any], f: str) -> Callable[..., Any]:
    """Return the function such that its calls are recorded as operations of that name."""
    parameters = _signature(function)

    def call(*args: Any, **kwargs: Any) -> RecordedCall:  # noqa: ANN401
        given = _arguments(parameters, args, kwargs)
        if next(iter(given), None) in ("self", "cls"):
            given.pop(next(iter(given)))
        key = given.pop("key", None)
        if not given and f in UPDATES:  # what is written by default is written all the same
            defaults = {name: one.default for name, one in parameters.parameters.items() if name != "key"}
            given = {name: value for name, value in defaults.items() if value is not Parameter.empty}
        values = [*given.values()]
        return recorder.operation(f, values if len(values) > 1 else values[0] if values else None, key)

    @wraps(function)
    def plain(*args: Any, **kwargs: Any) -> Any:  # noqa: ANN401
        with ExitStack() as stack:
            operation = stack.enter_context(call(*args, **kwargs))
            operation.result = function(*args, **kwargs)
            if isawaitable(operation.result):  # of an asynchronous client, say: nothing has happened yet
                return awaited(operation, stack.pop_all())
            return operation.result

    async def awaited(operation: RecordedCall, stack: ExitStack) -> Any:  # noqa: ANN401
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
    return generator if isgeneratorfunction(function) else plain
