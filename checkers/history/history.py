"""A history: the operations that clients saw, validated and in order.

Only ranks are ever compared, and no two are equal: `a` precedes `b` if and only if `a.return_rank < b.call_rank`.
Events are ranked in the order in which they were written down: by line, or by `index` if every event has one. Their
times decide nothing, since workers often take the time before they append; `checkers.history.event_order` has the
exceptions. Operations given as intervals are ranked by time. Intervals are closed: at equal times, calls come before
returns.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import count
from operator import attrgetter

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.columnar.arrays import WORTH_CALLING, grouped
from splitbrain.checkers.history.columnar.columns import Columns, LazyOperations, cached, events_by_rank, taken
from splitbrain.checkers.history.columnar.events import Pairs, Recording
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.intervals import checked, ranked
from splitbrain.checkers.history.operation import (
    NEVER,
    Event,
    Operation,
)

_call_rank = attrgetter("call_rank")


class History:
    """A well-formed history: operations in order of their calls, with distinct ranks.

    Create it with `History.of_events` or `History.of_operations`, which raise HistoryError. Nemesis events are dropped.
    """

    def __init__(
        self, operations: Sequence[Operation], source: str, columns: "Columns | None" = None, note: str = ""
    ) -> None:
        self.operations = operations
        self.source = source
        self.columns = Columns.of(operations, events_by_rank(operations)) if columns is None else columns
        self.note = note

    @classmethod
    def of_events(cls, events: Iterable[Event], source: str = "history") -> "History":
        """Return the history of these events, ordered by their indexes if each has one.

        The first event counts as line 1 of `source`.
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
        """Return the history of events that have been read into columns, and perhaps paired."""
        pairs = pairs or recording.pair()
        recorded = RecordedOperations(recording, pairs.calls, pairs.ends)
        operations = cached(recorded)
        columns = Columns(operations, *recorded.keyed(), pairs.events)
        return cls(operations, recording.source, columns, recording.disorder())

    @classmethod
    def of_operations(cls, operations: Iterable[Operation], source: str = "history") -> "History":
        """Return the history of operations with call and return times, ignoring their ranks. O(n log n).

        Operations without times must come from another history, whose order they keep.
        """
        operations = list(operations)
        if any(map(_lacks_a_time, operations)) and _are_ranked(operations):
            return cls(sorted(operations, key=_call_rank), source)
        found, events = ranked([checked(one, source, number) for number, one in enumerate(paced(operations))])
        return cls(found, source, Columns.of(found, events))

    def __len__(self) -> int:
        return len(self.operations)

    def __iter__(self) -> Iterator[Operation]:
        return paced(self.operations)

    def at(self, places: Sequence[int]) -> Sequence[Operation]:
        """Return the operations at these places, in that order. Those of a long history are not built yet."""
        return self.operations if places == range(len(self)) else taken(self.operations, places)

    def part(self, places: Sequence[int]) -> "History":
        """Return the history of only the operations at these places, which ascend."""
        operations = cached(self.at(places))
        return History(operations, self.source, self.columns.part(operations, places))

    def by_key(self) -> Iterator["History"]:
        """Yield the history of each key, the smallest first. O(n)."""
        if len(self.columns.keys) <= 1:
            yield self
        else:
            yield from map(KeySplit(self).part, range(len(self.columns.keys)))

    def prefix(self, last: int) -> "History":
        """Return what was known when the operation at place `last` returned. Open operations are unfinished."""
        operations = cached(as_of(self.operations, self.operations[last].return_rank))
        return History(operations, self.source, self.columns.prefix(operations, ~last))

    def place_of(self, operation: Operation) -> int:
        """Return the place of an operation of this history, or of one with the same call. O(log n)."""
        return bisect_left(self.operations, operation.call_rank, key=_call_rank)

    def where(self, operation: Operation) -> str:
        """Return where an operation was recorded, for messages: `history.jsonl:12`."""
        if operation.line:
            return f"{self.source}:{operation.line}"
        return f"{self.source}: operation {operation.call_index}"


class KeySplit:
    """A history by key. Keys are numbered in order of size, the smallest first."""

    def __init__(self, whole: History) -> None:
        self.whole, columns = whole, whole.columns
        self._places, self._events = grouped(columns.key, columns.events, len(columns.keys))

    def places(self, first: int, end: int) -> Sequence[int]:
        """Return the places of the operations on these keys, key after key."""
        return self._places.between(first, end)

    def part(self, number: int, *, lazily: bool = False) -> History:
        """Return the history of a key; `lazily` if few of its operations are needed."""
        places, events = self.places(number, number + 1), self._events.between(number, number + 1)
        operations = taken(self.whole.operations, places)
        if not lazily or len(places) < WORTH_CALLING:
            operations = cached(operations)
        return History(operations, self.whole.source, self.whole.columns.at(operations, places, events))


def as_of(operations: Sequence[Operation], rank: int) -> Sequence[Operation]:
    """Return the operations that had been called by then, those that returned later as unfinished."""
    begun = bisect_left(operations, rank, key=_call_rank)
    if isinstance(operations, LazyOperations):
        return operations.until(begun, rank)
    return [one if one.return_rank <= rank else _unfinished(one) for one in operations[:begun]]


def _unfinished(operation: Operation) -> Operation:
    """Return the operation as it was before it returned."""
    one = operation
    return Operation(
        f=one.f, value=one.value, process=one.process, key=one.key, status="info", call_time=one.call_time,
        call_rank=one.call_rank, call_index=one.call_index, return_index=one.return_index, line=one.line,
        recorded_as=one.recorded_as,
    )  # fmt: skip


def _lacks_a_time(operation: Operation) -> bool:
    return operation.call_time is None or (operation.returned and operation.return_time is None)


def _are_ranked(operations: Sequence[Operation]) -> bool:
    """Return whether all operations have distinct ranks, as those of a history do."""
    ranks = [rank for one in operations for rank in (one.call_rank, one.return_rank) if rank != NEVER]
    return len(set(ranks)) == len(ranks) and all(type(rank) is int and rank >= 0 for rank in ranks)
