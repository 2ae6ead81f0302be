"""The driver executes the operations that the interpreter schedules, in real or virtual time.

It starts each operation on its thread, records the invocation and the completion, and wakes up when the next operation
is due. An operation is invoked only once its thread is prepared, so the time spent connecting, or waiting for a
`Throttle`, does not count as concurrency. The nemesis records its own operations (`nemesis.worker`).

With `Policy.batches_completions`, the operations that complete in one iteration of the event loop share a poll of the
generator, and one write to the history with the invocations that follow them. An operation is sent only after its
invocation is written. Otherwise, the generator is polled after every completion.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.clients.base import Client, Definite
from splitbrain.harness.generator import EXHAUSTED, Generator
from splitbrain.harness.generator.context import Later, Template, Thread
from splitbrain.harness.generator.interpreter import Completion, Done, Interpreter
from splitbrain.harness.nodes.runtime import Future, Runtime
from splitbrain.harness.run.files.history import HistoryFile
from splitbrain.harness.run.operations.throttle import Throttle

Handler = Callable[[Event], Awaitable[Completion]]
"""Executes the operations of one thread. Always returns a completion, and raises only because of a bug."""


class Preparable(Protocol):
    """A thread that may need to be prepared for its next operation, for example by opening a client."""

    @property
    def is_prepared(self) -> bool:
        """Whether `prepare` has nothing to do."""

    async def prepare(self) -> None:
        """Prepare the thread."""


class _Operation(Struct, frozen=True):
    """An operation that is due. `invocation` is its recorded event, or None while its thread must still be prepared."""

    planned: Event
    invocation: Event | None


class Driver:
    """An executor that runs generators one after the other, with the same threads and into the same history."""

    def __init__(
        self,
        runtime: Runtime,
        interpreter: Interpreter,
        handlers: Mapping[Thread, Handler],
        recorder: HistoryFile,
        workers: Mapping[Thread, Preparable] | None = None,
        annotate: Callable[[Event], Event] = lambda invocation: invocation,
    ) -> None:
        """`annotate` returns an invocation as it is to be recorded."""
        self._annotate = annotate
        self._runtime = runtime
        self._interpreter = interpreter
        self._handlers = handlers
        self._recorder = recorder
        self._workers = workers or {}
        self._throttle: Throttle | None = None
        self._finished: Future[None] | None = None
        self._on_due: Callable[[Event], None] | None = None
        self._alarm_ns: int | None = None
        self._has_new_completions = False
        self._next_operations: dict[Thread, _Operation | None] = {}
        """The threads whose tasks wait for the next poll, each with the operation that the poll has given it."""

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

    async def perform(self, thread: int, template: Template) -> Event:
        """Execute one operation on a free thread while no generator runs, and return its completion."""
        assert self._finished is None, "a generator is running"
        self._interpreter.begin(EXHAUSTED)
        return await self._execute(self._interpreter.invoke(thread, template, self._runtime.now_ns()))

    @contextmanager
    def obey(self, throttle: Throttle) -> Iterator[None]:
        """Let the throttle delay the operations in this block, in which the nemesis must have none."""
        self._throttle = throttle
        try:
            yield
        finally:
            self._throttle = None

    @property
    def is_throttled(self) -> bool:
        """Whether threads may have to wait for each other."""
        return self._throttle is not None and self._throttle.is_active

    def _advance(self) -> None:
        """Start every operation that is due, and set an alarm for the next one."""
        runtime = self._runtime
        interpreter = self._interpreter
        if self._finished is None:
            return
        while True:
            decision = interpreter.next(runtime.now_ns())
            if not isinstance(decision, Event):
                break
            if self._on_due is not None:
                self._on_due(decision)
            if runtime.policy.batches_completions:
                self._start_in_batch(decision)
            else:
                runtime.spawn(self._execute_singly(decision))
        if isinstance(decision, Later):
            self._wake_at(decision.time_ns)
        elif isinstance(decision, Done) and not self._finished.done():
            self._finished.set_result(None)

    async def _execute_singly(self, planned: Event) -> None:
        await self._execute(planned)
        self._advance()

    async def _execute(self, planned: Event) -> Event:
        """Prepare the operation's thread, execute the operation, record both of its events, and return the second."""
        thread = self._interpreter.thread_of(planned)
        await self._prepare(thread, planned)
        invocation = replace(self._annotate(planned), time=self._runtime.now_ns())
        record = self._recorder.record if thread != NEMESIS else lambda event: None
        record(invocation)
        completion = await self._handle(thread, invocation)
        event = self._interpreter.complete(planned, completion, self._runtime.now_ns())
        record(event)
        return event

    def _is_prepared(self, thread: Thread) -> bool:
        return not self.is_throttled and (thread not in self._workers or self._workers[thread].is_prepared)

    async def _prepare(self, thread: Thread, planned: Event) -> None:
        """Open the client only after the wait for a turn, during which the server might close an idle connection."""
        async with nullcontext() if self._throttle is None else self._throttle.take_turn(planned):
            if thread in self._workers:
                await self._workers[thread].prepare()

    def _handle(self, thread: Thread, invocation: Event) -> Awaitable[Completion]:
        operation = self._handlers[thread](invocation)
        return operation if self._throttle is None else self._throttle.watch(invocation, operation)

    def _start_in_batch(self, planned: Event) -> None:
        """Buffer the invocation if its thread is prepared, and pass the operation to the thread's task or a new one."""
        thread = self._interpreter.thread_of(planned)
        operation = _Operation(planned, self._buffer_invocation(planned) if self._is_prepared(thread) else None)
        if thread in self._next_operations:
            self._next_operations[thread] = operation
        else:
            self._runtime.spawn(self._execute_in_batches(thread, operation))

    async def _execute_in_batches(self, thread: Thread, operation: _Operation | None) -> None:
        """Execute the operation, and further ones for as long as the thread's next one is due at once."""
        runtime = self._runtime
        recorder = self._recorder
        while operation is not None:
            planned = operation.planned
            invocation = operation.invocation
            if invocation is None:
                await self._prepare(thread, planned)
                invocation = self._buffer_invocation(planned)
            recorder.flush()
            completion = await self._handle(thread, invocation)
            event = self._interpreter.complete(planned, completion, runtime.now_ns())
            if thread != NEMESIS:
                recorder.buffer(event)
            self._next_operations[thread] = None
            self._has_new_completions = True
            await runtime.sleep(0)  # so that the other threads whose replies have arrived complete before the poll
            if self._has_new_completions:
                self._has_new_completions = False
                self._advance()
                recorder.flush()
            operation = self._next_operations.pop(thread)

    def _buffer_invocation(self, planned: Event) -> Event:
        """Return the invocation with the current time. That of a client is also added to the next write."""
        invocation = replace(self._annotate(planned), time=self._runtime.now_ns())
        if planned.process != NEMESIS:
            self._recorder.buffer(invocation)
        return invocation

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


class Worker:
    """The owner of one thread's client, which is opened on demand and discarded after an indeterminate operation.

    It is also replaced when `count_address_changes` grows, since it has the addresses with which it was created.
    """

    def __init__(
        self,
        new_client: Callable[[], Client],
        carry_out: Callable[[Client, Event], Awaitable[Completion]],
        count_address_changes: Callable[[], int] = lambda: 0,
    ) -> None:
        self._new_client = new_client
        self._carry_out = carry_out
        self._count_address_changes = count_address_changes
        self._address_changes = 0
        self._client: Client | None = None
        self._open_error = ""

    @property
    def is_prepared(self) -> bool:
        """Whether a client with the current addresses is open."""
        is_open = self._client is not None and getattr(self._client, "is_open", True)
        return is_open and self._address_changes == self._count_address_changes()

    async def prepare(self) -> None:
        """Open a client if none is open. This can be slow, so it is not counted as part of an operation.

        A `Definite` error is not raised, but makes the next operation fail.
        """
        if self.is_prepared:
            return
        self.close()
        self._address_changes = self._count_address_changes()
        client = self._new_client()
        try:
            await client.open()
        except Definite as error:
            client.close()
            self._open_error = f"no client: {error}"
        else:
            self._client = client

    async def handle(self, operation: Event) -> Completion:
        """Carry out the operation and return its completion: `fail` if no client could be opened.

        Opens a client if necessary, and closes it after an `info` completion.
        """
        if self._client is None and not self._open_error:
            await self.prepare()
        problem = self._open_error
        self._open_error = ""
        if self._client is None:
            return Completion("fail", error=problem)
        completion = await self._carry_out(self._client, operation)
        if completion.type == "info":
            self.close()
        return completion

    def close(self) -> None:
        """Close the worker's client, if one is open."""
        if self._client is not None:
            self._client.close()
            self._client = None
