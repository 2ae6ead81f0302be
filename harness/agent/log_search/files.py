"""Search the log files of a node while they grow.

Programs do more to their logs than append to them:

- A program renames or deletes its log, and begins another. The old file stays open here, so its end is still read.
- It does that twice between two looks. Only inotify(7) shows that a file has come and gone, which is an omission.
- It empties its log. Whatever it wrote since the last look is gone, which is an omission too, unless the node has just
  been started: the log was searched to its end while the node was down.
"""

from __future__ import annotations

import ctypes
import os
import stat
import struct
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from .stream import CHUNK_BYTES, LogSearch, SearchedLog, Stream

MAX_BACKLOG_BYTES = 1 << 30
"""If a search lags further behind, it skips ahead. Unsearched output is kept, and would otherwise fill the disk."""
_MAX_OLD_FILES = 16
_SAMPLE_BYTES = 256
_IN_MOVED_TO = 0x80
_IN_CREATE = 0x100
_EVENT = struct.Struct("iIII")
"""An event of inotify: its watch, its kind, a cookie, and the length of the name that follows."""


class _Creations:
    """A count of the files that have appeared under a path, for as long as its directory is watched."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._libc = ctypes.CDLL(None)
        # A user has only 128 instances of inotify, and a program does not replace the file that is its output.
        is_output = path.name == "node.log"
        self._descriptor: int = -1 if is_output else self._libc.inotify_init1(os.O_CLOEXEC | os.O_NONBLOCK)
        self._watch = -1

    @property
    def is_watching(self) -> bool:
        return self._watch >= 0

    def watch(self) -> bool:
        """Watch the directory, which may appear later or be replaced. Return whether it was watched already."""
        previous = self._watch
        directory = os.fsencode(self._path.parent)
        self._watch = self._libc.inotify_add_watch(self._descriptor, directory, _IN_CREATE | _IN_MOVED_TO)
        return self.is_watching and self._watch == previous

    def count_new(self) -> int:
        """Return how many files have appeared since the last call."""
        count = 0
        with suppress(OSError):  # there is no further event
            while events := os.read(self._descriptor, 1 << 16):
                count += _list_names(events).count(os.fsencode(self._path.name))
        return count

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)


def _list_names(events: bytes) -> list[bytes]:
    names = []
    end = 0
    while end < len(events):
        *_, length = _EVENT.unpack_from(events, end)
        end += _EVENT.size + length
        names.append(events[end - length : end].rstrip(b"\0"))
    return names


class _OpenFile:
    """One file that has, or once had, the name of a log. Methods raise OSError."""

    def __init__(self, path: Path, search: LogSearch) -> None:
        self.descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        self.stream = Stream()
        self.position = 0
        self.goal = 0
        """The size that the file had when a result was last asked for."""
        self.is_settled = False
        """Whether all of the file was searched while the node was down, and it has not grown since."""
        self._search = search
        self._sample = b"", b""

    def measure(self) -> int:
        return os.fstat(self.descriptor).st_size

    def skip_to(self, position: int) -> None:
        self._search.finish(self.stream)
        self.stream = Stream(position)
        self.position = position
        self._sample = self._read_sample()

    def advance(self) -> bool:
        """Search the next chunk, and return whether there was one."""
        size = self.measure()
        if size - self.position > MAX_BACKLOG_BYTES:
            self._search.omit("it grew faster than it could be searched")
            self.skip_to(size)

        chunk = os.pread(self.descriptor, CHUNK_BYTES, self.position) if size > self.position else b""
        if self._read_sample() != self._sample:  # after the read, which may already have returned new content
            self._start_over()
            return True
        if chunk.endswith(b"\0") and os.pread(self.descriptor, 1, size - 1) == b"\0":
            chunk = chunk.rstrip(b"\0")  # the program has reserved space that it will fill later
        if not chunk:
            self.goal = min(self.goal, self.position)
            return False

        self.is_settled = False
        first, last = self._sample
        self._sample = (first + chunk[:_SAMPLE_BYTES])[:_SAMPLE_BYTES], (last + chunk[-_SAMPLE_BYTES:])[-_SAMPLE_BYTES:]
        self.position += len(chunk)
        self._search.add_chunk(self.stream, chunk)
        return True

    def _start_over(self) -> None:
        if not self.is_settled:
            self._search.omit("it was emptied while the node ran, so lines may have gone unseen; rotate it by renaming")
        self.is_settled = False
        self.goal = min(self.goal, self.measure())
        self.skip_to(0)

    def _read_sample(self) -> tuple[bytes, bytes]:
        """Return the first and the last bytes that were searched. They show a file that was emptied and has regrown."""
        length = min(self.position, _SAMPLE_BYTES)
        return os.pread(self.descriptor, length, 0), os.pread(self.descriptor, length, self.position - length)

    def close(self) -> None:
        self._search.finish(self.stream)
        os.close(self.descriptor)


class LogFile:
    """The search of all files that have one path in turn. The path need not exist."""

    def __init__(self, path: Path, patterns: Iterable[str]) -> None:
        self._path = path
        self._search = LogSearch(patterns)
        self._creations = _Creations(path)
        self._files: list[_OpenFile] = []
        """The oldest file comes first."""
        self._unopened_count = 0
        self._has_existed = False
        self._error: OSError | None = None

    @property
    def searched_bytes(self) -> int:
        """The offset up to which the search no longer needs the latest file."""
        return max(0, self._files[-1].position - _SAMPLE_BYTES) if self._files else 0

    def advance(self) -> bool:
        """Search at most one chunk of each file, and return whether there may be more."""
        self._error = None
        try:
            self._open_new_file()
            had_chunk = [file.advance() for file in self._files]
            if not any(had_chunk):
                self._close_old_files()
        except OSError as error:  # a disk fault may pass
            self._error = error
            return False
        return any(had_chunk)

    def _open_new_file(self) -> None:
        was_watched = self._creations.watch()
        self._unopened_count += self._creations.count_new()
        if self._has_new_file():
            if self._files and not self._creations.is_watching:
                self._search.omit("it was replaced, and without inotify a file in between may have gone unseen")
            with suppress(FileNotFoundError):
                self._files.append(_OpenFile(self._path, self._search))
                self._has_existed = True
                self._unopened_count -= 1
        if not was_watched:  # the file may be older than the watch
            self._creations.count_new()
            self._unopened_count = 0
        elif self._unopened_count > 0:
            self._search.omit("one of its files was replaced or deleted before it could be read")

    def _has_new_file(self) -> bool:
        try:
            status = self._path.stat()
        except (FileNotFoundError, NotADirectoryError):
            return False
        is_open = any(os.path.samestat(status, os.fstat(file.descriptor)) for file in self._files)
        return stat.S_ISREG(status.st_mode) and not is_open

    def _close_old_files(self) -> None:
        """Release the files that were read to their end, and that are deleted or have long been replaced."""
        old = self._files[:-_MAX_OLD_FILES]
        for file in list(self._files):
            is_deleted = os.fstat(file.descriptor).st_nlink == 0
            if (is_deleted or file in old) and not file.advance():
                self._files.remove(file)
                file.close()

    def skip_content(self) -> None:
        """Take what the file has now for the log of earlier times, which is not to be searched."""
        with suppress(OSError):
            self._open_new_file()
            for file in self._files:
                file.skip_to(file.measure())

    def set_goal(self) -> None:
        """Note the current end of the log, which the next result must include."""
        self.advance()
        for file in self._files:
            with suppress(OSError):  # the next `advance` notes the error
                file.goal = file.measure()

    @property
    def backlog_bytes(self) -> int:
        """How much is left to search until the goal."""
        return sum(max(0, file.goal - file.position) for file in self._files)

    def settle(self) -> None:
        """Note that the node is down, and is about to be started."""
        for file in self._files:
            file.is_settled = file.position >= file.goal

    def report(self) -> SearchedLog:
        searched = self._search.report(file.stream for file in self._files)
        if self._error is not None:
            return searched.add_omissions([f"it could not be read: {self._error.strerror}"])
        if not self._has_existed:
            return searched.add_omissions(["it does not exist"])
        if self.backlog_bytes:
            return searched.add_omissions([f"its last {self.backlog_bytes} bytes could not be searched in time"])
        return searched

    def close(self) -> None:
        self._creations.close()
        while self._files:
            self._files.pop().close()


class NodeLogs:
    """The search of a node's logs. `names` are relative to its directory."""

    def __init__(self, directory: Path, names: Sequence[str], patterns: Sequence[str]) -> None:
        self.logs = {name: LogFile(directory / name, patterns) for name in names}

    def advance(self) -> bool:
        """Search the next chunk of each log, and return whether there may be more."""
        had_chunk = [log.advance() for log in self.logs.values()]
        return any(had_chunk)

    def set_goal(self) -> None:
        for log in self.logs.values():
            log.set_goal()

    @property
    def has_reached_goal(self) -> bool:
        return not any(log.backlog_bytes for log in self.logs.values())

    def catch_up(self) -> None:
        """Search all that the logs have, while nothing writes to them."""
        while self.advance():
            pass

    def settle(self) -> None:
        for log in self.logs.values():
            log.settle()

    def report(self) -> dict[str, SearchedLog]:
        return {name: log.report() for name, log in self.logs.items()}

    def close(self) -> None:
        for log in self.logs.values():
            log.close()
