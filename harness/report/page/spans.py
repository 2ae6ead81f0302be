"""When each operation of a history began and ended, and how: a few numbers each, so that there may be millions."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Sequence
from itertools import chain
from math import nan

from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.operation import Operation, Status
from splitbrain.harness.report.page.columns import Scale

Kind = tuple[str, Status]


class Spans:
    """The operations of a history in order of their calls. `kind` has indexes into `kinds`, their names and statuses.

    Times are in milliseconds; that of an end is NaN if the operation never returned.
    """

    def __init__(self, history: History, scale: Scale) -> None:
        self.kinds, kind = _kinds(history.operations)
        calls, returns = _moments(history.operations, scale.timed)
        self.kind = array("l", kind)
        self.begin_ms, self.end_ms = array("d", scale.all_ms(calls)), array("d", scale.all_ms(returns))

    def __len__(self) -> int:
        return len(self.kind)

    @property
    def last_ms(self) -> float:
        """When the last event was."""
        return max(chain(self.begin_ms[-1:], (end for end in self.end_ms if end == end)), default=1.0)

    def counts(self) -> Counter[Status]:
        """Return the number of operations by status."""
        found: Counter[Status] = Counter()
        for number, count in Counter(self.kind).items():
            found[self.kinds[number][1]] += count
        return found


def _kinds(operations: Sequence[Operation]) -> tuple[list[Kind], list[int]]:
    """Return the kinds that occur, and the number of each operation's kind."""
    if isinstance(operations, RecordedOperations):
        return operations.outcomes()
    numbers: dict[Kind, int] = {}
    kind = [numbers.setdefault((str(one.f), one.status), len(numbers)) for one in operations]
    return list(numbers), kind


def _moments(operations: Sequence[Operation], timed: bool) -> tuple[Sequence[float], Sequence[float]]:
    """Return the calls and the returns, as times or else as ranks."""
    if isinstance(operations, RecordedOperations):
        return operations.endpoints(timed)
    if not timed:
        return [one.call_rank for one in operations], [one.return_rank if one.returned else nan for one in operations]
    calls = [one.call_rank if one.call_time is None else one.call_time for one in operations]
    return calls, [nan if one.return_time is None else one.return_time for one in operations]
