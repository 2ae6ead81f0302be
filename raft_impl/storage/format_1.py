"""Data of format 1, which this version writes anew when a node opens it.

Its log began with entry 1 in segment 0, since there were no snapshots. It had no marks, and a header said neither of
which cluster it is nor where the log stood. Everything else has stayed the same.

Each file is replaced as a whole, and segment 0 last. As long as that has format 1, all is done again, from the same
entries: so a crash at any moment loses nothing.
"""

import msgspec

from splitbrain.raft_impl.storage.files import Files
from splitbrain.raft_impl.storage.marks import NAME, encode_mark, read_mark
from splitbrain.raft_impl.storage.records import (
    FORMAT,
    Batch,
    CorruptLogError,
    Header,
    body_at,
    encode_record,
    format_of,
    read_as,
)
from splitbrain.raft_impl.storage.recovery import Identity, segment_name, segment_names
from splitbrain.raft_impl.types import HardState


class OldHeader(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The first record of a segment in format 1."""

    format: int
    node: str
    segment: int
    hard_state: HardState


_old_headers: msgspec.msgpack.Decoder[OldHeader | Header] = msgspec.msgpack.Decoder(OldHeader)
_headers: msgspec.msgpack.Decoder[OldHeader | Header] = msgspec.msgpack.Decoder(Header)
_batches = msgspec.msgpack.Decoder(Batch)


def migrate(files: Files, identity: Identity) -> None:
    """Write a log of format 1 in today's format, and leave any other as it is.

    Raises CorruptLogError, without changing anything, if it is damaged or belongs to another node.
    """
    names = segment_names(files)
    if not names or names[0] != segment_name(0):
        return
    first = memoryview(files.read(names[0]))
    if format_of(names[0], first) == 1:
        _write_anew(files, names, identity)
    elif len(names) == 1 and read_mark(files) is None and not _holds_record(first, 0):
        files.remove(names[0])  # the node was killed when it began its log; in later formats it has made a mark by then


def _write_anew(files: Files, names: list[str], identity: Identity) -> None:
    last = (0, 0)
    written = []
    for number, name in enumerate(names):
        if name != segment_name(number):
            raise CorruptLogError(f"segment {segment_name(number)} is missing")
        content, last = _convert(name, memoryview(files.read(name)), identity, last, is_last=name == names[-1])
        written.append(content)
    if not written[-1]:  # nothing in it was ever synced
        files.remove(names.pop())
        written.pop()
    for name, content in zip(names[1:], written[1:], strict=True):
        files.replace(name, content)
    files.replace(NAME, encode_mark((len(written) - 1, len(written[-1]))))
    files.replace(names[0], written[0])


def _convert(
    name: str, data: memoryview, identity: Identity, last: tuple[int, int], is_last: bool
) -> tuple[bytes, tuple[int, int]]:
    """Return a segment in today's format without an interrupted write at its end, and the last entry of the log so far.

    `last` is the entry before the segment, as (index, term).
    """
    header = b""
    begin = 0
    # A crash may have left a later segment in today's format.
    found = read_as(_old_headers if format_of(name, data) == 1 else _headers, name, data, 0)
    if found is not None:
        old, begin = found
        if old.node != identity.node:
            raise CorruptLogError(f"{name} belongs to node {old.node}, not to {identity.node}")
        header = encode_record(Header(FORMAT, identity.cluster, old.node, old.segment, old.hard_state, *last))
    end = begin
    while end and (batch := read_as(_batches, name, data, end)) is not None:
        entries = batch[0].entries
        end = batch[1]
        if entries:
            last = entries[-1].index, entries[-1].term
    if end < max(1, len(data)) and not is_last:
        raise CorruptLogError(f"{name} at byte {end}: a bad record, although a later segment exists")
    if _holds_record(data, end + 1):
        raise CorruptLogError(f"{name} at byte {end}: a bad record, although a whole record follows")
    return header + data[begin:end], last


def _holds_record(data: memoryview, start: int) -> bool:
    return any(body_at(data, offset) is not None for offset in range(start, len(data)))
