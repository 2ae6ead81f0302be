"""Helpers that the models of sets, queues and stacks share, and an index of removals that locks also use."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from typing import NamedTuple

from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.models.model import Predicate, State


class RemovalIndex(NamedTuple):
    """An index over the removes of one set element, or the releases of one lock owner.

    `returns` holds their return ranks in ascending order. `calls[i]` is the earliest call rank among the operations
    from position i on.
    """

    returns: Sequence[int] = ()
    calls: Sequence[int] = (NEVER,)

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> "RemovalIndex":
        """Build the index over these removes or releases. O(n log n)."""
        latest_first = sorted(operations, key=lambda op: op.return_rank, reverse=True)
        calls = [*accumulate((op.call_rank for op in latest_first), min, initial=NEVER)]
        return cls([op.return_rank for op in reversed(latest_first)], calls[::-1])

    def first_call_after(self, operation: Operation) -> int:
        """Return the earliest call of a removal that can be linearized after `operation`, or NEVER. O(log n)."""
        return self.calls[bisect_right(self.returns, operation.call_rank)]


INSERTIONS = frozenset({"enqueue", "push", "add"})
RETRIEVALS = frozenset({"dequeue", "pop", "read"})


def as_items(value: State) -> tuple[State, ...]:
    """Return the elements of a list. Null counts as the empty list, and any other value as a one-element list."""
    return value if isinstance(value, tuple) else () if value is None else (value,)


def as_elements(value: State) -> frozenset[State]:
    """Return the elements of a set, or of a list in any order."""
    return value if isinstance(value, frozenset) else frozenset(as_items(value))


def find_duplicate(value: State) -> tuple[State] | None:
    """Return an element that occurs more than once in a list, wrapped in a 1-tuple, or None if there is none."""
    values = as_items(value) if not isinstance(value, frozenset) else ()
    if len(values) == len(frozenset(values)):
        return None
    first_index: dict[State, int] = {}
    return (next(value for index, value in enumerate(values) if first_index.setdefault(value, index) < index),)


def collection_satisfiable(initial: State) -> Callable[[Iterable[Operation]], Predicate]:
    """Return `satisfiable` for sets, queues and stacks: each returned element is an initial or an inserted one."""

    def satisfiable(operations: Iterable[Operation]) -> Predicate:
        available = {*as_elements(initial), *(op.value for op in operations if op.f in INSERTIONS)}

        def is_available(operation: Operation) -> bool:
            if operation.status != "ok" or operation.result is None or operation.f not in RETRIEVALS:
                return True
            if operation.f != "read":
                return operation.result in available
            return as_elements(operation.result) <= available and find_duplicate(operation.result) is None

        return is_available

    return satisfiable
