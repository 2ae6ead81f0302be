"""The operations on a queue or stack as two columns of integers: what each did, and to which value."""

from collections.abc import Sequence
from itertools import count
from typing import Any, NamedTuple

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.columnar.value_table import NOTHING
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import PLAIN
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.queue import encoding_kernel
from splitbrain.checkers.linearizability.queue.sweep_kernel import FIFO, IGNORED, LIFO, PRIORITY, PUT, TAKE, UNORDERED
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers
from splitbrain.checkers.models import Model, ModelError, State
from splitbrain.checkers.models.queues import priority, starts_empty

DISCIPLINES = {"queue": FIFO, "stack": LIFO, "priority-queue": PRIORITY, "unordered-queue": UNORDERED}


class Rows(NamedTuple):
    """See `queue.sweep_kernel`. Values are numbered from 1 up to at most the number of operations; null is 0."""

    discipline: int
    role: Integers
    value: Integers


def rows_of(operations: Sequence[Operation], model: Model, loops: Loops) -> Rows | None:
    """Return the rows, or None if something was there at the start, null was put, or a value has no priority."""
    if not starts_empty(model):
        return None
    discipline, mark_empty = DISCIPLINES[model.datatype], loops.lean(encoding_kernel.mark_empty)
    put = "push" if discipline == LIFO else "enqueue"
    values: list[State]
    if isinstance(operations, RecordedOperations):
        recording, table = operations.recording, operations.recording.table
        role, codes = loops.filled(len(operations), 0), loops.filled(len(operations), 0)
        calls, ends, code, said = map(loops.view, (operations.calls, operations.ends, recording.code, recording.value))
        loops.lean(encoding_kernel.read_recording)(calls, ends, code, said, recording.names.get(put, -1), role, codes)
        if discipline != PRIORITY and not table.pairs and PLAIN.issuperset(map(type, table.kept)):  # one code each
            value, _ = loops.numbered(loops.array([NOTHING]), codes)
            null, value = value[0], value[1:]
            return Rows(discipline, role, value) if mark_empty(role, value, null) else None
        values = table.values(paced(loops.listed(codes)))
    else:
        role = loops.array([IGNORED if one.status == "fail" else PUT if one.f == put else TAKE for one in operations])
        values = [one.value if one.f == put else one.result for one in operations]
    numbers: dict[State, int] = {None: 0}
    if discipline == PRIORITY:
        try:
            numbers.update(zip(_ascending({*values} - {None}), count(1)))
        except ModelError:  # the model will say where
            return None
    value = loops.array([*map(numbers.setdefault, paced(values), count(1))])
    return Rows(discipline, role, value) if mark_empty(role, value, 0) else None


def _ascending(values: set[Any]) -> list[State]:
    return sorted(values, key=None if {*map(type, values)} in ({int}, {str}) else priority)
