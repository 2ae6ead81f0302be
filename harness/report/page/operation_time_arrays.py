"""The start, end and outcome of each operation, in arrays that are compact enough for millions of operations."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Sequence
from itertools import chain
from math import nan

from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.lazy_operations import RecordedOperations
from splitbrain.checkers.history.operation import Operation, Status
from splitbrain.harness.report.page.time_scale import TimeScale

Kind = tuple[str, Status]


class Spans:
    """The operations of a history in call order, as parallel arrays.

    `kinds` lists the distinct (function, status) pairs, and `kind` has each operation's index into it. Times are in
    milliseconds. `end_ms` is NaN for an operation that never returned.
    """

    def __init__(self, history: History, scale: TimeScale) -> None:
        self.kinds, kind = _classify_operations(history.operations)
        calls, returns = _extract_times(history.operations, scale.is_timed)
        self.kind = array("l", kind)
        self.begin_ms, self.end_ms = array("d", scale.to_ms_list(calls)), array("d", scale.to_ms_list(returns))

    def __len__(self) -> int:
        return len(self.kind)

    @property
    def last_ms(self) -> float:
        """The time of the last event."""
        return max(chain(self.begin_ms[-1:], (end for end in self.end_ms if end == end)), default=1.0)

    def counts(self) -> Counter[Status]:
        """Return the number of operations by status."""
        by_status: Counter[Status] = Counter()
        for index, count in Counter(self.kind).items():
            by_status[self.kinds[index][1]] += count
        return by_status


def _classify_operations(operations: Sequence[Operation]) -> tuple[list[Kind], list[int]]:
    """Return the distinct (function, status) pairs, and each operation's index into them."""
    if isinstance(operations, RecordedOperations):
        return operations.outcomes()
    numbers: dict[Kind, int] = {}
    kind = [numbers.setdefault((str(op.f), op.status), len(numbers)) for op in operations]
    return list(numbers), kind


def _extract_times(operations: Sequence[Operation], timed: bool) -> tuple[Sequence[float], Sequence[float]]:
    """Return the call and return times of the operations, or their ranks if `timed` is false."""
    if isinstance(operations, RecordedOperations):
        return operations.endpoints(timed)
    if not timed:
        return [op.call_rank for op in operations], [op.return_rank if op.returned else nan for op in operations]
    calls = [op.call_rank if op.call_time is None else op.call_time for op in operations]
    return calls, [nan if op.return_time is None else op.return_time for op in operations]
