"""The last changes of a volatile disk, in their order, and what became of each. It only observes the disk."""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from .file import MAX_FILE_SIZE, PAGE_SIZE, File, Rollback, list_pages
from .inodes import format_path

MAX_OPERATIONS = 200
_MIN_PIECE_SIZE = 32 * PAGE_SIZE

DURABLE = "durable"
"""An operation is durable unless a fault has undone it. One that was never synced may be so by chance."""
LOST = "lost"
TORN = "torn"
FAILED = "failed"


@dataclass(slots=True)
class Operation:
    """One change of the disk.

    `span` is the range of a write. `sequence` is the journal's record of a change of names.
    """

    call: str
    path: bytes
    detail: str = ""
    outcome: str = DURABLE
    file: File | None = None
    span: tuple[int, int] | None = None
    rollback: Rollback | None = None
    sequence: int | None = None
    time: float = 0.0
    dropped: dict[int, Rollback | None] = field(default_factory=dict)
    """The pages of a write that a failed sync has dropped. Each survives only with a batch that wrote it again."""

    def get_rollback(self, page: int) -> Rollback | None:
        """Return what decides whether a page of this write survives, or None if it cannot."""
        return self.dropped.get(page, self.rollback)


class OperationLog:
    """The log of a disk's last changes.

    It outlives the node's processes, because a power failure can undo what an earlier process wrote.
    """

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

    def note_dropped_pages(self, file: File) -> None:
        """Note which writes a sync of the file has just failed to save."""
        unsynced = {batch.rollback for batch in file.list_dirty_batches()}
        for operation in self._list_changes(file):
            if operation.span is None:
                continue
            for page in list_pages(*operation.span):
                if page in file.dropped_pages and operation.get_rollback(page) in unsynced:
                    operation.dropped[page] = None

    def note_rewritten_pages(self, file: File, pages: Collection[int]) -> None:
        """Note that the file's last batch has made these dropped pages dirty again."""
        for operation in self._list_changes(file):
            for page in pages:
                if operation.get_rollback(page) is None:
                    operation.dropped[page] = file.batches[-1].rollback

    def note_eviction(self, file: File) -> None:
        """Mark the writes that went with the dropped pages of a file. Its other changes must be durable."""
        for operation in self._list_changes(file):
            if operation.span:
                operation.outcome = _judge_write(operation, *operation.span)
            operation.file = operation.rollback = None

    def _list_changes(self, file: File) -> list[Operation]:
        return [operation for operation in self._operations if operation.file is file]

    def note_power_failure(self, undone: Collection[int], vanished: Collection[File]) -> None:
        """Mark what was lost, given the records of the journal that were undone and the files that went with them."""
        for operation in self._operations:
            if operation.sequence in undone or operation.file in vanished:
                operation.outcome = LOST
            elif operation.rollback is not None and operation.span:
                operation.outcome = _judge_write(operation, *operation.span)
            elif operation.rollback is not None and operation.rollback.size < MAX_FILE_SIZE:
                operation.outcome = LOST
            operation.file = operation.rollback = None

    def describe(self) -> dict[str, object]:
        """Return the operations, each with its age in seconds, and the number of earlier ones."""
        now = self._clock()
        operations = [
            (now - each.time, each.call, format_path(each.path) or ".", _format_detail(each), each.outcome)
            for each in self._operations
        ]
        return {"operations": operations, "earlier_operations": self._count - len(operations)}


def _judge_write(write: Operation, start: int, end: int) -> str:
    kept_size = 0
    for page in list_pages(start, end):
        rollback = write.get_rollback(page)
        if rollback is not None and page not in rollback.pages:
            kept_start = max(start, page * PAGE_SIZE)
            kept_end = min(end, (page + 1) * PAGE_SIZE, rollback.size)
            kept_size += max(0, kept_end - kept_start)
    if kept_size == end - start:
        return DURABLE
    return TORN if kept_size else LOST


def _format_detail(operation: Operation) -> str:
    if operation.span is None:
        return operation.detail
    start, end = operation.span
    return f"{end - start} bytes at {start}"
