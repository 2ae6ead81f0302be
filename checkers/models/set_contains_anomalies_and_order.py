"""Check sets with `contains` operations, one element at a time. O(n log n).

Elements are independent objects, so their linearizations can be merged (Herlihy and Wing's locality). An element that
is added once and removed at most once is present for a single interval. If the remove follows the add, the interval
must reach from the first return to the last call among these two and all operations that found the element (hits). It
need not be longer. If the remove came first, the interval never ends. An operation that did not find the element (a
miss) needs a linearization point outside the interval.

The last read of the whole set counts as a `contains` of each element. This is exact if no operation is concurrent with
that read.
"""

from collections.abc import Hashable, Sequence
from operator import attrgetter, itemgetter

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.operation_phrases import describe_operation
from splitbrain.checkers.models.anomaly_names import AnomalyName, add_label
from splitbrain.checkers.models.collection_helpers import as_elements
from splitbrain.checkers.models.model import Anomaly, ModelError

BEFORE, ADD, DURING, REMOVE, AFTER = range(5)  # the order of linearization points with the same rank
LinearizationPoint = tuple[int, int, Operation]
_call_rank, _return_rank = attrgetter("call_rank"), attrgetter("return_rank")


def parse_contains_result(contains: Operation) -> bool:
    """Return the answer to a `contains`. Raises ModelError for anything but true, false, 1 and 0."""
    if contains.result not in (True, False):
        raise ModelError(f"contains answers true or false, not {contains.result!r}")
    return bool(contains.result)


class _ElementHistory(Struct, gc=False):
    """The operations on one element. `hits` found it in the set, and `misses` did not."""

    is_initial: bool
    adds: list[Operation] = []
    removes: list[Operation] = []
    hits: list[Operation] = []
    misses: list[Operation] = []

    @property
    def is_unique(self) -> bool:
        """Whether the element is inserted at most once, counting the initial state, and removed at most once."""
        return self.is_initial + len(self.adds) <= 1 and len(self.removes) <= 1

    def presence_intervals(self) -> list[tuple[int, int]]:
        """Return the shortest interval of presence for each feasible order: remove after add, and remove before add."""
        adds, removes, hits = self.adds, self.removes, self.hits
        earliest = -1 if self.is_initial else adds[0].call_rank if adds else NEVER
        start = -1 if self.is_initial else min(map(_return_rank, adds + hits), default=NEVER)
        if start < earliest:
            return []
        if not removes:
            return [(start, NEVER)]
        end, remove = max(earliest, *map(_call_rank, removes + hits)), removes[0]
        last = [(min(start, end), end)] if end < remove.return_rank else []
        return [*last, (start, NEVER)] if remove.call_rank < start else last

    def find_miss_within(self, start: int, end: int) -> Operation | None:
        """Return the first miss to return among those that lie entirely inside the interval, or None."""
        within = (op for op in self.misses if start < op.call_rank and op.return_rank < end)
        return min(within, key=_return_rank, default=None)

    def linearization_points(self) -> list[LinearizationPoint] | None:
        """Return a linearization point for each operation, or None if there is no linearization."""
        fitting = [interval for interval in self.presence_intervals() if self.find_miss_within(*interval) is None]
        if not fitting:
            return None
        start, end = fitting[0]
        return [
            *((start, ADD, op) for op in self.adds if start < NEVER),
            *((end, REMOVE, op) if end < NEVER else (op.call_rank, BEFORE, op) for op in self.removes),
            *((max(start, op.call_rank), DURING, op) for op in self.hits),
            *((max(end, op.call_rank) if start < op.call_rank else op.call_rank, AFTER, op) for op in self.misses),
        ]


def _group_by_element(operations: Sequence[Operation], initial: frozenset[Hashable]) -> dict[Hashable, _ElementHistory]:
    """Return each element's adds, removes, hits and misses. Of the reads of the whole set, only the last counts."""
    by_element: dict[Hashable, _ElementHistory] = {}
    for op in interruptible(operations):
        if op.f == "read" or op.status == "fail":
            continue
        element = by_element.get(op.value) or by_element.setdefault(op.value, _ElementHistory(op.value in initial))
        if op.f != "contains":
            (element.adds if op.f == "add" else element.removes).append(op)
        elif op.returned and op.result in (True, False):
            (element.hits if op.result else element.misses).append(op)
    for read in _successful_reads(operations)[-1:]:
        members = as_elements(read.result)
        for name, element in interruptible(by_element.items()):
            (element.hits if name in members else element.misses).append(read)
    return by_element


def _successful_reads(operations: Sequence[Operation]) -> list[Operation]:
    return [op for op in interruptible(operations) if op.f == "read" and op.status == "ok"]


def order_by_elements(operations: Sequence[Operation], initial: frozenset[Hashable]) -> list[Operation] | None:
    """Return a likely order, or None if an element is not unique or not linearizable, or there are several reads."""
    points = [(op.call_rank, DURING, op) for op in _successful_reads(operations)]
    if len(points) > 1:
        return None
    with_instant_read = [
        replace(op, return_rank=op.call_rank) if op.f == "read" else op for op in interruptible(operations)
    ]
    for element in interruptible(_group_by_element(with_instant_read, initial).values()):
        element_points = element.linearization_points() if element.is_unique else None
        if element_points is None:
            return None
        points += [point for point in element_points if point[2].f != "read"]
    points.sort(key=itemgetter(1))
    points.sort(key=itemgetter(0))  # two stable sorts are several times faster than one sort by both keys
    return [op for _, _, op in interruptible(points)]


def find_membership_anomaly(operations: Sequence[Operation], initial: frozenset[Hashable]) -> Anomaly | None:
    """Return the earliest contradiction among the operations on a unique element."""
    by_element = _group_by_element(operations, initial).items()
    anomalies = [
        _build_element_anomaly(name, element)
        for name, element in interruptible(by_element)
        if element.is_unique and element.linearization_points() is None
    ]
    return min(anomalies, key=lambda anomaly: anomaly.blocked.return_rank, default=None)


def _build_element_anomaly(name: Hashable, element: _ElementHistory) -> Anomaly:
    """Return an anomaly with the operations that determine the element's intervals, and a miss inside each."""
    hits = [min(element.hits, key=_return_rank), max(element.hits, key=_call_rank)] if element.hits else []
    if hits and not element.is_initial and all(hits[0].return_rank < op.call_rank for op in element.adds):
        return Anomaly((hits[0],), hits[0], f", but nothing had added {format_value(name)}", (name,))
    misses = [miss for interval in element.presence_intervals() if (miss := element.find_miss_within(*interval))]
    core = sorted({*element.adds, *element.removes, *hits, *misses}, key=_call_rank)
    last = max((op for op in core if op.returned), key=_return_rank)
    if last in misses:
        sentence = add_label(f", but {format_value(name)} was present the whole time", AnomalyName.LOST_ELEMENT)
    elif last in hits:
        absence = describe_operation((misses or element.removes)[0])
        sentence = f", but {absence}, and nothing added it again: a resurrected element"
    else:
        sentence = f", but no order of the operations on {format_value(name)} explains their answers"
    return Anomaly(tuple(core), last, sentence, (name,))
