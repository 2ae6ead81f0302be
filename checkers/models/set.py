"""The set model: add, remove, contains and read.

Its hints find lost, duplicated and resurrected elements by the reads, and order a grow-only set. This avoids comparing
every read with every element.

An element is certainly present from the return of an `add` during which no `remove` of it was pending, until the next
`remove` of it is called. A read that lies within that interval must contain the element. Conversely, every element of a
read must have been added, by the rule in `checkers.models.hints`, and no read may list an element twice. Contradictions
between several reads of a grow-only set are left to `find_order_anomaly`.

With `contains` operations, a set is checked one element at a time, in O(n log n). Elements are independent objects, so
their linearizations can be merged (Herlihy and Wing's locality). An element that is added once and removed at most once
is present for a single interval. If the remove follows the add, the interval must reach from the first return to the
last call among these two and all operations that found the element (hits). It need not be longer. If the remove came
first, the interval never ends. An operation that did not find the element (a miss) needs a linearization point outside
the interval.

The last read of the whole set counts as a `contains` of each element. This is exact if no operation is concurrent with
that read.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence, Set
from functools import partial
from itertools import pairwise
from operator import attrgetter, itemgetter
from typing import ClassVar, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.models.anomaly_names import AnomalyName, add_label
from splitbrain.checkers.models.hints import (
    FindAnomaly,
    Observation,
    RemovalIndex,
    StaleObservation,
    Update,
    as_elements,
    collection_satisfiable,
    find_duplicate,
    find_stale_observations,
)
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import (
    ILLEGAL,
    Anomaly,
    Illegal,
    Model,
    ModelError,
    Projections,
    State,
    freeze_initial,
)
from splitbrain.checkers.models.properties import BROADCAST, FINAL_READ
from splitbrain.checkers.models.register import register
from splitbrain.checkers.models.replies.normalize import normalize_replies
from splitbrain.checkers.models.schema import LIST, NULL, NUMBER, Field, Schema, type_of
from splitbrain.checkers.models.set_order import order_with_removes

READS = frozenset({"contains", "read"})
ABSENT = 0
PRESENT = 1
MAX_ELEMENTS_SHOWN = 3  # further missing elements are only counted


def set_model(initial: object = None) -> Model:
    """Return a model of a set, with `add`, `remove`, `contains` and `read`. A read lists all elements in any order."""
    start = as_elements(freeze_initial("set", initial))
    return Model(
        "set",
        start,
        _set_step,
        datatype="set",
        operations=frozenset({"add", "remove", "contains", "read"}),
        reads=READS,
        satisfiable=collection_satisfiable(start),
        likely_order=lambda operations: (
            _order_by_reads(operations)
            or _order_by_elements(operations, start)
            or order_with_removes(operations, start)
        ),
        projections=_make_element_projections(start),
        find_anomaly=_set_anomaly_finder(start),
    )


def _set_step(state: State, operation: Operation) -> State | Illegal:
    """Return the set after an add or remove. A `read` or `contains` leaves it unchanged, or is ILLEGAL."""
    assert isinstance(state, frozenset)
    if operation.f in READS:
        return state if is_legal_read(operation, state) else ILLEGAL
    return state | {operation.value} if operation.f == "add" else state - {operation.value}


def is_legal_read(read: Operation, members: Set[State]) -> bool:
    """Return whether a `read` or `contains` is legal in a set of these elements."""
    if read.status != "ok":
        return True
    if read.f == "contains":
        return parse_contains_result(read) == (read.value in members)
    return as_elements(read.result) == members and find_duplicate(read.result) is None


def _make_element_projections(initial: State) -> Projections:
    """Return the projections of a set.

    Each element projects to a register that holds 1 while the element is in the set. Each pair of elements projects to
    a set restricted to these two.
    """

    def model(name: Hashable) -> Model:
        if isinstance(name, ElementPair):
            return set_model(as_elements(initial) & name.elements)
        return register(int(name in as_elements(initial)))

    def project(element: Hashable, operation: Operation) -> Operation | None:
        if isinstance(element, ElementPair):
            if operation.f == "read":
                return replace(operation, result=as_elements(operation.result) & element.elements)
            return operation if operation.value in element.elements else None
        if operation.f == "read":
            return replace(operation, result=int(element in as_elements(operation.result)))
        if operation.value != element:
            return None
        if operation.f == "contains":
            return replace(operation, f="read", value=None, result=int(bool(operation.result)))
        return replace(operation, f="write", value=int(operation.f == "add"))

    return Projections(
        names=lambda operation: (
            sorted(as_elements(operation.result), key=repr) if operation.f == "read" else [operation.value]
        ),
        model=model,
        project=project,
    )


class _SetSchema(Schema):
    result_types: ClassVar = {"read": (LIST, NULL), "contains": (NUMBER,)}
    reads_elements = True

    def list_typed_fields(self, op: Operation) -> Iterator[tuple[Field, Iterable[object]]]:
        if op.f == "read" and type_of(op.result) == LIST:
            yield Field(op.f), op.result if isinstance(op.result, tuple) else sorted(op.result, key=repr)

    def list_insertion_flags(self, op: Operation) -> list[bool]:
        return [op.f == "add"] if op.f in ("add", "remove") else []


Hooks(
    eventual="eventual-set",
    implies_eventual=frozenset({BROADCAST}),
    normalize=partial(normalize_replies, synonyms={BROADCAST: "add", FINAL_READ: "read"}),
    schema=_SetSchema(),
).attach_to(_set_step)


class ElementPair(Struct, frozen=True):
    """The name of the projection of a set onto two elements."""

    elements: frozenset[Hashable]

    def __repr__(self) -> str:
        return " and ".join(sorted(map(repr, self.elements)))


class _Presence(NamedTuple):
    """An interval in which an element is certainly present. `add` inserted it, and is None for an initial element."""

    start: int
    end: int
    element: Hashable
    add: Operation | None


def _set_anomaly_finder(initial: frozenset[Hashable]) -> FindAnomaly:
    """Return the `find_anomaly` hint of a set with these initial elements."""

    def find_anomaly(operations: Sequence[Operation]) -> Anomaly | None:
        changes = [op for op in interruptible(operations) if op.f not in READS and op.status != "fail"]
        reads = sorted((op for op in interruptible(operations) if op.f == "read" and op.returned), key=_return_rank)
        anomalies = (
            [_find_duplicated(reads), _find_unexpected(changes, reads, initial), _find_lost(changes, reads, initial)]
            if reads
            else []
        )
        if any(op.f == "contains" for op in interruptible(operations)):
            anomalies.append(_find_membership_anomaly(operations, initial))
        first = min(
            (anomaly for anomaly in anomalies if anomaly is not None),
            key=lambda anomaly: _return_rank(anomaly.blocked),
            default=None,
        )
        return first or _find_order_anomaly_of_kept_elements([*changes, *reads])

    return find_anomaly


def _find_order_anomaly_of_kept_elements(operations: Sequence[Operation]) -> Anomaly | None:
    """Apply `find_order_anomaly` to the elements that are never removed, which form a grow-only set."""
    removed = {op.value for op in interruptible(operations) if op.f == "remove"}
    if not removed:
        return find_order_anomaly(operations)
    adds = [op for op in operations if op.f == "add" and op.value not in removed]
    reads = [replace(op, result=as_elements(op.result) - removed) for op in interruptible(operations) if op.f == "read"]
    anomaly = find_order_anomaly([*adds, *reads])
    if anomaly is None:
        return None
    originals = {op.call_rank: op for op in operations}
    core = tuple(originals[op.call_rank] for op in anomaly.core)
    return anomaly._replace(core=core, blocked=originals[anomaly.blocked.call_rank])


def _find_duplicated(reads: Iterable[Operation]) -> Anomaly | None:
    """Return the first read that lists an element more than once."""
    for op in interruptible(reads):
        element = find_duplicate(op.result)
        if element is not None:
            return Anomaly((op,), op, f", with {format_value(element[0])} more than once: a duplicated element")
    return None


def _find_unexpected(
    changes: Sequence[Operation], reads: Sequence[Operation], initial: frozenset[Hashable]
) -> Anomaly | None:
    """Return the first read with an element that was never added, or removed before and not added again."""
    updates = [Update(op.value, PRESENT if op.f == "add" else ABSENT, op) for op in interruptible(changes)]
    observations = _new_observations(reads, changes)
    stale = next(
        find_stale_observations(updates, observations, lambda element: PRESENT if element in initial else ABSENT), None
    )
    return stale and _as_anomaly(stale)


def _new_observations(reads: Iterable[Operation], changes: Iterable[Operation]) -> Iterator[Observation]:
    """Yield an observation for each element that a read contains for the first time, or after a remove of it.

    `reads` is sorted by return rank. Other observations add no information, and are skipped because sets may be large.
    """
    removals = sorted(
        (op for op in interruptible(changes) if op.f == "remove" and op.returned), key=_return_rank, reverse=True
    )
    seen: set[Hashable] = set()
    removed: set[Hashable] = set()
    for op in interruptible(reads):
        while removals and removals[-1].return_rank < op.return_rank:
            removed.add(removals.pop().value)
        members = as_elements(op.result)
        for element in (members - seen) | (members & removed):
            yield Observation(element, PRESENT, op)
        seen |= members


def _as_anomaly(stale: StaleObservation) -> Anomaly:
    """Return the anomaly for a read of an element that was never added, or was removed and not added again."""
    op = stale.observation.operation
    element = stale.observation.cell
    if stale.overwritten is None:
        return Anomaly((op,), op, f", but nothing had added {format_value(element)}", (element,))
    update = stale.overwritten.operation
    sentence = f" after {describe_operation(update)}, and nothing added it in between: a resurrected element"
    return Anomaly((update, op), op, sentence, (element,))


def _find_lost(
    changes: Sequence[Operation], reads: Sequence[Operation], initial: frozenset[Hashable]
) -> Anomaly | None:
    """Find the first read that lacks an element that was certainly present."""
    spans = _find_presence_intervals(changes, initial)
    boundaries = sorted([(span.start, 1, index) for index, span in interruptible(enumerate(spans))])
    boundaries += [(span.end, 0, index) for index, span in interruptible(enumerate(spans)) if span.end < NEVER]
    boundaries.sort()
    present: dict[Hashable, _Presence] = {}
    next_boundary = 0
    for read in interruptible(reads):
        while next_boundary < len(boundaries) and boundaries[next_boundary][0] < read.return_rank:
            _, begins, index = boundaries[next_boundary]
            span = spans[index]
            next_boundary += 1
            if begins:
                present.setdefault(span.element, span)
            else:
                present.pop(span.element, None)
        missing = present.keys() - as_elements(read.result)
        lost = sorted(
            (present[element] for element in missing if present[element].start < read.call_rank),
            key=lambda span: span.start,
        )
        if lost:
            return _build_lost_anomaly(read, lost, len(present))
    return None


def _build_lost_anomaly(read: Operation, lost: Sequence[_Presence], count: int) -> Anomaly:
    """Return the anomaly for a read that lacks the `lost` elements, out of `count` that were certainly present."""
    first = lost[0]
    also = ""
    if len(lost) > 1:
        names = ", ".join(format_value(span.element) for span in lost[:MAX_ELEMENTS_SHOWN])
        also = f" ({len(lost)} of {count} missing: {names}{', ...' if len(lost) > MAX_ELEMENTS_SHOWN else ''})"
    if first.add is None:
        sentence = f", but {format_value(first.element)} was there initially, and nothing removed it{also}"
        return Anomaly((read,), read, add_label(sentence, AnomalyName.LOST_ELEMENT), (first.element,))
    add = replace(first.add, result=None) if first.add.echoed else first.add  # or it "added 7 and got 7"
    sentence = f" after {describe_operation(add)}, and nothing removed it{also}"
    return Anomaly((first.add, read), read, add_label(sentence, AnomalyName.LOST_ELEMENT), (first.element,))


def _find_presence_intervals(changes: Iterable[Operation], initial: frozenset[Hashable]) -> list[_Presence]:
    """Return when each element is certainly present: initially, and after each add that overlaps with no remove."""
    adds: dict[Hashable, list[Operation]] = {}
    removes: dict[Hashable, list[Operation]] = {}
    for op in interruptible(changes):
        by_value = adds if op.f == "add" else removes
        by_value.setdefault(op.value, []).append(op)
    intervals = []
    for element in initial:
        end = min((op.call_rank for op in removes.get(element, ())), default=NEVER)
        intervals.append(_Presence(-1, end, element, None))
    for element, element_adds in interruptible(adds.items()):
        removals = RemovalIndex.of(removes[element]) if element in removes else RemovalIndex()
        for add in interruptible(sorted((op for op in element_adds if op.returned), key=_return_rank)):
            end = removals.first_call_after(add)
            if end > add.return_rank:
                intervals.append(_Presence(add.return_rank, end, element, add))
                if element not in removes:
                    break
    return intervals


# A likely order for a grow-only set, derived from the results of its reads.
#
# If one read has an element that another lacks, the other came first. So the reads are ordered by size, and each
# element was added between the last read without it and the first read with it. That leaves groups of operations in a
# fixed order, and within a group, call order is valid. Hence there is a linearization if and only if each read contains
# the preceding reads, and no operation returned before an operation of an earlier group was called. A counterexample
# needs at most two elements. O(n log n) plus the sizes of all reads.


class _Read(NamedTuple):
    members: frozenset[Hashable]
    operation: Operation


def _order_by_reads(operations: Sequence[Operation]) -> list[Operation] | None:
    """Return the order in which the reads saw the set grow, or None unless there are only reads and unique adds."""
    split = _split_adds_and_reads(operations)
    if split is None:
        return None
    adds, reads = split
    order: list[Operation] = []
    for read in interruptible(reads):
        new = [adds.pop(element) for element in read.members & adds.keys()]
        order += [*sorted(new, key=_call_rank), read.operation]
    return [*order, *sorted((op for op in adds.values() if op.returned), key=_call_rank)]


def _split_adds_and_reads(operations: Sequence[Operation]) -> tuple[dict[Hashable, Operation], list[_Read]] | None:
    """Return each element's add and the reads sorted by size; None unless there are only reads and unique adds."""
    adds: dict[Hashable, Operation] = {}
    reads = []
    for op in interruptible(operations):
        if op.f == "read":
            reads += [_Read(as_elements(op.result), op)] if op.status == "ok" else []
        elif op.f == "add" and op.value not in adds:
            adds[op.value] = op
        else:
            return None
    reads.sort(key=lambda read: (len(read.members), read.operation.call_rank))
    return adds, reads


def find_order_anomaly(operations: Sequence[Operation]) -> Anomaly | None:
    """Find non-linearizable operations on one or two elements of a grow-only set whose reads are individually valid."""
    split = _split_adds_and_reads(operations)
    if split is None:
        return None
    adds, reads = split
    for first, second in interruptible(pairwise(reads)):
        if not first.members <= second.members:
            return _build_disagreement_anomaly(first, second, adds)
    members_by_call = {read.operation.call_rank: read.members for read in interruptible(reads)}
    latest: Operation | None = None  # the operation with the latest call so far
    last_read: Operation | None = None
    for op in interruptible(_order_by_reads(operations) or ()):
        if latest is not None and op.return_rank < latest.call_rank:
            if op.f == latest.f == "read":
                return _build_vanished_anomaly(
                    op, latest, _earliest_add(members_by_call[op.call_rank] - members_by_call[latest.call_rank], adds)
                )
            return (
                _build_overtaken_anomaly(op, latest, last_read) if op.f == latest.f and last_read is not None else None
            )
        latest = op if latest is None or op.call_rank > latest.call_rank else latest
        last_read = op if op.f == "read" else last_read
    return None


def _earliest_add(candidates: frozenset[Hashable], adds: Mapping[Hashable, Operation]) -> Operation | None:
    """Return the first add to be called among those of the `candidates`, or None."""
    return min((adds[element] for element in candidates & adds.keys()), key=_call_rank, default=None)


def _build_disagreement_anomaly(first: _Read, second: _Read, adds: Mapping[Hashable, Operation]) -> Anomaly | None:
    """Return the contradiction between two reads that each lack an element of the other."""
    op = _earliest_add(first.members - second.members, adds)
    other = _earliest_add(second.members - first.members, adds)
    if op is None or other is None:
        return None
    a = format_value(op.value)
    b = format_value(other.value)
    sentence = f", but the reads disagree on the order: one has {a} but not {b}, another has {b} but not {a}"
    return _make_anomaly((op, other, first.operation, second.operation), sentence, _element_pair(op, other))


def _build_vanished_anomaly(earlier: Operation, later: Operation, add: Operation | None) -> Anomaly | None:
    """Return the contradiction between a read that found an element and a later one that did not."""
    if add is None:
        return None
    description = f"process {earlier.process} had found {format_value(add.value)}"
    sentence = add_label(f" after {description}, and nothing removed it", AnomalyName.LOST_ELEMENT)
    return _make_anomaly((add, earlier, later), sentence, add.value)


def _build_overtaken_anomaly(earlier: Operation, later: Operation, read: Operation) -> Anomaly:
    """Return the contradiction between a read that found only the later of two elements, and their adds."""
    sentence = (
        f", but process {read.process} found {format_value(later.value)} without {format_value(earlier.value)}, "
        f"which had been added before"
    )
    return _make_anomaly((earlier, later, read), sentence, _element_pair(earlier, later))


def _element_pair(op: Operation, other: Operation) -> ElementPair:
    """Return the name of the projection onto the elements of these two operations."""
    return ElementPair(frozenset({op.value, other.value}))


def _make_anomaly(core: Iterable[Operation], sentence: str, projection: Hashable) -> Anomaly:
    """Return an anomaly in this projection, with `core` in call order and its last operation to return as blocked."""
    ordered = tuple(sorted(core, key=_call_rank))
    blocked = max((op for op in ordered if op.returned), key=lambda op: op.return_rank)
    return Anomaly(ordered, blocked, sentence, (projection,))


BEFORE, ADD, DURING, REMOVE, AFTER = range(5)  # the order of linearization points with the same rank
LinearizationPoint = tuple[int, int, Operation]
_call_rank = attrgetter("call_rank")
_return_rank = attrgetter("return_rank")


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
        insertion_count = len(self.adds) + 1 if self.is_initial else len(self.adds)
        return insertion_count <= 1 and len(self.removes) <= 1

    def presence_intervals(self) -> list[tuple[int, int]]:
        """Return the shortest interval of presence for each feasible order: remove after add, and remove before add."""
        adds = self.adds
        removes = self.removes
        hits = self.hits
        if self.is_initial:
            earliest = start = -1
        else:
            earliest = adds[0].call_rank if adds else NEVER
            start = min(map(_return_rank, adds + hits), default=NEVER)
        if start < earliest:
            return []
        if not removes:
            return [(start, NEVER)]
        end = max(earliest, *map(_call_rank, removes + hits))
        remove = removes[0]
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
            updates = element.adds if op.f == "add" else element.removes
            updates.append(op)
        elif op.returned and op.result in (True, False):
            observations = element.hits if op.result else element.misses
            observations.append(op)
    for read in _successful_reads(operations)[-1:]:
        members = as_elements(read.result)
        for name, element in interruptible(by_element.items()):
            observations = element.hits if name in members else element.misses
            observations.append(read)
    return by_element


def _successful_reads(operations: Sequence[Operation]) -> list[Operation]:
    return [op for op in interruptible(operations) if op.f == "read" and op.status == "ok"]


def _order_by_elements(operations: Sequence[Operation], initial: frozenset[Hashable]) -> list[Operation] | None:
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


def _find_membership_anomaly(operations: Sequence[Operation], initial: frozenset[Hashable]) -> Anomaly | None:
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
