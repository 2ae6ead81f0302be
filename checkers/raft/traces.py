"""Read the traces of Raft nodes, and merge them into one sequence of records (trace events).

This module tolerates lines torn by a kill and detects corruption, but does not interpret records. The format is
described in examples/raft_traces/README.md.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from operator import attrgetter
from os import SEEK_END
from pathlib import Path
from typing import Literal

import msgspec

_BLOCK_BYTES = 1 << 16  # a block that fits into the CPU cache is read about 20% faster
_MAX_LINE_BYTES = 1 << 20
_DECODE_ERRORS = (msgspec.MsgspecError, UnicodeDecodeError)
_ABSENT = -1

REQUIRED: Mapping[str, tuple[str, ...]] = {
    **dict.fromkeys(("boot", "become_leader", "truncate"), ("index",)),
    **dict.fromkeys(("append", "save", "commit", "apply", "reply", "refuse"), ("index", "entry_term")),
    **dict.fromkeys(("snapshot_save", "snapshot_install"), ("index", "entry_term")),
    "vote": ("candidate", "vote_term"),
    "config": ("index", "config"),
}
"""The fields that each kind of record needs. If one were missing, its default would look like a violation."""
_ALWAYS_VALIDATED = frozenset({"vote", "config"})


class TraceError(Exception):
    """A trace that is missing or damaged; the message says which trace, and where."""


class Record(msgspec.Struct, gc=False, kw_only=True):
    """A trace event: one state transition of a node.

    `place` is not read from the file. It locates the record as `line * number of traces + trace number`, and 0 means no
    record; `Traces.where` decodes it.
    """

    # The fields are in the order of the file, which makes decoding about 20% faster.
    node: str = ""
    boot: int = 0
    seq: int = 0
    term: int
    role: Literal["follower", "pre_candidate", "candidate", "leader"]
    vote: str | None = None
    commit: int
    last: int
    kind: str
    index: int = _ABSENT
    entry_term: int | None = None
    hash: int | None = None
    state_hash: int | None = None
    candidate: str | None = None
    vote_term: int = _ABSENT
    first: int = 1
    config: tuple[str, ...] | None = None
    outgoing: tuple[str, ...] | None = None
    round: int | None = None
    asked_round: int | None = None
    asked_ns: int | None = None
    answered_by: tuple[str, ...] | None = None
    reads: str | None = None
    clock: str | None = None
    time_ns: int = _ABSENT
    acked_to: str | None = None
    session_outcomes: tuple[tuple[int, int, int], ...] | None = None
    place: int = 0


Batch = list[Record]
_time = attrgetter("time_ns")


class Traces:
    """The traces of several nodes, one file per node."""

    def __init__(self, files: Mapping[str, Path]) -> None:
        self.nodes = tuple(files)
        self._files = tuple(files.values())
        self._decoder = msgspec.json.Decoder(Record)

    def open(self, has_drift: bool = False) -> tuple[str | None, Iterator[Batch]]:
        """Return the clock that all nodes share, or None, and an iterator over all records. Both raise TraceError.

        Records are merged by time if there is a shared clock, and otherwise come node by node. Each node's records are
        always in order. O(records log nodes); a few megabytes of each file are in memory at a time.
        """
        streams = [self._read(number) for number in range(len(self.nodes))]
        first_batches = [next(stream) for stream in streams]
        clocks = {batch[0].clock for batch in first_batches}
        full_streams = [chain([first], stream) for first, stream in zip(first_batches, streams, strict=True)]
        if len(clocks) == 1 and (clock := clocks.pop()) is not None and not has_drift:
            return clock, _merge(full_streams)
        return None, chain.from_iterable(full_streams)

    def ends_at(self, node: str) -> int:
        """Return the time of the node's last record. It varies, as traces are fetched in turn from running nodes."""
        try:
            with self._files[self.nodes.index(node)].open("rb") as file:
                file.seek(max(0, file.seek(0, SEEK_END) - _MAX_LINE_BYTES))
                return self._decode_line(file.read().split(b"\n")[-2]).time_ns
        except (OSError, IndexError, *_DECODE_ERRORS) as error:
            raise TraceError(f"the last line of the trace of {node} cannot be read: {error}") from error

    def where(self, place: int) -> tuple[str, int]:
        """Return the node and the line number of a record."""
        line, number = divmod(place, len(self.nodes))
        return self.nodes[number], line

    def text(self, place: int) -> str:
        """Return the text of a record's line. O(file)."""
        line, number = divmod(place, len(self.nodes))
        with self._files[number].open("rb") as file:
            return (
                next(text for line_number, text in enumerate(file, 1) if line_number == line)
                .decode(errors="replace")
                .rstrip()
            )

    def _read(self, number: int) -> Iterator[Batch]:
        """Yield node `number`'s records in batches, with places and non-decreasing times. Raises TraceError."""
        node = self.nodes[number]
        step = len(self.nodes)
        place = number
        time_ns = 0
        time_fields: tuple[str, ...] = ()
        try:
            for lines in _read_blocks(self._files[number]):
                batch, decode_error = self._decode(lines)
                for record in batch:
                    record.place = place = place + step
                    if record.clock is not None:
                        time_fields = ("time_ns",)
                    if (
                        record.index < 0
                        or record.entry_term is None
                        or record.time_ns < 0
                        or record.kind in _ALWAYS_VALIDATED
                    ):
                        _require_fields(record, (*REQUIRED.get(record.kind, ()), *time_fields), node, place // step)
                    if record.time_ns < time_ns:
                        record.time_ns = time_ns  # the clock of a rebooted machine starts again
                    time_ns = record.time_ns
                if batch:
                    yield batch
                if decode_error:
                    raise decode_error
        except OSError as error:
            raise TraceError(f"the trace of {node} cannot be read: {error.strerror}") from error
        except _DECODE_ERRORS as error:
            raise TraceError(f"the trace of {node} is damaged after line {place // step}: {error}") from error
        if place == number:
            raise TraceError(f"the trace of {node} is empty")

    def _decode(self, lines: bytes) -> tuple[Batch, Exception | None]:
        """Decode the records up to the first malformed line. Return them, and that line's error if there is one."""
        batch: Batch = []
        try:
            return self._decoder.decode_lines(lines), None
        except _DECODE_ERRORS:
            try:
                for line in lines.split(b"\n")[:-1]:
                    batch.append(self._decode_line(line))
            except _DECODE_ERRORS as error:
                return batch, error
        return batch, None

    def _decode_line(self, line: bytes) -> Record:
        """Decode one line. If a kill tore it, it continues with the boot record of the restart, which is returned."""
        try:
            return self._decoder.decode(line)
        except _DECODE_ERRORS:
            start = line.rfind(b'{"')
            if start <= 0:
                raise
            record = self._decoder.decode(line[start:])
            if record.kind != "boot":
                raise
            return record


def _require_fields(record: Record, fields: Iterable[str], node: str, line: int) -> None:
    """Raise TraceError, naming the node and the line, if the record lacks any of the fields."""
    for field in fields:
        if getattr(record, field) in (None, _ABSENT):
            raise TraceError(f"the {record.kind} record in line {line} of the trace of {node} lacks `{field}`")


def _read_blocks(path: Path) -> Iterator[bytes]:
    """Yield the file in blocks of whole lines. An unterminated last line is dropped: nothing depended on it yet.

    Raises msgspec.DecodeError for a line that is too long.
    """
    rest = b""
    with path.open("rb") as file:
        while block := file.read(_BLOCK_BYTES):
            end = block.rfind(b"\n") + 1
            if end:
                yield rest + block[:end]
                rest = block[end:]
            elif len(rest) >= _MAX_LINE_BYTES:
                raise msgspec.DecodeError(f"a line of more than {_MAX_LINE_BYTES} bytes")
            else:
                rest += block


def _merge(streams: Iterable[Iterator[Batch]]) -> Iterator[Batch]:
    """Merge the streams by time. Records of one stream with equal times keep their order."""
    heads: dict[Iterator[Batch], Batch] = {stream: [] for stream in streams}
    while heads:
        for stream in [stream for stream, head in heads.items() if not head]:
            heads[stream] = next(stream, [])
            if not heads[stream]:
                del heads[stream]
        until = min((head[-1].time_ns for head in heads.values()), default=0)
        batch: Batch = []
        for stream, head in heads.items():
            end = bisect_right(head, until, key=_time)
            batch += head[:end]
            heads[stream] = head[end:]
        batch.sort(key=_time)
        yield batch
