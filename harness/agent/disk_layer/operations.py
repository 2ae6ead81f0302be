"""The last changes of a volatile disk, in their order, and what became of each. It only observes the disk."""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass

from .file import MAX_FILE_SIZE, PAGE_SIZE, File, Rollback, list_pages
from .inodes import format_path

MAX_OPERATIONS = 200
_MIN_PIECE_SIZE = 32 * PAGE_SIZE

DURABLE = "durable"
"""An operation is durable unless a power failure has undone it. One that was never synced may be so by chance."""
LOST = "lost"
TORN = "torn"
FAILED = "failed"


@dataclass(slots=True)
class Operation:
    """`span` is the range of a write. `sequence` is the journal's record of a change of names."""

    call: str
    path: bytes
    detail: str = ""
    outcome: str = DURABLE
    file: File | None = None
    span: tuple[int, int] | None = None
    rollback: Rollback | None = None
    sequence: int | None = None
    time: float = 0.0


class OperationLog:
    """Outlives the node's processes, because a power failure can undo what an earlier process wrote."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._operations: deque[Operation] = deque(maxlen=MAX_OPERATIONS)
        self._count = 0
        self.is_paused = False

    def add(self, operation: Operation) -> None:
        if self.is_paused:
            return
        operation.time = self._clock()
        last = self._operations[-1] if self._operations else None
        # The kernel passes on one write in pieces, which end with a page.
        if last and last.span and operation.span and (last.call, last.rollback) == (operation.call, operation.rollback):
            is_piece = last.span[0] % PAGE_SIZE or last.span[1] - last.span[0] >= _MIN_PIECE_SIZE
            if is_piece and last.span[1] == operation.span[0] and not last.span[1] % PAGE_SIZE:
                last.span = last.span[0], operation.span[1]
                return
        self._operations.append(operation)
        self._count += 1

    def add_failure(self, call: str, path: bytes, code: int) -> None:
        self.add(Operation(call, path, errno.errorcode[code], FAILED))

    def follow_dropped_pages(self, file: File, synced: Rollback) -> None:
        """After a sync, move the writes to pages that an earlier, failed sync has dropped to the batch that is left."""
        for operation in self._operations:
            if operation.rollback is synced and not file.dropped_pages.isdisjoint(
                list_pages(*operation.span or (0, 0))
            ):
                operation.rollback = file.batches[-1].rollback

    def note_power_failure(self, undone: Collection[int], vanished: Collection[File]) -> None:
        """Mark what was lost, given the records of the journal that were undone and the files that went with them."""
        for operation in self._operations:
            if operation.sequence in undone or operation.file in vanished:
                operation.outcome = LOST
            elif operation.rollback is not None and operation.rollback.size < MAX_FILE_SIZE:
                operation.outcome = _judge_write(operation.rollback, *operation.span) if operation.span else LOST
            operation.file = operation.rollback = None

    def describe(self) -> dict[str, object]:
        """Return the operations, each with its age in seconds, and the number of earlier ones."""
        now = self._clock()
        operations = [
            (now - each.time, each.call, format_path(each.path) or ".", _format_detail(each), each.outcome)
            for each in self._operations
        ]
        return {"operations": operations, "earlier_operations": self._count - len(operations)}


def _judge_write(rollback: Rollback, start: int, end: int) -> str:
    are_kept = [page not in rollback.pages for page in list_pages(start, min(end, rollback.size))]
    if not any(are_kept):
        return LOST
    return DURABLE if all(are_kept) and end <= rollback.size else TORN


def _format_detail(operation: Operation) -> str:
    if operation.span is None:
        return operation.detail
    start, end = operation.span
    return f"{end - start} bytes at {start}"
