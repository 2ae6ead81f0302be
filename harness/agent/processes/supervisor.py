"""A standalone script that runs a node's command and keeps all its descendants in one tree; see `tree`.

    supervisor ─┬─ command ── ...
                └─ orphans, such as a daemon that forked twice

The supervisor is a child subreaper (prctl(2)): the kernel makes it the parent of every orphaned descendant. So no
process leaves the tree, whatever its session, environment or name. The supervisor exits when the tree is empty.

It reads the command from stdin, and prints the pid or an error to stdout. It appends the command's exit status to a
file, because the agent may have been replaced by then. Orphans that a signal kills before that are recorded in a second
file.

It also limits the size of the node's log, which could otherwise fill the disk, especially after the harness was killed.
And it notes when the logs grow, since a line's own timestamp may be missing, or come from a skewed clock.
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
from collections.abc import Sequence
from contextlib import suppress

_PR_SET_CHILD_SUBREAPER = 36

MAX_LOG_BYTES = 8 << 20
HEAD_BYTES = 1 << 20
_TAIL_BYTES = 4 << 20
_MAX_APPENDED_BYTES = 2 << 20
MAX_LINE_BYTES = 1 << 16
"""Patterns are matched against this much of a line."""
MAX_GAP_BYTES = 1 << 17
"""The most that replaces the middle of a log: the lines that are kept from it, and the marker."""
_GAP_MARKER = b"[splitbrain: the middle of this log was removed; it continues at byte %d]\n..."
"""The dots, here and before the gap, keep the parts of lines that were cut from matching `^` or `$`."""
_GAP_LINE = r"\[splitbrain: the middle of this log was removed; it continues at byte (\d{1,18})\]"
_GAP_PATTERN = _GAP_LINE.encode() + rb"\n\.\.\."
_LOG_PERIOD_S = 0.1

KEPT_PATTERNS_FILE = "kept-patterns.json"
"""A file beside the log with regular expressions. The first line that matches each is never removed from the log."""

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


def lock_log(descriptor: int, is_exclusive: bool = False) -> None:
    """Lock a log until it is closed, so that it is not read while it is being shortened."""
    import fcntl  # here, because reports import this module and Windows has no fcntl

    fcntl.flock(descriptor, fcntl.LOCK_EX if is_exclusive else fcntl.LOCK_SH)


def find_gap(after_head: bytes) -> tuple[int, int]:
    """Return the offset at which a log continues after its gap, and how many bytes it has lost; (0, 0) without a gap.

    `after_head` is the `MAX_GAP_BYTES` of the log that follow its first `HEAD_BYTES`.
    """
    marker = re.search(_GAP_PATTERN, after_head)
    return (0, 0) if marker is None else (HEAD_BYTES + marker.end(), int(marker[1]) - HEAD_BYTES - marker.end())


def is_gap_marker(line: str) -> bool:
    """Return whether the line is our own, which no pattern is meant for."""
    return re.fullmatch(_GAP_LINE, line) is not None


def _build_gap(descriptor: int, size: int, patterns: Sequence[str]) -> bytes:
    """Return what replaces the middle of a log: the first line in it that matches each pattern, and the marker."""
    _, removed = find_gap(os.pread(descriptor, MAX_GAP_BYTES, HEAD_BYTES))
    unmatched = [re.compile(pattern) for pattern in patterns]
    kept = []
    # With a margin, since a line may lie across either end of the middle.
    middle_size = size - _TAIL_BYTES - HEAD_BYTES + 2 * MAX_LINE_BYTES if patterns else 0
    for line in os.pread(descriptor, middle_size, HEAD_BYTES - MAX_LINE_BYTES).split(b"\n")[1:-1]:
        text = line[:MAX_LINE_BYTES].decode(errors="replace").rstrip("\r")
        remaining = [pattern for pattern in unmatched if not pattern.search(text)]
        if len(remaining) < len(unmatched) and not is_gap_marker(text):
            unmatched = remaining
            kept.append(line[:MAX_LINE_BYTES])
    marker = _GAP_MARKER % (size - _TAIL_BYTES + removed)
    return b"\n".join([b"...", *kept])[: MAX_GAP_BYTES - len(marker) - 1] + b"\n" + marker


def _read_list(log: str | os.PathLike[str], name: str = KEPT_PATTERNS_FILE) -> list[str]:
    try:
        with open(os.path.join(os.path.dirname(log), name), encoding="utf-8") as file:
            return list(json.load(file))
    except FileNotFoundError:
        return []


def read_log(path: str | os.PathLike[str]) -> bytes:
    """Return a log, or what `shorten_log` would leave of a long one. Raises OSError."""
    with open(path, "rb") as log:
        lock_log(log.fileno())
        if (size := os.fstat(log.fileno()).st_size) <= MAX_LOG_BYTES:
            return log.read(size)
        gap = _build_gap(log.fileno(), size, _read_list(path))
        return log.read(HEAD_BYTES) + gap + os.pread(log.fileno(), _TAIL_BYTES, size - _TAIL_BYTES)


def shorten_log(path: str | os.PathLike[str], patterns: Sequence[str] = ()) -> None:
    """Remove the middle of a long log, if possible. The file is edited in place, since its writers keep appending.

    `patterns` replaces those of `KEPT_PATTERNS_FILE`.
    """
    with suppress(OSError), open(path, "r+b", buffering=0) as log:
        lock_log(log.fileno(), is_exclusive=True)
        if (size := os.fstat(log.fileno()).st_size) > MAX_LOG_BYTES:
            gap = _build_gap(log.fileno(), size, patterns or _read_list(path))
            log.seek(HEAD_BYTES)
            log.write(gap + os.pread(log.fileno(), _TAIL_BYTES, size - _TAIL_BYTES))
            # Keep what was appended meanwhile: it may explain why the node exited.
            appended_from = max(size, os.fstat(log.fileno()).st_size - _MAX_APPENDED_BYTES)
            log.write(os.pread(log.fileno(), _MAX_APPENDED_BYTES, appended_from))
            log.truncate()


def _measure_log(path: str) -> tuple[int, float]:
    """Return how many bytes were printed so far, and how many seconds ago the last was; zeros if it is unreadable."""
    with suppress(OSError), open(path, "rb") as log:
        lock_log(log.fileno())
        _, removed = find_gap(os.pread(log.fileno(), MAX_GAP_BYTES, HEAD_BYTES))
        status = os.fstat(log.fileno())
        return status.st_size + removed, time.time() - status.st_mtime
    return 0, 0.0


def _record_exit_position(pid: int, path: str, start: int) -> None:
    """Append to `EXIT_POSITIONS_FILE`, if possible, so that the output of a process can be told from that of others."""
    end, silent_s = _measure_log(path)
    with (
        suppress(OSError),
        open(os.path.join(os.path.dirname(path), EXIT_POSITIONS_FILE), "a", encoding="ascii") as file,
    ):
        file.write(f"{pid} {start} {end} {round(silent_s * 1000)}\n")


def _shorten_log_periodically(path: str) -> None:
    while True:
        shorten_log(path)
        time.sleep(_LOG_PERIOD_S)


class _Times:
    """A writer that appends to `TIMES_FILE`, if possible."""

    def __init__(self, log: str) -> None:
        directory = os.path.dirname(log)
        self._path = os.path.join(directory, TIMES_FILE)
        self._logs = [log, *(os.path.join(directory, name) for name in _read_list(log, OTHER_LOGS_FILE))]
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
    threading.Thread(target=_shorten_log_periodically, args=(output,), daemon=True).start()
    threading.Thread(target=times.follow, daemon=True).start()
    while True:
        try:
            pid, status = os.wait()
        except ChildProcessError:
            shorten_log(output)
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
