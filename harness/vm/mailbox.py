"""What the host and the guest exchange: messages on a serial line, and the mailbox, a file that is mapped as memory.

Neither involves asynchronous I/O, whose timing would depend on the host.
"""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import BinaryIO, Literal

import msgspec

from splitbrain.harness.definition.test import Test

STOP_TIME, JOB, INSPECTION, ARCHIVE, SIZE = 0, 1 << 12, 60 << 20, 64 << 20, 1 << 30
"""Offsets in the mailbox. The archive brings the programs of an inspection, and then takes the guest's files."""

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


Kind = Literal["booted", "started", "progress", "notice", "refused", "failed", "lost", "done"]
Message = tuple[Kind, str]


def write(mailbox: BinaryIO, offset: int, value: object) -> None:
    mailbox.seek(offset)
    mailbox.write(msgspec.json.encode(value) + b"\n")


def read(mailbox: BinaryIO, offset: int) -> bytes:
    mailbox.seek(offset)
    return mailbox.readline()


class _Chunk(msgspec.Struct, array_like=True):
    """A part of a file of that `size`, which is None for a directory. `length` bytes follow this header."""

    name: bytes
    size: int | None
    offset: int = 0
    length: int = 0


def pack(mailbox: BinaryIO, directory: Path) -> None:
    """Write the directories and regular files. Unlike tar, this skips the space that a log has only reserved."""
    mailbox.seek(ARCHIVE)
    for path in sorted(directory.rglob("*")):
        if not path.is_symlink() and (path.is_dir() or path.is_file()):
            name = bytes(path.relative_to(directory))
            size = path.stat().st_size if path.is_file() else None
            mailbox.write(msgspec.json.encode(_Chunk(name, size)) + b"\n")
            for offset, data in _read_data(path) if size else ():
                mailbox.write(msgspec.json.encode(_Chunk(name, size, offset, len(data))) + b"\n" + data)
    mailbox.write(b"\n")
    mailbox.flush()


def _read_data(path: Path) -> Iterator[tuple[int, bytes]]:
    with path.open("rb", buffering=0) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)  # what is read ahead would count as data
        while True:
            try:
                start = file.seek(file.tell(), os.SEEK_DATA)
            except OSError as error:
                if error.errno == errno.ENXIO:
                    return
                raise
            yield start, file.read(_CHUNK_BYTES)


def unpack(mailbox: BinaryIO, directory: Path, diverted: Mapping[str, Path]) -> None:
    """Create what `pack` wrote below the directory, or where it is `diverted` to. Raises OSError or ValueError."""
    mailbox.seek(ARCHIVE)
    while (line := mailbox.readline(_CHUNK_BYTES)) != b"\n":
        chunk = msgspec.json.decode(line, type=_Chunk)
        if (name := Path(os.fsdecode(chunk.name))).is_absolute() or ".." in name.parts:
            raise ValueError(f"{name} is outside the run")
        path = diverted.get(str(name), directory / name)
        if chunk.size is None:
            path.mkdir(exist_ok=True)
            continue
        with path.open("r+b" if chunk.length else "wb") as file:
            file.truncate(chunk.size)
            file.seek(chunk.offset)
            file.write(mailbox.read(min(chunk.length, _CHUNK_BYTES)))
