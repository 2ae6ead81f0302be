"""A standalone script that runs a node's command and keeps all its descendants in one tree; see `tree`.

    supervisor ─┬─ command ── ...
                └─ orphans, such as a daemon that forked twice

The supervisor is a child subreaper (prctl(2)): the kernel makes it the parent of every orphaned descendant. So no
process leaves the tree, whatever its session, environment or name. The supervisor exits when the tree is empty.

It reads the command from stdin, and prints the pid or an error to stdout. It appends the command's exit status to a
file, because the agent may have been replaced by then. Orphans that a signal kills before that are recorded in a second
file.

It also frees the middle of the node's log, which could otherwise fill the disk, especially after the harness was
killed. And it notes when the logs grow, since a line's own timestamp may be missing, or come from a skewed clock.
"""

import ctypes
import json
import os
import re
import select
import subprocess
import sys
import threading
import time
from contextlib import suppress
from typing import BinaryIO, NamedTuple

_PR_SET_CHILD_SUBREAPER = 36

MAX_LOG_BYTES = 8 << 20
HEAD_BYTES = 1 << 20
_TAIL_BYTES = 4 << 20
_MAX_GAP_BYTES = 1 << 17
"""The most that replaces the middle of a log. Earlier releases kept some lines before the marker."""
_GAP_MARKER = b"...\n[splitbrain: the middle of this log was removed; it continues at byte %d]\n..."
_GAP_PATTERN = rb"\[splitbrain: the middle of this log was removed; it continues at byte (\d{1,18})\]\n\.\.\."
_LOG_PERIOD_S = 0.1
_BLOCK_BYTES = 1 << 17
_FALLOC_FL_KEEP_SIZE = 0x1
_FALLOC_FL_PUNCH_HOLE = 0x2
_KEPT_EXITS = 4
"""The output before this many of the latest exits is not freed, since the agent may not have looked for a panic yet."""

SEARCH_DIRECTORY = ".log-search"
"""A directory beside the log. If it exists, the log's searcher frees the log instead of the supervisor."""

EXIT_POSITIONS_FILE = "ends.positions"
"""A file beside the log with a line for each exit of a command: its pid, how many bytes were printed by its start and
by its exit, and for how many milliseconds nothing had been printed by then.
"""

OTHER_LOGS_FILE = "other-logs.json"
"""A file beside the log with the paths of the node's other logs, relative to it."""

TIMES_FILE = ".times"
"""A file beside the log. Each line has a time of the monotonic clock, an event and a number: `start 0`, `exit STATUS`,
or the index of a log and how many bytes it had by then. The log itself has the index 0, and the others follow.
"""
_IN_MODIFY = 0x2
_FILE_TIME_ERROR_NS = 4_000_000
_MIN_NOTE_PAUSE_S = 0.004
_PAUSE_PER_NOTE_S = 5e-7
"""The pause grows with the number of notes, so that an hour of incessant output takes only a few megabytes."""


class LogGap(NamedTuple):
    """The marker from the position `begin` to `end` of a log, which is `removed` bytes shorter than what it replaces.

    A position is a place in the file. An offset is a place in the output, and so counts the removed bytes too.
    """

    begin: int = 0
    end: int = 0
    removed: int = 0

    def to_offset(self, position: int) -> int:
        return position + self.removed if position >= self.end else position

    def to_position(self, offset: int) -> int | None:
        """Return where the file has a byte of the output; None if it was removed."""
        if offset < self.begin:
            return offset
        return offset - self.removed if offset - self.removed >= self.end else None


def read_gap(log: BinaryIO) -> LogGap:
    """Return what replaces the middle of a log. The gap of a whole log is empty. Raises OSError."""
    log.seek(HEAD_BYTES)
    marker = re.search(_GAP_PATTERN, log.read(_MAX_GAP_BYTES))
    if marker is None:
        return LogGap()
    end = HEAD_BYTES + marker.end()
    return LogGap(HEAD_BYTES, end, removed=int(marker[1]) - end)


def read_log(path: str | os.PathLike[str]) -> bytes:
    """Return a log, with a marker in place of the middle of a long one. Raises OSError."""
    with open(path, "rb") as log:
        if (size := os.fstat(log.fileno()).st_size) <= MAX_LOG_BYTES:
            return log.read(size)
        head = log.read(HEAD_BYTES)
        marker = _GAP_MARKER % read_gap(log).to_offset(size - _TAIL_BYTES)
        return head + marker + os.pread(log.fileno(), _TAIL_BYTES, size - _TAIL_BYTES)


def shorten_log(path: str | os.PathLike[str]) -> None:
    """Replace a long log with what `read_log` returns, if possible. No other process may be writing to the log."""
    with suppress(OSError):
        if os.lstat(path).st_size > MAX_LOG_BYTES:  # never a link, which may lead to someone else's file
            shortened = read_log(path)
            with open(path, "r+b") as log:
                log.write(shortened)
                log.truncate()


def is_shortened(path: str | os.PathLike[str]) -> bool:
    """Return whether a part of the log has been removed or freed. Raises OSError."""
    with open(path, "rb", buffering=0) as log:
        size = os.fstat(log.fileno()).st_size
        has_hole = size > MAX_LOG_BYTES and log.seek(0, os.SEEK_HOLE) < size
        return has_hole or read_gap(log) != LogGap()


def free_middle(path: str | os.PathLike[str], before: int | None = None) -> None:
    """Give back the disk space of the middle of a long log, up to an offset, if the file system can do that.

    The freed bytes read as zeros. Truncating the file instead would lose whatever the node appends at that moment.
    """
    with suppress(OSError):
        size = os.stat(path).st_size
        if size <= MAX_LOG_BYTES:
            return
        limit = size - _TAIL_BYTES if before is None else min(before, size - _TAIL_BYTES)
        with open(path, "r+b") as log:
            start = HEAD_BYTES
            for kept_end in sorted([*_list_exit_positions(path)[-_KEPT_EXITS:], size]):
                _punch_hole(log.fileno(), start, min(kept_end - _TAIL_BYTES, limit))
                start = max(start, kept_end)


def _punch_hole(descriptor: int, start: int, end: int) -> None:
    """Free the whole blocks between two offsets. A needless call would still change the file's time."""
    start += -start % _BLOCK_BYTES
    end -= end % _BLOCK_BYTES
    if start < end and os.lseek(descriptor, start, os.SEEK_DATA) < end:
        mode = _FALLOC_FL_PUNCH_HOLE | _FALLOC_FL_KEEP_SIZE
        ctypes.CDLL(None).fallocate(descriptor, mode, ctypes.c_int64(start), ctypes.c_int64(end - start))


def _list_exit_positions(log: str | os.PathLike[str]) -> list[int]:
    try:
        with open(os.path.join(os.path.dirname(log), EXIT_POSITIONS_FILE), encoding="ascii") as file:
            return [int(fields[2]) for fields in map(str.split, file) if len(fields) == 4]
    except FileNotFoundError:
        return []


def _list_other_logs(log: str) -> list[str]:
    try:
        with open(os.path.join(os.path.dirname(log), OTHER_LOGS_FILE), encoding="utf-8") as file:
            return list(json.load(file))
    except FileNotFoundError:
        return []


def _measure_log(path: str) -> tuple[int, float]:
    """Return how many bytes were printed so far, and how many seconds ago the last was; zeros if it is unreadable."""
    with suppress(OSError):
        status = os.stat(path)
        return status.st_size, time.time() - status.st_mtime
    return 0, 0.0


def _record_exit_position(pid: int, path: str, start: int) -> None:
    """Append to `EXIT_POSITIONS_FILE`, if possible, so that the output of a process can be told from that of others."""
    end, silent_s = _measure_log(path)
    with (
        suppress(OSError),
        open(os.path.join(os.path.dirname(path), EXIT_POSITIONS_FILE), "a", encoding="ascii") as file,
    ):
        file.write(f"{pid} {start} {end} {round(silent_s * 1000)}\n")


def _free_log_periodically(path: str) -> None:
    while not os.path.exists(os.path.join(os.path.dirname(path), SEARCH_DIRECTORY)):
        free_middle(path)
        time.sleep(_LOG_PERIOD_S)


class _Times:
    """A writer that appends to `TIMES_FILE`, if possible."""

    def __init__(self, log: str) -> None:
        directory = os.path.dirname(log)
        self._path = os.path.join(directory, TIMES_FILE)
        self._logs = [log, *(os.path.join(directory, name) for name in _list_other_logs(log))]
        self._sizes: dict[str, int] = {}

    def note(self, event: object, number: int, age_ns: int = 0) -> None:
        with suppress(OSError), open(self._path, "a", encoding="ascii") as file:
            file.write(f"{time.monotonic_ns() - age_ns} {event} {number}\n")

    def note_growth(self) -> None:
        """Date new output by the file's own time, which does not depend on when this process gets to run."""
        for index, path in enumerate(self._logs):
            with suppress(OSError):
                if (size := os.stat(path).st_size) != self._sizes.get(path, 0):
                    printed, silent_s = _measure_log(path)
                    self._sizes[path] = size
                    self.note(index, printed, max(0, int(silent_s * 1e9) - _FILE_TIME_ERROR_NS))

    def follow(self) -> None:
        """Note all growth, forever. Without inotify, of which a user has few instances, the times are less exact."""
        libc = ctypes.CDLL(None)
        pause_s = _MIN_NOTE_PAUSE_S
        descriptor = libc.inotify_init1(os.O_CLOEXEC)
        descriptors = [descriptor] if descriptor >= 0 else []
        while True:
            for path in self._logs:  # each time, because a log may appear later, or be replaced
                libc.inotify_add_watch(descriptor, os.fsencode(path), _IN_MODIFY)
            self.note_growth()
            time.sleep(pause_s)
            if select.select(descriptors, [], [], _LOG_PERIOD_S)[0]:
                os.read(descriptor, 1 << 16)
                pause_s += _PAUSE_PER_NOTE_S


def supervise(record: str, orphans: str, command: list[str], variables: dict[str, str], output: str) -> None:
    """Run the command, print its pid or the error, and return when all its descendants have exited.

    `record` and `orphans` are the files for exit statuses, and `output` is the log.
    """
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    start, _ = _measure_log(output)
    times = _Times(output)
    times.note_growth()
    times.note("start", 0)
    try:
        with open(output, "ab") as log:
            child = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=variables,
                start_new_session=True,
            )
    except OSError as error:
        print(json.dumps({"error": [error.errno, error.strerror, error.filename]}), flush=True)
        return
    print(json.dumps({"pid": child.pid}), flush=True)
    threading.Thread(target=_free_log_periodically, args=(output,), daemon=True).start()
    threading.Thread(target=times.follow, daemon=True).start()
    while True:
        try:
            pid, status = os.wait()
        except ChildProcessError:
            return
        if pid == child.pid:
            child.returncode = os.waitstatus_to_exitcode(status)
            times.note_growth()
            times.note("exit", child.returncode)
        if pid == child.pid or (os.WIFSIGNALED(status) and child.returncode is None):
            _record_exit_position(pid, output, start)
            with open(record if pid == child.pid else orphans, "a", encoding="ascii") as file:
                file.write(f"{pid} {os.waitstatus_to_exitcode(status)}\n")


if __name__ == "__main__":
    supervise(**json.loads(sys.stdin.readline()))
