"""Models of locks with owners: `acquire` and `release` take the name of the owner.

`lock` is held until its owner releases it. Whoever acquires it while another one holds it proves a violation.

`fenced-lock` is held for a lease at most, and every `acquire` returns a fencing token. A holder whose lease has expired
may still believe that it holds the lock. That is no fault of the lock, since the resource that it protects refuses
older tokens (Kleppmann, "How to do distributed locking", 2016). So another one may acquire the lock at any time, but:

- each token is greater than all tokens before it;
- a `release` succeeds only for the owner who acquired the lock last, and only once.

In both, an `acquire` of unknown outcome may hold the lock from then on.
"""

from collections.abc import Iterable, Sequence

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.hints import Undoings
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, ModelError, State, frozen_initial

OPERATIONS = frozenset({"acquire", "release"})


NAMELESS = "anybody"
"""The owner of a fenced lock whose operations do not name one."""


def lock(initial: object = None) -> Model:
    """Return a lock that is free, or held by the owner `initial`."""
    return Model(
        "lock",
        frozen_initial("lock", initial),
        _step,
        datatype="lock",
        operations=OPERATIONS,
        find_anomaly=_two_holders,
    )


def _step(holder: State, operation: Operation) -> State | Illegal:
    owner: State = owner_of(operation)
    if operation.f == "acquire":
        return owner if holder is None else ILLEGAL
    return None if holder == owner else ILLEGAL


def owner_of(operation: Operation) -> State:
    if operation.value is None:
        raise ModelError("the value must name the owner; the model `mutex` is for locks without owners")
    owner: State = operation.value
    return owner


def _two_holders(operations: Sequence[Operation]) -> Anomaly | None:
    """Return two acquisitions without a release that could have come between them, whichever was first."""
    released: dict[State, list[Operation]] = {}
    for one in paced(operations):
        if one.f == "release" and one.status != "fail":
            released.setdefault(one.value, []).append(one)
    releases = {owner: Undoings.of(made) for owner, made in paced(released.items())}
    before: Operation | None = None
    for one in paced(_acquired(operations)):
        if before is not None and not (_may_follow(before, one, releases) or _may_follow(one, before, releases)):
            return Anomaly(_in_order(before, one), one, f" while process {before.process} still held it: two holders")
        before = one
    return None


def _may_follow(first: Operation, second: Operation, releases: dict[State, Undoings]) -> bool:
    """Return whether the second may have acquired the lock after the first had released it. O(log n)."""
    released = releases.get(first.value, Undoings()).first_call_after(first)
    return max(first.call_rank, released) < second.return_rank


def fenced_lock(initial: object = None) -> Model:
    """Return a lock with leases and tokens. The first token must be greater than `initial`, if that is given."""
    start = (None, frozen_initial("fenced-lock", initial))
    return Model(
        "fenced-lock", start, _fenced_step, datatype="fenced-lock", operations=OPERATIONS, find_anomaly=_old_token
    )


def _fenced_step(state: State, operation: Operation) -> State | Illegal:
    """Step the holder and the newest token."""
    assert isinstance(state, tuple)
    (holder, newest), owner = state, NAMELESS if operation.value is None else operation.value
    if operation.f == "release":
        return (None, newest) if holder == owner else ILLEGAL
    token = reported_token(operation)
    if token is None:
        return owner, newest
    return (owner, token) if newest is None or token > newest else ILLEGAL


def reported_token(operation: Operation) -> int | None:
    """Return the token that an `acquire` reported, if it did."""
    known = operation.status == "ok" and not operation.echoed and type(operation.result) is int
    return operation.result if known else None


def _old_token(operations: Sequence[Operation]) -> Anomaly | None:
    """Return two acquisitions, the later of which did not get the greater token."""
    newest: Operation | None = None
    by_token: dict[int | None, Operation] = {}
    acquired = [one for one in paced(_acquired(operations)) if reported_token(one) is not None]
    waiting = sorted(acquired, key=lambda one: one.return_rank, reverse=True)
    for one in paced(sorted(acquired, key=lambda one: one.call_rank)):
        while waiting and waiting[-1].return_rank < one.call_rank:
            returned = waiting.pop()
            newest = returned if newest is None or _is_newer(returned, newest) else newest
        other = by_token.setdefault(reported_token(one), one)
        other = newest if newest is not None and not _is_newer(one, newest) else other
        if other is not one:
            first, last = _acquired([other, one])
            sentence = f", which is not greater than the {first.result} of process {first.process}"
            return Anomaly(_in_order(first, last), last, sentence)
    return None


def _is_newer(one: Operation, other: Operation) -> bool:
    return bool(one.result > other.result)


def _acquired(operations: Iterable[Operation]) -> list[Operation]:
    """Return the successful acquisitions in order of their returns."""
    return sorted(
        (one for one in paced(operations) if one.f == "acquire" and one.returned), key=lambda one: one.return_rank
    )


def _in_order(*operations: Operation) -> tuple[Operation, ...]:
    return tuple(sorted(operations, key=lambda one: one.call_rank))


def mutex(initial: object = None) -> Model:
    """Return a lock: `acquire` only when free, `release` only when held. It starts free unless `initial` is true."""
    return Model("mutex", bool(initial), _mutex_step, datatype="mutex", operations=OPERATIONS)


def _mutex_step(held: State, operation: Operation) -> State | Illegal:
    if operation.f == "acquire":
        return ILLEGAL if held else True
    return False if held else ILLEGAL
