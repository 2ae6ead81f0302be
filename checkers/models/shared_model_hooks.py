"""Implementations of the `satisfiable`, `values_of` and `projections` hints that several built-in models share.

tests/checkers/models/test_shared_model_hooks.py compares each of them with brute force.
"""

from bisect import bisect_right
from collections.abc import Callable, Hashable, Iterable, Sequence
from itertools import accumulate
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.models.model import Model, Projections, State
from splitbrain.checkers.models.registers import register


class ElementPair(Struct, frozen=True):
    """Identifies the projection of a set onto two elements."""

    elements: frozenset[Hashable]

    def __repr__(self) -> str:
        return " and ".join(sorted(map(repr, self.elements)))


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


Predicate = Callable[[Operation], bool]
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


def string_satisfiable(initial: State) -> Callable[[Iterable[Operation]], Predicate]:
    """Return `satisfiable` for strings.

    A `get` must return the initial string, a string that was put, or a string that ends with an appended value.
    """

    def satisfiable(operations: Iterable[Operation]) -> Predicate:
        puts: dict[object, set[State]] = {}
        appended: dict[object, set[str]] = {}
        for op in operations:
            if op.f == "put":
                puts.setdefault(op.key, set()).add(op.value)
            elif op.f == "append":
                appended.setdefault(op.key, set()).add(str(op.value))
        suffixes_by_key = {key: tuple(suffixes) for key, suffixes in appended.items()}

        def is_possible(operation: Operation) -> bool:
            string, key = operation.result, operation.key
            if operation.f != "get" or operation.status != "ok" or string == initial or string in puts.get(key, ()):
                return True
            return isinstance(string, str) and string.endswith(suffixes_by_key.get(key, ()))

        return is_possible

    return satisfiable


def queue_values_of(initial: State) -> Callable[[Operation], tuple[State, ...] | None]:
    """Return `values_of` for queues and stacks: the value that an operation inserted or removed.

    Deleting all operations on one value does not change the results of the others, since the remaining values keep
    their order. Null counts as a value, whether it was dequeued or the queue was empty. An indeterminate dequeue or
    pop, which may have removed any value, cannot be deleted, and neither can operations on initial values.
    """
    initial_values = frozenset(as_items(initial))

    def values_of(operation: Operation) -> tuple[State, ...] | None:
        if operation.f not in INSERTIONS and operation.status != "ok":
            return None
        value = operation.value if operation.f in INSERTIONS else operation.result
        return None if value in initial_values else (value,)

    return values_of


def element_projections(initial: State, make_set_model: Callable[[State], Model]) -> Projections:
    """Return the projections of a set.

    Each element projects to a register that holds 1 while the element is in the set. Each pair of elements projects to
    a set restricted to these two, whose model `make_set_model` builds.
    """

    def model(name: Hashable) -> Model:
        if isinstance(name, ElementPair):
            return make_set_model(as_elements(initial) & name.elements)
        return register(int(name in as_elements(initial)))

    def project(element: Hashable, operation: Operation) -> Operation | None:
        if isinstance(element, ElementPair):
            if operation.f == "read":
                return replace(operation, result=as_elements(operation.result) & element.elements)
            return operation if operation.value in element.elements else None
        if operation.f == "read":
            return replace(operation, result=int(element in as_elements(operation.result)))
        if operation.value != element:
            return None
        if operation.f == "contains":
            return replace(operation, f="read", value=None, result=int(bool(operation.result)))
        return replace(operation, f="write", value=int(operation.f == "add"))

    return Projections(
        names=lambda operation: (
            sorted(as_elements(operation.result), key=repr) if operation.f == "read" else [operation.value]
        ),
        model=model,
        project=project,
    )
