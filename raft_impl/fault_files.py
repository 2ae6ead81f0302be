"""Files by which a fault injector sets a running node's clock and disk wrong: JSON, replaced by rename.

No timer watches them. Whoever follows a setting reads it when it matters, which costs one `stat`. An absent file is a
correct clock and a sound disk.
"""

import os
import select
import time
from collections.abc import Callable
from pathlib import Path
from typing import Generic, TypeVar

import msgspec

from splitbrain.raft_impl.clock import NodeClock
from splitbrain.raft_impl.storage.faulty import DiskEvidence, DiskFaults, DiskSetting, FaultyFiles
from splitbrain.raft_impl.storage.files import Files

_T = TypeVar("_T")

_POLL_MS = 20.0


class InvalidSettingError(Exception):
    """An error for a file that does not hold a valid setting. The message names the file and what is wrong with it."""


class SettingFile(Generic[_T]):
    """A file with a setting, whose changes are followed.

    `kind` is its type, a struct whose defaults stand for an absent file.
    """

    def __init__(self, path: Path, kind: type[_T]) -> None:
        self.path = path
        self.written_ns: int | None = None
        """When the file was last written, by CLOCK_REALTIME; None if it is absent."""
        self._decoder = msgspec.json.Decoder(kind)
        self._default = kind()
        self._signature: tuple[int, int] | None = None

    def poll(self) -> _T | None:
        """Return the setting if the file has changed since the last call, else None.

        Raises InvalidSettingError once for each invalid change.
        """
        signature = self._read_signature()
        if signature == self._signature:
            return None
        self._signature = signature
        self.written_ns = signature[1] if signature is not None else None
        if signature is None:
            return self._default
        try:
            return self._decoder.decode(self.path.read_bytes())
        except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise InvalidSettingError(f"{self.path}: {error}") from error

    def _read_signature(self) -> tuple[int, int] | None:
        try:
            status = os.stat(self.path)
        except OSError:
            return None
        return status.st_ino, status.st_mtime_ns


# The clock


class ClockSetting(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How a node's clock is wrong; see `NodeClock.set`."""

    offset_ms: float = 0.0
    rate: float = 1.0
    strobe_ms: float = 0.0


class ClockFile:
    """A file that sets a node's clock.

    A setting holds from the file's modification time on, so a node that was paused, or started later, reads the same
    clock as a node that has been running all the time.
    """

    def __init__(self, path: Path, clock: NodeClock) -> None:
        self._file = SettingFile(path, ClockSetting)
        self._clock = clock

    def poll(self, true_now_ns: int) -> str | None:
        """Return what was done, for the log, if the file has changed, else None. An invalid file changes nothing."""
        try:
            setting = self._file.poll()
        except InvalidSettingError as error:
            return f"unchanged: {error}"
        if setting is None:
            return None
        self._clock.set(true_now_ns - self._age_ns(), setting.offset_ms, setting.rate, setting.strobe_ms)
        if self._file.written_ns is None:
            return "correct again: the clock file is gone"
        return f"offset_ms {setting.offset_ms}, rate {setting.rate}, strobe_ms {setting.strobe_ms}"

    def _age_ns(self) -> int:
        """Return the file's age. The node's clock may have another origin, so only the age is comparable."""
        written_ns = self._file.written_ns
        return 0 if written_ns is None else max(0, time.time_ns() - written_ns)


# The disk


def faulty_files(files: Files, path: Path) -> FaultyFiles:
    """Return `files` on the disk that the file at `path` describes. Raises OSError if FILE.seen cannot be written.

    FILE.seen holds a `DiskEvidence`. It is replaced whenever a counter changes, before the write that changed it ends
    or fails, so it can be read after the node has died of the fault. The node's next process continues the counts.
    """
    follower = _DiskFile(path)
    return FaultyFiles(files, DiskFaults(follower.current, _wait, follower.evidence, follower.report))


class _DiskFile:
    def __init__(self, path: Path) -> None:
        self._file = SettingFile(path, DiskSetting)
        self._path = Path(f"{path}.seen")
        self._setting = DiskSetting()
        self.evidence = _read_evidence(self._path)
        self.report()

    def current(self) -> DiskSetting:
        """Return the setting in force. An invalid file changes nothing except `problem`."""
        try:
            changed = self._file.poll()
        except InvalidSettingError as error:
            self._record_problem(str(error))
            return self._setting
        if changed is not None:
            self._setting = changed
            self._record_problem(None)
        return self._setting

    def _record_problem(self, problem: str | None) -> None:
        if problem != self.evidence.problem:
            self.evidence.problem = problem
            self.report()

    def report(self) -> None:
        new = Path(f"{self._path}.new")
        new.write_bytes(msgspec.json.encode(self.evidence))
        os.replace(new, self._path)


def _read_evidence(path: Path) -> DiskEvidence:
    try:
        return msgspec.json.decode(path.read_bytes(), type=DiskEvidence)
    except (FileNotFoundError, msgspec.MsgspecError):
        return DiskEvidence()


def _wait(delay_ms: Callable[[], float]) -> None:
    """Wait that long from now, or until the delay is lifted.

    Uses `select`, the only way to wait that works in every thread under libfaketime.
    """
    begin_ns = time.monotonic_ns()
    while (left_ms := delay_ms() - (time.monotonic_ns() - begin_ns) / 1e6) > 0:
        select.select((), (), (), min(left_ms, _POLL_MS) / 1000)
