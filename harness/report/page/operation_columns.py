"""Encode operations as columns that are small enough to embed in a page.

A long history is sampled: the operations around the counterexample are all kept, and every n-th of the others.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.display import format_argument, format_outcome
from splitbrain.harness.escape import short
from splitbrain.harness.report.page.chart_data_types import OperationColumns
from splitbrain.harness.report.page.time_scale import TimeScale

MAX_OPERATIONS = 100_000
_MAX_TEXT_LENGTH = 200
_STATUS_CODES = {"ok": 0, "fail": 1, "info": 2}


def sample_indexes(
    count: int, centre: int | None, required: Sequence[int] = (), limit: int = MAX_OPERATIONS
) -> Sequence[int]:
    """Choose about `limit` of `count` indexes: half of them around `centre`, and the others evenly spaced.

    The indexes in `required` are always included.
    """
    if count <= limit:
        return range(count)
    near = range(0) if centre is None else range(max(0, centre - limit // 4), min(count, centre + limit // 4))
    stride = -(-count // (limit - len(near)))
    return sorted({*near, *required, *range(0, count, stride)})


class _StringTable:
    """A table of distinct strings, each truncated to `_MAX_TEXT_LENGTH`."""

    def __init__(self) -> None:
        self.indexes: dict[str, int] = {}
        self._cache: dict[str, int] = {}

    def intern(self, text: str) -> int:
        """Return the index of the string, adding it if it is new. The empty string has index -1."""
        if not text:
            return -1
        index = self._cache.get(text)
        if index is None:
            index = self._cache[text] = self.indexes.setdefault(short(text, _MAX_TEXT_LENGTH), len(self.indexes))
        return index


def encode_columns(operations: Iterable[Operation], scale: TimeScale) -> OperationColumns:
    """Encode operations, which must be sorted by their calls."""
    texts = _StringTable()
    columns = OperationColumns()
    previous_us = 0
    for op in operations:
        call_us = max(previous_us, round(scale.call_ms(op) * 1000))
        return_ms = scale.return_ms(op)
        columns.call_us.append(call_us - previous_us)
        columns.took_us.append(-1 if return_ms is None else max(0, round(return_ms * 1000) - call_us))
        columns.process.append(texts.intern(str(op.process)))
        columns.f.append(texts.intern(str(op.f)))
        columns.key.append(texts.intern("" if op.key is None else str(op.key)))
        columns.status.append(_STATUS_CODES[op.status])
        columns.argument.append(texts.intern(format_argument(op.f, None, op.value).strip()))
        columns.answer.append(texts.intern(format_outcome(op).strip()))
        columns.line.append(op.line)
        columns.return_line.append(op.return_line)
        previous_us = call_us
    columns.texts.extend(texts.indexes)
    return columns
