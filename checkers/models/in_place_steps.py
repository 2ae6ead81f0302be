"""Steps that change their state in place, for following a single order.

A pure step copies its state, so that the replay of a set that grows, or of a deep queue, would take quadratic time.
"""

from collections import Counter, deque
from collections.abc import Callable, Mapping
from heapq import heappop, heappush
from typing import Any

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import ILLEGAL, Model, State, Step
from splitbrain.checkers.models.multi_register import applied
from splitbrain.checkers.models.queues import Bag, got, not_null, priority
from splitbrain.checkers.models.sets import agrees
from splitbrain.checkers.models.validation import BuiltInStep


def in_place(model: Model) -> tuple[Any, Step]:
    """Return an initial state and a step that may change it. After an illegal operation, the state is of no use."""
    if model.datatype not in _MUTABLE:
        # A bound method is called faster than its object.
        return model.initial, model.step.__call__ if isinstance(model.step, BuiltInStep) else model.step
    thawed, step = _MUTABLE[model.datatype]
    return thawed(model.initial), BuiltInStep(Model(model.name, model.initial, step)).__call__


def _set_step(held: set[State], operation: Operation) -> object:
    if operation.f == "add":
        held.add(operation.value)
    elif operation.f == "remove":
        held.discard(operation.value)
    elif not agrees(operation, held):
        return ILLEGAL
    return held


def _queue_step(held: deque[State], operation: Operation) -> object:
    if operation.f == "enqueue":
        held.append(operation.value)
    elif not got(operation, held.popleft() if held else None):
        return ILLEGAL
    return held


def _stack_step(held: list[State], operation: Operation) -> object:
    if operation.f == "push":
        held.append(operation.value)
    elif not got(operation, held.pop() if held else None):
        return ILLEGAL
    return held


def _priority_step(heap: list[tuple[Any, State]], operation: Operation) -> object:
    if operation.f == "enqueue":
        heappush(heap, (priority(operation.value), operation.value))
    elif not got(operation, heappop(heap)[1] if heap else None):
        return ILLEGAL
    return heap


def _counted(state: tuple[Bag, int]) -> tuple[Counter[State], int, int]:
    held, leaving = state
    return Counter(value for value, _ in held), len(held), leaving


def _unordered_step(state: tuple[Counter[State], int, int], operation: Operation) -> object:
    held, size, leaving = state
    if operation.f == "dequeue" and operation.status == "info":
        return (held, size, leaving + 1) if leaving + 1 < size else (Counter(), 0, 0)
    if leaving:
        return ILLEGAL
    if operation.f == "enqueue":
        held[not_null(operation.value)] += 1
        return held, size + 1, 0
    if operation.result is None:
        return ILLEGAL if size else state
    held[operation.result] -= 1
    return (held, size - 1, 0) if held[operation.result] >= 0 else ILLEGAL


_MUTABLE: Mapping[str, tuple[Callable[[Any], object], Step]] = {
    "set": (set, _set_step),
    "queue": (deque, _queue_step),
    "stack": (list, _stack_step),
    "priority-queue": (lambda ascending: [(priority(value), value) for value in ascending], _priority_step),
    "unordered-queue": (_counted, _unordered_step),
    "multi-register": (dict, lambda held, operation: held if applied(operation, held) else ILLEGAL),
}
