"""Encode the operations of a queue or stack as two columns of integers: the role of each, and its value."""

from collections.abc import Sequence
from itertools import count
from typing import Any, NamedTuple

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.bulk_array_helpers import as_words, renumber
from splitbrain.checkers.history.columnar.codes import NONE_CODE
from splitbrain.checkers.history.columnar.lazy_operations import RecordedOperations
from splitbrain.checkers.history.hashable_values import PLAIN
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.kernels.c_types import Words, make_array
from splitbrain.checkers.linearizability.queue.encode_operations_kernel import encode_recording, mark_empty
from splitbrain.checkers.linearizability.queue.sweep_common import ADD, FIFO, IGNORED, LIFO, PRIORITY, REMOVE, UNORDERED
from splitbrain.checkers.models import Model, ModelError, State
from splitbrain.checkers.models.queues_and_stack import priority_key, starts_empty

DISCIPLINES = {"queue": FIFO, "stack": LIFO, "priority-queue": PRIORITY, "unordered-queue": UNORDERED}


class QueueRows(NamedTuple):
    """The input of `sweep_common`. Values are numbered from 1 to at most the number of operations; null is 0."""

    discipline: int
    role: Words
    value: Words


def encode_operations(operations: Sequence[Operation], model: Model) -> QueueRows | None:
    """Return the columns, or None if the queue starts non-empty, null was added, or a value has no priority."""
    if not starts_empty(model):
        return None
    discipline = DISCIPLINES[model.datatype]
    add_name = "push" if discipline == LIFO else "enqueue"
    values: list[State]
    if isinstance(operations, RecordedOperations):
        recording, table = operations.recording, operations.recording.table
        role, codes = make_array(len(operations)), make_array(len(operations))
        add_code = recording.names.get(add_name, -1)
        encode_recording(operations.calls, operations.ends, recording.code, recording.value, add_code, role, codes)
        if discipline != PRIORITY and not table.pairs and PLAIN.issuperset(map(type, table.interned)):  # one code each
            value = renumber(as_words([NONE_CODE]) + codes)[0][1:]  # null is numbered first, and so is 0
            return QueueRows(discipline, role, value) if mark_empty(role, value) else None
        values = table.values(interruptible(codes))
    else:
        role = as_words([IGNORED if op.status == "fail" else ADD if op.f == add_name else REMOVE for op in operations])
        values = [op.value if op.f == add_name else op.result for op in operations]
    numbers: dict[State, int] = {None: 0}
    if discipline == PRIORITY:
        try:
            numbers.update(zip(_sort_by_priority({*values} - {None}), count(1)))
        except ModelError:  # the model's step will report the operation
            return None
    value = as_words([*map(numbers.setdefault, interruptible(values), count(1))])
    return QueueRows(discipline, role, value) if mark_empty(role, value) else None


def _sort_by_priority(values: set[Any]) -> list[State]:
    """Return the values in the order in which a priority queue removes them, smallest first."""
    return sorted(values, key=None if {*map(type, values)} in ({int}, {str}) else priority_key)
