"""Sets that are asked whether they contain an element, decided element by element. O(n log n).

Elements are independent objects, so that their linearizations can be merged (Herlihy and Wing's locality). One that is
added once and removed at most once is there for a single stretch of time. If the remove follows the add, that stretch
must reach from the first return to the last call among these two and all operations that found the element. It need be
no longer. If the remove came first, the stretch never ends. An operation that did not find the element needs a moment
outside of the stretch.

The last read of the whole set counts as a question about each element. That is exact if nothing happens during it.
"""

from collections.abc import Hashable, Sequence
from operator import attrgetter, itemgetter

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.describe import did
from splitbrain.checkers.history.display import shown
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.models.hints import elements
from splitbrain.checkers.models.model import Anomaly, ModelError

BEFORE, ADD, DURING, REMOVE, AFTER = range(5)  # the order within one moment
Placed = tuple[int, int, Operation]
_called, _returned = attrgetter("call_rank"), attrgetter("return_rank")


def found_it(contains: Operation) -> bool:
    """Return the answer to a `contains`. Raises ModelError for anything but true, false, 1 and 0."""
    if contains.result not in (True, False):
        raise ModelError(f"contains answers true or false, not {contains.result!r}")
    return bool(contains.result)


class _Element(Struct, gc=False):
    initially: bool
    adds: list[Operation] = []
    removes: list[Operation] = []
    hits: list[Operation] = []
    misses: list[Operation] = []

    @property
    def is_unique(self) -> bool:
        return self.initially + len(self.adds) <= 1 and len(self.removes) <= 1

    def stretches(self) -> list[tuple[int, int]]:
        """Return the shortest stretch if the remove came last, and if it came first, as far as each is possible."""
        adds, removes, hits = self.adds, self.removes, self.hits
        earliest = -1 if self.initially else adds[0].call_rank if adds else NEVER
        start = -1 if self.initially else min(map(_returned, adds + hits), default=NEVER)
        if start < earliest:
            return []
        if not removes:
            return [(start, NEVER)]
        end, remove = max(earliest, *map(_called, removes + hits)), removes[0]
        last = [(min(start, end), end)] if end < remove.return_rank else []
        return [*last, (start, NEVER)] if remove.call_rank < start else last

    def miss_within(self, start: int, end: int) -> Operation | None:
        within = (one for one in self.misses if start < one.call_rank and one.return_rank < end)
        return min(within, key=_returned, default=None)

    def placed(self) -> list[Placed] | None:
        """Return a moment for each operation, or None if there is no linearization."""
        fitting = [stretch for stretch in self.stretches() if self.miss_within(*stretch) is None]
        if not fitting:
            return None
        start, end = fitting[0]
        return [
            *((start, ADD, one) for one in self.adds if start < NEVER),
            *((end, REMOVE, one) if end < NEVER else (one.call_rank, BEFORE, one) for one in self.removes),
            *((max(start, one.call_rank), DURING, one) for one in self.hits),
            *((max(end, one.call_rank) if start < one.call_rank else one.call_rank, AFTER, one) for one in self.misses),
        ]


def _elements(operations: Sequence[Operation], initial: frozenset[Hashable]) -> dict[Hashable, _Element]:
    found: dict[Hashable, _Element] = {}
    for one in paced(operations):
        if one.f == "read" or one.status == "fail":
            continue
        element = found.get(one.value) or found.setdefault(one.value, _Element(one.value in initial))
        if one.f != "contains":
            (element.adds if one.f == "add" else element.removes).append(one)
        elif one.returned and one.result in (True, False):
            (element.hits if one.result else element.misses).append(one)
    for read in _reads(operations)[-1:]:
        held = elements(read.result)
        for name, element in paced(found.items()):
            (element.hits if name in held else element.misses).append(read)
    return found


def _reads(operations: Sequence[Operation]) -> list[Operation]:
    return [one for one in paced(operations) if one.f == "read" and one.status == "ok"]


def by_elements(operations: Sequence[Operation], initial: frozenset[Hashable]) -> list[Operation] | None:
    """Return a likely order, or None if an element has none or is not unique, or there are several reads."""
    moments = [(one.call_rank, DURING, one) for one in _reads(operations)]
    if len(moments) > 1:
        return None
    at_once = [replace(one, return_rank=one.call_rank) if one.f == "read" else one for one in paced(operations)]
    for element in paced(_elements(at_once, initial).values()):
        placed = element.placed() if element.is_unique else None
        if placed is None:
            return None
        moments += [one for one in placed if one[2].f != "read"]
    moments.sort(key=itemgetter(1))
    moments.sort(key=itemgetter(0))  # several times as fast as by both at once
    return [one for _, _, one in paced(moments)]


def wrong_answer(operations: Sequence[Operation], initial: frozenset[Hashable]) -> Anomaly | None:
    """Return the earliest contradiction among the operations on a unique element."""
    every = _elements(operations, initial).items()
    found = [
        _anomaly(name, element) for name, element in paced(every) if element.is_unique and element.placed() is None
    ]
    return min(found, key=lambda anomaly: anomaly.blocked.return_rank, default=None)


def _anomaly(name: Hashable, element: _Element) -> Anomaly:
    """Return the operations that determine the stretches, with a miss inside of each."""
    hits = [min(element.hits, key=_returned), max(element.hits, key=_called)] if element.hits else []
    if hits and not element.initially and all(hits[0].return_rank < one.call_rank for one in element.adds):
        return Anomaly((hits[0],), hits[0], f", but nothing had added {shown(name)}", (name,))
    misses = [miss for stretch in element.stretches() if (miss := element.miss_within(*stretch))]
    core = sorted({*element.adds, *element.removes, *hits, *misses}, key=_called)
    last = max((one for one in core if one.returned), key=_returned)
    if last in misses:
        sentence = f", but {shown(name)} was there all the while: a lost element"
    elif last in hits:
        sentence = f", but {did((misses or element.removes)[0])}, and nothing added it again: a resurrected element"
    else:
        sentence = f", but no order of the operations on {shown(name)} explains their answers"
    return Anomaly(tuple(core), last, sentence, (name,))
