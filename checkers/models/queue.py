"""Queue and stack models. A dequeue or pop returns null if the collection is empty."""

from bisect import bisect
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from numbers import Number
from typing import Any, Final

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import UNSEEN
from splitbrain.checkers.models.hints import INSERTIONS, as_items, collection_satisfiable
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State, Step, freeze_initial
from splitbrain.checkers.models.replies.drains import normalize_drains, question_drain_order, stricter_drain_histories
from splitbrain.checkers.models.schema import Schema

QUEUES: Final = ("queue", "stack", "priority-queue", "unordered-queue")
Values = tuple[Any, ...]
Bag = frozenset[tuple[State, int]]  # (value, n) for the n-th copy of each value, from 0


def queue(initial: object = None) -> Model:
    """Return a first-in first-out queue: `enqueue` a value, `dequeue` the oldest."""
    return _make_model("queue", initial, (), _queue_step)


def stack(initial: object = None) -> Model:
    """Return a last-in first-out stack: `push` a value, `pop` the newest."""
    return _make_model("stack", initial, (), _stack_step, "push", "pop")


def priority_queue(initial: object = None) -> Model:
    """Return a priority queue: `enqueue` a value, `dequeue` the smallest.

    A value is a number, a string, or a list of such values.
    """
    return _make_model("priority-queue", initial, (), _priority_step)


def unordered_queue(initial: object = None) -> Model:
    """Return a queue without order, such as a job queue: `enqueue` a value, `dequeue` any of them."""
    return _make_model("unordered-queue", initial, (frozenset(), 0), _unordered_step)


def _make_model(
    name: str, initial: object, empty: State, step: Step, insert: str = "enqueue", remove: str = "dequeue"
) -> Model:
    """Build a queue or stack model whose initial state results from inserting the values of `initial` into `empty`."""
    start = as_items(freeze_initial(name, initial))
    state = empty
    for value in start:
        state = step(state, Operation(f=insert, value=value, call_time=0))
    return Model(
        name,
        state,
        step,
        datatype=name,
        operations=frozenset({insert, remove}),
        satisfiable=collection_satisfiable(start),
        values_of=_make_values_of(start),
    )


def starts_empty(model: Model) -> bool:
    """Return whether a queue or stack model initially holds no values."""
    return model.initial == ((frozenset(), 0) if model.datatype == "unordered-queue" else ())


def merge_unobserved_values(model: Model, operations: Sequence[Operation]) -> Model:
    """Return a model with the same verdict on these operations that does not distinguish values no client received.

    Otherwise a search would try every order of these values, and every way for indeterminate dequeues to remove them.
    If no value was received, it may only count elements. The model is returned unchanged if nothing can be merged.
    """
    if model.datatype not in QUEUES:
        return model
    inserted = {op.value for op in operations if op.f in INSERTIONS}
    removed = {op.result for op in operations if op.f not in INSERTIONS}
    if removed <= {None} and None not in inserted and starts_empty(model):
        return Model(model.name, 0, _counting_step)

    def normalize(values: Any) -> State:  # noqa: ANN401  (a tuple)
        return tuple([value if value in removed else UNSEEN for value in values])

    return replace(model, normalizer=lambda _: normalize) if model.datatype in ("queue", "stack") else model


def _counting_step(size: int, operation: Operation) -> State | Illegal:
    """Step a queue whose state is only its size. Valid if no dequeue or pop returned a value."""
    if operation.f in INSERTIONS:
        return size + 1
    return ILLEGAL if size and operation.status == "ok" else max(0, size - 1)


def _queue_step(values: Values, operation: Operation) -> State | Illegal:
    """Return the FIFO queue after the operation, or ILLEGAL if a dequeue did not return the oldest value."""
    if operation.f == "enqueue":
        return (*values, operation.value)
    first = values[0] if values else None
    return values[1:] if can_return(operation, first) else ILLEGAL


def _stack_step(values: Values, operation: Operation) -> State | Illegal:
    """Return the stack after the operation, or ILLEGAL if a pop did not return the newest value."""
    if operation.f == "push":
        return (*values, operation.value)
    last = values[-1] if values else None
    return values[:-1] if can_return(operation, last) else ILLEGAL


def _priority_step(values: Values, operation: Operation) -> State | Illegal:
    """Return the sorted queue after the operation, or ILLEGAL if a dequeue did not return the smallest value."""
    if operation.f != "enqueue":
        return _queue_step(values, operation)
    index = bisect(values, priority_key(operation.value), key=priority_key)
    return (*values[:index], operation.value, *values[index:])


def can_return(operation: Operation, value: State) -> bool:
    """Return whether a dequeue or pop can have returned `value`. Null means both a null element and "empty"."""
    return operation.status != "ok" or bool(operation.result == value)


def priority_key(value: object) -> tuple[int, Any]:
    """Return the sort key of a value: numbers come before strings, and these before lists. Raises ModelError."""
    if isinstance(value, str):
        return 1, value
    if isinstance(value, tuple):
        return 2, tuple(map(priority_key, value))
    if type(value) is int or (isinstance(value, Number) and not isinstance(value, complex)):
        return 0, value
    raise ModelError(f"a priority queue holds numbers, strings or lists of them, not {value!r}")


def _unordered_step(state: tuple[Bag, int], operation: Operation) -> State | Illegal:
    """Step a state of (values, number of indeterminate dequeues in the current run).

    An indeterminate dequeue may have removed any value, at any time after its call. It matters only to a dequeue that
    found the queue empty, so it can be delayed until just before that one. Indeterminate dequeues therefore come in
    runs that empty the queue, and the state need not record which of them removed which value.
    """
    bag, pending_removals = state
    if operation.f == "dequeue" and operation.status == "info":
        return (bag, pending_removals + 1) if pending_removals + 1 < len(bag) else (frozenset(), 0)
    if pending_removals:
        return ILLEGAL
    if operation.f == "enqueue":
        return bag | {(require_not_null(operation.value), _count_copies(bag, operation.value))}, 0
    if operation.result is None:
        return ILLEGAL if bag else state
    count = _count_copies(bag, operation.result)
    return (bag - {(operation.result, count - 1)}, 0) if count else ILLEGAL


def require_not_null(value: State) -> State:
    """Return the value to be enqueued. Raises ModelError if it is null, which stands for an empty queue."""
    if value is None:
        raise ModelError("null cannot be enqueued, since it means that a queue is empty")
    return value


def _count_copies(bag: Bag, value: State) -> int:
    """Return how many copies of `value` the bag holds."""
    count = 0
    while (value, count) in bag:
        count += 1
    return count


def _make_values_of(initial: State) -> Callable[[Operation], tuple[State, ...] | None]:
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


class _BagSchema(Schema):
    def list_initial_values(self, state: Values) -> Iterable[object]:
        is_bag = len(state) == 2 and isinstance(state[0], frozenset)  # a user may have replaced the initial state
        return [value for value, _ in state[0]] if is_bag else state


_QUEUE_HOOKS = Hooks(
    normalize=normalize_drains,
    question_witness=question_drain_order,
    stricter_histories=stricter_drain_histories,
    has_pairs=starts_empty,
    pair_name=lambda op: op.result if op.f == "dequeue" else op.value,
)
_QUEUE_HOOKS.attach_to(_queue_step, _priority_step)
replace(_QUEUE_HOOKS, schema=_BagSchema()).attach_to(_unordered_step)
