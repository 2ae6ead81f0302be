"""Find reads that miss a completed write, and tell lost writes from stale reads.

As in Jepsen's `set-full` checker, a missed write is stale if a later read sees it, and lost if none does. That is not
enough for a register, whose value is often overwritten before another read can see it, nor for the last writes of a
history. So a write counts as lost only if the reads that are known to be stale do not explain it either: it was missing
for much longer than they were behind, or in a way in which none of them was. This only names a violation: no verdict
depends on it.

A write also counts as completed once it has been read. If only such writes are gone, and none that was acknowledged,
the anomaly is a dirty read. If the undone write overlaps the write that remains, only the reads tell which came last.

It takes two reads, or one read after a fault, to show that a write was lost or undone, because a single read may just
be stale.
"""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from enum import Flag, auto
from functools import partial, reduce
from itertools import accumulate, groupby
from math import inf
from operator import attrgetter, or_
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.models.counter import reports_total
from splitbrain.checkers.models.hints import Observation, Update, as_elements, find_stale_observations
from splitbrain.checkers.models.register import cas_argument, cell_access, value_after

LAG_MARGIN = 2
"""The longest lag in a history is only a sample, so a stale read may be somewhat further behind."""

MAX_READS_COMPARED = 100
MAX_WRITES_COMPARED = 20
"""Of the writes that a read missed, this many of the oldest and of the newest are examined, which keeps time linear."""

_call_rank = attrgetter("call_rank")
_return_rank = attrgetter("return_rank")


class Symptom(Flag):
    """Evidence that a read did not come from a single replica that applies all writes in order, however late."""

    NONE = 0
    REGRESSION = auto()
    """An earlier read had already seen the missed write."""
    GAP = auto()
    """The read saw a write that was called after the missed one had completed."""


class Miss(NamedTuple):
    """A read that does not reflect a write which had completed before the read was called.

    `age` is the time from the oldest write that the read missed to the read. `lag` is the part of that time for which
    the read is known to be merely stale. `may_be_lost` is false if later reads show that nothing was lost, or if a
    single read is the only sign of it. If the value `is_overwritten` later, no read can settle the question. The miss
    `is_unacknowledged` if that is true of every write that the read missed, and `is_concurrent` if the missed write
    overlaps the write that the read saw.
    """

    read: Operation
    write: Operation
    age: float
    lag: float
    may_be_lost: bool
    symptoms: Symptom = Symptom.NONE
    is_overwritten: bool = False
    is_unacknowledged: bool = False
    is_concurrent: bool = False


class Staleness:
    """How far behind the stale reads of a whole history are, and which symptoms they have."""

    def __init__(self, misses: Sequence[Miss]) -> None:
        self._max_lag = max((miss.lag for miss in misses), default=0)
        self._max_possible_lag = max((miss.age for miss in misses if miss.lag), default=0)
        self._symptoms = reduce(or_, {miss.symptoms for miss in misses if not miss.may_be_lost}, Symptom.NONE)

    def explains(self, miss: Miss) -> bool:
        """Return whether the miss may be just another stale read. A looser bound applies if it is overwritten later."""
        max_lag = self._max_possible_lag if miss.is_overwritten else self._max_lag
        return miss.age < LAG_MARGIN * max_lag and miss.symptoms in self._symptoms


def call_time(op: Operation) -> float:
    """Return when the operation was called. In a history without times, ranks stand in for them."""
    return op.call_rank if op.call_time is None else op.call_time


def return_time(op: Operation) -> float:
    """Return when the operation returned, or its return rank if it has no return time."""
    return op.return_rank if op.return_time is None else op.return_time


def _last_fault_before(fault_times: Sequence[float], time: float) -> float:
    """Return the latest of the sorted `fault_times` that is at or before `time`, or -infinity."""
    index = bisect_right(fault_times, time)
    return fault_times[index - 1] if index else -inf


# -- registers


def find_register_misses(
    ops: Sequence[Operation], initial: Hashable, fault_times: Sequence[float], *, counts_versions: bool
) -> Iterator[Miss]:
    """Yield a miss for each read of an overwritten value. A failed cas that reports the value counts as a read."""
    register = _Register(ops, initial, fault_times, counts_versions)
    misses: list[tuple[Operation, list[Update]]] = []
    reads_by_oldest_write: dict[int, list[Operation]] = {}
    for stale in find_stale_observations(register.writes, register.observations, lambda _: initial):
        read = stale.observation.operation
        if not _only_reads(read) or stale.overwritten is None:
            continue
        if missed := register.find_missed_writes(stale.observation):
            misses.append((read, missed))
            reads_by_oldest_write.setdefault(missed[0].operation.call_rank, []).append(read)
    newest_missed = {missed[0].operation.call_rank: missed[-1].operation for _, missed in misses}
    for read, missed in interruptible(misses):
        oldest_rank = missed[0].operation.call_rank
        first = reads_by_oldest_write[oldest_rank][0]
        last = reads_by_oldest_write[oldest_rank][-1]
        # After a loss, the next write takes effect. A copy that is stuck misses that one too, until it catches up.
        is_stuck = first.return_rank < newest_missed[oldest_rank].call_rank and register.changes_after(last)
        miss = register.describe_miss(read, missed, is_repeated=first.return_rank < last.call_rank, is_stuck=is_stuck)
        if miss.may_be_lost and all(write.operation.status != "ok" for write in missed):
            miss = miss._replace(is_unacknowledged=not register.misses_acknowledged_write(read))
        yield miss
    yield from register.find_concurrent_misses()


def _only_reads(op: Operation) -> bool:
    return op.f == "read" or op.status == "fail"


class _Register:
    """The writes to one register, and the operations that saw each value."""

    def __init__(
        self, ops: Sequence[Operation], initial: Hashable, fault_times: Sequence[float], counts_versions: bool
    ) -> None:
        accesses = [cell_access(op) for op in interruptible(ops)]
        writes = [write for written, _ in accesses for write in written]
        self.observations = [observation for _, observed in accesses for observation in observed]
        self._first_reader: dict[Hashable, Operation] = {}
        for observation in sorted(self.observations, key=lambda observation: observation.operation.return_rank):
            self._first_reader.setdefault(observation.value, observation.operation)
        self._last_reader = {observation.value: observation.operation for observation in self.observations}
        self._write_counts = Counter([initial, *(write.value for write in writes)])
        self.writes = [self._complete_when_read(write) for write in writes]
        self._last_sign_ranks = self._find_last_signs(writes)
        self._writes_by_value = defaultdict[Hashable, list[Operation]](list)
        for write in self.writes:
            self._writes_by_value[write.value].append(write.operation)
        self._last_fault_before = partial(_last_fault_before, fault_times)
        self._last_stale_at: dict[int, float] = {}  # by the oldest write that was missed
        self._replacement_ranks: dict[Hashable, int] = {}
        updates = (write.operation for write in writes if counts_versions)
        self._versioned = [op for op in updates if op.returned and op.version is not None]

    def _find_last_signs(self, writes: Sequence[Update]) -> dict[Hashable, int]:
        """Return the last rank at which each value is known to have been retained.

        A reader shows that of its own value, and of the values on which a series of cas operations has built it.
        """
        ranks = {value: reader.return_rank for value, reader in self._last_reader.items()}
        for write in reversed(writes):
            op = write.operation
            if op.f == "cas" and op.status == "ok" and self._write_counts[write.value] == 1:
                expected = cas_argument(op)[0]
                ranks[expected] = max(ranks.get(expected, -1), ranks.get(write.value, -1))
        return ranks

    def _complete_when_read(self, write: Update) -> Update:
        """Return the write as completed when its value was first read, if that was before its own return."""
        op = write.operation
        reader = self._first_reader.get(write.value)
        if reader is None or self._write_counts[write.value] > 1:
            return write
        if not op.call_rank < reader.return_rank < op.return_rank:
            return write
        return replace(write, operation=replace(op, return_rank=reader.return_rank, return_time=reader.return_time))

    def find_missed_writes(self, observation: Observation) -> list[Update]:
        """Return writes between that of the observed value and the read, in order of their returns.

        Only the MAX_WRITES_COMPARED oldest and newest are examined.
        """
        read = observation.operation
        sources = self._writes_by_value[observation.value]
        source_count = bisect_left(sources, read.call_rank, key=_call_rank)
        source_return = sources[source_count - 1].return_rank if source_count else -1
        start, end = (
            bisect_left(self.writes, rank, key=lambda write: write.operation.call_rank)
            for rank in (source_return, read.call_rank)
        )
        middle = min(start + MAX_WRITES_COMPARED, end)
        examined = self.writes[start:middle] + self.writes[max(middle, end - MAX_WRITES_COMPARED) : end]
        missed = [write for write in examined if write.operation.return_rank < read.call_rank]
        return sorted(missed, key=lambda write: write.operation.return_rank)

    def find_concurrent_misses(self) -> Iterator[Miss]:
        """Yield the reads that return to a value after an overlapping, unacknowledged write was seen to replace it."""

        def last_seen(write: Update) -> int:
            return self._last_reader[write.value].call_rank

        unique = {write.value: write for write in self.writes if self._write_counts[write.value] == 1}
        seen = (write for write in unique.values() if write.value in self._last_reader)
        unacknowledged = sorted((write for write in seen if write.operation.status != "ok"), key=last_seen)
        first_misses: dict[Hashable, Operation] = {}
        for observation in interruptible(self.observations):
            read = observation.operation
            if not _only_reads(read) or observation.value not in unique:
                continue
            source = unique[observation.value].operation
            # A write that is still seen after the source has completed must have taken effect after it.
            index = bisect_right(unacknowledged, source.return_rank, key=last_seen)
            if index == len(unacknowledged) or not self._is_undone(unacknowledged[index], source, read):
                continue
            write = unacknowledged[index]
            first_miss = first_misses.setdefault(observation.value, read)
            is_repeated = first_miss.return_rank < self._last_reader[observation.value].call_rank
            follows_fault = self._last_fault_before(return_time(read)) >= return_time(write.operation)
            if not is_repeated and not follows_fault:
                continue
            # Lag may explain it in two ways: this read is stale, or else the reads of the other value are.
            own_age = call_time(read) - return_time(write.operation)
            other_age = call_time(self._last_reader[write.value]) - return_time(source)
            age = min(own_age, other_age)
            yield Miss(read, write.operation, age, lag=0, may_be_lost=True, is_unacknowledged=True, is_concurrent=True)

    def _is_undone(self, write: Update, source: Operation, read: Operation) -> bool:
        """Return whether a write that overlaps `source` is gone when `read` sees that, and no acknowledged write is."""
        op = write.operation
        overlaps = op.call_rank < source.return_rank and source.call_rank < op.return_rank
        if op is source or not overlaps:
            return False
        version = self._first_reader[write.value].version
        if version is not None and read.version is not None and version <= read.version:
            return False
        if source.f == "cas" and cas_argument(source)[0] == write.value:
            return False
        is_gone = self._is_read_before(write, read) and not self._is_read_after(write, read)
        return is_gone and not self.misses_acknowledged_write(read)

    def misses_acknowledged_write(self, read: Operation) -> bool:
        """Return whether an acknowledged write is known to have replaced the value before the read.

        Unlike `find_missed_writes`, this examines all writes, and also those that overlap the write of the value.
        """
        value = value_after(read)
        sources = self._writes_by_value[value]
        source_count = bisect_left(sources, read.call_rank, key=_call_rank)
        source = sources[source_count - 1] if source_count else None
        state = value, read.version, source_count
        if state not in self._replacement_ranks:  # many reads find the same state
            acknowledged = (write for write in interruptible(self.writes) if write.operation.status == "ok")
            ranks = (write.operation.return_rank for write in acknowledged if self._follows(write, source, read))
            self._replacement_ranks[state] = min(ranks, default=NEVER)
        return self._replacement_ranks[state] < read.call_rank

    def _follows(self, write: Update, source: Operation | None, read: Operation) -> bool:
        """Return whether the write came after `source`, which wrote what the read saw, unless that is initial."""
        op = write.operation
        if source is None or op.call_rank > source.return_rank:
            return True
        if write.value == value_after(read) or op.return_rank < source.call_rank:
            return False
        if op.version is not None and read.version is not None:
            return op.version > read.version
        if op.f == "cas" and cas_argument(op)[0] == value_after(read):
            return True
        return self._last_reader.get(write.value, op).call_rank > source.return_rank

    def changes_after(self, read: Operation) -> bool:
        """Return whether the last operation to see the register came after the read, and saw another value."""
        last = self.observations[-1]
        return last.operation.call_rank > read.call_rank and last.value != value_after(read)

    def describe_miss(self, read: Operation, missed: Sequence[Update], *, is_repeated: bool, is_stuck: bool) -> Miss:
        """Return the miss of a read. Reads must be given in order of their returns.

        With `is_repeated`, reads that do not overlap missed the same write. With `is_stuck`, they also
        missed writes that were made in the meantime, and later reads do not. A read that is known to be stale is
        remembered, and counts as evidence for later ones.
        """
        oldest = missed[0].operation
        newest = missed[-1].operation
        last_fault = self._last_fault_before(return_time(read))
        stale_since = self._find_oldest_retained_write_time(read, missed)
        is_known_stale = stale_since <= return_time(oldest)
        if not is_known_stale and self._comes_from_old_copy(read, missed):
            # All copies may have lost what was written before the last fault, so that part is no proof of lag.
            is_known_stale = True
            stale_since = min(stale_since, max(return_time(oldest), last_fault))
        if is_known_stale:
            self._last_stale_at[oldest.call_rank] = return_time(read)
        # A copy that was known to be stale stays the likely cause until the next fault.
        is_still_stale = self._last_stale_at.get(oldest.call_rank, -inf) > last_fault
        is_regression = any(self._is_read_before(write, read) for write in missed)
        is_stale = is_known_stale or is_still_stale or (is_stuck and not is_regression)
        return Miss(
            read,
            newest,
            age=call_time(read) - return_time(oldest),
            lag=max(call_time(read) - stale_since, 0),
            # One read alone cannot tell a lost write from a lagging replica, unless a fault may have caused the loss.
            may_be_lost=(is_repeated or last_fault >= return_time(oldest)) and not is_stale,
            symptoms=Symptom.REGRESSION if is_regression else Symptom.NONE,
            is_overwritten=self.changes_after(read),
        )

    def _find_oldest_retained_write_time(self, read: Operation, missed: Sequence[Update]) -> float:
        """Return the completion time of the oldest missed write that the system is known to have retained, or infinity.

        A write that shows later vouches for the writes that it has overwritten, but only back to the last fault: a
        node that restarts without its data also accepts new writes.
        """
        times = [return_time(write.operation) for write in missed]
        if self._versions_continue(read, missed):
            return times[0]
        retained = (write for write in missed if self._last_sign_ranks.get(write.value, -1) > read.return_rank)
        seen_later = next(retained, None)
        if seen_later is None:
            return inf
        fault_time = self._last_fault_before(return_time(seen_later.operation))
        return min(time for time in times if time >= fault_time)

    def _comes_from_old_copy(self, read: Operation, missed: Sequence[Update]) -> bool:
        """Return whether a missed write was seen both before and after the read, or values alternate after it."""
        is_seen_around = (self._is_read_before(write, read) and self._is_read_after(write, read) for write in missed)
        return any(is_seen_around) or self._alternates(read)

    def _alternates(self, read: Operation) -> bool:
        """Return whether another value is read next and then this one again, with no fault since the read.

        The reads then come from two copies, one of which is behind, unless a later update has restored the value.
        """
        value = value_after(read)
        last_fault = self._last_fault_before(return_time(read))
        other_return = NEVER
        writes = self._writes_by_value[value]
        next_write = bisect_right(writes, read.return_rank, key=_call_rank)
        restored_rank = writes[next_write].call_rank if next_write < len(writes) else NEVER
        start = bisect_right(self.observations, read.return_rank, key=lambda later: later.operation.call_rank)
        for index in range(start, min(start + MAX_READS_COMPARED, len(self.observations))):
            later = self.observations[index]
            if self._last_fault_before(return_time(later.operation)) != last_fault:
                break
            if later.operation.return_rank > restored_rank:
                break
            if later.value != value:
                other_return = min(other_return, later.operation.return_rank)
            elif later.operation.call_rank > other_return:
                return True
        return False

    def _is_read_before(self, write: Update, read: Operation) -> bool:
        """Return whether the first reader of the written value returned before `read` was called."""
        reader = self._first_reader.get(write.value)
        return reader is not None and reader.return_rank < read.call_rank

    def _is_read_after(self, write: Update, read: Operation) -> bool:
        """Return whether the last reader of the written value returned after `read` did."""
        reader = self._last_reader.get(write.value)
        return reader is not None and reader.return_rank > read.return_rank

    def _versions_continue(self, read: Operation, missed: Sequence[Update]) -> bool:
        """Return whether the next update got a higher version than all missed writes, so that it was built on them."""
        index = bisect_right(self._versioned, read.return_rank, key=_call_rank)
        versions = [write.operation.version for write in missed if write.operation.version is not None]
        return index < len(self._versioned) and bool(versions) and (self._versioned[index].version or 0) > max(versions)


# -- strings


def find_string_misses(ops: Sequence[Operation], initial: Hashable, fault_times: Sequence[float]) -> Iterator[Miss]:
    """Yield the misses of one key of `kv`: its puts are like writes to a register, its appends like additions."""
    puts = [op for op in interruptible(ops) if op.f == "put"]
    prefixes = {initial, *(put.value for put in puts)}
    lengths = sorted({len(prefix) for prefix in prefixes if isinstance(prefix, str)}, reverse=True)

    def as_register_op(op: Operation) -> Operation:
        if op.f == "put":
            return replace(op, f="write")
        starts = (op.result[:length] for length in lengths if isinstance(op.result, str))
        return replace(op, f="read", result=next((start for start in starts if start in prefixes), op.result))

    register_ops = [as_register_op(op) for op in interruptible(ops) if op.f != "append"]
    for miss in find_register_misses(register_ops, initial, fault_times, counts_versions=False):
        yield miss._replace(is_unacknowledged=miss.is_unacknowledged and not _lacks_an_append(miss.read, ops))
    yield from _find_append_misses(ops, [put for put in puts if put.status != "fail"], fault_times)


def _lacks_an_append(read: Operation, ops: Sequence[Operation]) -> bool:
    """Return whether a get lacks an acknowledged append that may have followed the put of the read's `result`."""
    index = bisect_left(ops, read.call_rank, key=_call_rank)
    text = str(ops[index].result)
    earlier = ops[:index]
    put_rank = max((op.call_rank for op in earlier if op.f == "put" and op.value == read.result), default=-1)
    appends = (op for op in interruptible(earlier) if op.f == "append" and op.status == "ok")
    return any(put_rank < op.return_rank < read.call_rank and str(op.value) not in text for op in appends)


def _find_append_misses(
    ops: Sequence[Operation], puts: Sequence[Operation], fault_times: Sequence[float]
) -> Iterator[Miss]:
    """Yield misses for the gets that lack a completed append which no put can have overwritten.

    Of the appends that a get lacks, only the oldest of each kind is reported: seen later, possibly lost, or neither.
    """
    gets = [op for op in ops if op.f == "get" and op.status == "ok" and isinstance(op.result, str)]
    reported = defaultdict[tuple[bool, bool], set[int]](set)
    next_put = 0  # the first put that had not returned when the append was called
    for append in interruptible([op for op in ops if op.f == "append" and op.status == "ok"]):
        while next_put < len(puts) and puts[next_put].return_rank < append.call_rank:
            next_put += 1
        later = gets[bisect_left(gets, append.return_rank, key=_call_rank) :]
        if next_put < len(puts):
            overwritten = puts[next_put].call_rank
            later = [
                op for op in later[: bisect_left(later, overwritten, key=_call_rank)] if op.return_rank < overwritten
            ]
        if not (lacking := _find_gets_without(str(append.value), later)):
            continue
        first = lacking[0]
        last = lacking[-1]
        follows_fault = _last_fault_before(fault_times, return_time(last)) >= return_time(append)
        is_missing_at_end = last is later[-1]
        may_be_lost = is_missing_at_end and (first.return_rank < last.call_rank or follows_fault)
        ranks = reported[is_missing_at_end, may_be_lost]
        for get in (get for get in lacking if get.call_rank not in ranks):
            ranks.add(get.call_rank)
            age = call_time(get) - return_time(append)
            yield Miss(get, append, age, 0 if is_missing_at_end else age, may_be_lost)


def _find_gets_without(value: str, gets: Sequence[Operation]) -> list[Operation]:
    """Return the gets whose result does not contain `value` as a substring."""
    offset = gets[-1].result.find(value) if gets else 0  # an appended value rarely moves, so this saves most searches
    return [get for get in gets if not get.result.startswith(value, offset) and value not in get.result]


# -- sets


def find_set_misses(ops: Sequence[Operation]) -> Iterator[Miss]:
    """Yield a miss for each element that a read lacks before any remove of it is called, with the last such read."""
    first_remove = {op.value: op.call_rank for op in interruptible(ops[::-1]) if op.f == "remove"}
    adds = {op.value: op for op in interruptible(ops) if op.f == "add" and op.status != "fail"}
    reads = [op for op in interruptible(ops) if op.f == "read" and op.status == "ok" and op.returned]
    evidence = sorted([*reads, *(add for add in adds.values() if add.returned)], key=_return_rank, reverse=True)
    present_since: dict[Hashable, float] = {}
    already_read: set[Hashable] = set()
    last_miss: dict[Hashable, tuple[Operation, Symptom]] = {}
    still_missing: set[Hashable] = set()
    for read in interruptible(reads):
        while evidence and evidence[-1].return_rank < read.call_rank:
            op = evidence.pop()
            observed = {op.value} if op.f == "add" else as_elements(op.result) & adds.keys()
            present_since |= dict.fromkeys(observed - present_since.keys(), return_time(op))
            if op.f == "read":
                already_read |= observed
        absent = present_since.keys() - as_elements(read.result)
        missing = {element for element in absent if read.return_rank < first_remove.get(element, NEVER)}
        still_missing = (still_missing & absent) | missing
        if not missing:
            continue
        newest_call = max((adds[element].call_rank for element in as_elements(read.result) & adds.keys()), default=-1)
        for element in missing:
            symptoms = Symptom.REGRESSION if element in already_read else Symptom.NONE
            last_miss[element] = read, (symptoms | Symptom.GAP if adds[element].return_rank < newest_call else symptoms)
    for element, (read, symptoms) in last_miss.items():
        age = call_time(read) - present_since[element]
        is_missing_at_end = element in still_missing
        yield Miss(read, adds[element], age, 0 if is_missing_at_end else age, is_missing_at_end, symptoms)


# -- counters


def find_counter_misses(ops: Sequence[Operation], initial: int) -> Iterator[Miss]:
    """Yield a miss for each total that is too low, if the counter only grows.

    Later additions hide which one is missing, so a read is known to be stale only if a later total is high enough.
    """
    adds = sorted(
        (op for op in interruptible(ops) if op.f == "add" and op.returned and op.status == "ok"), key=_return_rank
    )
    if not is_grow_only(ops):
        return
    totals = list(accumulate((add.value for add in adds), initial=initial))
    reads = [op for op in interruptible(ops) if op.returned and reports_total(op) and type(op.result) is int]
    reads_by_return = sorted(reads, key=_return_rank)
    highest_read = list(accumulate((read.result for read in reads_by_return), max, initial=initial))
    has_caught_up = False
    for read in interruptible(reads[::-1]):
        completed = bisect_left(adds, read.call_rank, key=_return_rank)
        if read.result >= totals[completed]:
            has_caught_up = True
        elif read.result >= initial:
            oldest = adds[bisect_right(totals, read.result) - 1]
            age = call_time(read) - return_time(oldest)
            is_regression = read.result < highest_read[bisect_left(reads_by_return, read.call_rank, key=_return_rank)]
            symptoms = Symptom.REGRESSION if is_regression else Symptom.NONE
            yield Miss(read, adds[completed - 1], age, age if has_caught_up else 0, not has_caught_up, symptoms)


def is_grow_only(ops: Iterable[Operation]) -> bool:
    """Return whether every `add` of a counter has a non-negative integer amount."""
    return all(type(op.value) is int and op.value >= 0 for op in interruptible(ops) if op.f == "add")


# -- banks


def find_bank_misses(totals: Sequence[tuple[Operation, object]], expected: object) -> Iterator[Miss]:
    """Yield a miss for each read with a wrong total. Part of a transfer may be lost if no later total is right.

    No single transfer can be blamed, so the `write` of each miss is the read itself.
    """
    groups = [
        (is_right, [read for read, _ in group]) for is_right, group in groupby(totals, lambda t: t[1] == expected)
    ]
    for index, (is_right, reads) in enumerate(groups):
        if is_right:
            continue
        is_last = index == len(groups) - 1
        is_repeated = reads[0].return_rank < reads[-1].call_rank
        for read in reads:
            age = return_time(read) - call_time(reads[0])
            yield Miss(read, read, age, 0 if is_last else age, is_last and is_repeated)
