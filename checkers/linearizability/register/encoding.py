"""Encode register operations as columns of integers, for the register and versions engines.

A columnar history is encoded directly, without building its `Operation` objects.
"""

from array import array
from collections.abc import Callable, Sequence
from math import isfinite
from numbers import Number
from typing import NamedTuple

from msgspec import UNSET

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.arrays import gather, map_columns, select_indexes
from splitbrain.checkers.history.columnar.codes import INTERNED, KIND, PAIR, UNSET_CODE
from splitbrain.checkers.history.columnar.events import Interner
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.columnar.values import Code, ValueTable
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.values import PLAIN
from splitbrain.checkers.linearizability.register.kernel import CAS, READ, WRITE
from splitbrain.checkers.models import State, cas_argument
from splitbrain.checkers.models.register import READ_WRITE_CAS, value_after

FAILED_CAS = 3  # the role of a failed cas that reports the actual value
BLIND_FAILED_CAS = 4  # the role of a failed cas that does not


class RegisterRows(NamedTuple):
    """The columns of a register's operations: each role, value that a cas expected, value written or read, and rank.

    Equal values have equal codes. If `values` is not 0, the codes are the integers below it.
    """

    role: "array[int]"
    old: "array[int]"
    new: "array[int]"
    call: "array[int]"
    ret: "array[int]"
    initial: Code
    values: int = 0


def encode_operations(operations: Sequence[Operation], initial: State) -> RegisterRows | None:
    """Return the columns, or None if a custom model has other operations. Raises ModelError for a malformed cas."""
    examples = operations.examples if isinstance(operations, RecordedOperations) else operations
    if not {op.f for op in examples} <= READ_WRITE_CAS:
        return None
    if isinstance(operations, RecordedOperations):
        return _encode_recording(operations, initial)
    number = Interner({initial: 0})
    return RegisterRows(
        role=array("q", map(_classify_operation, interruptible(operations))),
        old=array("q", [number[cas_argument(op)[0]] if op.f == "cas" else 0 for op in interruptible(operations)]),
        new=array("q", [number.setdefault(value_after(op), len(number)) for op in interruptible(operations)]),
        call=array("q", [op.call_rank for op in operations]),
        ret=array("q", [op.return_rank for op in operations]),
        initial=0,
        values=len(number),
    )


def _encode_recording(operations: RecordedOperations, initial: State) -> RegisterRows:
    """Return the columns for a columnar history, reusing the codes of its value table."""
    examples, shape = operations.shapes
    recording = operations.recording
    table = recording.table

    call = array("q", operations.calls)
    ret = array("q", operations.ends)
    role = gather(array("q", map(_classify_operation, examples)), shape)
    start = table.code(initial)

    value_events = map_columns(lambda call, end, role: end if role == READ else call, call, ret, role)
    old = array("q", [start]) * len(role)
    new = gather(recording.value, value_events)
    for index in interruptible(select_indexes([op.f == "cas" for op in examples], shape)):
        old[index], new[index] = table.parts(new[index]) or map(table.code, cas_argument(operations[index]))
        if role[index] == FAILED_CAS and recording.actual:
            new[index] = recording.actual[ret[index]]
    for index in select_indexes([not op.returned for op in examples], shape):
        ret[index] = NEVER
    if canonicalize := _build_canonicalizer(table):
        old = array("q", map(canonicalize, interruptible(old)))
        new = array("q", map(canonicalize, interruptible(new)))
        start = canonicalize(start)
    return RegisterRows(role, old, new, call, ret, start)


def _classify_operation(operation: Operation) -> int:
    """Return READ, WRITE, CAS, FAILED_CAS or BLIND_FAILED_CAS."""
    if operation.f != "cas":
        return READ if operation.f == "read" else WRITE
    if operation.status != "fail":
        return CAS
    return BLIND_FAILED_CAS if operation.actual is UNSET else FAILED_CAS


def _build_canonicalizer(table: ValueTable) -> Callable[[Code], Code] | None:
    """Return a function that maps the codes of equal values to one code, or None if they have one already.

    They may not: a pair gets a new code each time it occurs, and 1.0 equals 1.
    """
    if not table.pairs and PLAIN.issuperset(map(type, table.interned)):
        return None
    first: dict[object, Code] = {}

    def canonicalize(code: Code) -> Code:
        if code & KIND not in (INTERNED, PAIR) or code == UNSET_CODE:
            return code
        value = table.value(code)
        if isinstance(value, Number) and isfinite(value) and value == int(value):  # type: ignore[arg-type, call-overload]
            return table.code(int(value))  # type: ignore[call-overload]
        return first.setdefault(value, code)

    return canonicalize
