"""The history of a run, in a file from the start: runs may last for hours, so it is read only when it is needed."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.history import Event
from splitbrain.harness.environments.digest import Digest
from splitbrain.harness.errors import EnvironmentFailure

_BATCH = 256


class HistoryFile:
    """A history that is readable at any time, even after this process was killed.

    Each event is passed to the kernel before the next one is taken: SIGKILL loses none of them, but may cut the last.
    With a `digest` they are written in batches instead, since a simulated run can be repeated.
    """

    def __init__(self, path: Path, digest: Digest | None = None) -> None:
        self._path = path
        self._file = path.open("wb", buffering=0)
        self._encode_lines = msgspec.json.Encoder().encode_lines
        self._digest = digest
        self._batch = 1 if digest is None else _BATCH
        self._unwritten: list[Event] = []
        self._size = 0
        self._count = 0
        self._read: list[Event] = []
        self._read_size = 0

    def record(self, event: Event) -> None:
        """Append the event; its index is its place. Raises `EnvironmentFailure` if that fails.

        It is then written before the next one, if ever. So what is in the file has no gap, whatever happens.
        """
        self._unwritten.append(event if event.index == self._count else replace(event, index=self._count))
        self._count += 1
        if len(self._unwritten) >= self._batch:
            self._write()

    def events(self, first: int = 0) -> list[Event]:
        """Return all events, or those from index `first` on. Each is read from the file once."""
        self._write()
        return self._written()[first:]

    def peek(self) -> list[Event]:
        """Return all events without writing any. The digest depends on when batches are written."""
        return self._written() + self._unwritten

    def _written(self) -> list[Event]:
        with self._path.open("rb") as file:
            file.seek(self._read_size)
            new = [*map(_decode, file)]
            self._read += new
            self._read_size = file.tell()
        return self._read

    def close(self) -> None:
        """Write what is left, and close the file. Raises `EnvironmentFailure` if the end of the history is lost."""
        try:
            self._write()
        finally:
            self._unwritten.clear()
            self._file.close()

    def _write(self) -> None:
        if not self._unwritten:
            return  # the file may be closed already
        lines = self._encode_lines(self._unwritten)
        try:
            # At its place: Ctrl-C may come before the next line of code, and then the same is written once more.
            self._file.seek(self._size)  # Windows has no os.pwrite
            written = os.write(self._file.fileno(), lines)
            if written != len(lines):
                raise OSError(0, "no space left for an event")
        except OSError as error:
            with suppress(OSError):  # the last line then stays incomplete, as after SIGKILL
                os.ftruncate(self._file.fileno(), self._size)
            raise EnvironmentFailure(f"{self._path} cannot be written: {error.strerror}") from error
        self._unwritten, self._size = [], self._size + len(lines)  # without a call, so that nothing comes between
        if self._digest is not None:
            self._digest.add(lines)


_decode = msgspec.json.Decoder(Event).decode
