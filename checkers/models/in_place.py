"""Step functions that mutate their state, for replaying a single order.

A pure step copies its state, so replaying a growing set or a long queue would take quadratic time.
"""

from collections import Counter, deque
from collections.abc import Callable, Mapping
from heapq import heappop, heappush
from typing import Any

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import ILLEGAL, Model, State, Step
from splitbrain.checkers.models.multi_register import apply_micro_ops
from splitbrain.checkers.models.queue import Bag, can_return, priority_key, require_not_null
from splitbrain.checkers.models.set import is_legal_read
from splitbrain.checkers.models.validation import BuiltInStep


def make_in_place_step(model: Model) -> tuple[Any, Step]:
    """Return an initial state and a step function that may mutate it. An illegal operation invalidates the state."""
    if model.datatype not in _IN_PLACE_STEPS:
        # Calling the bound method is faster than calling the object.
        return model.initial, model.step.__call__ if isinstance(model.step, BuiltInStep) else model.step
    make_mutable, step = _IN_PLACE_STEPS[model.datatype]
    return make_mutable(model.initial), BuiltInStep(Model(model.name, model.initial, step)).__call__


def _set_step(contents: set[State], operation: Operation) -> object:
    """Apply a set operation to `contents` in place. Return `contents`, or ILLEGAL for a read that disagrees."""
    if operation.f == "add":
        contents.add(operation.value)
    elif operation.f == "remove":
        contents.discard(operation.value)
    elif not is_legal_read(operation, contents):
        return ILLEGAL
    return contents


def _queue_step(contents: deque[State], operation: Operation) -> object:
    """Enqueue or dequeue in place. Return `contents`, or ILLEGAL if a dequeue did not return the oldest value."""
    if operation.f == "enqueue":
        contents.append(operation.value)
    elif not can_return(operation, contents.popleft() if contents else None):
        return ILLEGAL
    return contents


def _stack_step(contents: list[State], operation: Operation) -> object:
    """Push or pop in place. Return `contents`, or ILLEGAL if a pop did not return the newest value."""
    if operation.f == "push":
        contents.append(operation.value)
    elif not can_return(operation, contents.pop() if contents else None):
        return ILLEGAL
    return contents


def _priority_step(heap: list[tuple[Any, State]], operation: Operation) -> object:
    """Enqueue or dequeue in place. Return `heap`, or ILLEGAL if a dequeue did not return the smallest value."""
    if operation.f == "enqueue":
        heappush(heap, (priority_key(operation.value), operation.value))
    elif not can_return(operation, heappop(heap)[1] if heap else None):
        return ILLEGAL
    return heap


def _to_counter(state: tuple[Bag, int]) -> tuple[Counter[State], int, int]:
    """Convert the state of an unordered queue to (count of each value, size, pending removals)."""
    contents, pending_removals = state
    return Counter(value for value, _ in contents), len(contents), pending_removals


def _unordered_step(state: tuple[Counter[State], int, int], operation: Operation) -> object:
    """Step an unordered queue's (counts, size, pending removals), mutating the counts. Return it, or ILLEGAL."""
    contents, size, pending_removals = state
    if operation.f == "dequeue" and operation.status == "info":
        return (contents, size, pending_removals + 1) if pending_removals + 1 < size else (Counter(), 0, 0)
    if pending_removals:
        return ILLEGAL
    if operation.f == "enqueue":
        contents[require_not_null(operation.value)] += 1
        return contents, size + 1, 0
    if operation.result is None:
        return ILLEGAL if size else state
    contents[operation.result] -= 1
    return (contents, size - 1, 0) if contents[operation.result] >= 0 else ILLEGAL


_IN_PLACE_STEPS: Mapping[str, tuple[Callable[[Any], object], Step]] = {
    "set": (set, _set_step),
    "queue": (deque, _queue_step),
    "stack": (list, _stack_step),
    "priority-queue": (lambda ascending: [(priority_key(value), value) for value in ascending], _priority_step),
    "unordered-queue": (_to_counter, _unordered_step),
    "multi-register": (dict, lambda contents, operation: contents if apply_micro_ops(operation, contents) else ILLEGAL),
}
