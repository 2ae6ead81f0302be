"""The functions behind some hints of the built-in models: `satisfiable`, `values_of` and `projections`.

tests/checkers/models/test_hints.py compares each of them with brute force.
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


class Pair(Struct, frozen=True):
    """The name of a projection of a set: two elements, and no others."""

    elements: frozenset[Hashable]

    def __repr__(self) -> str:
        return " and ".join(sorted(map(repr, self.elements)))


class Undoings(NamedTuple):
    """When the removes of an element or the releases of an owner returned, and the earliest call from each on."""

    returns: Sequence[int] = ()
    calls: Sequence[int] = (NEVER,)

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> "Undoings":
        latest_first = sorted(operations, key=lambda one: one.return_rank, reverse=True)
        calls = [*accumulate((one.call_rank for one in latest_first), min, initial=NEVER)]
        return cls([one.return_rank for one in reversed(latest_first)], calls[::-1])

    def first_call_after(self, done: Operation) -> int:
        """Return the earliest call of those that may have taken place after the operation, or NEVER. O(log n)."""
        return self.calls[bisect_right(self.returns, done.call_rank)]


Test = Callable[[Operation], bool]
PUTS = frozenset({"enqueue", "push", "add"})
TAKES = frozenset({"dequeue", "pop", "read"})


def items(value: State) -> tuple[State, ...]:
    """Return the elements of a list. Anything else counts as a list of itself, and null as the empty list."""
    return value if isinstance(value, tuple) else () if value is None else (value,)


def elements(value: State) -> frozenset[State]:
    """Return the elements of a set, or of a list in any order."""
    return value if isinstance(value, frozenset) else frozenset(items(value))


def repeated(value: State) -> tuple[State] | None:
    """Return an element that is in a list more than once, in a tuple; None if there is none."""
    found = items(value) if not isinstance(value, frozenset) else ()
    if len(found) == len(frozenset(found)):
        return None
    first: dict[State, int] = {}
    return (next(one for place, one in enumerate(found) if first.setdefault(one, place) < place),)


def put_before(initial: State) -> Callable[[Iterable[Operation]], Test]:
    """Return `satisfiable` for sets, queues and stacks: whatever is taken or read was there initially, or was put."""

    def satisfiable(operations: Iterable[Operation]) -> Test:
        available = {*elements(initial), *(one.value for one in operations if one.f in PUTS)}

        def is_available(operation: Operation) -> bool:
            if operation.status != "ok" or operation.result is None or operation.f not in TAKES:
                return True
            if operation.f != "read":
                return operation.result in available
            return elements(operation.result) <= available and repeated(operation.result) is None

        return is_available

    return satisfiable


def texts_before(initial: State) -> Callable[[Iterable[Operation]], Test]:
    """Return `satisfiable` for texts: a `get` returns the initial text, one that was put, or one that ends with an
    appended value.
    """

    def satisfiable(operations: Iterable[Operation]) -> Test:
        puts: dict[object, set[State]] = {}
        appended: dict[object, set[str]] = {}
        for one in operations:
            if one.f == "put":
                puts.setdefault(one.key, set()).add(one.value)
            elif one.f == "append":
                appended.setdefault(one.key, set()).add(str(one.value))
        endings = {key: tuple(texts) for key, texts in appended.items()}

        def may_be_there(operation: Operation) -> bool:
            text, key = operation.result, operation.key
            if operation.f != "get" or operation.status != "ok" or text == initial or text in puts.get(key, ()):
                return True
            return isinstance(text, str) and text.endswith(endings.get(key, ()))

        return may_be_there

    return satisfiable


def value_put_or_taken(initial: State) -> Callable[[Operation], tuple[State, ...] | None]:
    """Return `values_of` for queues and stacks: the value that an operation put or took.

    Without all operations on one value, the others get the same results, since the order among the remaining values is
    the same. Null counts as a value, whether it was taken or the queue was empty. An operation that may have taken any
    value has to stay, and so do operations on values that were there initially.
    """
    at_first = frozenset(items(initial))

    def values_of(operation: Operation) -> tuple[State, ...] | None:
        if operation.f not in PUTS and operation.status != "ok":
            return None
        value = operation.value if operation.f in PUTS else operation.result
        return None if value in at_first else (value,)

    return values_of


def element_projections(initial: State, whole: Callable[[State], Model]) -> Projections:
    """Return the projections of a set: for each element a register that holds 1 while the element is in the set, and
    for each pair a set of two, of which `whole` returns the model.
    """

    def model(name: Hashable) -> Model:
        if isinstance(name, Pair):
            return whole(elements(initial) & name.elements)
        return register(int(name in elements(initial)))

    def project(element: Hashable, operation: Operation) -> Operation | None:
        if isinstance(element, Pair):
            if operation.f == "read":
                return replace(operation, result=elements(operation.result) & element.elements)
            return operation if operation.value in element.elements else None
        if operation.f == "read":
            return replace(operation, result=int(element in elements(operation.result)))
        if operation.value != element:
            return None
        if operation.f == "contains":
            return replace(operation, f="read", value=None, result=int(bool(operation.result)))
        return replace(operation, f="write", value=int(operation.f == "add"))

    return Projections(
        names=lambda operation: (
            sorted(elements(operation.result), key=repr) if operation.f == "read" else [operation.value]
        ),
        model=model,
        project=project,
    )
