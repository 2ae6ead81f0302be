"""Keep the main phase of a built-in workload within a quota of keys (`operations.quota`).

The workload's generator does not know about the quota. It takes a new number wherever it wants a new key, and a wrapper
translates between its numbers and the real keys. The history has only the real keys.

A generator expects a new key to be empty. So before a number first updates a used key, the same thread *prepares* that
key. Most keys are read, or the update could hide what a fault has done to them. A lock is released, or no client could
acquire it. If the preparation fails, the update is not invoked, and the generator learns that it has failed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import Event, Key
from splitbrain.harness.generator import Context, Generator, Step, Template, Thread, thread_of
from splitbrain.harness.run.operations.quota import KeyQuota
from splitbrain.harness.workloads.auditable import Auditable
from splitbrain.harness.workloads.base import HasStreamReads


class _Call(Struct):
    """An `operation` of the workload's generator, and the `steps` that carry it out. All but the last prepare keys."""

    operation: Event
    steps: deque[Template]
    has_begun: bool = False


class WithinQuota:
    """The operations of `generator`, on the keys that the quota assigns to its numbers. It has state.

    `list_history` returns the events before the first of these operations.
    """

    def __init__(
        self, generator: Generator, workload: Auditable, quota: KeyQuota, list_history: Callable[[], Iterable[Event]]
    ) -> None:
        self._generator = generator
        self._workload = workload
        self._quota = quota
        self._preparation = workload.prepare_reuse(list_history)
        # The final phase continues only the streams of the newest key, so that key has to stay the current one.
        stream_reads = workload.stream_reads if isinstance(workload, HasStreamReads) else ()
        self._prefers_last_key = any(f in workload.calls for f in stream_reads)
        self._keys: dict[Key, Key] = {}
        """The key of each number."""
        self._unprepared: set[Key] = set()
        """The numbers whose keys have to be prepared for an update."""
        self._calls: dict[Thread, _Call] = {}
        self._due = deque[Thread]()
        """The free threads whose calls have another step."""

    def next(self, context: Context) -> Step | None:
        # These come first, so the generator never sees a thread free while it waits for that thread's completion.
        if self._due:
            return self._invoke_step(context, self._due.popleft()), self
        step = self._generator.next(context)
        if step is None:
            return None
        answer, self._generator = step
        if not isinstance(answer, Event):
            return answer, self
        thread = thread_of(answer, context.workers)
        self._calls[thread] = _Call(answer, self._plan_steps(answer))
        return self._invoke_step(context, thread), self

    def update(self, context: Context, event: Event) -> Generator:
        thread = thread_of(event, context.workers)
        call = self._calls.get(thread)
        if call is None:  # the event of a fault
            self._generator = self._generator.update(context, event)
            return self
        self._preparation.note_event(event)
        if not call.has_begun:
            call.has_begun = True
            self._generator = self._generator.update(context, call.operation)
        elif event.type != "invoke":
            self._note_completion(context, thread, event)
        return self

    # -- invocations

    def _plan_steps(self, operation: Event) -> deque[Template]:
        workload = self._workload
        renamed = workload.rename_keys(operation, self._find_key)
        steps = deque[Template]()
        if workload.is_update(operation):
            numbers = [number for number in workload.find_keys(operation) if number in self._unprepared]
            for key in dict.fromkeys(self._keys[number] for number in numbers):
                steps += self._preparation.list_steps(key)
        steps.append(Template(renamed.f, renamed.key, renamed.value))
        return steps

    def _find_key(self, number: Key) -> Key:
        if number not in self._keys:
            assert isinstance(number, int), "built-in workloads number their keys"
            self._keys[number] = self._quota.assign(number, self._prefers_last_key)
            if self._keys[number] != number:
                self._unprepared.add(number)
        return self._keys[number]

    def _invoke_step(self, context: Context, thread: Thread) -> Event:
        return context.invocation(thread, *self._calls[thread].steps.popleft())

    # -- completions

    def _note_completion(self, context: Context, thread: Thread, completion: Event) -> None:
        call = self._calls[thread]
        if not call.steps:
            self._end_call(context, thread, self._restore_numbers(completion, call.operation))
        elif self._preparation.has_worked(completion):
            self._due.append(thread)
            if len(call.steps) == 1 and self._preparation.is_needed_once:
                self._unprepared.difference_update(self._workload.find_keys(call.operation))
        else:
            failure = replace(call.operation, type="fail", time=completion.time, error=completion.error)
            self._end_call(context, thread, failure)

    def _restore_numbers(self, completion: Event, operation: Event) -> Event:
        """Return the completion with the operation's numbers. They go by position, since two may share a key."""
        numbers = iter(self._workload.find_keys(operation))
        return self._workload.rename_keys(completion, lambda _: next(numbers))

    def _end_call(self, context: Context, thread: Thread, completion: Event) -> None:
        operation = self._calls.pop(thread).operation
        if completion.type == "ok" and self._workload.is_update(operation):
            self._unprepared.difference_update(self._workload.find_keys(operation))
        self._generator = self._generator.update(context, completion)
