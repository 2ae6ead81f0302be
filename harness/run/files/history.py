"""Write the history of a run to its file as it happens. Runs may last for hours, so it is read back only on demand."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec.structs import force_setattr, replace

from splitbrain.checkers.history import Event
from splitbrain.harness.environments.digest import Digest
from splitbrain.harness.errors import EnvironmentFailure

_SIMULATED_BATCH_SIZE = 256


class HistoryFile:
    """An append-only history that is readable at any time, even after this process was killed.

    Events are passed to the kernel in order, so SIGKILL leaves a prefix of the history, perhaps with a truncated last
    line. With a `digest`, `record` writes in batches, since a simulated run can be repeated.
    """

    def __init__(self, path: Path, digest: Digest | None = None) -> None:
        self.probe_spans: list[range] = []
        """The indexes of the events that were recorded within `probing`."""
        self._path = path
        self._file = path.open("wb", buffering=0)
        self._encode_lines = msgspec.json.Encoder().encode_lines
        self._digest = digest
        self._batch_size = 1 if digest is None else _SIMULATED_BATCH_SIZE
        self._unwritten: list[Event] = []
        self._size = 0
        self._count = 0
        self._cached_events: list[Event] = []
        self._cached_size = 0
        self._integers: dict[int, int] = {}

    def __len__(self) -> int:
        return self._count

    @contextmanager
    def probing(self) -> Iterator[None]:
        """Note that the operations within this block are probes, and do not come from the workload's generators."""
        first_index = self._count
        try:
            yield
        finally:
            self.probe_spans.append(range(first_index, self._count))

    def record(self, event: Event) -> None:
        """Append the event and write it. Raises `EnvironmentFailure` as `flush` does."""
        self.buffer(event)
        if len(self._unwritten) >= self._batch_size:
            self.flush()

    def buffer(self, event: Event) -> None:
        """Append the event, with its position as its index, but leave it to the next write."""
        self._unwritten.append(event if event.index == self._count else replace(event, index=self._count))
        self._count += 1

    def events(self, first: int = 0) -> list[Event]:
        """Write any buffered events, and return all events from index `first` on. Each is read from the file once."""
        self.flush()
        return self._read_written()[first:]

    def peek(self, first: int = 0) -> list[Event]:
        """Return the events from index `first` on without writing any. The digest depends on when that is done."""
        written = self._read_written()
        return written[first:] + self._unwritten[max(first - len(written), 0) :]

    def peek_range(self, first: int, stop: int) -> list[Event]:
        """Return what `peek` does, but only up to the index `stop`."""
        written = self._read_written()
        return written[first:stop] + self._unwritten[max(first - len(written), 0) : max(stop - len(written), 0)]

    def _read_written(self) -> list[Event]:
        """Return the events in the file, decoding only those that were appended since the last call."""
        with self._path.open("rb") as file:
            file.seek(self._cached_size)
            new = [*map(self._decode_compactly, file)]
            self._cached_events += new
            self._cached_size = file.tell()
        return self._cached_events

    def _decode_compactly(self, line: bytes) -> Event:
        """Return an event that shares its name, key and value with others. Copies would be a third of its memory."""
        event = _decode(line)
        force_setattr(event, "f", sys.intern(event.f))
        if type(event.key) is int:
            force_setattr(event, "key", self._integers.setdefault(event.key, event.key))
        if type(event.value) is int:
            force_setattr(event, "value", self._integers.setdefault(event.value, event.value))
        return event

    def close(self) -> None:
        """Write what is left, and close the file. Raises `EnvironmentFailure` if the end of the history is lost."""
        try:
            self.flush()
        finally:
            self._unwritten.clear()
            self._file.close()

    def flush(self) -> None:
        """Write the buffered events and add them to the digest. Raises `EnvironmentFailure` if the write fails.

        The events then stay buffered and are written before any later one, so the file never has a gap.
        """
        if not self._unwritten:
            return  # the file may be closed already
        lines = self._encode_lines(self._unwritten)
        try:
            # Write at an explicit offset: if Ctrl-C arrives right after the write, the same lines are written again.
            self._file.seek(self._size)  # Windows has no os.pwrite
            written = os.write(self._file.fileno(), lines)
            if written != len(lines):
                raise OSError(0, "no space left for an event")
        except OSError as error:
            with suppress(OSError):  # the last line then stays incomplete, as after SIGKILL
                os.ftruncate(self._file.fileno(), self._size)
            raise EnvironmentFailure(f"{self._path} cannot be written: {error.strerror}") from error
        self._unwritten, self._size = [], self._size + len(lines)  # no call here, so Ctrl-C cannot interrupt it
        if self._digest is not None:
            self._digest.add(lines)


_decode = msgspec.json.Decoder(Event).decode
