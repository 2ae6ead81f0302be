"""Sets: the model, what a read lost or resurrected, and the order in which a set grew."""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence, Set
from itertools import pairwise
from typing import NamedTuple

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.describe import did
from splitbrain.checkers.history.display import shown
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.models.hints import Pair, Undoings, element_projections, elements, put_before, repeated
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, State, frozen_initial
from splitbrain.checkers.models.set_membership import by_elements, found_it, wrong_answer
from splitbrain.checkers.models.stale_reads import FindAnomaly, Observation, Stale, Update, stale_observations

READS = frozenset({"contains", "read"})


def set_model(initial: object = None) -> Model:
    """Return a set: `add` or `remove` an element, ask whether it `contains` one, `read` all of them in any order."""
    start = elements(frozen_initial("set", initial))
    return Model(
        "set",
        start,
        _set_step,
        datatype="set",
        operations=frozenset({"add", "remove", "contains", "read"}),
        reads=READS,
        satisfiable=put_before(start),
        likely_order=lambda operations: by_reads(operations) or by_elements(operations, start),
        projections=element_projections(start, set_model),
        find_anomaly=lost_or_resurrected(start),
    )


def _set_step(state: State, operation: Operation) -> State | Illegal:
    assert isinstance(state, frozenset)
    if operation.f in READS:
        return state if agrees(operation, state) else ILLEGAL
    return state | {operation.value} if operation.f == "add" else state - {operation.value}


def agrees(read: Operation, held: Set[State]) -> bool:
    """Return whether a `read` or `contains` is legal in a set of these elements."""
    if read.status != "ok":
        return True
    if read.f == "contains":
        return found_it(read) == (read.value in held)
    return elements(read.result) == held and repeated(read.result) is None


# Elements of a set that a read lost or resurrected, found without comparing every read with every element.
#
# An element is certainly present from the return of an `add` during which no `remove` of it was pending until the next
# `remove` of it is called. A read that was called and returned within that time must contain it. Conversely, what a
# read contains must have been added, by the rule of `checkers.models.stale_reads`. No element is in a list twice. What
# several reads of a set that only grows say of each other is left to `out_of_step`.

ABSENT, PRESENT = 0, 1
NAMED = 3  # elements, above which the others are counted


class _Certain(NamedTuple):
    """A time in which an element is certainly present, and the `add` that put it there; None if it was
    there initially.
    """

    start: int
    end: int
    element: Hashable
    add: Operation | None


def lost_or_resurrected(initial: frozenset[Hashable]) -> FindAnomaly:
    """Return the rule for a set with these initial elements."""

    def found(operations: Sequence[Operation]) -> Anomaly | None:
        changes = [one for one in paced(operations) if one.f not in READS and one.status != "fail"]
        reads = sorted((one for one in paced(operations) if one.f == "read" and one.returned), key=_returned)
        wrong = [_twice(reads), _extra(changes, reads, initial), _lost(changes, reads, initial)] if reads else []
        if any(one.f == "contains" for one in paced(operations)):
            wrong.append(wrong_answer(operations, initial))
        first = min((one for one in wrong if one is not None), key=lambda one: _returned(one.blocked), default=None)
        return first or out_of_step([*changes, *reads])

    return found


def _returned(operation: Operation) -> int:
    return operation.return_rank


def _twice(reads: Iterable[Operation]) -> Anomaly | None:
    """Return the first read that lists an element more than once."""
    for one in paced(reads):
        element = repeated(one.result)
        if element is not None:
            return Anomaly((one,), one, f", with {shown(element[0])} more than once: a duplicated element")
    return None


def _extra(changes: Sequence[Operation], reads: Sequence[Operation], initial: frozenset[Hashable]) -> Anomaly | None:
    """Return the first read with an element that was never added, or removed before and not added again."""
    updates = [Update(one.value, PRESENT if one.f == "add" else ABSENT, one) for one in paced(changes)]
    observations = _informative(reads, changes)
    stale = next(stale_observations(updates, observations, lambda one: PRESENT if one in initial else ABSENT), None)
    return stale and _as_anomaly(stale)


def _informative(reads: Iterable[Operation], changes: Iterable[Operation]) -> Iterator[Observation]:
    """Yield what reads, in order of their returns, say of an element for the first time, or after a removal of it.

    A read that returned later says the same again, which would take long to look at: sets may have many elements.
    """
    removals = sorted(
        (one for one in paced(changes) if one.f == "remove" and one.returned), key=_returned, reverse=True
    )
    seen: set[Hashable] = set()
    removed: set[Hashable] = set()
    for one in paced(reads):
        while removals and removals[-1].return_rank < one.return_rank:
            removed.add(removals.pop().value)
        found = elements(one.result)
        for element in (found - seen) | (found & removed):
            yield Observation(element, PRESENT, one)
        seen |= found


def _as_anomaly(stale: Stale) -> Anomaly:
    one, element = stale.observation.operation, stale.observation.cell
    if stale.overwritten is None:
        return Anomaly((one,), one, f", but nothing had added {shown(element)}", (element,))
    update = stale.overwritten.operation
    sentence = f" after {did(update)}, and nothing added it in between: a resurrected element"
    return Anomaly((update, one), one, sentence, (element,))


def _lost(changes: Sequence[Operation], reads: Sequence[Operation], initial: frozenset[Hashable]) -> Anomaly | None:
    """Return the first read without an element that was certainly present."""
    spans = _spans(changes, initial)
    moments = sorted([(one.start, 1, place) for place, one in paced(enumerate(spans))])
    moments += [(one.end, 0, place) for place, one in paced(enumerate(spans)) if one.end < NEVER]
    moments.sort()
    there: dict[Hashable, _Certain] = {}
    next_moment = 0
    for read in paced(reads):
        while next_moment < len(moments) and moments[next_moment][0] < read.return_rank:
            _, begins, place = moments[next_moment]
            span = spans[place]
            next_moment += 1
            if begins:
                there.setdefault(span.element, span)
            else:
                there.pop(span.element, None)
        missing = there.keys() - elements(read.result)
        certain = sorted(
            (there[one] for one in missing if there[one].start < read.call_rank), key=lambda one: one.start
        )
        if certain:
            return _lost_by(read, certain, len(there))
    return None


def _lost_by(read: Operation, certain: Sequence[_Certain], count: int) -> Anomaly:
    first = certain[0]
    also = ""
    if len(certain) > 1:
        names = ", ".join(shown(one.element) for one in certain[:NAMED])
        also = f" ({len(certain)} of {count} missing: {names}{', ...' if len(certain) > NAMED else ''})"
    if first.add is None:
        sentence = f", but {shown(first.element)} was there initially, and nothing removed it{also}: a lost element"
        return Anomaly((read,), read, sentence, (first.element,))
    sentence = f" after {did(first.add)}, and nothing removed it{also}: a lost element"
    return Anomaly((first.add, read), read, sentence, (first.element,))


def _spans(changes: Iterable[Operation], initial: frozenset[Hashable]) -> list[_Certain]:
    """Return when each element is certainly present: initially, and after each add that overlaps with no remove."""
    adds: dict[Hashable, list[Operation]] = {}
    removes: dict[Hashable, list[Operation]] = {}
    for one in paced(changes):
        (adds if one.f == "add" else removes).setdefault(one.value, []).append(one)
    found = []
    for element in initial:
        end = min((one.call_rank for one in removes.get(element, ())), default=NEVER)
        found.append(_Certain(-1, end, element, None))
    for element, made in paced(adds.items()):
        against = Undoings.of(removes[element]) if element in removes else Undoings()
        for add in paced(sorted((one for one in made if one.returned), key=_returned)):
            end = against.first_call_after(add)
            if end > add.return_rank:
                found.append(_Certain(add.return_rank, end, element, add))
                if element not in removes:
                    break
    return found


# The order of a set that only grows, from what its reads returned.
#
# If a read has an element that another lacks, the other came first. So the reads follow each other by size, and each
# element was added between the last read without it and the first read with it. That leaves groups of operations in a
# fixed order, and within a group the order of calls will do. Hence there is a linearization if and only if each read
# contains the ones before it, and no operation returned before one of an earlier group was called. Two elements suffice
# to show the contrary. O(n log n) plus the sizes of all reads.


class _Read(NamedTuple):
    found: frozenset[Hashable]
    operation: Operation


def by_reads(operations: Sequence[Operation]) -> list[Operation] | None:
    """Return the order in which the reads saw the set grow. Return None unless each element is added once, for good."""
    parted = _parted(operations)
    if parted is None:
        return None
    adds, reads = parted
    order: list[Operation] = []
    for read in paced(reads):
        new = [adds.pop(element) for element in read.found & adds.keys()]
        order += [*sorted(new, key=_called), read.operation]
    return [*order, *sorted((one for one in adds.values() if one.returned), key=_called)]


def _parted(operations: Sequence[Operation]) -> tuple[dict[Hashable, Operation], list[_Read]] | None:
    """Return the add of each element, and the reads by size; None if the set does not only grow."""
    adds: dict[Hashable, Operation] = {}
    reads = []
    for one in paced(operations):
        if one.f == "read":
            reads += [_Read(elements(one.result), one)] if one.status == "ok" else []
        elif one.f == "add" and one.value not in adds:
            adds[one.value] = one
        else:
            return None
    reads.sort(key=lambda read: (len(read.found), read.operation.call_rank))
    return adds, reads


def _called(operation: Operation) -> int:
    return operation.call_rank


def out_of_step(operations: Sequence[Operation]) -> Anomaly | None:
    """Return operations on one or two elements that no order allows, given that no read is wrong by itself."""
    parted = _parted(operations)
    if parted is None:
        return None
    adds, reads = parted
    for first, second in paced(pairwise(reads)):
        if not first.found <= second.found:
            return _disagreement(first, second, adds)
    found = {read.operation.call_rank: read.found for read in paced(reads)}
    latest: Operation | None = None  # the one that was called last
    between: Operation | None = None  # the last read
    for one in paced(by_reads(operations) or ()):
        if latest is not None and one.return_rank < latest.call_rank:
            if one.f == latest.f == "read":
                return _vanished(one, latest, _first(found[one.call_rank] - found[latest.call_rank], adds))
            return _overtaken(one, latest, between) if one.f == latest.f and between is not None else None
        latest = one if latest is None or one.call_rank > latest.call_rank else latest
        between = one if one.f == "read" else between
    return None


def _first(candidates: frozenset[Hashable], adds: Mapping[Hashable, Operation]) -> Operation | None:
    """Return the add of one of these elements: the one that was called first."""
    return min((adds[element] for element in candidates & adds.keys()), key=_called, default=None)


def _disagreement(first: _Read, second: _Read, adds: Mapping[Hashable, Operation]) -> Anomaly | None:
    """Return the contradiction between two reads that each lack an element of the other."""
    one, other = _first(first.found - second.found, adds), _first(second.found - first.found, adds)
    if one is None or other is None:
        return None
    a, b = shown(one.value), shown(other.value)
    sentence = f", but the reads disagree on the order: one has {a} but not {b}, another has {b} but not {a}"
    return _anomaly((one, other, first.operation, second.operation), sentence, _pair(one, other))


def _vanished(earlier: Operation, later: Operation, add: Operation | None) -> Anomaly | None:
    """Return the contradiction between a read that found an element and a later one that did not."""
    if add is None:
        return None
    found = f"process {earlier.process} had found {shown(add.value)}"
    sentence = f" after {found}, and nothing removed it: a lost element"
    return _anomaly((add, earlier, later), sentence, add.value)


def _overtaken(earlier: Operation, later: Operation, read: Operation) -> Anomaly:
    """Return the contradiction between a read that found only the later of two elements, and their adds."""
    sentence = (
        f", but process {read.process} found {shown(later.value)} without {shown(earlier.value)}, "
        f"which had been added before"
    )
    return _anomaly((earlier, later, read), sentence, _pair(earlier, later))


def _pair(one: Operation, other: Operation) -> Pair:
    return Pair(frozenset({one.value, other.value}))


def _anomaly(core: Iterable[Operation], sentence: str, projection: Hashable) -> Anomaly:
    ordered = tuple(sorted(core, key=_called))
    blocked = max((one for one in ordered if one.returned), key=lambda one: one.return_rank)
    return Anomaly(ordered, blocked, sentence, (projection,))
