"""Queues and stacks: values are put and taken. A take returns null if there is nothing to take."""

from bisect import bisect
from collections.abc import Sequence
from dataclasses import replace
from numbers import Number
from typing import Any, Final

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import UNSEEN
from splitbrain.checkers.models.hints import PUTS, items, put_before, value_put_or_taken
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State, Step, frozen_initial

QUEUES: Final = ("queue", "stack", "priority-queue", "unordered-queue")
Values = tuple[Any, ...]
Bag = frozenset[tuple[State, int]]  # each value with the number of equal ones before it


def queue(initial: object = None) -> Model:
    """Return a first-in first-out queue: `enqueue` a value, `dequeue` the oldest."""
    return _model("queue", initial, (), _queue_step)


def stack(initial: object = None) -> Model:
    """Return a last-in first-out stack: `push` a value, `pop` the newest."""
    return _model("stack", initial, (), _stack_step, "push", "pop")


def priority_queue(initial: object = None) -> Model:
    """Return a priority queue: `enqueue` a number, a string or a list of them, `dequeue` the smallest."""
    return _model("priority-queue", initial, (), _priority_step)


def unordered_queue(initial: object = None) -> Model:
    """Return a queue without order, such as a job queue: `enqueue` a value, `dequeue` any of them."""
    return _model("unordered-queue", initial, (frozenset(), 0), _unordered_step)


def _model(name: str, initial: object, empty: State, step: Step, put: str = "enqueue", take: str = "dequeue") -> Model:
    start, state = items(frozen_initial(name, initial)), empty
    for value in start:
        state = step(state, Operation(f=put, value=value, call_time=0))
    return Model(
        name,
        state,
        step,
        datatype=name,
        operations=frozenset({put, take}),
        satisfiable=put_before(start),
        values_of=value_put_or_taken(start),
    )


def starts_empty(model: Model) -> bool:
    return model.initial == ((frozenset(), 0) if model.datatype == "unordered-queue" else ())


def initial_values(model: Model) -> Sequence[State]:
    """Return the values that any kind of queue or stack holds at first."""
    state = model.initial
    assert isinstance(state, tuple)
    is_unordered = len(state) == 2 and isinstance(state[0], frozenset) and state[1] == 0
    return [value for value, _ in state[0]] if is_unordered else state


def merging_untaken(model: Model, operations: Sequence[Operation]) -> Model:
    """Return a model with the same verdict on these operations, which does not tell apart values that nobody got.

    A search would try all their orders, and all ways in which unfinished takes can remove them.
    """
    if model.datatype not in QUEUES:
        return model
    put = {one.value for one in operations if one.f in PUTS}
    taken = {one.result for one in operations if one.f not in PUTS}
    if taken <= {None} and None not in put and starts_empty(model):
        return Model(model.name, 0, _counting_step)

    def merged(values: Any) -> State:  # noqa: ANN401  (a tuple)
        return tuple([value if value in taken else UNSEEN for value in values])

    return replace(model, normalizer=lambda _: merged) if model.datatype in ("queue", "stack") else model


def _counting_step(size: int, operation: Operation) -> State | Illegal:
    if operation.f in PUTS:
        return size + 1
    return ILLEGAL if size and operation.status == "ok" else max(0, size - 1)


def _queue_step(values: Values, operation: Operation) -> State | Illegal:
    if operation.f == "enqueue":
        return (*values, operation.value)
    return values[1:] if got(operation, values[0] if values else None) else ILLEGAL


def _stack_step(values: Values, operation: Operation) -> State | Illegal:
    if operation.f == "push":
        return (*values, operation.value)
    return values[:-1] if got(operation, values[-1] if values else None) else ILLEGAL


def _priority_step(values: Values, operation: Operation) -> State | Illegal:
    if operation.f != "enqueue":
        return _queue_step(values, operation)
    place = bisect(values, priority(operation.value), key=priority)
    return (*values[:place], operation.value, *values[place:])


def got(take: Operation, value: State) -> bool:
    """Return whether a take may have got the value. Null stands both for itself and for nothing."""
    return take.status != "ok" or bool(take.result == value)


def priority(value: object) -> tuple[int, Any]:
    """Return the sort key of a value: numbers come before strings, and these before lists. Raises ModelError."""
    if isinstance(value, str):
        return 1, value
    if isinstance(value, tuple):
        return 2, tuple(map(priority, value))
    if type(value) is int or (isinstance(value, Number) and not isinstance(value, complex)):
        return 0, value
    raise ModelError(f"a priority queue holds numbers, strings or lists of them, not {value!r}")


def _unordered_step(state: tuple[Bag, int], operation: Operation) -> State | Illegal:
    """Step the values, and the number of them that unfinished dequeues are taking away.

    Such a dequeue may have taken any value, and at any later time. It matters only to one that found nothing, and can
    wait until just before that. So they come in runs that empty the queue, and nobody has to know which took what.
    """
    held, leaving = state
    if operation.f == "dequeue" and operation.status == "info":
        return (held, leaving + 1) if leaving + 1 < len(held) else (frozenset(), 0)
    if leaving:
        return ILLEGAL
    if operation.f == "enqueue":
        return held | {(not_null(operation.value), _count(held, operation.value))}, 0
    if operation.result is None:
        return ILLEGAL if held else state
    count = _count(held, operation.result)
    return (held - {(operation.result, count - 1)}, 0) if count else ILLEGAL


def not_null(value: State) -> State:
    if value is None:
        raise ModelError("null cannot be enqueued, since it means that a queue is empty")
    return value


def _count(held: Bag, value: State) -> int:
    count = 0
    while (value, count) in held:
        count += 1
    return count
