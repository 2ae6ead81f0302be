"""The ledger: what a run must undo, written down before it is done.

    STATE/ledger/NAME.jsonl     the run, then a line for each fault that began, and for each that was undone

A line is on the disk before its fault is in force. The writer holds a lock on the file for as long as it lives, however
it dies. So whoever gets the lock may clean up, and nobody else. STATE is $SPLITBRAIN_STATE, else
$XDG_STATE_HOME/splitbrain, else ~/.local/state/splitbrain. `harness.heal` does the cleaning up.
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

from splitbrain.harness import untrusted_files
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.untrusted_files import BadRecord, Count, Word

Text = Annotated[str, msgspec.Meta(max_length=10_000)]

_NOT_PRIVATE = "other users can write to it, so it cannot be trusted: remove it"


class LedgerRun(msgspec.Struct, frozen=True, tag="run", tag_field="line"):
    """The run that a ledger belongs to. `machines` is what its environment needs to find what it made, as JSON."""

    environment: Word
    directory: Text
    machines: Mapping[str, object]


class FaultEntry(msgspec.Struct, frozen=True, tag="entry", tag_field="line"):
    """A fault that is, or may be, in force. `resolved` is its injection, which can be undone."""

    number: Count
    fault: Text
    description: Text = msgspec.field(name="told")
    resolved: Mapping[str, object]


class Strike(msgspec.Struct, frozen=True, tag="strike", tag_field="line"):
    """The fault of that number is gone."""

    number: Count


Line = LedgerRun | FaultEntry | Strike
_decoder = msgspec.json.Decoder(Line)


def state_directory() -> Path:
    """Return the directory for state that outlives runs. Raises `UsageError` for a user without a home."""
    if given := os.environ.get("SPLITBRAIN_STATE"):
        return Path(given).absolute()
    try:
        home = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    except RuntimeError as error:
        raise UsageError(f"no ledger can be kept ({str(error).rstrip('.').lower()}): {_REMEDY}") from error
    return Path(home).absolute() / "splitbrain"


def unavailable() -> str | None:
    """Return why no ledger can be kept, in one line; None if one can. Tries it and leaves nothing behind."""
    import tempfile  # not at the top: simulated runs need none

    try:
        directory = state_directory() / "ledger"
    except UsageError as error:
        return str(error)
    # No directory is made: removing it again would take it away from a run that starts at the same time.
    nearest = next(filter(os.path.lexists, [directory, *directory.parents]))
    try:
        with tempfile.TemporaryFile(dir=nearest) as file:
            file.write(b"\n")
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        return _reason(directory, error)
    return None


def _reason(directory: Path, error: OSError) -> str:
    return f"no ledger can be kept in {directory} ({error.strerror}): {_REMEDY}"


_REMEDY = "set SPLITBRAIN_STATE to a directory that can be written"


class FileLedger:
    """The ledger of one run. Raises `UsageError` if none can be kept: without one no fault may be applied."""

    def __init__(self, run: LedgerRun) -> None:
        directory = state_directory() / "ledger"
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._descriptor, self.path = _locked_file(directory, f"{run.environment}-")
            self._write(run)
            _sync_directory(directory)
        except OSError as error:
            raise UsageError(_reason(directory, error)) from error
        self._next = 1

    def enter(self, fault: str, resolved: Mapping[str, object], description: str) -> int:
        """See `nemesis.controller.Ledger`. Raises `EnvironmentFailure` if the file cannot be written."""
        number, self._next = self._next, self._next + 1
        try:
            self._write(FaultEntry(number, fault, description, resolved))
        except OSError as error:
            raise EnvironmentFailure(f"the ledger {self.path} cannot be written: {error.strerror}") from error
        return number

    def strike(self, number: int) -> None:
        """See `nemesis.controller.Ledger`. If that fails, the fault is undone twice, which is harmless."""
        with suppress(OSError):
            self._write(Strike(number))

    def close(self, clean: bool) -> None:
        """Close the ledger, and remove it if nothing is left to clean up. Nothing can be written afterwards."""
        descriptor, self._descriptor = self._descriptor, -1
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


def _locked_file(directory: Path, prefix: str) -> tuple[int, Path]:
    """Return a new file that is locked, so that nobody else cleans up for it."""
    import tempfile

    while True:
        descriptor, path = tempfile.mkstemp(prefix=prefix, suffix=".jsonl", dir=directory)
        with suppress(BlockingIOError):
            _lock(descriptor)
            if os.fstat(descriptor).st_nlink:
                return descriptor, Path(path)
        os.close(descriptor)  # before it was locked, `heal` took it for abandoned and removed it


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


class NoLedger:
    """The ledger of an environment that vanishes with this process."""

    def __init__(self) -> None:
        self._next = 0

    def enter(self, fault: str, resolved: Mapping[str, object], description: str) -> int:
        """See `nemesis.controller.Ledger`."""
        self._next += 1
        return self._next

    def strike(self, number: int) -> None:
        """See `nemesis.controller.Ledger`."""

    def close(self, clean: bool) -> None:
        """Do nothing."""


class Abandoned(msgspec.Struct, frozen=True):
    """The ledger of a dead run: what it had made, and the faults that were in force."""

    path: Path
    run: LedgerRun
    open: tuple[FaultEntry, ...]

    def remove(self) -> None:
        """Remove the file, when everything in it has been cleaned up. Raises `EnvironmentFailure`."""
        try:
            self.path.unlink(missing_ok=True)
        except OSError as error:
            raise EnvironmentFailure(f"{self.path} cannot be removed: {error.strerror}") from error


class Unreadable(msgspec.Struct, frozen=True):
    """A ledger, or a directory of ledgers, that cannot be read. Its runs may be alive or dead."""

    path: Path
    reason: str

    @classmethod
    def because(cls, path: Path, error: OSError) -> Unreadable:
        """Return one for a file that cannot be opened, most often because it belongs to another user."""
        return cls(path, f"cannot be read ({error.strerror}); its owner can run `splitbrain heal`")


@contextmanager
def abandoned() -> Iterator[list[Abandoned | Unreadable]]:
    """Return the ledgers of dead runs, locked until the context ends, and those that cannot be read."""
    descriptors: list[int] = []
    found: list[Abandoned | Unreadable] = []
    try:
        paths, found = _ledgers()
        for path in paths:
            try:
                descriptors.append(os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK))
                _lock(descriptors[-1])
                reason = _foreign(descriptors[-1])
                found += [Unreadable(path, reason)] if reason is not None else _read(path)
            except BadRecord as error:
                found.append(Unreadable(path, error.reason))
            except (FileNotFoundError, BlockingIOError):  # its run has just ended, or is alive
                continue
            except OSError as error:
                found.append(Unreadable.because(path, error))
        yield found
    finally:
        for descriptor in descriptors:
            os.close(descriptor)


def left_in(directory: Path) -> list[str]:
    """Return the dead runs in that directory that have not been cleaned up."""
    with abandoned() as ledgers:
        runs = [ledger.run.directory for ledger in ledgers if isinstance(ledger, Abandoned)]
    return [run for run in runs if Path(run).is_relative_to(directory)]


def _ledgers() -> tuple[list[Path], list[Abandoned | Unreadable]]:
    """Return the files, and the directory itself if it cannot be read. A user without a home has none."""
    try:
        directory = state_directory() / "ledger"
    except UsageError:
        return [], []
    try:
        return sorted(directory.glob("*.jsonl")) if directory.is_dir() else [], []
    except OSError as error:
        return [], [Unreadable.because(directory, error)]


def _foreign(descriptor: int) -> str | None:
    """Return why the file cannot be trusted to be from a run of this user; None if it can."""
    status = os.fstat(descriptor)
    if not stat.S_ISREG(status.st_mode):
        return "not a regular file"
    if status.st_uid != os.geteuid():
        return "belongs to another user, who can run `splitbrain heal`"
    return _NOT_PRIVATE if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH) else None


def _read(path: Path) -> list[Abandoned | Unreadable]:
    """Return the ledger; nothing if its first line is incomplete, since nothing was done then. Raises `BadRecord`."""
    content = untrusted_files.read(path)
    if b"\n" not in content:
        path.unlink(missing_ok=True)
        return []
    lines: list[Line] = []
    for text in content.splitlines():
        try:
            lines.append(untrusted_files.decode_with(path, text, _decoder))
        except BadRecord:  # the last line of a killed writer: what it announces was not done yet
            break
    if not lines or not isinstance(lines[0], LedgerRun):
        return [Unreadable(path, "written by another version of splitbrain: use that one")]
    struck = {line.number for line in lines if isinstance(line, Strike)}
    entries = tuple(line for line in lines if isinstance(line, FaultEntry) and line.number not in struck)
    return [Abandoned(path, lines[0], entries)]
