"""Operations on a register as integers, for the register and versions engines. Those of a recording are not built."""

from array import array
from collections.abc import Callable, Sequence
from math import isfinite
from numbers import Number
from typing import NamedTuple

from msgspec import UNSET

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.columnar.arrays import chosen, computed, gathered
from splitbrain.checkers.history.columnar.events import Numbers
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.columnar.value_table import KEPT, KIND, PAIR, UNSET_CODE, Code, ValueTable
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.values import PLAIN
from splitbrain.checkers.linearizability.register.zones_kernel import CAS, READ, WRITE
from splitbrain.checkers.models import State, cas_argument
from splitbrain.checkers.models.registers import READ_WRITE_CAS, value_after

FAILED, BLIND = 3, 4  # the roles of a failed cas that reports what it found, and of one that does not


class Rows(NamedTuple):
    """The role of each operation, what it compared with if it is a cas, what it wrote or saw, and its ranks.

    Equal values have equal codes. If `values` is not 0, the codes are the numbers below it.
    """

    role: "array[int]"
    old: "array[int]"
    new: "array[int]"
    call: "array[int]"
    back: "array[int]"
    initial: Code
    values: int = 0


def rows_of(operations: Sequence[Operation], initial: State) -> Rows | None:
    """Return None if a user's model has other operations than a register. Raises ModelError for a malformed cas."""
    examples = operations.examples if isinstance(operations, RecordedOperations) else operations
    if not {one.f for one in examples} <= READ_WRITE_CAS:
        return None
    if isinstance(operations, RecordedOperations):
        return _of_recording(operations, initial)
    number = Numbers({initial: 0})
    return Rows(
        role=array("q", map(_role, paced(operations))),
        old=array("q", [number[cas_argument(one)[0]] if one.f == "cas" else 0 for one in paced(operations)]),
        new=array("q", [number.setdefault(value_after(one), len(number)) for one in paced(operations)]),
        call=array("q", [one.call_rank for one in operations]),
        back=array("q", [one.return_rank for one in operations]),
        initial=0,
        values=len(number),
    )


def _of_recording(operations: RecordedOperations, initial: State) -> Rows:
    (examples, shape), recording = operations.shapes, operations.recording
    table, call, back = recording.table, array("q", operations.calls), array("q", operations.ends)
    role, start = gathered(array("q", map(_role, examples)), shape), table.code(initial)
    said_at = computed(lambda call, end, role: call + (end - call) * (role == READ), call, back, role)
    old, new = array("q", [start]) * len(role), gathered(recording.value, said_at)
    for place in paced(chosen([one.f == "cas" for one in examples], shape)):
        old[place], new[place] = table.parts(new[place]) or map(table.code, cas_argument(operations[place]))
        if role[place] == FAILED and recording.actual:
            new[place] = recording.actual[back[place]]
    for place in chosen([not one.returned for one in examples], shape):
        back[place] = NEVER
    if alike := _alike(table):
        old, new, start = array("q", map(alike, paced(old))), array("q", map(alike, paced(new))), alike(start)
    return Rows(role, old, new, call, back, start)


def _role(operation: Operation) -> int:
    if operation.f != "cas":
        return READ if operation.f == "read" else WRITE
    if operation.status != "fail":
        return CAS
    return BLIND if operation.actual is UNSET else FAILED


def _alike(table: ValueTable) -> Callable[[Code], Code] | None:
    """Return a function from codes to codes that are equal for equal values, or None if codes already are.

    A pair gets a new code each time it occurs, and 1.0 equals 1.
    """
    if not table.pairs and PLAIN.issuperset(map(type, table.kept)):
        return None
    first: dict[object, Code] = {}

    def alike(code: Code) -> Code:
        if code & KIND not in (KEPT, PAIR) or code == UNSET_CODE:
            return code
        value = table.value(code)
        if isinstance(value, Number) and isfinite(value) and value == int(value):  # type: ignore[arg-type, call-overload]
            return table.code(int(value))  # type: ignore[call-overload]
        return first.setdefault(value, code)

    return alike
