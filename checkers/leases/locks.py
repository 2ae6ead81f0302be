"""Locks with leases: the models `mutex`, `lock`, `reentrant-lock` and `fenced-lock`, each with `renew`.

Only the holder can `release` or `renew` a lock. The holder may also acquire it again, except in a `mutex`, because that
makes no second holder. A fencing token must exceed all earlier tokens, unless the holder keeps its own.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.leases import RENEW
from splitbrain.checkers.leases.deadlines import Deadlines
from splitbrain.checkers.leases.model import Effect, Need
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.lock import owner_of, reported_token
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, State

_ANYONE = "held"
"""The holder of a `mutex`, whose operations name no owner."""


class Hold(NamedTuple):
    """The `holder`, its `acquisitions` that are not yet released, its `token`, and the `newest` token of any owner."""

    holder: State = None
    acquisitions: int = 0
    token: int | None = None
    newest: int | None = None

    def __repr__(self) -> str:
        return "free" if self.holder is None else format_value(self.holder)


class Lock:
    """The `DataType` of one lock. `operations` are its operations, each `acquire` and `renew` with a length."""

    has_few_values = True

    def __init__(self, model: Model, operations: Sequence[Operation], deadlines: Deadlines) -> None:
        self._deadlines = deadlines
        self.name = model.name
        self._model = model
        self._has_owners = model.name != "mutex"
        self._has_tokens = model.name == "fenced-lock"
        self._needs_every_release = model.name == "reentrant-lock"
        self.initial: State = self._convert_initial(model.initial)

        self.operations: Sequence[Operation] = self._complete_leases(operations)
        self._lengths = self._list_lengths(self.operations)

    def _convert_initial(self, initial: State) -> Hold:
        if not self._has_owners:
            return Hold(_ANYONE, 1) if initial else Hold()
        if not (self._has_tokens or self._needs_every_release):
            return Hold(initial, int(initial is not None))
        assert isinstance(initial, tuple)
        return Hold(newest=initial[1]) if self._has_tokens else Hold(*initial)

    def _find_owner(self, op: Operation) -> State:
        return owner_of(op) if self._has_owners else _ANYONE

    def _list_lengths(self, operations: Iterable[Operation]) -> dict[State, set[float | None]]:
        lengths = defaultdict[State, set[float | None]](set)
        for op in interruptible(operations):
            if op.f != "release":
                lengths[self._find_owner(op)].add(op.lease)
        return lengths

    def _complete_leases(self, operations: Sequence[Operation]) -> list[Operation]:
        """Give a `renew` without a length the shortest length that its owner has asked for.

        An `acquire` without a length keeps the meaning that it has in a history without leases: it lasts until its
        release, or may end at any time if there are fencing tokens.
        """
        lengths = self._list_lengths(operations)
        shortest = {owner: min(filter(None, own), default=0) for owner, own in interruptible(lengths.items())}

        def complete(op: Operation) -> Operation:
            if op.f == "release":
                return op if op.lease is None else replace(op, lease=None)
            if op.lease is None and op.f == RENEW:
                return replace(op, lease=shortest[self._find_owner(op)])
            return replace(op, lease=0) if op.lease is None and self._has_tokens else op

        return [complete(op) for op in interruptible(operations)]

    # -- the specification

    def step(self, value: State, op: Operation) -> State | Illegal:
        assert isinstance(value, Hold)
        is_holder = value.holder == self._find_owner(op)
        if op.f == "acquire":
            may_acquire = value.holder is None or (is_holder and self._has_owners)
            return self._acquire(value, op) if may_acquire else ILLEGAL
        if not is_holder:
            return ILLEGAL
        if op.f == RENEW:
            return value
        return value._replace(acquisitions=value.acquisitions - 1) if value.acquisitions > 1 else self.expire(value)

    def _acquire(self, hold: Hold, op: Operation) -> Hold | Illegal:
        owner = self._find_owner(op)
        token = reported_token(op) if self._has_tokens else None
        if hold.holder is not None and op.status == "info":
            return hold  # if it needs a release of its own, it can as well follow the other releases
        if token is None or token == hold.token:
            return Hold(owner, hold.acquisitions + 1, hold.token, hold.newest)
        return Hold(owner, 1, token, token) if hold.newest is None or token > hold.newest else ILLEGAL

    def find_effect(self, before: State, op: Operation) -> Effect:
        if op.f == "release":
            # Unless the lock is known to count acquisitions, the first release may have freed it.
            return Effect.KEEPS if self._needs_every_release else Effect.MAY_END
        # An old indeterminate `acquire` that arrives late must not cut short the lease that its owner has by then.
        is_late = op.status == "info" and not self.is_free(before)
        return Effect.EXTENDS if op.f == RENEW or is_late else Effect.REPLACES

    def is_free(self, value: State) -> bool:
        assert isinstance(value, Hold)
        return value.holder is None

    def expire(self, value: State) -> State:
        assert isinstance(value, Hold)
        return Hold(newest=value.newest)

    def is_query(self, op: Operation) -> bool:
        return False

    # -- indeterminate operations

    def list_needs(self, value: State, op: Operation) -> Iterable[Need]:
        assert isinstance(value, Hold)
        if self.step(value, op) is not ILLEGAL:
            return []
        needs = [("end", value.holder)]
        return needs if op.f == "acquire" else [*needs, ("begin", self._find_owner(op))]

    def list_provided(self, op: Operation) -> Iterable[Need]:
        owner = self._find_owner(op)
        provided = [("end", owner)] if self._may_end_lease(op) else []
        return [*provided, ("begin", owner)] if op.f == "acquire" else provided

    def _may_end_lease(self, op: Operation) -> bool:
        """Return whether the operation is a release, or may replace its owner's lease with a shorter lease."""
        return op.f == "release" or len(self._lengths[self._find_owner(op)]) > 1

    def classify(self, op: Operation) -> Hashable:
        return op.f, self._find_owner(op), op.lease

    # -- counterexamples

    def list_start_values(self, window: Sequence[Operation]) -> Collection[State]:
        by_owner = defaultdict[State, list[Operation]](list)
        for op in window:
            by_owner[self._find_owner(op)].append(op)
        values = [Hold()]
        for owner, own in by_owner.items():
            most = 1 + sum(op.f == "release" for op in own)
            # Where any release may free the lock, more acquisitions only allow more.
            counts = range(1, most + 1) if self._needs_every_release else [most if self._has_owners else 1]
            tokens = {None, *map(reported_token, own)} if self._has_tokens else {None}
            values += [Hold(owner, count, token, token) for count in counts for token in tokens]
        return values

    def select(self, window: Sequence[Operation], is_relaxed: bool) -> "Lock":
        return Lock(self._model, window, self._deadlines)

    def may_enable(self, other: Operation, first: Operation | None, second: Operation) -> bool:
        owner = self._find_owner(other)
        if second.f != "acquire":
            return other.f == "acquire" and owner == self._find_owner(second)
        if first is None or self._has_stale_token(first, second):
            return False  # the initial lease may end at any time, and nothing makes an old token new
        if owner != self._find_owner(first):
            return False
        # If the holder acquires the lock again, the new lease counts, even if its call came first.
        is_regrant = other.f == "acquire" and other.returned
        if is_regrant and self._deadlines.find(other) < self._deadlines.find(first):
            return True
        return self._may_end_lease(other)

    def _has_stale_token(self, first: Operation, second: Operation) -> bool:
        if not (self._has_tokens and first.f == second.f == "acquire"):
            return False
        old, new = reported_token(first), reported_token(second)
        if old is None or new is None:
            return False
        return new < old or (new == old and first.value != second.value)

    def explain(self, first: Operation | None, second: Operation) -> tuple[AnomalyName | None, str]:
        if second.f != "acquire":
            owner = format_value(self._find_owner(second))
            return None, f", although {owner} did not hold the lock" if self._has_owners else ", although it was free"
        if first is None or self._has_stale_token(first, second):
            return None, ", so the fencing token did not increase"
        if first.lease is None:
            return None, " without a lease: two holders"
        return AnomalyName.TWO_HOLDERS, ": two holders within one lease"
