"""The interpreter: decides which operation to invoke next, by Jepsen's rules. It performs no I/O.

- A thread does one thing at a time.
- A completion is taken into account before anything new is generated, so that no concurrency is invented.
- An operation that ended `info` may still be in flight. So its process is retired, and the thread continues as a new
  process, whose number is greater by the number of workers.

The driver passes in the time and the completions, and executes the invocations that the interpreter returns.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Literal

from msgspec import UNSET, Struct, UnsetType

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.generator import EXHAUSTED, Generator
from splitbrain.harness.generator.context import PENDING, Context, Later, Template, Thread, Threads, thread_of

CompletionType = Literal["ok", "fail", "info"]


class Completion(Struct, frozen=True):
    """The outcome of an operation: `ok`, `fail` (it certainly did not take effect) or `info` (indeterminate).

    - `value` is the result. If it is not set, the recorded completion repeats the argument of the invocation.
    - `version` is the register's version, if the reply had one.
    - `error` says why the operation did not succeed.
    - `actual` is the value that a failed cas found in the register.
    """

    type: CompletionType
    value: object = UNSET
    version: int | None = None
    error: str | UnsetType = UNSET
    actual: object = UNSET


class Wait:
    """The interpreter's answer that there is nothing to do until an operation completes."""


class Done:
    """The interpreter's answer that the generator is exhausted, and no operation is in flight."""


NextStep = Event | Later | Wait | Done


class Interpreter:
    """The interpreter of a generator, which tracks the state of a test's threads.

    The state follows from the calls of its methods and from the random streams alone.
    """

    def __init__(self, workers: int, streams: Mapping[str, Random]) -> None:
        self._workers = workers
        self._streams = streams
        self._threads: Threads = (*range(workers), NEMESIS)
        self._processes: dict[Thread, int] = {}
        """The current process of each thread whose first process, numbered like the thread, was retired."""
        self._pending: dict[Thread, Event] = {}
        self._generator: Generator = EXHAUSTED
        self._next_index = 0

    def begin(self, generator: Generator) -> None:
        """Continue with this generator; processes and indices are kept."""
        self._generator = generator

    def thread_of(self, event: Event) -> Thread:
        """Return the thread on which the event's process runs."""
        return thread_of(event, self._workers)

    def next(self, now_ns: int) -> NextStep:
        """Return what to do now. An event is an invocation: carry it out, then ask again."""
        step = self._generator.next(self._context(now_ns))
        if step is None:
            return Wait() if self._pending else Done()
        answer, self._generator = step
        if answer is PENDING:
            assert self._pending, "a generator waits for an event, but nothing is in flight"
            return Wait()
        if isinstance(answer, Later):
            assert answer.time_ns > now_ns, "a generator must not wait for a time that has passed"
            return answer
        return self._start(answer)

    def invoke(self, thread: Thread, template: Template, now_ns: int) -> Event:
        """Return the invocation of an operation that no generator has chosen. The thread must be free."""
        return self._start(self._context(now_ns).invocation(thread, *template))

    def _start(self, invocation: Event) -> Event:
        thread = thread_of(invocation, self._workers)
        assert thread not in self._pending, f"{thread} is busy"
        self._pending[thread] = invocation
        self._advance(invocation)
        return invocation

    def complete(self, invocation: Event, completion: Completion, now_ns: int) -> Event:
        """Return the event of this completion. Free the thread, and retire its process after `info`."""
        thread = thread_of(invocation, self._workers)
        pending = self._pending.pop(thread)
        assert pending is invocation, f"{thread} does something else"
        event = _build_completion_event(invocation, completion, self._next_index, now_ns)
        self._advance(event)
        if completion.type == "info" and event.process != NEMESIS:
            assert isinstance(event.process, int)
            self._processes[thread] = event.process + self._workers
        return event

    def _advance(self, event: Event) -> None:
        """Advance the event index, and update the generator with the event."""
        self._next_index += 1
        self._generator = self._generator.update(self._context(event.time), event)

    def _context(self, now_ns: int) -> Context:
        """Return the `Context` that the generator sees at time `now_ns`."""
        return Context(
            now_ns,
            self._workers,
            self._threads,
            self._streams["generator"],
            self._streams,
            self._pending,
            self._processes,
            self._next_index,
        )


def _build_completion_event(invocation: Event, completion: Completion, index: int, now_ns: int) -> Event:
    """Return the event that completes `invocation`. It repeats the invocation's value if the completion has none."""
    return Event(
        index=index,
        time=now_ns,
        type=completion.type,
        process=invocation.process,
        f=invocation.f,
        key=invocation.key,
        value=invocation.value if completion.value is UNSET else completion.value,
        error=completion.error,
        version=UNSET if completion.version is None else completion.version,
        actual=completion.actual,
    )
