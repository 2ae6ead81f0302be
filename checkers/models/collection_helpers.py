"""Helpers that the models of sets, queues and stacks share."""

from collections.abc import Callable, Iterable

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import Predicate, State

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
