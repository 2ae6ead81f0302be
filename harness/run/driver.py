"""The driver: carries out what the interpreter decides, on real or virtual time.

It starts each operation on its thread, records both of its events, and wakes up when the next one is due. An operation
begins when its thread is prepared for it: a client that is still connecting does not compete with anybody. The nemesis
records its operations itself (`nemesis.operations`).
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
"""Carries out the operations of one thread. It returns a completion, whatever happens, and raises only for bugs."""

Prepare = Callable[[], Awaitable[None]]
"""Does what a thread needs before it can begin an operation."""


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
        """Run the generator until it is exhausted and all operations have completed. Cancelled, begin nothing more.

        `on_due` gets each invocation when it is due, which is before its thread is prepared.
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
        """Start every operation that is due, and come back when the next one is."""
        runtime, interpreter = self._runtime, self._interpreter
        if self._finished is None:
            return
        while True:
            decision = interpreter.next(runtime.now_ns())
            if not isinstance(decision, Event):
                break
            if self._on_due is not None:
                self._on_due(decision)
            runtime.spawn(self._carry_out(decision))
        if isinstance(decision, Later):
            self._wake_at(decision.time_ns)
        elif isinstance(decision, Done) and not self._finished.done():
            self._finished.set_result(None)

    async def _carry_out(self, planned: Event) -> None:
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
        # There is one alarm, the earliest. If it rings in vain, the interpreter is merely asked once more.
        if self._alarm_ns is None or time_ns < self._alarm_ns:
            self._alarm_ns = time_ns
            self._runtime.call_at(time_ns, lambda: self._ring(time_ns))

    def _ring(self, time_ns: int) -> None:
        if self._alarm_ns == time_ns:
            self._alarm_ns = None
            self._advance()
