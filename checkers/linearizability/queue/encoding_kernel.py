"""The roles and values of operations on a queue or stack. On integers, interpreted or compiled."""

from splitbrain.checkers.history.columnar.events import FAIL, INFO, OK, TYPE, TYPE_BITS
from splitbrain.checkers.history.columnar.value_table import NOTHING
from splitbrain.checkers.linearizability.queue.sweep_kernel import EMPTY, IGNORED, PUT, TAKE
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers


def read_recording(
    calls: Integers, ends: Integers, code: Integers, value: Integers, put: int, role: Integers, moved: Integers
) -> None:
    """Write the role of each recorded operation, and the code of the value that it put or took."""
    for operation in range(len(calls)):
        call, end = calls[operation], ends[operation]
        status = code[end] & TYPE if end >= 0 else INFO
        if status == FAIL:
            role[operation], moved[operation] = IGNORED, NOTHING
        elif code[call] >> TYPE_BITS == put:
            role[operation], moved[operation] = PUT, value[call]
        else:
            role[operation], moved[operation] = TAKE, value[end] if status == OK else NOTHING


def mark_empty(role: Integers, value: Integers, null: int) -> bool:
    """Give null the number 0, and mark the takes without a value. Return false if null was put."""
    for operation in range(len(role)):
        if value[operation] < null:
            value[operation] += 1
        elif value[operation] == null:
            value[operation] = 0
            if role[operation] == PUT:
                return False
            if role[operation] == TAKE:
                role[operation] = EMPTY
    return True
