"""What the host and the guest exchange: messages on a serial line, and the mailbox, a file that is mapped as memory.

Neither involves asynchronous I/O, whose timing would depend on the host.
"""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import BinaryIO, Literal, NamedTuple

import msgspec

from splitbrain.harness.definition.test import Test
from splitbrain.harness.run.wrapper import Inspection

# The offsets of the mailbox's parts. It begins with the `TIME` at which to stop for an inspection.
JOB = 4 << 10
INSPECTION = 60 << 20
ARCHIVE = 64 << 20
"""This part brings the programs of an inspection, and then takes the guest's files."""
SIZE = 1 << 30

TIME = struct.Struct("d")
"""A float, because it takes the same instructions to read and compare whatever its value is. Integers do not."""
NEVER = 1e30
_CHUNK_BYTES = 1 << 16

HOME = "/var/splitbrain"
RUN = f"{HOME}/run"
"""The guest's disk, and the run's directory on it."""


class Job(msgspec.Struct, frozen=True):
    """A test to run. It hangs if its history has not grown for `patience_s` on the guest's clock."""

    test: Test
    directory: str
    variables: dict[str, str]
    patience_s: float


class InspectionRequest(NamedTuple):
    """An inspection, and what its command needs besides the archive; see `Contents`."""

    inspection: Inspection
    program_directories: list[str]
    generated: dict[str, str]


Kind = Literal[
    "booted",  # the snapshot may be taken
    "started",  # it is too late for the snapshot
    "progress",  # a sign of life, with the seconds since the test began
    "notice",  # a line for the user
    "refused",  # a `UsageError`
    "failed",  # an `EnvironmentFailure`
    "lost",  # the guest's files could not be packed
    "done",  # the files are in the mailbox
]
Message = tuple[Kind, str]


def write(mailbox: BinaryIO, offset: int, value: object) -> None:
    mailbox.seek(offset)
    mailbox.write(msgspec.json.encode(value) + b"\n")


def read(mailbox: BinaryIO, offset: int) -> bytes:
    mailbox.seek(offset)
    return mailbox.readline()


class _Chunk(msgspec.Struct, array_like=True):
    """The header of a part of a file, which `length` bytes follow. `size` is the whole file's; None for a directory.

    The first chunk of each file is empty, and creates it. An empty line follows the last chunk of the archive.
    """

    name: bytes
    size: int | None
    offset: int = 0
    length: int = 0


def pack(mailbox: BinaryIO, directory: Path) -> None:
    """Write the directories and regular files. Unlike tar, this skips the space that a log has only reserved."""
    mailbox.seek(ARCHIVE)
    for path in sorted(directory.rglob("*")):
        if path.is_symlink():
            continue
        name = bytes(path.relative_to(directory))
        if path.is_dir():
            _write_chunk(mailbox, _Chunk(name, size=None))
        elif path.is_file():
            _pack_file(mailbox, name, path)
    mailbox.write(b"\n")
    mailbox.flush()


def _pack_file(mailbox: BinaryIO, name: bytes, path: Path) -> None:
    size = path.stat().st_size
    _write_chunk(mailbox, _Chunk(name, size))
    if size > 0:
        for offset, data in _read_data(path):
            _write_chunk(mailbox, _Chunk(name, size, offset, len(data)), data)


def _write_chunk(mailbox: BinaryIO, chunk: _Chunk, data: bytes = b"") -> None:
    mailbox.write(msgspec.json.encode(chunk) + b"\n" + data)


def _read_data(path: Path) -> Iterator[tuple[int, bytes]]:
    """Yield the parts of the file with their offsets, skipping its holes."""
    with path.open("rb", buffering=0) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)  # what is read ahead would count as data
        while True:
            try:
                start = file.seek(file.tell(), os.SEEK_DATA)
            except OSError as error:
                if error.errno == errno.ENXIO:  # no more data follows
                    return
                raise
            yield start, file.read(_CHUNK_BYTES)


def unpack(mailbox: BinaryIO, directory: Path, diverted: Mapping[str, Path]) -> None:
    """Create what `pack` wrote, below the directory. Raises OSError or ValueError.

    `diverted` gives other places for the files with some names.
    """
    mailbox.seek(ARCHIVE)
    while (line := mailbox.readline(_CHUNK_BYTES)) != b"\n":
        chunk = msgspec.json.decode(line, type=_Chunk)
        name = Path(os.fsdecode(chunk.name))
        if name.is_absolute() or ".." in name.parts:
            raise ValueError(f"{name} is outside the run")
        path = diverted.get(str(name), directory / name)
        if chunk.size is None:
            path.mkdir(exist_ok=True)
            continue
        with path.open("r+b" if chunk.length else "wb") as file:
            file.truncate(chunk.size)
            file.seek(chunk.offset)
            file.write(mailbox.read(min(chunk.length, _CHUNK_BYTES)))
