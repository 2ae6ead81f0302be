"""Models of locks with owners: the argument of `acquire` and `release` is the name of the owner.

`lock` is held until its owner releases it. Acquiring it while another owner holds it is a violation.

`reentrant-lock` also lets its holder acquire it again, and is free once each acquisition has been released. If no
operation names an owner, `infer_lock_owners` makes each process one.

`fenced-lock` is held for at most one lease, and every `acquire` returns a fencing token. A holder whose lease has
expired may still believe that it holds the lock. That is not a bug in the lock, since the protected resource rejects
older tokens (Kleppmann, "How to do distributed locking", 2016). So another owner may acquire the lock at any time, but:

- each token is greater than all earlier tokens;
- a `release` succeeds only for the owner who acquired the lock last, and only once.

In all of them, an indeterminate `acquire` may hold the lock from its call onwards.
"""

from collections.abc import Iterable, Sequence

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, ModelError, State, freeze_initial
from splitbrain.checkers.models.set_and_lock_removals import RemovalIndex

OPERATIONS = frozenset({"acquire", "release"})


ANONYMOUS_OWNER = "anybody"
"""The owner of a fenced lock whose operations do not name one."""


def lock(initial: object = None) -> Model:
    """Return a lock whose `acquire` and `release` take the name of an owner. Only the holder may release it.

    The lock starts free, unless `initial` names its holder.
    """
    return Model(
        "lock",
        freeze_initial("lock", initial),
        _lock_step,
        datatype="lock",
        operations=OPERATIONS,
        find_anomaly=_find_two_holders,
    )


def _lock_step(holder: State, operation: Operation) -> State | Illegal:
    """Return the next holder (None if free); ILLEGAL for acquiring a held lock, or a release by a non-holder."""
    owner: State = owner_of(operation)
    if operation.f == "acquire":
        return owner if holder is None else ILLEGAL
    return None if holder == owner else ILLEGAL


def reentrant_lock(initial: object = None) -> Model:
    """Return a model like `lock`, except that the holder may acquire the lock again.

    The lock starts free, unless `initial` names an owner, who then holds it once.
    """
    holder = freeze_initial("reentrant-lock", initial)
    return Model(
        "reentrant-lock",
        (holder, int(holder is not None)),
        _reentrant_step,
        operations=OPERATIONS,
        find_anomaly=lambda operations: _find_two_holders(operations, is_reentrant=True),
    )


def is_reentrant_lock(model: Model) -> bool:
    """Return whether the model is the built-in reentrant lock, even if a user has renamed it."""
    return model.step is _reentrant_step


def _reentrant_step(state: State, operation: Operation) -> State | Illegal:
    """Step a state of (holder, number of acquisitions not yet released), which is (None, 0) if the lock is free."""
    assert isinstance(state, tuple)
    (holder, count), owner = state, owner_of(operation)
    if operation.f == "acquire":
        return (owner, count + 1) if holder in (None, owner) else ILLEGAL
    if holder != owner:
        return ILLEGAL
    return (holder, count - 1) if count > 1 else (None, 0)


def owner_of(operation: Operation) -> State:
    """Return the owner that a lock operation names in its argument. Raises ModelError if it names none."""
    if operation.value is None:
        advice = "if no operation names one, use the model `mutex`, or `reentrant-lock` for nested acquisitions"
        raise ModelError(f"the value must name the owner; {advice}")
    owner: State = operation.value
    return owner


def _find_two_holders(operations: Sequence[Operation], is_reentrant: bool = False) -> Anomaly | None:
    """Find two acquisitions that no release can separate, in either order; of two owners if `is_reentrant`."""
    released: dict[State, list[Operation]] = {}
    for op in interruptible(operations):
        if op.f == "release" and op.status != "fail":
            released.setdefault(op.value, []).append(op)
    releases = {owner: RemovalIndex.of(owner_releases) for owner, owner_releases in interruptible(released.items())}
    previous: Operation | None = None
    for op in interruptible(_successful_acquires(operations)):
        if previous is not None and not (
            (is_reentrant and previous.value == op.value)
            or _can_follow(previous, op, releases)
            or _can_follow(op, previous, releases)
        ):
            return Anomaly(
                _sort_by_call(previous, op), op, f" while process {previous.process} still held it: two holders"
            )
        previous = op
    return None


def _can_follow(first: Operation, second: Operation, releases: dict[State, RemovalIndex]) -> bool:
    """Return whether `second` can have acquired the lock after the owner of `first` released it. O(log n)."""
    released = releases.get(first.value, RemovalIndex()).first_call_after(first)
    return max(first.call_rank, released) < second.return_rank


def fenced_lock(initial: object = None) -> Model:
    """Return a lock with leases, whose `acquire` returns a fencing token that is greater than all earlier ones.

    The first token must be greater than `initial`, if that is given.
    """
    start = (None, freeze_initial("fenced-lock", initial))
    return Model(
        "fenced-lock",
        start,
        _fenced_step,
        datatype="fenced-lock",
        operations=OPERATIONS,
        find_anomaly=_find_stale_token,
    )


def _fenced_step(state: State, operation: Operation) -> State | Illegal:
    """Step a state of (holder, newest token).

    ILLEGAL for a release by a non-holder, or a token that does not increase.
    """
    assert isinstance(state, tuple)
    (holder, newest), owner = state, ANONYMOUS_OWNER if operation.value is None else operation.value
    if operation.f == "release":
        return (None, newest) if holder == owner else ILLEGAL
    token = reported_token(operation)
    if token is None:
        return owner, newest
    return (owner, token) if newest is None or token > newest else ILLEGAL


def reported_token(operation: Operation) -> int | None:
    """Return the fencing token that an `acquire` reported, or None."""
    known = operation.status == "ok" and not operation.echoed and type(operation.result) is int
    return operation.result if known else None


def _find_stale_token(operations: Sequence[Operation]) -> Anomaly | None:
    """Find two acquisitions whose tokens are equal, or decrease in real-time order."""
    newest: Operation | None = None
    by_token: dict[int | None, Operation] = {}
    acquired = [op for op in interruptible(_successful_acquires(operations)) if reported_token(op) is not None]
    waiting = sorted(acquired, key=lambda op: op.return_rank, reverse=True)
    for op in interruptible(sorted(acquired, key=lambda op: op.call_rank)):
        while waiting and waiting[-1].return_rank < op.call_rank:
            returned = waiting.pop()
            newest = returned if newest is None or _is_newer(returned, newest) else newest
        other = by_token.setdefault(reported_token(op), op)
        other = newest if newest is not None and not _is_newer(op, newest) else other
        if other is not op:
            first, last = _successful_acquires([other, op])
            sentence = f", which is not greater than the {first.result} of process {first.process}"
            return Anomaly(_sort_by_call(first, last), last, sentence)
    return None


def _is_newer(op: Operation, other: Operation) -> bool:
    """Return whether the acquire `op` got a greater fencing token than `other`."""
    return bool(op.result > other.result)


def _successful_acquires(operations: Iterable[Operation]) -> list[Operation]:
    """Return the successful acquisitions in order of their returns."""
    return sorted(
        (op for op in interruptible(operations) if op.f == "acquire" and op.returned), key=lambda op: op.return_rank
    )


def _sort_by_call(*operations: Operation) -> tuple[Operation, ...]:
    return tuple(sorted(operations, key=lambda op: op.call_rank))


def mutex(initial: object = None) -> Model:
    """Return a lock: `acquire` only when free, `release` only when held. It starts free unless `initial` is true."""
    return Model("mutex", bool(initial), _mutex_step, datatype="mutex", operations=OPERATIONS)


def _mutex_step(held: State, operation: Operation) -> State | Illegal:
    """Return whether the mutex is held after the operation; ILLEGAL for acquiring it held or releasing it free."""
    if operation.f == "acquire":
        return ILLEGAL if held else True
    return False if held else ILLEGAL
