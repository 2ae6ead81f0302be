"""Find reads that miss a completed write, and tell lost writes from stale reads.

As in Jepsen's `set-full` checker, a missed write is stale if a later read sees it, and lost if none does. That is not
enough for a register, whose value is often overwritten before another read can see it, nor for the last writes of a
history. So a write counts as lost only if it was also missing for much longer than the reads that are known to be
stale were behind. This only names a violation: no verdict depends on it.
"""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.models.counter import reports_total
from splitbrain.checkers.models.hints import elements
from splitbrain.checkers.models.registers import cell_access, value_after
from splitbrain.checkers.models.stale_reads import Observation, Update, stale_observations

LAG_MARGIN = 2
"""The longest lag in a history is only a sample, so a stale read may be somewhat further behind."""

MAX_READS_COMPARED = 100

_call_rank, _return_rank = attrgetter("call_rank"), attrgetter("return_rank")


class Miss(NamedTuple):
    """A read that does not reflect a write which had completed before the read was called.

    `age` is the time from the oldest write that the read missed to the read. `lag` is the part of that time for which
    the read is known to be merely stale. `may_be_lost` is false if later reads show that nothing was lost, or if a
    single read is the only sign of it.
    """

    read: Operation
    write: Operation
    age: float
    lag: float
    may_be_lost: bool

    def is_lost(self, max_lag: float) -> bool:
        """Return whether the write is lost, given the longest `lag` of the whole history."""
        return self.may_be_lost and self.age >= LAG_MARGIN * max_lag


def call_time(op: Operation) -> float:
    """Return when the operation was called. In a history without times, ranks stand in for them."""
    return op.call_rank if op.call_time is None else op.call_time


def return_time(op: Operation) -> float:
    return op.return_rank if op.return_time is None else op.return_time


def _last_fault_before(fault_times: Sequence[float], time: float) -> float:
    index = bisect_right(fault_times, time)
    return fault_times[index - 1] if index else float("-inf")


# -- registers


def register_misses(
    ops: Sequence[Operation], initial: Hashable, fault_times: Sequence[float], *, counts_versions: bool
) -> Iterator[Miss]:
    """Yield a miss for each read of an overwritten value. A failed cas that reports the value counts as a read."""
    register = _Register(ops, initial, fault_times, counts_versions)
    misses: list[tuple[Operation, list[Update]]] = []
    reads_by_oldest_write: dict[int, list[Operation]] = {}
    for stale in stale_observations(register.writes, register.observations, lambda _: initial):
        read = stale.observation.operation
        is_read = read.f == "read" or read.status == "fail"
        if is_read and stale.overwritten is not None and (missed := register.writes_missed_by(stale.observation)):
            misses.append((read, missed))
            reads_by_oldest_write.setdefault(missed[0].operation.call_rank, []).append(read)
    for read, missed in paced(misses):
        reads = reads_by_oldest_write[missed[0].operation.call_rank]
        yield register.describe_miss(read, missed, is_repeated=reads[0].return_rank < reads[-1].call_rank)


class _Register:
    """The writes to one register, and the operations that saw each value."""

    def __init__(
        self, ops: Sequence[Operation], initial: Hashable, fault_times: Sequence[float], counts_versions: bool
    ) -> None:
        accesses = [cell_access(op) for op in paced(ops)]
        writes = [write for written, _ in accesses for write in written]
        self.observations = [observation for _, observed in accesses for observation in observed]
        self._first_reader: dict[Hashable, Operation] = {}
        for observation in sorted(self.observations, key=lambda observation: observation.operation.return_rank):
            self._first_reader.setdefault(observation.value, observation.operation)
        self._last_reader = {observation.value: observation.operation for observation in self.observations}
        self._write_counts = Counter([initial, *(write.value for write in writes)])
        self.writes = [self._complete_when_read(write) for write in writes]
        self._last_fault_before = partial(_last_fault_before, fault_times)
        self._last_stale_at: dict[int, float] = {}  # by the oldest write that was missed
        updates = (write.operation for write in writes if counts_versions)
        self._versioned = [op for op in updates if op.returned and op.version is not None]

    def _complete_when_read(self, write: Update) -> Update:
        """Return the write as completed when its value was first read, if that was before its own return."""
        op, reader = write.operation, self._first_reader.get(write.value)
        if reader is None or self._write_counts[write.value] > 1:
            return write
        if not op.call_rank < reader.return_rank < op.return_rank:
            return write
        return replace(write, operation=replace(op, return_rank=reader.return_rank, return_time=reader.return_time))

    def writes_missed_by(self, observation: Observation) -> list[Update]:
        """Return the writes between that of the observed value and the read, in order of their returns."""
        read, later_writes, source_return = observation.operation, [], -1
        end = bisect_left(self.writes, read.call_rank, key=lambda write: write.operation.call_rank)
        for index in paced(reversed(range(end))):
            write = self.writes[index]
            if write.value == observation.value:
                source_return = write.operation.return_rank
                break
            later_writes.append(write)
        missed = [
            write
            for write in later_writes
            if source_return < write.operation.call_rank and write.operation.return_rank < read.call_rank
        ]
        return sorted(missed, key=lambda write: write.operation.return_rank)

    def describe_miss(self, read: Operation, missed: Sequence[Update], *, is_repeated: bool) -> Miss:
        """Return the miss of a read. Reads must be given in order of their returns.

        If it `is_repeated`, reads that do not overlap missed the same write.
        """
        oldest, newest = missed[0].operation, missed[-1].operation
        survivors = self._find_survivors(read, missed)
        lag = call_time(read) - return_time(survivors[0].operation) if survivors else 0
        # One read alone cannot tell a lost write from a lagging replica, unless a fault may have caused the loss.
        follows_fault = self._last_fault_before(return_time(read)) >= return_time(oldest)
        # A replica that was known to be stale stays the likely cause until the next fault.
        stale_at = self._last_stale_at.get(oldest.call_rank)
        is_still_stale = stale_at is not None and stale_at > self._last_fault_before(return_time(read))
        if len(survivors) == len(missed):
            self._last_stale_at[oldest.call_rank] = return_time(read)
        may_be_lost = len(survivors) < len(missed) and (is_repeated or follows_fault) and not is_still_stale
        return Miss(read, newest, call_time(read) - return_time(oldest), lag, may_be_lost)

    def _find_survivors(self, read: Operation, missed: Sequence[Update]) -> Sequence[Update]:
        """Return those of the missed writes that the system is known to have kept.

        A write that is read later speaks for the writes that it has overwritten, but only back to the last fault: a
        node that restarts without its data also accepts new writes.
        """
        if self._versions_continue(read, missed) or self._alternates(read):
            return missed
        seen_later = [write for write in missed if self._is_read_after(write, read)]
        if not seen_later:
            return ()
        if any(self._first_reader[write.value].return_rank < read.call_rank for write in seen_later):
            return missed  # seen both before and after the read, which therefore came from an old copy
        fault_time = self._last_fault_before(return_time(seen_later[0].operation))
        return [write for write in missed if return_time(write.operation) >= fault_time]

    def _alternates(self, read: Operation) -> bool:
        """Return whether another value is read next and then this one again, with no fault since the read.

        The reads then come from two copies, one of which is behind.
        """
        value = value_after(read)
        last_fault, other_return = self._last_fault_before(return_time(read)), NEVER
        start = bisect_right(self.observations, read.return_rank, key=lambda later: later.operation.call_rank)
        for index in range(start, min(start + MAX_READS_COMPARED, len(self.observations))):
            later = self.observations[index]
            if self._last_fault_before(return_time(later.operation)) != last_fault:
                break
            if later.value != value:
                other_return = min(other_return, later.operation.return_rank)
            elif later.operation.call_rank > other_return:
                return True
        return False

    def _is_read_after(self, write: Update, read: Operation) -> bool:
        reader = self._last_reader.get(write.value)
        return reader is not None and reader.return_rank > read.return_rank

    def _versions_continue(self, read: Operation, missed: Sequence[Update]) -> bool:
        """Return whether the next update got a higher version than all missed writes, so that it was built on them."""
        index = bisect_right(self._versioned, read.return_rank, key=_call_rank)
        versions = [write.operation.version for write in missed if write.operation.version is not None]
        return index < len(self._versioned) and bool(versions) and (self._versioned[index].version or 0) > max(versions)


# -- strings


def string_misses(ops: Sequence[Operation], initial: Hashable, fault_times: Sequence[float]) -> Iterator[Miss]:
    """Yield the misses of one key of `kv`: its puts are like writes to a register, its appends like additions."""
    puts = [op for op in paced(ops) if op.f == "put"]
    prefixes = {initial, *(put.value for put in puts)}
    lengths = sorted({len(prefix) for prefix in prefixes if isinstance(prefix, str)}, reverse=True)

    def as_register_op(op: Operation) -> Operation:
        if op.f == "put":
            return replace(op, f="write")
        starts = (op.result[:length] for length in lengths if isinstance(op.result, str))
        return replace(op, f="read", result=next((start for start in starts if start in prefixes), op.result))

    register_ops = [as_register_op(op) for op in paced(ops) if op.f != "append"]
    yield from register_misses(register_ops, initial, fault_times, counts_versions=False)
    yield from _append_misses(ops, [put for put in puts if put.status != "fail"], fault_times)


def _append_misses(ops: Sequence[Operation], puts: Sequence[Operation], fault_times: Sequence[float]) -> Iterator[Miss]:
    """Yield misses for the gets that lack a completed append which no put can have overwritten.

    Of the appends that a get lacks, only the oldest of each kind is reported: seen later, possibly lost, or neither.
    """
    gets = [op for op in ops if op.f == "get" and op.status == "ok" and isinstance(op.result, str)]
    reported = defaultdict[tuple[bool, bool], set[int]](set)
    next_put = 0  # the first put that had not returned when the append was called
    for append in paced([op for op in ops if op.f == "append" and op.status == "ok"]):
        while next_put < len(puts) and puts[next_put].return_rank < append.call_rank:
            next_put += 1
        later = gets[bisect_left(gets, append.return_rank, key=_call_rank) :]
        if next_put < len(puts):
            overwritten = puts[next_put].call_rank
            later = [
                op for op in later[: bisect_left(later, overwritten, key=_call_rank)] if op.return_rank < overwritten
            ]
        if not (lacking := _gets_without(str(append.value), later)):
            continue
        first, last = lacking[0], lacking[-1]
        follows_fault = _last_fault_before(fault_times, return_time(last)) >= return_time(append)
        is_missing_at_end = last is later[-1]
        may_be_lost = is_missing_at_end and (first.return_rank < last.call_rank or follows_fault)
        ranks = reported[is_missing_at_end, may_be_lost]
        for get in (get for get in lacking if get.call_rank not in ranks):
            ranks.add(get.call_rank)
            age = call_time(get) - return_time(append)
            yield Miss(get, append, age, 0 if is_missing_at_end else age, may_be_lost)


def _gets_without(value: str, gets: Sequence[Operation]) -> list[Operation]:
    offset = gets[-1].result.find(value) if gets else 0  # an appended value rarely moves, so this saves most searches
    return [get for get in gets if not get.result.startswith(value, offset) and value not in get.result]


# -- sets


def set_misses(ops: Sequence[Operation]) -> Iterator[Miss]:
    """Yield a miss for each element that a read lacks, with the last such read. Ignores elements that are removed."""
    removed = {op.value for op in paced(ops) if op.f == "remove"}
    adds = {op.value: op for op in paced(ops) if op.f == "add" and op.status != "fail" and op.value not in removed}
    reads = [op for op in paced(ops) if op.f == "read" and op.status == "ok" and op.returned]
    evidence = sorted([*reads, *(add for add in adds.values() if add.returned)], key=_return_rank, reverse=True)
    present_since: dict[Hashable, float] = {}
    last_miss: dict[Hashable, Operation] = {}
    missing: set[Hashable] = set()
    for read in paced(reads):
        while evidence and evidence[-1].return_rank < read.call_rank:
            op = evidence.pop()
            shown = {op.value} if op.f == "add" else elements(op.result) & adds.keys()
            present_since |= dict.fromkeys(shown - present_since.keys(), return_time(op))
        missing = present_since.keys() - elements(read.result)
        last_miss |= dict.fromkeys(missing, read)
    for element, read in last_miss.items():
        age, is_missing_at_end = call_time(read) - present_since[element], element in missing
        yield Miss(read, adds[element], age, 0 if is_missing_at_end else age, is_missing_at_end)


# -- counters


def counter_misses(ops: Sequence[Operation], initial: int) -> Iterator[Miss]:
    """Yield a miss for each total that is too low, if the counter only grows.

    Later additions hide which one is missing, so a read is known to be stale only if a later total is high enough.
    """
    adds = sorted((op for op in paced(ops) if op.f == "add" and op.returned and op.status == "ok"), key=_return_rank)
    if not only_grows(ops):
        return
    totals = list(accumulate((add.value for add in adds), initial=initial))
    has_caught_up = False
    for read in paced([op for op in reversed(ops) if op.returned and reports_total(op) and type(op.result) is int]):
        completed = bisect_left(adds, read.call_rank, key=_return_rank)
        if read.result >= totals[completed]:
            has_caught_up = True
        elif read.result >= initial:
            oldest = adds[bisect_right(totals, read.result) - 1]
            age = call_time(read) - return_time(oldest)
            yield Miss(read, adds[completed - 1], age, age if has_caught_up else 0, not has_caught_up)


def only_grows(ops: Iterable[Operation]) -> bool:
    return all(type(op.value) is int and op.value >= 0 for op in paced(ops) if op.f == "add")
