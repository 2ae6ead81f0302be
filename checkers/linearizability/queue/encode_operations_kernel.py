"""The inner loops that encode the operations of a queue or stack as roles and values."""

from splitbrain.checkers.history.columnar.codes import FAIL, INFO, NONE_CODE, OK, TYPE, TYPE_BITS
from splitbrain.checkers.kernels import cython_shims as cython
from splitbrain.checkers.kernels.c_types import Bool, HalfWords, Word, Words
from splitbrain.checkers.linearizability.queue.sweep_common import ADD, EMPTY, IGNORED, REMOVE


@cython.ccall
def encode_recording(
    calls: HalfWords, ends: HalfWords, code: HalfWords, value: Words, add_code: Word, role: Words, element: Words
) -> None:
    """Write the role of each operation of a columnar history, and the code of the value that it added or removed."""
    for operation in range(len(calls)):
        call, end = calls[operation], ends[operation]
        status = code[end] & TYPE if end >= 0 else INFO
        if status == FAIL:
            role[operation], element[operation] = IGNORED, NONE_CODE
        elif code[call] >> TYPE_BITS == add_code:
            role[operation], element[operation] = ADD, value[call]
        else:
            role[operation], element[operation] = REMOVE, value[end] if status == OK else NONE_CODE


@cython.ccall
def mark_empty(role: Words, value: Words) -> Bool:
    """Mark the removals that returned null, which is 0, as EMPTY. Return false if null was added."""
    for operation in range(len(role)):
        if value[operation] == 0:
            if role[operation] == ADD:
                return False
            if role[operation] == REMOVE:
                role[operation] = EMPTY
    return True
