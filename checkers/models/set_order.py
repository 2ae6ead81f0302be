"""Guess a linearization of a set whose elements are added once and may be removed, and which is read many times.

Nothing is lost by linearizing a read as soon as it is legal, a remove as soon as no read needs the element any more,
and an add as late as possible. That leaves only the order of overlapping reads to be searched, however many updates are
indeterminate.
"""

from collections.abc import Hashable, Iterator, Sequence

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.backtracking import Move, Progress, find_order
from splitbrain.checkers.models.hints import as_elements

MAX_OPERATIONS = 5_000
"""The search keeps a copy of the set for each operation."""

Members = frozenset[Hashable]


def order_with_removes(operations: Sequence[Operation], initial: Members) -> list[Operation] | None:
    """Return a likely order of the relevant operations, or None, which proves nothing."""
    added = [op.value for op in interruptible(operations) if op.f == "add"]
    if len(operations) > MAX_OPERATIONS or len(set(added)) < len(added):
        return None
    if any(op.f == "contains" for op in operations):
        return None
    return find_order(operations, initial, _Moves(operations).list_moves)


class _Moves:
    """The ways to continue in the history of one set. Operations are known by their index."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._operations = operations
        self._results = {index: as_elements(op.result) for index, op in enumerate(operations) if op.f == "read"}
        self._last_reader: dict[Hashable, int] = {}
        for index, members in interruptible(self._results.items()):
            self._last_reader.update(dict.fromkeys(members, index))

    def list_moves(self, progress: Progress, members: Members) -> Iterator[Move[Members]]:
        """Yield the one move that is certainly right, or else all that may be."""
        for indexes in self._list_choices(progress, members):
            chosen = [self._operations[index] for index in indexes]
            added = {op.value for op in chosen if op.f == "add"}
            removed = {op.value for op in chosen if op.f == "remove"}
            yield Move(chosen, progress.advance(self._operations, indexes), (members | added) - removed)

    def _list_choices(self, progress: Progress, members: Members) -> list[list[int]]:
        pending = {index: self._operations[index] for index in progress.pending}
        reads = {index: self._results[index] for index, op in pending.items() if op.f == "read"}
        if legal := [index for index, result in reads.items() if result == members]:
            return [legal]

        adds = {op.value: index for index, op in pending.items() if op.f == "add"}
        for index, op in pending.items():
            if op.f != "remove" or self._last_reader.get(op.value, -1) >= progress.called:
                continue
            if any(op.value in result for result in reads.values()):
                continue
            if op.value in adds:
                return [[adds[op.value], index]]
            if op.value in members:
                return [[index]]

        choices = [
            sorted(adds[element] for element in result - members)
            for result in sorted(reads.values(), key=len)
            if members <= result and result - members <= adds.keys()
        ]
        due = [[index] for index, op in pending.items() if op.return_rank == progress.deadline and op.f != "read"]
        return choices + due
