"""Checked records: how everything that a node saves is laid out in its files.

A record is `length, crc32(length, body), body`, where the body is msgpack. The first record of a file names its format.
"""

import struct
import zlib
from typing import TypeVar

import msgspec

from splitbrain.raft_impl.pieces import pieces_of
from splitbrain.raft_impl.types import Entry, HardState, Snapshot

FORMAT = 2

_FRAME = struct.Struct(">II")
_LENGTH = struct.Struct(">I")


class Header(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The first record of a segment: whose log it is, and where the log stood when the segment was started."""

    format: int
    cluster: str
    node: str
    segment: int
    hard_state: HardState
    last_index: int
    last_term: int


class Batch(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """What one `append` saved."""

    hard_state: HardState | None
    entries: tuple[Entry, ...]


class SavedSnapshot(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The only record of the file that holds the latest snapshot."""

    format: int
    snapshot: Snapshot


Record = Header | Batch | SavedSnapshot
_Read = TypeVar("_Read")


class CorruptLogError(Exception):
    """An error for storage that is damaged in a way that a crash cannot explain.

    Starting on it could break promises already made.
    """


class OtherFormatError(Exception):
    """An error for storage that is not damaged, but was written by a newer version."""


class _Segment(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """How a header begins in every format."""

    format: int


class _Snapshot(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """How the file of a snapshot begins in every format."""

    format: int


_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Record] = msgspec.msgpack.Decoder(Record)
_formats: msgspec.msgpack.Decoder[_Segment | _Snapshot] = msgspec.msgpack.Decoder(_Segment | _Snapshot)


def encode_record(record: Record) -> bytes:
    """Return the bytes of a record."""
    if isinstance(record, SavedSnapshot):
        return _encode_snapshot(record)
    body = _encoder.encode(record)
    return _FRAME.pack(len(body), _checksum(body)) + body


def _encode_snapshot(record: SavedSnapshot) -> bytes:
    """Return the bytes of a record of any size, while other threads run: `join` and `crc32` let them."""
    head = _encoder.encode(msgspec.structs.replace(record, snapshot=None))[:-1]
    body = b"".join([head, *pieces_of(record.snapshot)])
    return b"".join([_FRAME.pack(len(body), _checksum(body)), body])


def read_record(name: str, data: memoryview, offset: int) -> tuple[Record, int] | None:
    """Return the record at `offset` and where it ends, or None if no whole record is there.

    Raises CorruptLogError if the record is whole but cannot be decoded.
    """
    return read_as(_decoder, name, data, offset)


def read_as(
    decoder: msgspec.msgpack.Decoder[_Read], name: str, data: memoryview, offset: int
) -> tuple[_Read, int] | None:
    """Do the same for records of other types."""
    body = body_at(data, offset)
    if body is None:
        return None
    try:
        return decoder.decode(body), offset + _FRAME.size + len(body)
    except msgspec.MsgspecError as error:
        raise CorruptLogError(f"{name} at byte {offset}: a whole record that cannot be read: {error}") from error


def format_of(name: str, data: memoryview) -> int | None:
    """Return the format of a file, or None if its first record does not say it.

    Raises OtherFormatError if it is newer than this version.
    """
    body = body_at(data, 0)
    try:
        found = _formats.decode(body).format if body is not None else None
    except msgspec.MsgspecError:
        return None
    if found is not None and found > FORMAT:
        raise OtherFormatError(f"{name} has format {found}, and this version reads formats up to {FORMAT}")
    return found


def body_at(data: memoryview, offset: int) -> memoryview | None:
    """Return the body of the record at `offset`, or None if no whole record is there."""
    start = offset + _FRAME.size
    if start > len(data):
        return None
    length, checksum = _FRAME.unpack_from(data, offset)
    body = data[start : start + length]
    return body if length and len(body) == length and _checksum(body) == checksum else None


def _checksum(body: bytes | memoryview) -> int:
    return zlib.crc32(body, zlib.crc32(_LENGTH.pack(len(body))))
