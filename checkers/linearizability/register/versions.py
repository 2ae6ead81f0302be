"""The versions engine, for registers whose replies carry the number of updates.

If the versions contradict real time or each other, a pair of operations shows it. Otherwise, sorting by version gives
the only possible order, up to unfinished updates. If that is legal, it is a linearization. Everything else is left to
the search. A reply without a value (UNSET) agrees with every value. O(n log n).
"""

from array import array
from bisect import bisect_left
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import UNSET

from splitbrain.checkers.budget import Budget, Meter, paced
from splitbrain.checkers.history.columnar.arrays import computed, gathered, where
from splitbrain.checkers.history.columnar.columns import taken
from splitbrain.checkers.history.columnar.events import NO_VERSION
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.describe import did
from splitbrain.checkers.history.display import shown
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.register.encoding import BLIND, FAILED, Rows, rows_of
from splitbrain.checkers.linearizability.register.zones_kernel import CAS, WRITE
from splitbrain.checkers.linearizability.wing_gong import search
from splitbrain.checkers.linearizability.witness import replay
from splitbrain.checkers.models import Model, State, cas_argument
from splitbrain.checkers.models.registers import updates, value_after

NAME = "versions"
LARGEST_VERSION = 1 << 61  # that can be sorted as a machine word


def decide(operations: Sequence[Operation], model: Model, loops: Loops) -> Decision | None:
    """Return the decision that versions lead to, or None if they leave it open."""
    if not (isinstance(model.initial, tuple) and isinstance(model.initial[-1], int)):
        return None
    if (rows := rows_of(operations, model.initial[0])) is None:
        return None
    order, suspects = _walk(rows, _versions(operations), model.initial[1], loops)
    if order is None:
        is_long = isinstance(operations, RecordedOperations)  # the suspects may spare building all operations
        found = _refuted(operations, suspects, model) if is_long else None
        return found or _refuted(operations, range(len(operations)), model)
    if model.datatype == "versioned-register":
        return Decision(Answer.LINEARIZED, NAME, order=order)
    mistake = replay(taken(operations, order), operations, model)  # a user's step may ask for more
    return None if mistake else Decision(Answer.LINEARIZED, NAME, order=order, replayed=True)


def _refuted(operations: Sequence[Operation], places: Sequence[int], model: Model) -> Decision | None:
    """Return the refutation by two operations at these places, if the reference search rejects them as well."""
    among = [operations[place] for place in paced(places)]
    pair = contradiction(among)
    if not pair or search(pair[:2], model.with_gaps or model, Meter(Budget())).answer is not Answer.REFUTED:
        return None
    core = [places[bisect_left(among, one.call_rank, key=lambda one: one.call_rank)] for one in pair[:2]]
    return Decision(Answer.REFUTED, NAME, core=core, sentence=pair.sentence, blocked=core[1], judge=model.with_gaps)


def _versions(operations: Sequence[Operation]) -> "array[int]":
    if isinstance(operations, RecordedOperations) and operations.recording.version:
        return gathered(operations.recording.version, operations.ends)
    versions = (one.version for one in paced(operations))
    return array("q", [NO_VERSION if its is None or abs(its) > LARGEST_VERSION else its for its in versions])


def _walk(rows: Rows, version: "array[int]", current: int, loops: Loops) -> tuple[Sequence[int] | None, Sequence[int]]:
    """Return the places by version, with unfinished updates where one is missing, if that is a linearization.

    Otherwise return None, and perhaps a few operations that may contradict each other.
    """
    role, old, new, call, back, value, _ = rows
    returned = where(lambda back: back != NEVER, back)
    versions = gathered(version, returned)
    if where(lambda version: (version < 0) | (version > LARGEST_VERSION), versions):
        return None, ()
    keys = computed(
        lambda version, role: 2 * version - (role == WRITE) - (role == CAS), versions, gathered(role, returned)
    )
    unfinished, order, last = _unfinished_updates(rows, returned), array("q"), -1
    for place in paced(loops.words(loops.gather(returned, loops.sorted_places(loops.view(keys))))):
        before, is_update = _value_before(rows, place), role[place] in (WRITE, CAS)
        while (gap := version[place] - is_update - current) > 0:
            legal = (one for one in paced(unfinished) if _value_before(rows, one) in (None, value))
            if (missing := next((one for one in legal if gap > 1 or before in (None, new[one])), None)) is None:
                return None, ()
            unfinished.remove(missing)
            order.append(missing)
            current, value, last = current + 1, new[missing], max(last, missing)
        last = max(last, place)  # places are in order of calls
        if gap or back[place] < call[last] or before not in (None, value):
            return None, sorted({*order[-1:], last, place})
        if role[place] in (FAILED, BLIND) and old[place] == value:
            return None, ()
        if is_update:
            current, value = current + 1, new[place]
        order.append(place)
    return order, ()


def _unfinished_updates(rows: Rows, returned: Sequence[int]) -> list[int]:
    """Return those first whose value nobody saw: the others are kept for where it was seen."""
    found = [place for place in where(lambda back: back == NEVER, rows.back) if rows.role[place] in (WRITE, CAS)]
    written = {rows.new[place] for place in found}
    seen = written and written.intersection(_value_before(rows, place) for place in paced(returned))
    return sorted(found, key=lambda place: rows.new[place] in seen)


def _value_before(rows: Rows, place: int) -> int | None:
    """Return the code of the value that an operation found, or None if it does not say."""
    role = rows.role[place]
    return None if role in (WRITE, BLIND) else rows.old[place] if role == CAS else rows.new[place]


class Conflict(NamedTuple):
    """Two operations, in order of their returns, whose replies cannot both be true, and why, as in `Anomaly`."""

    first: Operation
    second: Operation
    sentence: str


def contradiction(operations: Sequence[Operation]) -> Conflict | None:
    """Return two operations whose versions contradict real time or each other, or None."""
    reported = [one for one in paced(operations) if one.version is not None and one.returned]
    return _against_time(reported) or _two_values(reported)


def _against_time(reported: Sequence[Operation]) -> Conflict | None:
    """Return a pair of which the first returned before the second was called, but with a later version."""
    returns = sorted(reported, key=lambda one: one.return_rank)
    newest: Operation | None = None
    place = 0
    for second in paced(sorted(reported, key=lambda one: one.call_rank)):
        while place < len(returns) and returns[place].return_rank < second.call_rank:
            if newest is None or _order(returns[place]) > _order(newest):
                newest = returns[place]
            place += 1
        if newest is not None and _order(newest) > _order(second):
            return Conflict(newest, second, f" after version {newest.version} had been returned")
    return None


def _two_values(reported: Sequence[Operation]) -> Conflict | None:
    """Return a pair that saw different values of one version, or that both created it."""
    first: dict[int | None, Operation] = {}
    maker: dict[int | None, Operation] = {}
    for one in paced(reported):
        if value_after(one) is not UNSET:
            other = first.setdefault(one.version, one)
            if value_after(other) != value_after(one):
                return _in_order(other, one)
        if updates(one) and maker.setdefault(one.version, one) is not one:
            return _in_order(maker[one.version], one)
    return None


def impossible(operation: Operation, initial: State) -> str:
    """Return why a reply cannot be true by itself, or "" if that is not known."""
    one = operation
    if one.version is None:
        return ""
    if one.f == "cas" and one.status == "fail" and one.actual == cas_argument(one)[0]:
        return ", which is the value that it wanted to replace"
    if updates(one) and one.version < 1:
        return ", but an update makes version 1 at least"
    if one.version == 0:
        return f", but version 0 is the initial value, {shown(initial)}"
    if one.f == "cas" and updates(one) and one.version == 1:
        return f", but what had version 0 was the initial value, {shown(initial)}"
    return ""


def _in_order(one: Operation, other: Operation) -> Conflict:
    first, second = sorted((one, other), key=lambda operation: operation.return_rank)
    return Conflict(first, second, f", although {did(first)}")


def _order(operation: Operation) -> tuple[int, bool]:
    """Return the sort key: by version, the update before those that saw it."""
    assert operation.version is not None
    return operation.version, not updates(operation)
