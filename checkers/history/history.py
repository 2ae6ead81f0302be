"""A history: the operations that clients performed, validated and ordered.

Every call and return has a distinct rank, and only ranks are compared: `a` precedes `b` if and only if
`a.return_rank < b.call_rank`. Events are ranked in the order in which they were recorded: by line, or by `index` if
every event has an index. Their times are ignored, since workers often read the clock before they append to the log; see
`checkers.history.sorting` for the exceptions. Operations given as intervals are ranked by time. Intervals are closed:
at equal times, calls come before returns.
"""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import count
from math import isfinite
from numbers import Real
from operator import attrgetter
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import UNSET

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.clocks import CLOCK_OPERATIONS, WrongClock
from splitbrain.checkers.history.columnar.arrays import group_by_key
from splitbrain.checkers.history.columnar.codes import TYPE_BITS
from splitbrain.checkers.history.columnar.columns import (
    Columns,
    LazyOperations,
    events_by_rank,
    materialize_if_short,
    select_operations,
)
from splitbrain.checkers.history.columnar.events import Pairs, Recording
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.columnar.values import nesting_depth
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, raise_recursion_limit, too_deep_message
from splitbrain.checkers.history.operation import (
    NEMESIS,
    NEVER,
    STATUSES,
    UNKNOWN_PROCESS,
    Event,
    HistoryError,
    Operation,
    is_mismatch,
)
from splitbrain.checkers.history.steps import has_log_steps
from splitbrain.checkers.history.values import PLAIN, NotAValueError, freeze

if TYPE_CHECKING:
    Integers = array[int]

MIN_LAZY_OPERATIONS = 100  # for fewer, building every operation is cheaper than gathering columns
_call_rank = attrgetter("call_rank")


class FaultEvent(NamedTuple):
    """An event of the nemesis: its position among the calls and returns, and the name of its operation."""

    rank: int
    name: str


class Faults(NamedTuple):
    """What a history knows about faults: the `events` of the nemesis, and the `wrong_clocks` in the run's ledger.

    `wrong_clocks` is None for a history that comes without a ledger, such as a file of Jepsen.
    """

    events: Sequence[FaultEvent] = ()
    wrong_clocks: Sequence[WrongClock] | None = None

    def find_clock_fault(self) -> FaultEvent | None:
        """Return the first event that may have changed a clock, if there is no ledger that knows better."""
        if self.wrong_clocks is not None:
            return None
        # Jepsen's text formats give no fault a name.
        suspects = (fault for fault in self.events if fault.name == NEMESIS or fault.name in CLOCK_OPERATIONS)
        return next(suspects, None)


_NO_FAULTS = Faults()


class History:
    """A well-formed history: operations in the order in which they were called.

    Create a history with `History.of_events` or `History.of_operations`, which raise HistoryError for malformed input.
    Nemesis events are no operations. The constructor, `columns` and `faults` are internal.

    The history puts all calls (invocations) and returns (completions) in one order. Each operation stores its two
    positions in that order as `call_rank` and `return_rank`.

    `source` is the history's name in messages, such as a file name. `note` holds a warning if the recorded times run
    backwards.
    """

    def __init__(
        self,
        operations: Sequence[Operation],
        source: str,
        columns: "Columns | None" = None,
        note: str = "",
        faults: Faults = _NO_FAULTS,
    ) -> None:
        self.operations = operations
        self.source = source
        self.columns = Columns.of(operations, events_by_rank(operations)) if columns is None else columns
        self.note = note
        self.faults = faults

    @classmethod
    def of_events(cls, events: Iterable[Event], source: str = "history") -> "History":
        """Return the history of these events, sorted by `index`. If any event lacks one, the given order is kept.

        `source` is the history's name in messages. Messages count the events like lines of a file, starting at 1.
        """
        return cls.of_numbered_events(zip(count(1), events), source)

    @classmethod
    def of_numbered_events(cls, events: Iterable[tuple[int, Event]], source: str) -> "History":
        """Return the history of (line, event) pairs. O(n)."""
        recording = Recording(source)
        recording.extend(events)
        return cls.of_recording(recording)

    @classmethod
    def of_recording(cls, recording: Recording, pairs: Pairs | None = None) -> "History":
        """Return the history of a columnar recording. Its events are paired unless `pairs` is given.

        Its `note` warns of times that run backwards.
        """
        pairs = pairs or recording.pair()
        recorded = RecordedOperations(recording, pairs.calls, pairs.ends)
        operations = materialize_if_short(recorded)
        columns = Columns(operations, *recorded.key_column(), pairs.events)
        faults = Faults(_list_faults(recording))
        return cls(operations, recording.source, columns, recording.describe_disorder(), faults)

    @classmethod
    def of_operations(cls, operations: Iterable[Operation], source: str = "history") -> "History":
        """Return the history of these operations, ordered by their call and return times. O(n log n).

        If the operations have no times, they must come from another `History`. They are then ordered by their positions
        in that history, which are stored in `call_rank` and `return_rank`.
        """
        operations = list(operations)
        if any(map(_lacks_a_time, operations)) and _has_distinct_ranks(operations):
            return cls(sorted(operations, key=_call_rank), source)
        ranked_operations, events = _rank_operations(
            [validate_operation(op, source, number) for number, op in enumerate(interruptible(operations))]
        )
        return cls(ranked_operations, source, Columns.of(ranked_operations, events))

    def __len__(self) -> int:
        return len(self.operations)

    def __iter__(self) -> Iterator[Operation]:
        return interruptible(self.operations)

    @property
    def has_real_time(self) -> bool:
        """Whether the real-time order of the operations is known. False if only completions were recorded."""
        return not (self.operations and self.operations[0].call_inferred)

    @property
    def has_sessions(self) -> bool:
        """Whether the process of every operation is known."""
        if isinstance(self.operations, RecordedOperations):
            return UNKNOWN_PROCESS not in self.operations.recording.processes
        return all(op.process != UNKNOWN_PROCESS for op in self)

    @property
    def has_leases(self) -> bool:
        """Whether any operation has a lease."""
        if isinstance(self.operations, RecordedOperations):
            return self.operations.recording.lease is not None
        return any(op.lease is not None for op in self.operations)

    def at(self, places: Sequence[int]) -> Sequence[Operation]:
        """Return the operations at the indexes `places`, in that order. For a long history, the result is lazy."""
        return self.operations if places == range(len(self)) else select_operations(self.operations, places)

    def part(self, places: Sequence[int]) -> "History":
        """Return the history of only the operations at the indexes `places`, which must be ascending."""
        operations = materialize_if_short(self.at(places))
        return History(operations, self.source, self.columns.part(operations, places), faults=self.faults)

    def by_key(self) -> Iterator["History"]:
        """Yield the history of each key, starting with the key that has the fewest operations. O(n)."""
        if len(self.columns.keys) <= 1:
            yield self
        else:
            yield from map(KeySplit(self).part, range(len(self.columns.keys)))

    def prefix(self, last: int) -> "History":
        """Return the history up to the return of `operations[last]`.

        Operations that are pending at that moment become indeterminate.
        """
        operations = materialize_if_short(prefix_operations(self.operations, self.operations[last].return_rank))
        return History(operations, self.source, self.columns.prefix(operations, ~last), faults=self.faults)

    def place_of(self, operation: Operation) -> int:
        """Return the index of the operation of this history that has the same call rank. O(log n)."""
        return bisect_left(self.operations, operation.call_rank, key=_call_rank)

    def where(self, operation: Operation) -> str:
        """Return where an operation was recorded, for messages: `history.jsonl:12`."""
        if operation.line:
            return f"{self.source}:{operation.line}"
        return f"{self.source}: operation {operation.call_index}"


class KeySplit:
    """A history partitioned by key. Keys are numbered by their number of operations, in ascending order."""

    def __init__(self, whole: History) -> None:
        self.whole = whole
        columns = whole.columns
        self._indexes, self._events = group_by_key(columns.key, columns.events, len(columns.keys))

    def places(self, first: int, end: int) -> Sequence[int]:
        """Return the indexes of the operations on keys `first` to `end` (exclusive), grouped by key."""
        return self._indexes.between(first, end)

    def part(self, number: int, *, lazily: bool = False) -> History:
        """Return the history of one key. Pass `lazily` if only a few of its operations will be accessed."""
        indexes = self.places(number, number + 1)
        events = self._events.between(number, number + 1)
        operations = select_operations(self.whole.operations, indexes)
        if not lazily or len(indexes) < MIN_LAZY_OPERATIONS:
            operations = materialize_if_short(operations)
        columns = self.whole.columns.at(operations, indexes, events)
        return History(operations, self.whole.source, columns, faults=self.whole.faults)


def attach_wrong_clocks(history: History, clocks: Sequence[WrongClock] | None) -> History:
    """Return a copy of the history that knows all periods in which a clock was wrong.

    None means that no ledger lists them.
    """
    faults = history.faults._replace(wrong_clocks=clocks)
    return History(history.operations, history.source, history.columns, history.note, faults)


def _list_faults(recording: Recording) -> list[FaultEvent]:
    """Return the events of the nemesis, in order."""
    nemesis = recording.processes.get(NEMESIS)
    if nemesis is None:  # their places among the operations are lost, so they count from the start
        return [FaultEvent(-1, name) for name in sorted(recording.fault_names)]
    names = list(recording.names)
    faults = []
    rank = -1
    with suppress(ValueError):  # there is no further event
        while True:
            rank = recording.process.index(nemesis, rank + 1)
            faults.append(FaultEvent(rank, str(names[recording.code[rank] >> TYPE_BITS])))
    return faults


def prefix_operations(operations: Sequence[Operation], rank: int) -> Sequence[Operation]:
    """Return the operations called before `rank`. Those that returned after it become indeterminate."""
    called = bisect_left(operations, rank, key=_call_rank)
    if isinstance(operations, LazyOperations):
        return operations.until(called, rank)
    return [op if op.return_rank <= rank else as_pending(op) for op in operations[:called]]


def as_pending(op: Operation) -> Operation:
    """Return the operation as it was before it returned: indeterminate, and without a result."""
    return Operation(
        f=op.f, value=op.value, process=op.process, key=op.key, status="info", call_time=op.call_time,
        call_rank=op.call_rank, call_index=op.call_index, return_index=op.return_index, line=op.line,
        recorded_as=op.recorded_as, call_inferred=op.call_inferred, lease=op.lease,
    )  # fmt: skip


def _lacks_a_time(operation: Operation) -> bool:
    """Return whether the operation has no call time, or returned but has no return time."""
    return operation.call_time is None or (operation.returned and operation.return_time is None)


def _has_distinct_ranks(operations: Sequence[Operation]) -> bool:
    """Return whether all operations have distinct ranks, as those of a history do."""
    ranks = [rank for op in operations for rank in (op.call_rank, op.return_rank) if rank != NEVER]
    return len(set(ranks)) == len(ranks) and all(type(rank) is int and rank >= 0 for rank in ranks)


def validate_operation(op: Operation, source: str, number: int) -> Operation:
    """Return the operation with frozen values and `number` as its index. Raises HistoryError if it is malformed.

    An operation that is `info` or has no return time becomes indeterminate, and loses its reply.
    """
    problem = _find_problem(op)
    if problem:
        raise HistoryError(f"{source}: operation {number} ({op}) {problem}")
    changes: dict[str, Any] = {"error": "mismatch"} if op.error and is_mismatch(op.error) else {}
    try:
        for name, value in (("value", op.value), ("result", op.result), ("actual", op.actual), ("key", op.key)):
            if type(value) not in PLAIN:
                levels = nesting_depth(value, DEFAULT_LIMITS.nesting)
                raise_recursion_limit(DEFAULT_LIMITS, levels)
                if levels > DEFAULT_LIMITS.nesting:
                    raise HistoryError(f"{source}: operation {number}: {name} has {too_deep_message(DEFAULT_LIMITS)}")
                changes[name] = freeze(value)
    except NotAValueError as error:
        raise HistoryError(f"{source}: operation {number} ({op}): {name} {value!r} {error}") from None
    if op.status == "info" or op.return_time is None:  # the client received no result
        changes["reported"] = changes["result"] if has_log_steps(op.result) else op.reported
        changes |= {"status": "info", "return_time": None, "result": None, "version": None, "actual": UNSET}
    return msgspec.structs.replace(op, call_index=number, **changes)


def _find_problem(op: Operation) -> str:
    """Return what is wrong with an operation, or ""."""
    if type(op.f) is not str or not op.f:
        return f"has f {op.f!r}; f must be the name of the operation"
    if op.status not in STATUSES:
        return f"has status {op.status!r}; expected one of {', '.join(STATUSES)}"
    if isinstance(op.process, bool) or not isinstance(op.process, int | str):
        return f"has process {op.process!r}; a process must be an integer or a string"
    if op.version is not None and (isinstance(op.version, bool) or not isinstance(op.version, int)):
        return f"has version {op.version!r}; a version must be an integer"
    if op.error is not None and not isinstance(op.error, str):
        return f"has error {op.error!r}; an error must be a string"
    if not isinstance(op.echoed, bool):
        return f"has echoed {op.echoed!r}; it must be True or False"
    if op.lease is not None and not (_is_time(op.lease) and op.lease >= 0):
        return f"has lease {op.lease!r}; a lease must be a length of 0 or more, in the unit of the times"
    if not _is_time(op.call_time):
        return f"has call_time {op.call_time!r}; every operation needs the time of its call, a number"
    if op.return_time is None:
        return ""
    if not _is_time(op.return_time):
        return f"has return_time {op.return_time!r}; it must be a number, or None if the operation never returned"
    if op.return_time < op.call_time:  # type: ignore[operator]
        return f"returns at {op.return_time}, before its call at {op.call_time}"
    return ""


def _is_time(time: object) -> bool:
    """Return whether the value is a finite real number other than a boolean."""
    return isinstance(time, Real) and not isinstance(time, bool) and isfinite(time)


def _rank_operations(operations: list[Operation]) -> "tuple[list[Operation], Integers]":
    """Assign distinct ranks. Return the operations in call order, and their events as in `Columns.events`."""
    endpoints = [
        (operation.call_time, 0, operation.call_index, number)
        for number, operation in enumerate(interruptible(operations))
    ]
    endpoints += [
        (operation.return_time, 1, operation.return_index, number)
        for number, operation in enumerate(interruptible(operations))
        if operation.return_time is not None
    ]
    endpoints.sort()
    calls = [0] * len(operations)
    returns = [NEVER] * len(operations)
    indexes = [0] * len(operations)
    order: list[int] = []
    events = array("q")
    for rank, (_, is_return, _, number) in enumerate(interruptible(endpoints)):
        if is_return:
            returns[number] = rank
            events.append(~indexes[number])
        else:
            calls[number] = rank
            indexes[number] = len(order)
            events.append(len(order))
            order.append(number)
    replace: Callable[..., Operation] = msgspec.structs.replace
    return [
        replace(operations[number], call_rank=calls[number], return_rank=returns[number])
        for number in interruptible(order)
    ], events
