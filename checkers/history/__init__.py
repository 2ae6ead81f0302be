"""A history: the operations that clients saw, validated and in order.

Only ranks are ever compared, and no two are equal: `a` precedes `b` if and only if `a.return_rank < b.call_rank`.
Events are ranked in the order in which they were written down: by line, or by `index` if every event has one. Their
times decide nothing, since workers often take the time before they append; `checkers.history.order` has the exceptions.
Operations given as intervals are ranked by time. Intervals are closed: at equal times, calls come before returns.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import count
from operator import attrgetter

from splitbrain.checkers.history.columns import Columns, LazyOperations, events_by_rank, taken
from splitbrain.checkers.history.intervals import checked, ranked
from splitbrain.checkers.history.operation import (
    MISSING,
    NEMESIS,
    NEVER,
    Event,
    EventType,
    HistoryError,
    Key,
    Operation,
    Process,
    Status,
)
from splitbrain.checkers.history.recorded import RecordedOperations
from splitbrain.checkers.history.recording import Pairs, Recording

__all__ = [
    "MISSING",
    "NEMESIS",
    "NEVER",
    "Event",
    "EventType",
    "History",
    "HistoryError",
    "Key",
    "Operation",
    "Process",
    "Status",
]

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
        operations = recorded.cached()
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
        found, events = ranked([checked(one, source, number) for number, one in enumerate(operations)])
        return cls(found, source, Columns.of(found, events))

    def __len__(self) -> int:
        return len(self.operations)

    def __iter__(self) -> Iterator[Operation]:
        return iter(self.operations)

    def at(self, places: Sequence[int]) -> Sequence[Operation]:
        """Return the operations at these places, in that order."""
        return self.operations if places == range(len(self)) else taken(self.operations, places)

    def part(self, places: Sequence[int]) -> "History":
        """Return the history of only the operations at these places, which ascend."""
        operations = self.at(places)
        return History(operations, self.source, self.columns.part(operations, places))

    def by_key(self) -> Iterator["History"]:
        """Yield the history of each key, the smallest first. O(n) in all."""
        columns = self.columns
        if len(columns.keys) <= 1:
            yield self
            return
        places, events = [array("q") for _ in columns.keys], [array("q") for _ in columns.keys]
        new = array("q")
        for place, key in enumerate(columns.key):
            new.append(len(places[key]))
            places[key].append(place)
        key_of = columns.key
        for code in columns.events:
            if code >= 0:
                events[key_of[code]].append(new[code])
            else:
                events[key_of[~code]].append(~new[~code])
        for mine, theirs in sorted(zip(places, events, strict=True), key=lambda share: len(share[0])):
            operations = taken(self.operations, mine)
            yield History(operations, self.source, columns.at(operations, mine, theirs))

    def prefix(self, last: int) -> "History":
        """Return what was known when the operation at place `last` returned. Open operations are unfinished."""
        operations = as_of(self.operations, self.operations[last].return_rank)
        return History(operations, self.source, self.columns.prefix(operations, ~last))

    def place_of(self, operation: Operation) -> int:
        """Return the place of an operation of this history, or of one with the same call. O(log n)."""
        return bisect_left(self.operations, operation.call_rank, key=_call_rank)

    def where(self, operation: Operation) -> str:
        """Return where an operation was recorded, for messages: `history.jsonl:12`."""
        if operation.line:
            return f"{self.source}:{operation.line}"
        return f"{self.source}: operation {operation.call_index}"


def as_of(operations: Sequence[Operation], rank: int) -> Sequence[Operation]:
    """Return the operations that had been called by then, those that returned later as unfinished."""
    begun = bisect_left(operations, rank, key=_call_rank)
    if isinstance(operations, LazyOperations):
        return operations.until(begun, rank).cached()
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
