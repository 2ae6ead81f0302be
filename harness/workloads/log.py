"""The workload `log`: clients append records to logs, and each polls them from where it left off.

It corresponds to Maelstrom's `kafka` workload, except that clients keep their own offsets instead of committing them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers import check, models
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import Event, History, Key
from splitbrain.checkers.result import Result
from splitbrain.harness.clients.base import Client
from splitbrain.harness.generator import (
    EXHAUSTED,
    PENDING,
    AnyOf,
    Context,
    Generator,
    Sequential,
    Step,
    Template,
    Thread,
    clients,
    thread_of,
)
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.workloads.auditable import Auditable, FindMissing, Missing, Perform, Probe
from splitbrain.harness.workloads.pace import OPERATIONS_PER_KEY, Pace


class _AppendsAndPolls(Struct, frozen=True):
    """An endless generator of operations on one log. `offsets` has the next offset of each thread that has polled."""

    key: Key
    number: int = 0
    offsets: Mapping[Thread, int] = {}

    def next(self, context: Context) -> Step | None:
        if not context.free:
            return PENDING, self
        thread = context.random.choice(context.free)
        if context.random.random() < 1 / 2:
            return context.invocation(thread, "poll", self.key, self.offsets.get(thread, 0)), self
        value = f"v{self.number}"  # an offset that equals a numeric value would look like an echo of the argument
        return context.invocation(thread, "append", self.key, value), replace(self, number=self.number + 1)

    def update(self, context: Context, event: Event) -> Generator:
        if event.key != self.key or (last := _find_last_polled(event)) is None:
            return self
        return replace(self, offsets={**self.offsets, thread_of(event, context.workers): last + 1})


class _AppendAndPollAll(Struct, frozen=True):
    """A generator that appends a last record, and polls the log from its start until a poll fails or has no news.

    A poll may lag, so a poll that ends early proves no loss. Only a poll that reaches the last record proves a loss.
    """

    key: Key
    offset: int | None = None
    is_waiting: bool = False

    def next(self, context: Context) -> Step | None:
        if self.is_waiting or not context.free:
            return PENDING, self
        f, value = ("append", f"final {context.index}") if self.offset is None else ("poll", self.offset)
        thread = context.random.choice(context.free)
        return context.invocation(thread, f, self.key, value), replace(self, is_waiting=True)

    def update(self, context: Context, event: Event) -> Generator:
        if event.type == "invoke" or event.key != self.key or not self.is_waiting:
            return self
        if self.offset is None:
            return _AppendAndPollAll(self.key, 0) if event.type == "ok" else EXHAUSTED
        last = _find_last_polled(event)
        return EXHAUSTED if last is None or last < self.offset else _AppendAndPollAll(self.key, last + 1)


def _find_last_polled(event: Event) -> int | None:
    """Return the offset of the last record if the event is a poll's reply. The check reports a malformed one."""
    match event.value:
        case [*_, [int(offset), _]] if event.type == "ok" and event.f == "poll":
            return offset
    return None


def _find_end(records: Sequence[Any]) -> int:
    """Return the offset that follows these records."""
    return int(records[-1][0]) + 1 if records else 0


class Log(Auditable):
    """A workload that appends to logs and polls them.

    The client's `append` returns an offset, which is an integer of at least 0. Its `poll` decides how many records to
    return.
    """

    about = "appends to logs and polls them; no lost, duplicated or reordered records, and no conflicting offsets"
    calls = ("append", "poll")
    reads = ("poll",)
    unit = "log"
    is_prefix_closed = is_repeatable = is_auditable = True
    read_kind = "poll"

    def generator(self, pace: Pace) -> Generator:
        return pace.per_key(lambda key: _AppendsAndPolls(key, pace.first_value(key)))

    def build_read_before_reuse(self, key: Key) -> Template | None:
        return None  # an append overwrites nothing

    def build_preload(self, key: int, value: int, thread: int) -> Template:
        return Template("append", key, f"v{value}")

    async def run_probe(self, probe: Probe) -> None:
        await probe.perform(Template("append", probe.key, f"v{probe.new_value()}"))

    def shows_success(self, completion: Event) -> bool:
        """A poll must return records, since a log that only ever looks empty does not work."""
        return completion.type == "ok" and (completion.f != "poll" or _find_last_polled(completion) is not None)

    async def read_state(self, key: Key, perform: Perform, earlier: object) -> object:
        """Return the records of the log. Any poll may return nothing, so this continues after the `earlier` ones."""
        records = list(earlier) if isinstance(earlier, list) else []
        for _ in range(OPERATIONS_PER_KEY):
            offset = _find_end(records)
            poll = await perform(Template("poll", key, offset))
            last = _find_last_polled(poll)
            if last is None or last < offset:
                break
            records += poll.value
        return records

    def expect_updates(self, events: Sequence[Event]) -> FindMissing | None:
        """Expect the record that was appended last. The check finds any hole before it."""
        offsets = {event.key: event.value for event in events if event.f == "append" and event.type == "ok"}

        def find_missing(key: Key, records: Sequence[Any]) -> Missing | None:
            offset = offsets.get(key)
            if type(offset) is not int or offset < _find_end(records):
                return None
            return Missing(f"the record at offset {offset}")

        return find_missing

    def final_generator(self, unserved: Sequence[Key], pace: Pace) -> Generator:
        logs = tuple(map(_AppendAndPollAll, unserved))
        if not self.preloaded_keys:
            return clients(Sequential(logs))
        lanes = min(pace.workers, len(logs))
        return clients(AnyOf(tuple(Sequential(logs[lane::lanes]) for lane in range(lanes))))

    def unserved(self, keys: Sequence[Key], final: Sequence[Event]) -> list[Key]:
        """Return the keys of the logs whose last record has not been both appended and polled."""
        is_complete: dict[Key, bool] = {}
        ends: dict[Key, object] = {}
        for event in final:
            if event.type == "ok" and event.f == "append":
                ends[event.key] = event.value
                is_complete[event.key] = False
            elif (last := _find_last_polled(event)) is not None:
                end = ends.get(event.key)
                if type(end) is int and last >= end:
                    is_complete[event.key] = True
        return [key for key in keys if not is_complete.get(key)]

    def starved(self, keys: Sequence[Key], final: Sequence[Event]) -> list[Key]:
        """Return the keys of the logs that answered no poll. Polls that still lag make the check unknown."""
        return super().unserved(keys, [event for event in final if event.f == "poll"])

    async def call(self, client: Client, operation: Event) -> Completion:
        """Append or poll, and record the offset or the records. An append that returns False fails as "refused"."""
        result = await client.call(operation.f, operation.key, operation.value)
        if operation.f == "append" and result is False:
            return Completion("fail", error="refused")
        return Completion("ok", value=result)

    def check(self, history: History, budget: Budget) -> Result:
        return check(history, models.log(), budget=budget)
