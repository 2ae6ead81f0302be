"""Models of locks with owners: the argument of `acquire` and `release` is the name of the owner.

`lock` is held until its owner releases it. Acquiring it while another owner holds it is a violation.

`reentrant-lock` also lets its holder acquire it again, and is free once each acquisition has been released. If no
operation names an owner, `replies.owners` makes each process an owner.

`fenced-lock` is held for at most one lease, and every `acquire` returns a fencing token. A holder whose lease has
expired may still believe that it holds the lock. That is not a bug in the lock, since the protected resource rejects
older tokens (Kleppmann, "How to do distributed locking", 2016). So another owner may acquire the lock at any time, but:

- each token is greater than all earlier tokens, except that the holder may acquire the lock again and keep its token;
- a `release` succeeds only for the owner who acquired the lock last, and only once for each acquisition of its token.

Its owners are inferred as for `reentrant-lock`.

In all of them, an indeterminate `acquire` may hold the lock from its call onwards.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import ClassVar

from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.operations import iter_outlines
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import TRUE, as_integer
from splitbrain.checkers.models.hints import RemovalIndex
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, ModelError, State, freeze_initial
from splitbrain.checkers.models.replies.normalize import normalize_replies, replace_operations
from splitbrain.checkers.models.replies.owners import infer_owners, refuse_request_ids
from splitbrain.checkers.models.schema import NULL, NUMBER, STRING, Schema

OPERATIONS = frozenset({"acquire", "release"})
TOKEN_FIELD = "(?i)token|fenc"
TOKEN_LIKE_FIELD = "(?i)epoch|revision|version|sequence"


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

    The lock is free once each acquisition has been released. If no operation has a value, each process is an owner.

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


def _reentrant_step(state: State, operation: Operation) -> State | Illegal:
    """Step a state of (holder, number of acquisitions not yet released), which is (None, 0) if the lock is free."""
    assert isinstance(state, tuple)
    holder, count = state
    owner = owner_of(operation)
    if operation.f == "acquire":
        return (owner, count + 1) if holder in (None, owner) else ILLEGAL
    if holder != owner:
        return ILLEGAL
    return (holder, count - 1) if count > 1 else (None, 0)


def owner_of(operation: Operation) -> State:
    """Return the owner that a lock operation names in its argument. Raises ModelError if it names none."""
    if operation.value is None:
        advice = "if no operation names an owner, use the model `mutex`, or `reentrant-lock` for nested acquisitions"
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

    The holder may acquire the lock again and keep its token. The first token must be greater than `initial`, if that is
    given.

    Unless the length of the leases is known, another owner may acquire the lock at any time. Only the latest owner can
    `release` the lock, once for each acquisition with that token. If no operation has a value, each process is an
    owner.

    A token may also be recorded as `"34"`, `{"token": 34}` or `[true, 34]`.
    """
    start = (None, freeze_initial("fenced-lock", initial), 0)
    return Model(
        "fenced-lock",
        start,
        _fenced_step,
        datatype="fenced-lock",
        operations=OPERATIONS,
        find_anomaly=_find_stale_token,
    )


def _fenced_step(state: State, operation: Operation) -> State | Illegal:
    """Step a state of (holder, newest token, acquisitions with that token that the holder has not yet released).

    ILLEGAL for a release by a non-holder, or a token that neither increases nor is that of the holder.
    """
    assert isinstance(state, tuple)
    holder, newest, count = state
    owner = owner_of(operation)
    if operation.f == "release":
        if holder != owner:
            return ILLEGAL
        return (owner, newest, count - 1) if count > 1 else (None, newest, 0)
    token = reported_token(operation)
    if token is None:  # an indeterminate one that was nested can as well follow the release of the others
        return owner, newest, 0
    if count and (holder, newest) == (owner, token):
        return owner, token, count + 1
    return (owner, token, 1) if newest is None or token > newest else ILLEGAL


def reported_token(operation: Operation) -> int | None:
    """Return the fencing token that an `acquire` reported, or None."""
    known = operation.status == "ok" and not operation.echoed and type(operation.result) is int
    return operation.result if known else None


def _normalize_tokens(history: History, model: Model) -> History:
    """Return the history with its fencing token as the result of each `acquire`. Raises ModelError."""
    history = normalize_replies(history, model, zero_may_refuse=False)  # 0 and 1 are tokens
    if not any(map(_needs_token_parsing, iter_outlines(history.operations))):
        return history
    return replace_operations(
        history, [_normalize_token(op, history) if _needs_token_parsing(op) else op for op in history]
    )


def parse_token(reply: object) -> int | None:
    """Return the fencing token in a reply, or None.

    The token is an integer, a string of digits, the only such element of a list, or a suitably named field of a map.
    """
    if isinstance(reply, str | bytes):
        return int(reply) if reply.isascii() and reply.isdigit() and len(reply) < 100 else None
    if isinstance(reply, Mapping):
        named = [value for name, value in reply.items() if re.search(TOKEN_FIELD, str(name))]
        reply = tuple(named or (value for name, value in reply.items() if re.search(TOKEN_LIKE_FIELD, str(name))))
    if isinstance(reply, tuple):
        tokens = [token for token in map(parse_token, reply) if token is not None]
        return tokens[0] if len(tokens) == 1 else None
    token = as_integer(reply)
    return token if type(token) is int else None


def _needs_token_parsing(op: Operation) -> bool:
    """Return whether a successful `acquire` carries its token in any form other than an integer result."""
    if op.f != "acquire" or op.status != "ok":
        return False
    return op.version is not None if _is_bare_acknowledgement(op) else type(op.result) is not int


def _is_bare_acknowledgement(op: Operation) -> bool:
    """Return whether the result only signals success: null, true, or an echo of the argument."""
    return op.result is None or op.result == TRUE or op.echoed or (op.result == op.value and type(op.result) is not int)


def _normalize_token(op: Operation, history: History) -> Operation:
    """Return the `acquire` with its fencing token as its result. Raises ModelError if there is no token."""
    token = op.version if _is_bare_acknowledgement(op) else parse_token(op.result)
    if token is None:
        expected = 'expected a fencing token such as 34, "34" or {"token": 34}; the model `lock` needs none'
        raise ModelError(f"{history.where(op)}: acquire returned {format_value(op.result)}; {expected}")
    return replace(op, result=token, echoed=False)


def _describe_missing_tokens(history: History) -> str:
    acquired = (op for op in iter_outlines(history.operations) if op.f == "acquire" and op.status == "ok")
    count = sum(reported_token(op) is None for op in acquired)
    return f"{count} of the acquisitions returned no fencing token, so nothing restricts them" if count else ""


def _find_stale_token(operations: Sequence[Operation]) -> Anomaly | None:
    """Find two acquisitions whose tokens decrease in real-time order, or are equal but have different owners."""
    newest: Operation | None = None
    by_token: dict[int | None, Operation] = {}
    acquired = [op for op in interruptible(_successful_acquires(operations)) if reported_token(op) is not None]
    waiting = sorted(acquired, key=lambda op: op.return_rank, reverse=True)
    for op in interruptible(sorted(acquired, key=lambda op: op.call_rank)):
        while waiting and waiting[-1].return_rank < op.call_rank:
            returned = waiting.pop()
            newest = returned if newest is None or _is_newer(returned, newest) else newest
        other = by_token.setdefault(reported_token(op), op)
        if newest is not None and _is_newer(newest, op):
            other = newest
        if other.result != op.result or other.value != op.value:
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


class _LockSchema(Schema):
    result_types: ClassVar = {"acquire": (NUMBER, NULL, STRING)}

    def may_be_spelling(self, op: Operation, is_numeral: bool) -> bool:
        return True  # refusals have many spellings


Hooks(schema=_LockSchema(), has_pairs=lambda _: True).attach_to(_mutex_step)
Hooks(
    prepare=refuse_request_ids,
    schema=_LockSchema(),
    has_pairs=lambda model: model.initial is None,
    pair_name=attrgetter("value"),
    has_slow_rules=True,
).attach_to(_lock_step)
Hooks(prepare=infer_owners, schema=_LockSchema()).attach_to(_reentrant_step)
Hooks(
    prepare=partial(infer_owners, has_tokens=True),
    normalize=_normalize_tokens,
    find_caveat=_describe_missing_tokens,
    schema=_LockSchema(),
).attach_to(_fenced_step)
