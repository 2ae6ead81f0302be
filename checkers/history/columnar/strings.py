"""The strings of a history in one byte buffer, so that the search can compare them without calling Python.

The encoding is injective, even for lone surrogates, and preserves concatenation.
"""

from array import array
from collections.abc import Callable, Container, Sequence
from itertools import count
from typing import Any, NamedTuple

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.arrays import as_words, gather, map_columns
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Object, Words, make_array

SHAPE, BEGIN, END, ROW = range(4)  # the offsets of the fields in a row, and the size of a row


def encode(string: str) -> bytes:
    """Encode a string such that encode(a) + encode(b) == encode(a + b)."""
    return string.encode("utf-8", "surrogatepass")


class StringTable(NamedTuple):
    """The string of each operation: the result of a read, or the argument of any other operation.

    Here, operations with the same shape (name and status) and string are of one kind, regardless of their keys. Each
    kind has a row: the number of its shape, and the start and end offsets of its string in `blob`.
    """

    blob: bytearray
    shapes: Sequence[Operation]
    rows: "array[int]"
    kind: "array[int]"

    @classmethod
    def of(
        cls, operations: Sequence[Operation], reads: Container[str], is_relevant: Callable[[Operation], bool]
    ) -> "StringTable | None":
        """Build the table, or return None if a relevant operation has a non-string value. O(n)."""
        shapes, shape, strings = _extract_string_columns(operations, reads)
        relevant = [*map(is_relevant, shapes)]
        if not all(relevant):
            strings = [
                string if relevant[shape_number] else "" for shape_number, string in zip(shape, strings, strict=True)
            ]
        if not {str}.issuperset(map(type, strings)):
            return None
        blob, rows, kind = bytearray(), make_array(ROW * len(strings)), make_array(len(strings))
        _fill_rows(as_words(shape), strings, [{} for _ in shapes], blob, rows, kind)
        return cls(blob, shapes, rows, kind)


@cython.ccall
def _fill_rows(shape: Words, strings: Object, first: Object, blob: Object, rows: Words, kind: Words) -> None:
    """Number each kind by the index of its first operation, which `first[shape][string]` holds, and write its row."""
    for index in interruptible(range(len(kind))):
        string = strings[index]
        kind[index] = first[shape[index]].setdefault(string, index)
        if kind[index] == index:
            rows[ROW * index + SHAPE], rows[ROW * index + BEGIN] = shape[index], len(blob)
            blob += string.encode("utf-8", "surrogatepass")
            rows[ROW * index + END] = len(blob)


def _extract_string_columns(
    operations: Sequence[Operation], reads: Container[str]
) -> tuple[Sequence[Operation], Sequence[int], list[Any]]:
    """Return one operation of each shape, and the shape and the string of each operation."""
    if isinstance(operations, RecordedOperations):
        (shapes, shape), recording = operations.shapes, operations.recording
        is_read = gather(array("q", [op.f in reads for op in shapes]), shape)
        string_events = map_columns(
            lambda call, end, read: call + (end - call) * read, operations.calls, operations.ends, is_read
        )
        return shapes, shape, recording.table.values(interruptible(gather(recording.value, string_events)))
    examples = {(op.f, op.status): op for op in operations}
    numbers = dict(zip(examples, count()))
    strings = [op.result if op.f in reads else op.value for op in operations]
    return [*examples.values()], [numbers[op.f, op.status] for op in operations], strings
