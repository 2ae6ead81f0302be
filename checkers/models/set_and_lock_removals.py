"""An index that finds the first remove of a set's element, or release of a lock, that can follow an operation."""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import NamedTuple

from splitbrain.checkers.history.operation import NEVER, Operation


class RemovalIndex(NamedTuple):
    """An index over the removes of one set element, or the releases of one lock owner.

    `returns` holds their return ranks in ascending order. `calls[i]` is the earliest call rank among the operations
    from position i on.
    """

    returns: Sequence[int] = ()
    calls: Sequence[int] = (NEVER,)

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> "RemovalIndex":
        """Build the index over these removes or releases. O(n log n)."""
        latest_first = sorted(operations, key=lambda op: op.return_rank, reverse=True)
        calls = [*accumulate((op.call_rank for op in latest_first), min, initial=NEVER)]
        return cls([op.return_rank for op in reversed(latest_first)], calls[::-1])

    def first_call_after(self, operation: Operation) -> int:
        """Return the earliest call of a removal that can be linearized after `operation`, or NEVER. O(log n)."""
        return self.calls[bisect_right(self.returns, operation.call_rank)]
