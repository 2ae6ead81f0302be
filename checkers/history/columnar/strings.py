"""The texts in a history as one string of bytes, so that compiled code can compare them without calling Python.

The encoding is injective, also for lone surrogates, and the encoding of a concatenation is that of its parts, joined.
"""

from array import array
from collections.abc import Callable, Container, Sequence
from itertools import accumulate, count
from typing import Any, NamedTuple

from splitbrain.checkers.budget import between_passes, paced
from splitbrain.checkers.history.columnar.arrays import computed, gathered
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.operation import Operation

SHAPE, BEGIN, END, ROW = range(4)  # words of the row of a kind


def encode(text: str) -> bytes:
    """Return the text as bytes, such that encode(a) + encode(b) == encode(a + b)."""
    return text.encode("utf-8", "surrogatepass")


class Texts(NamedTuple):
    """The text of each operation: the result of a read, and the argument of all others.

    Operations with the same shape (name and status) and text are of one kind here, whatever their keys. Each kind has a
    row: the number of its shape, and where its text begins and ends in `blob`.
    """

    blob: bytes
    shapes: Sequence[Operation]
    rows: "array[int]"
    kind: "array[int]"

    @classmethod
    def of(
        cls, operations: Sequence[Operation], reads: Container[str], is_relevant: Callable[[Operation], bool]
    ) -> "Texts | None":
        """Return the texts, or None if a relevant operation has something else in the place of one. O(n)."""
        shapes, shape, said = _columns(operations, reads)
        relevant = [*map(is_relevant, shapes)]
        if not all(relevant):
            said = [text if relevant[its] else "" for its, text in zip(shape, said, strict=True)]
        if not {str}.issuperset(map(type, said)):
            return None
        first: list[dict[str, int]] = [{} for _ in shapes]  # a kind has the number and the row of its first operation
        kind = array("q", [first[its].setdefault(text, place) for its, text, place in zip(paced(shape), said, count())])
        parts = [text if place == its else "" for its, text, place in zip(paced(kind), said, count())]
        joined = "".join(parts)
        ends = array("q", accumulate(map(len, parts if joined.isascii() else map(encode, parts)), initial=0))
        between_passes(len(kind))
        rows = array("q", [0]) * (ROW * len(kind))
        rows[SHAPE::ROW], rows[BEGIN::ROW], rows[END::ROW] = array("q", shape), ends[:-1], ends[1:]
        return cls(encode(joined), shapes, rows, kind)


def _columns(
    operations: Sequence[Operation], reads: Container[str]
) -> tuple[Sequence[Operation], Sequence[int], list[Any]]:
    """Return one operation of each shape, and the shape and the text of each operation."""
    if isinstance(operations, RecordedOperations):
        (shapes, shape), recording = operations.shapes, operations.recording
        is_read = gathered(array("b", [one.f in reads for one in shapes]), shape)
        said_at = computed(
            lambda call, end, read: call + (end - call) * read, operations.calls, operations.ends, is_read
        )
        return shapes, shape, recording.table.values(paced(gathered(recording.value, said_at)))
    examples = {(one.f, one.status): one for one in operations}
    numbers = dict(zip(examples, count()))
    said = [one.result if one.f in reads else one.value for one in operations]
    return [*examples.values()], [numbers[one.f, one.status] for one in operations], said
