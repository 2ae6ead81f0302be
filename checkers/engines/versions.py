"""The versions engine, for registers whose replies carry the number of updates.

If the versions contradict real time or each other, a pair of operations shows it. Otherwise, sorting by version gives
the only possible order, up to unfinished updates. If that replays, it is a linearization. Everything else is left to
the search. A reply without a value (UNSET) agrees with every value. O(n log n).
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.budget import Budget, Meter
from splitbrain.checkers.engines import reference as wing_gong
from splitbrain.checkers.engines import version_rows
from splitbrain.checkers.engines.decision import Answer, Decision
from splitbrain.checkers.engines.replay import replay
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.phrases import did
from splitbrain.checkers.history.recorded import RecordedOperations
from splitbrain.checkers.history.wording import shown
from splitbrain.checkers.loops import Loops
from splitbrain.checkers.models import Model, State, cas_argument
from splitbrain.checkers.models.registers import updates

NAME = "versions"


def decide(operations: Sequence[Operation], model: Model, loops: Loops) -> Decision | None:
    """Return the decision that versions lead to, or None if they leave it open."""
    if isinstance(operations, RecordedOperations):
        found = _decided_by_columns(operations, model, loops)
        if found is not None:
            return found
    place_of = {one.call_rank: place for place, one in enumerate(operations)}
    pair = contradiction(operations)
    if pair is not None and _is_confirmed([pair.first, pair.second], model):
        core = [place_of[pair.first.call_rank], place_of[pair.second.call_rank]]
        return Decision(Answer.REFUTED, NAME, core=core, sentence=pair.sentence, blocked=core[1], judge=model.with_gaps)
    order = sorted_by_version(operations)
    if order is None or replay(order, operations, model) is not None:
        return None
    return Decision(Answer.LINEARIZED, NAME, order=[place_of[one.call_rank] for one in order])


def _is_confirmed(pair: Sequence[Operation], model: Model) -> bool:
    """Return whether the reference search rejects the pair as well."""
    return wing_gong.search(pair, model.with_gaps or model, Meter(Budget())).answer is Answer.REFUTED


def _decided_by_columns(operations: RecordedOperations, model: Model, loops: Loops) -> Decision | None:
    """Return the same without building all operations, or None if that takes a closer look."""
    assert isinstance(model.initial, tuple), "the state is a value and its version"
    walk = version_rows.walk(operations, model.initial[0], loops)
    if walk.order is not None:
        return Decision(Answer.LINEARIZED, NAME, order=walk.order)
    places = sorted(walk.suspects or ())
    pair = decide([operations[place] for place in places], model, loops)
    if pair is None or pair.answer is not Answer.REFUTED:
        return None
    return replace(pair, core=[places[one] for one in pair.core], blocked=places[pair.blocked])


class Conflict(NamedTuple):
    """Two operations, in order of their returns, whose replies cannot both be true, and why, as in `Anomaly`."""

    first: Operation
    second: Operation
    sentence: str


def contradiction(operations: Sequence[Operation]) -> Conflict | None:
    """Return two operations whose versions contradict real time or each other, or None."""
    reported = [one for one in operations if one.version is not None and one.returned]
    return _against_time(reported) or _two_values(reported)


def _against_time(reported: Sequence[Operation]) -> Conflict | None:
    """Return a pair of which the first returned before the second was called, but with a later version."""
    returns = sorted(reported, key=lambda one: one.return_rank)
    newest: Operation | None = None
    place = 0
    for second in sorted(reported, key=lambda one: one.call_rank):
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
    for one in reported:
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


def sorted_by_version(operations: Sequence[Operation]) -> list[Operation] | None:
    """Return the operations by version, with unfinished updates where a version is missing, or None.

    The order is only a candidate, which has to be replayed.
    """
    if any(one.returned and one.version is None for one in operations):
        return None
    reported = sorted((one for one in operations if one.returned), key=lambda one: (*_order(one), one.call_rank))
    crashed = [one for one in operations if not one.returned]
    seen = {_value_before(one) for one in reported}
    crashed.sort(key=lambda one: (value_after(one) in seen, one.call_rank))  # those with unseen values first
    order: list[Operation] = []
    version = 0
    value: object = UNSET
    for one in reported:
        assert one.version is not None
        before = one.version - 1 if updates(one) else one.version
        while version < before:
            wanted = _value_before(one) if version + 1 == before else UNSET
            missing = _taken(crashed, wanted, value)
            if missing is None:
                return None
            order.append(missing)
            version, value = version + 1, value_after(missing)
        order.append(one)
        after = value_after(one)
        version, value = one.version, value if after is UNSET else after
    return order


def _taken(crashed: list[Operation], wanted: object, value: object) -> Operation | None:
    """Remove and return the first unfinished update that fits between two values (UNSET: any), or None."""
    for one in crashed:
        fits = one.f == "write" or value is UNSET or cas_argument(one)[0] == value
        if fits and wanted in (UNSET, value_after(one)):
            crashed.remove(one)
            return one
    return None


def value_after(operation: Operation) -> State:
    """Return the value right after the operation, or UNSET for a failed cas that does not report it."""
    value: State = operation.value
    if operation.f == "read":
        value = operation.result
    elif operation.f == "cas":
        value = operation.actual if operation.status == "fail" else cas_argument(operation)[1]
    return value


def _value_before(operation: Operation) -> object:
    """Return the value right before the operation, or UNSET if it does not depend on it."""
    if operation.f == "cas" and operation.status != "fail":
        return cas_argument(operation)[0]
    return UNSET if operation.f == "write" else value_after(operation)


def _order(operation: Operation) -> tuple[int, bool]:
    """Return the sort key: by version, the update before those that saw it."""
    assert operation.version is not None
    return operation.version, not updates(operation)
