"""The undo log: a write-ahead record of everything that a run has to undo.

    STATE/ledger/NAME.jsonl     the run, then a line for each fault that was injected, and for each that was undone

A fault's line is synced to disk before the fault is injected. The writer holds a lock on the file, which the kernel
releases however the writer exits, so only a process that gets the lock may clean up. STATE is $SPLITBRAIN_STATE, else
$XDG_STATE_HOME/splitbrain, else ~/.local/state/splitbrain. `harness.cleanup.heal` does the cleanup.

Later releases read these files, so the directory name, the tags and the JSON keys must not change.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord, Count, Word

Text = Annotated[str, msgspec.Meta(max_length=10_000)]

_DIRECTORY = "ledger"
"""The stored name of the undo logs' directory. It has nothing to do with `cluster.ledger`."""

_WRITABLE_BY_OTHERS = "other users can write to it, so it cannot be trusted: remove it"


class RunEntry(msgspec.Struct, frozen=True, tag="run", tag_field="line"):
    """The first line of an undo log. `machines` is the JSON that the environment needs to find the run's resources."""

    environment: Word
    directory: Text
    machines: Mapping[str, object]


class FaultEntry(msgspec.Struct, frozen=True, tag="entry", tag_field="line"):
    """A fault that is, or may be, active. `resolved` describes the injection, so that it can be undone."""

    number: Count
    fault: Text
    description: Text = msgspec.field(name="told")
    resolved: Mapping[str, object]


class UndoneEntry(msgspec.Struct, frozen=True, tag="strike", tag_field="line"):
    """A record that the fault with this number has been undone."""

    number: Count


Line = RunEntry | FaultEntry | UndoneEntry
_decoder = msgspec.json.Decoder(Line)


def state_directory() -> Path:
    """Return the directory for state that outlives runs. Raises `UsageError` for a user without a home."""
    if configured := os.environ.get("SPLITBRAIN_STATE"):
        return Path(configured).absolute()
    try:
        home = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    except RuntimeError as error:
        raise UsageError(f"no undo log can be written ({str(error).rstrip('.').lower()}): {_REMEDY}") from error
    return Path(home).absolute() / "splitbrain"


def why_unavailable() -> str | None:
    """Return in one line why no undo log can be written; None if one can. Tests it with a temporary file."""
    import tempfile  # not at the top: simulated runs need none

    try:
        directory = state_directory() / _DIRECTORY
    except UsageError as error:
        return str(error)
    # Do not create the directory: removing it afterwards could break a run that starts at the same time.
    nearest = next(filter(os.path.lexists, [directory, *directory.parents]))
    try:
        with tempfile.TemporaryFile(dir=nearest) as file:
            file.write(b"\n")
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        return _describe_write_failure(directory, error)
    return None


def _describe_write_failure(directory: Path, error: OSError) -> str:
    return f"no undo log can be written in {directory} ({error.strerror}): {_REMEDY}"


_REMEDY = "set SPLITBRAIN_STATE to a writable directory"


class FileUndoLog:
    """The undo log of one run. Raises `UsageError` if it cannot be created: no fault may be injected without it."""

    def __init__(self, run: RunEntry) -> None:
        """Create and lock the file, and durably write `run` as its first line."""
        directory = state_directory() / _DIRECTORY
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._descriptor, self.path = _create_locked_file(directory, f"{run.environment}-")
            self._write(run)
            _sync_directory(directory)
        except OSError as error:
            raise UsageError(_describe_write_failure(directory, error)) from error
        self._next_number = 1

    def record_fault(self, fault: str, resolved: Mapping[str, object], description: str) -> int:
        """Durably record a fault and return its number. Raises `EnvironmentFailure` if the file cannot be written."""
        number = self._next_number
        self._next_number = self._next_number + 1
        try:
            self._write(FaultEntry(number, fault, description, resolved))
        except OSError as error:
            raise EnvironmentFailure(f"the undo log {self.path} cannot be written: {error.strerror}") from error
        return number

    def mark_undone(self, number: int) -> None:
        """Record that the fault has been undone. If the write fails, the fault is undone twice, which is harmless."""
        with suppress(OSError):
            self._write(UndoneEntry(number))

    def close(self, clean: bool) -> None:
        """Close the undo log, and remove it if the run has cleaned up. Nothing can be written afterwards."""
        descriptor = self._descriptor
        self._descriptor = -1
        with suppress(OSError):  # `heal` will find it, with nothing to do
            if clean:
                self.path.unlink(missing_ok=True)
        os.close(descriptor)

    def _write(self, line: Line) -> None:
        """Append a line, durably. Remove an incomplete one, since nothing after it would be read."""
        text = msgspec.json.encode(line) + b"\n"
        size = os.fstat(self._descriptor).st_size
        try:
            if os.write(self._descriptor, text) != len(text):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            os.fsync(self._descriptor)
        except OSError:
            with suppress(OSError):
                os.ftruncate(self._descriptor, size)
                os.lseek(self._descriptor, size, os.SEEK_SET)
            raise


def _create_locked_file(directory: Path, prefix: str) -> tuple[int, Path]:
    """Create and lock a file, so that no other process treats it as abandoned. Return its descriptor and path."""
    import tempfile

    while True:
        descriptor, path = tempfile.mkstemp(prefix=prefix, suffix=".jsonl", dir=directory)
        with suppress(BlockingIOError):
            _lock(descriptor)
            if os.fstat(descriptor).st_nlink:
                return descriptor, Path(path)
        os.close(descriptor)  # `heal` treated the file as abandoned and removed it before it was locked


def _lock(descriptor: int) -> None:
    """Lock the file. Raises `BlockingIOError` if another process holds the lock."""
    import fcntl  # here, because simulations import this module and Windows has no fcntl

    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def _sync_directory(directory: Path) -> None:
    """Make the names in the directory durable."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


class NullUndoLog:
    """An undo log that stores nothing, for environments that vanish with this process."""

    def __init__(self) -> None:
        self._next = 0

    def record_fault(self, fault: str, resolved: Mapping[str, object], description: str) -> int:
        """Return a new entry number, without recording anything."""
        self._next += 1
        return self._next

    def mark_undone(self, number: int) -> None:
        """Do nothing."""

    def close(self, clean: bool) -> None:
        """Do nothing."""


class AbandonedLog(msgspec.Struct, frozen=True):
    """The undo log of a dead run: its resources, and the faults that were still active."""

    path: Path
    run: RunEntry
    active_faults: tuple[FaultEntry, ...]

    def remove(self) -> None:
        """Remove the file, when everything in it has been cleaned up. Raises `EnvironmentFailure`."""
        try:
            self.path.unlink(missing_ok=True)
        except OSError as error:
            raise EnvironmentFailure(f"{self.path} cannot be removed: {error.strerror}") from error


class UnreadableLog(msgspec.Struct, frozen=True):
    """An undo log, or the directory of undo logs, that cannot be read. Its runs may be alive or dead."""

    path: Path
    reason: str

    @classmethod
    def from_error(cls, path: Path, error: OSError) -> UnreadableLog:
        """Describe a file that cannot be opened, most often because it belongs to another user."""
        return cls(path, f"cannot be read ({error.strerror}); its owner can run `splitbrain heal`")


@contextmanager
def lock_abandoned_logs() -> Iterator[list[AbandonedLog | UnreadableLog]]:
    """Yield the undo logs of dead runs, locked until the context ends, together with the unreadable logs.

    A log without a complete first line is deleted instead, since its run had not done anything yet.
    """
    descriptors: list[int] = []
    logs: list[AbandonedLog | UnreadableLog] = []
    try:
        paths, logs = _list_logs()
        for path in paths:
            try:
                descriptors.append(os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK))
                _lock(descriptors[-1])
                reason = _explain_distrust(descriptors[-1])
                logs += [UnreadableLog(path, reason)] if reason is not None else _read_log(path)
            except BadRecord as error:
                logs.append(UnreadableLog(path, error.reason))
            except (FileNotFoundError, BlockingIOError):  # its run has just ended, or is alive
                continue
            except OSError as error:
                logs.append(UnreadableLog.from_error(path, error))
        yield logs
    finally:
        for descriptor in descriptors:
            os.close(descriptor)


def find_uncleaned_runs(directory: Path) -> list[str]:
    """Return the dead runs in that directory that have not been cleaned up."""
    with lock_abandoned_logs() as logs:
        runs = [log.run.directory for log in logs if isinstance(log, AbandonedLog)]
    return [run for run in runs if Path(run).is_relative_to(directory)]


def _list_logs() -> tuple[list[Path], list[AbandonedLog | UnreadableLog]]:
    """Return the paths of all undo logs, and an `UnreadableLog` if their directory cannot be read.

    A user without a home directory has no logs.
    """
    try:
        directory = state_directory() / _DIRECTORY
    except UsageError:
        return [], []
    try:
        return sorted(directory.glob("*.jsonl")) if directory.is_dir() else [], []
    except OSError as error:
        return [], [UnreadableLog.from_error(directory, error)]


def _explain_distrust(descriptor: int) -> str | None:
    """Return why the file cannot be trusted to be from a run of this user; None if it can."""
    status = os.fstat(descriptor)
    if not stat.S_ISREG(status.st_mode):
        return "not a regular file"
    if status.st_uid != os.geteuid():
        return "belongs to another user, who can run `splitbrain heal`"
    return _WRITABLE_BY_OTHERS if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH) else None


def _read_log(path: Path) -> list[AbandonedLog | UnreadableLog]:
    """Parse an undo log into a list of at most one item. Raises `BadRecord`.

    If the first line is incomplete, the run had not done anything yet: the file is removed and the list is empty.
    """
    content = untrusted.read(path)
    if b"\n" not in content:
        path.unlink(missing_ok=True)
        return []
    lines: list[Line] = []
    for text in content.splitlines():
        try:
            lines.append(untrusted.decode_with(path, text, _decoder))
        except BadRecord:  # the torn last line of a killed writer, whose action had not begun
            break
    if not lines or not isinstance(lines[0], RunEntry):
        return [UnreadableLog(path, "written by another version of splitbrain: use that version")]
    undone = {line.number for line in lines if isinstance(line, UndoneEntry)}
    entries = tuple(line for line in lines if isinstance(line, FaultEntry) and line.number not in undone)
    return [AbandonedLog(path, lines[0], entries)]
