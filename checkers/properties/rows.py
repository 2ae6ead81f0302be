"""The operations of a history in a form that is cheap to build, for checkers that visit each operation once."""

from array import array
from collections.abc import Iterator
from itertools import count, repeat
from typing import Any

from msgspec import Struct

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History, Key
from splitbrain.checkers.history.columnar.arrays import gather
from splitbrain.checkers.history.columnar.codes import NONE_CODE
from splitbrain.checkers.history.columnar.lazy_tables import LazyJsonTable, UnfrozenTable
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.operation import Operation, Process, Status


class Row(Struct, gc=False):
    """An operation, perhaps with unfrozen values, and its index. If info, its `result` is what it `reported`."""

    index: int
    call: int
    end: int
    process: Process
    f: str
    status: Status
    key: Key
    value: Any
    result: Any
    error: str | None


def list_rows(history: History) -> Iterator[Row]:
    """Yield a row for each operation, without building the operations of a long history."""
    operations = history.operations
    if not isinstance(operations, RecordedOperations):
        return (
            Row(
                i, op.call_rank, op.return_rank, op.process, op.f, op.status, op.key, op.value, _get_reply(op), op.error
            )
            for i, op in enumerate(history)
        )
    r = operations.recording
    calls = operations.calls
    ends = operations.ends
    examples, shape = operations.shapes

    table = r.table
    decode = table.parsed_values if type(table) is UnfrozenTable or type(table) is LazyJsonTable else table.values
    errors = [None, *list(r.errors)[1:]]

    columns = (
        map([*r.processes].__getitem__, gather(r.process, calls)),
        map([op.f for op in examples].__getitem__, shape),
        map([op.status for op in examples].__getitem__, shape),
        map(r.key_values.__getitem__, gather(r.key, calls)) if r.key else repeat(None),
        decode(gather(r.value, calls)),
        decode(gather(r.value + array("q", [NONE_CODE]), ends)),  # an end of -1 is a missing completion
        (errors[r.error[end]] if end >= 0 else None for end in ends) if r.error else repeat(None),
    )
    return interruptible(map(Row, count(), calls, ends, *columns))


def _get_reply(op: Operation) -> object:
    return op.reported if op.status == "info" else op.result
