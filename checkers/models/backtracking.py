"""What the `likely_order` hints that backtrack share: a depth-first search, and the operations that may come next."""

from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Generic, NamedTuple, TypeVar

from splitbrain.checkers.budget import check_deadline
from splitbrain.checkers.history.operation import NEVER, Operation

MAX_POSITIONS_PER_OPERATION = 10

Position = TypeVar("Position", bound=Hashable)


class Progress(NamedTuple):
    """How far a linearization has come: of the first `called` operations, it lacks only the `pending` operations.

    Each pending operation may come next, since it was called before `deadline`, the first of their returns.
    """

    called: int = 0
    pending: tuple[int, ...] = ()
    deadline: int = NEVER

    def advance(self, operations: Sequence[Operation], linearized: Sequence[int] = ()) -> "Progress":
        """Return the progress after the pending operations with these indexes."""
        pending = [index for index in self.pending if index not in linearized]
        deadline = min((operations[index].return_rank for index in pending), default=NEVER)
        called = self.called
        while called < len(operations) and operations[called].call_rank < deadline:
            deadline = min(deadline, operations[called].return_rank)
            pending.append(called)
            called += 1
        return Progress(called, tuple(pending), deadline)


class Move(NamedTuple, Generic[Position]):
    """Operations that extend a partial linearization, and where it stands after them."""

    operations: Sequence[Operation]
    progress: Progress
    position: Position


def find_order(
    operations: Sequence[Operation],
    start: Position,
    list_moves: Callable[[Progress, Position], Iterator[Move[Position]]],
) -> list[Operation] | None:
    """Return the operations of a series of moves that covers all completed ones, or None if none is found soon."""
    progress = Progress().advance(operations)
    path = [(Move((), progress, start), list_moves(progress, start))]
    seen = set[tuple[Progress, Position]]()
    while path and len(seen) <= MAX_POSITIONS_PER_OPERATION * len(operations):
        last, moves = path[-1]
        check_deadline(len(last.progress.pending))
        if last.progress.deadline == NEVER:
            return [op for move, _ in path for op in move.operations]
        move = next(moves, None)
        if move is None:
            path.pop()
        elif (move.progress, move.position) not in seen:
            seen.add((move.progress, move.position))
            path.append((move, list_moves(move.progress, move.position)))
    return None
