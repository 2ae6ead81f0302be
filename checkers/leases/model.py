"""The sequential specification of a data type whose contents are leased.

`Specification` applies operations and expiries to a `Leased` state. `Specification.build_model` turns it into an
ordinary `Model`, so that the same code replays witnesses and confirms counterexamples as for any other model.
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from enum import Enum, auto
from math import inf
from typing import NamedTuple, Protocol

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.leases.deadlines import Deadlines
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, State

Need = Hashable
"""A name for what one operation needs and another can provide, such as a value or the release by an owner."""


class Effect(Enum):
    """What an operation does to the lease."""

    KEEPS = auto()
    REPLACES = auto()
    EXTENDS = auto()
    """Moves the deadline forward. Only an operation that asks for a shorter lease can move it back."""
    LIMITS = auto()
    """Either keeps the lease or replaces it, depending on the system. The earlier deadline counts."""
    MAY_END = auto()


class Leased(NamedTuple):
    """A `value` of the data type, and the `deadline` and the `length` of its lease. A free value has no lease."""

    value: State
    deadline: float = inf
    length: float = inf

    @classmethod
    def of_unknown_lease(cls, value: State) -> "Leased":
        """Return the value with a lease that may end at any time."""
        return cls(value, -inf, 0)


class DataType(Protocol):
    """A lock or a key. An instance is about the operations of one key."""

    name: str
    initial: State
    operations: Sequence[Operation]
    """The operations as they are to be checked, with what the history leaves implicit about their leases."""
    has_few_values: bool
    """Whether repeating an indeterminate operation leads to no new values, as it does for an `append`."""

    def step(self, value: State, op: Operation) -> State | Illegal:
        """Return the value after the operation, if nothing expires."""

    def find_effect(self, before: State, op: Operation) -> Effect:
        """Return what a legal operation does to the lease, if it does not leave the value free."""

    def is_free(self, value: State) -> bool:
        """Return whether there is nothing to expire: the lock has no holder, or the key is absent."""

    def expire(self, value: State) -> State:
        """Return the value after the end of its lease."""

    def is_query(self, op: Operation) -> bool:
        """Return whether the operation only observes the value."""

    # The search tries an indeterminate operation only where another operation needs it.

    def list_needs(self, value: State, op: Operation) -> Iterable[Need]:
        """Return what an indeterminate operation must provide to be of use just before `op`."""

    def list_provided(self, op: Operation) -> Iterable[Need]:
        """Return the needs that an indeterminate operation can meet, alone or as one of a series."""

    def classify(self, op: Operation) -> Hashable:
        """Return a name that indeterminate operations share if they differ only in their times."""

    # A counterexample leaves out the beginning of the history.

    def list_start_values(self, window: Sequence[Operation]) -> Collection[State]:
        """Return values such that, if the window is legal after any history, it is legal after one of the values."""

    def select(self, window: Sequence[Operation], is_relaxed: bool) -> "DataType":
        """Return the data type of only these operations.

        Only if it `is_relaxed` does it support `list_start_values`. It may then accept more histories.
        """

    def may_enable(self, other: Operation, first: Operation | None, second: Operation) -> bool:
        """Return whether `other` can help to make `second` legal after `first`, or after the initial value."""

    def explain(self, first: Operation | None, second: Operation) -> tuple[AnomalyName | None, str]:
        """Name the anomaly that `second` follows `first`, and return the clause that follows their descriptions."""


class Possibility(NamedTuple):
    """A state that the operations so far allow, and the time `now` that must have been reached for its expiries."""

    state: Leased
    now: float = -inf


class Possibilities(NamedTuple):
    """The state of the `Model`. A counterexample shows only its values."""

    members: frozenset[Possibility]

    def __repr__(self) -> str:
        return " or ".join(sorted({format_value(member.state.value) for member in self.members}))


class Specification(NamedTuple):
    """A data type with time."""

    datatype: DataType
    deadlines: Deadlines

    def start(self, value: State) -> Leased:
        """Return the state of a value from before the history, whose lease is unknown."""
        return Leased(value) if self.datatype.is_free(value) else Leased.of_unknown_lease(value)

    def expire(self, state: Leased) -> Leased:
        return Leased(self.datatype.expire(state.value))

    def step(self, state: Leased, op: Operation) -> Leased | None:
        """Return the state after the operation if nothing expires, or None if the operation is illegal."""
        value = self.datatype.step(state.value, op)
        if isinstance(value, Illegal):
            return None
        if self.datatype.is_free(value):
            return Leased(value)
        effect = self.datatype.find_effect(state.value, op)
        if effect is Effect.KEEPS:
            return Leased(value, state.deadline, state.length)
        if effect is Effect.MAY_END:
            return Leased.of_unknown_lease(value)

        deadline = self.deadlines.find(op)
        length = inf if op.lease is None else op.lease
        if effect is Effect.EXTENDS and length >= state.length:
            deadline = max(deadline, state.deadline)
        elif effect is Effect.LIMITS:
            deadline = min(deadline, state.deadline)
        return Leased(value, deadline, length)

    def build_model(self, start_values: Iterable[State], expiries: Collection[int] | None = None) -> Model:
        """Return a model whose state is the set of all possibilities, beginning with any of these values.

        With `expiries`, leases expire just before the operations with these call ranks, and nowhere else. The model
        then accepts fewer orders, but its state cannot grow.
        """

        def step(possibilities: Possibilities, op: Operation) -> State | Illegal:
            earliest: dict[Leased, float] = {}
            for before in possibilities.members:
                for state, now in self._follow(before, op, expiries):
                    earliest[state] = min(now, earliest.get(state, inf))
            return Possibilities(frozenset(map(Possibility._make, earliest.items()))) if earliest else ILLEGAL

        Hooks(reads_times=True).attach_to(step)
        initial = Possibilities(frozenset(Possibility(self.start(value)) for value in start_values))
        return Model(self.datatype.name, initial, step, observes=lambda _: True)

    def _follow(self, before: Possibility, op: Operation, expiries: Collection[int] | None) -> Iterator[Possibility]:
        """Yield the outcomes of the operation with and without an expiry just before it."""
        state, now = before
        candidates = [before] if expiries is None or op.call_rank not in expiries else []
        if state.deadline < inf and (expiries is None or op.call_rank in expiries):
            candidates.append(Possibility(self.expire(state), max(now, state.deadline)))
        for state, now in candidates:
            if now <= latest_moment(op) and (after := self.step(state, op)) is not None:
                yield Possibility(after, now)


def latest_moment(op: Operation) -> float:
    """Return the last time at which the operation can take effect."""
    return inf if op.return_time is None else op.return_time
