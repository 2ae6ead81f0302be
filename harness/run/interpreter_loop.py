"""The driver executes the operations that the interpreter schedules, in real or virtual time.

It starts each operation on its thread, records the invocation and the completion, and wakes up when the next operation
is due. An operation is invoked only once its thread is prepared, so the time spent connecting does not count as
concurrency. The nemesis records its own operations (`nemesis.worker`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.environments.base import Future, Runtime
from splitbrain.harness.generator import Generator
from splitbrain.harness.generator.context import Later, Thread
from splitbrain.harness.generator.interpreter import Completion, Done, Interpreter
from splitbrain.harness.run.history_file import HistoryFile

Handler = Callable[[Event], Awaitable[Completion]]
"""Executes the operations of one thread. Always returns a completion, and raises only because of a bug."""

Prepare = Callable[[], Awaitable[None]]
"""Prepares a thread for its next operation, for example by opening a client."""


class Driver:
    """Runs generators one after the other, with the same threads and into the same history."""

    def __init__(
        self,
        runtime: Runtime,
        interpreter: Interpreter,
        handlers: Mapping[Thread, Handler],
        recorder: HistoryFile,
        prepare: Mapping[Thread, Prepare] | None = None,
    ) -> None:
        self._runtime = runtime
        self._interpreter = interpreter
        self._handlers = handlers
        self._recorder = recorder
        self._prepare = prepare or {}
        self._finished: Future[None] | None = None
        self._on_due: Callable[[Event], None] | None = None
        self._alarm_ns: int | None = None

    async def drive(self, generator: Generator, on_due: Callable[[Event], None] | None = None) -> None:
        """Run the generator until it is exhausted and all operations have completed. No operation starts after
        cancellation.

        `on_due` is called with each invocation when it is due, before its thread is prepared.
        """
        self._on_due = on_due
        self._interpreter.begin(generator)
        self._finished = self._runtime.future()
        self._advance()
        try:
            await self._finished
        finally:
            self._finished = None

    def _advance(self) -> None:
        """Start every operation that is due, and set an alarm for the next one."""
        runtime, interpreter = self._runtime, self._interpreter
        if self._finished is None:
            return
        while True:
            decision = interpreter.next(runtime.now_ns())
            if not isinstance(decision, Event):
                break
            if self._on_due is not None:
                self._on_due(decision)
            runtime.spawn(self._execute(decision))
        if isinstance(decision, Later):
            self._wake_at(decision.time_ns)
        elif isinstance(decision, Done) and not self._finished.done():
            self._finished.set_result(None)

    async def _execute(self, planned: Event) -> None:
        """Prepare the operation's thread, execute the operation, and record both of its events."""
        thread = self._interpreter.thread_of(planned)
        if thread in self._prepare:
            await self._prepare[thread]()
        invocation = replace(planned, time=self._runtime.now_ns())
        record = self._recorder.record if thread != NEMESIS else lambda event: None
        record(invocation)
        completion = await self._handlers[thread](invocation)
        record(self._interpreter.complete(planned, completion, self._runtime.now_ns()))
        self._advance()

    def _wake_at(self, time_ns: int) -> None:
        """Set the alarm for `time_ns`, unless it is already set for that time or earlier."""
        # Only the earliest alarm counts. A spurious one is harmless: it just polls the interpreter again.
        if self._alarm_ns is None or time_ns < self._alarm_ns:
            self._alarm_ns = time_ns
            self._runtime.call_at(time_ns, lambda: self._on_alarm(time_ns))

    def _on_alarm(self, time_ns: int) -> None:
        """Start the operations that are due, unless this alarm has been superseded."""
        if self._alarm_ns == time_ns:
            self._alarm_ns = None
            self._advance()
