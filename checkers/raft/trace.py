"""Read the traces of Raft nodes, merged into one sequence.

Handles lines torn by a kill, and detects damage. Not responsible for the meaning of records. docs/raft-traces.md
describes the format.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from operator import attrgetter
from os import SEEK_END
from pathlib import Path
from typing import Literal

import msgspec

_BLOCK_BYTES = 1 << 16  # what fits into a processor's cache is read a fifth faster
_LONGEST_LINE_BYTES = 1 << 20
_DAMAGE = (msgspec.MsgspecError, UnicodeDecodeError)
_ABSENT = -1

REQUIRED: Mapping[str, tuple[str, ...]] = {
    **dict.fromkeys(("boot", "become_leader", "truncate"), ("index",)),
    **dict.fromkeys(("append", "save", "commit", "apply", "reply", "refuse"), ("index", "entry_term")),
    **dict.fromkeys(("snapshot_save", "snapshot_install"), ("index", "entry_term")),
    "vote": ("candidate", "vote_term"),
    "config": ("index", "config"),
}
"""The fields that each kind of record needs. A default in their place would look like a violation."""
_RARE = frozenset({"vote", "config"})


class TraceError(Exception):
    """A trace that is missing or damaged; the message says which one, and where."""


class Record(msgspec.Struct, gc=False, kw_only=True):
    """One transition of a node. `place` is not in the file: it encodes the node and the line; see `Traces.where`."""

    # In the order of the file, which makes reading a fifth faster.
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
    """The traces of several nodes, each a file."""

    def __init__(self, files: Mapping[str, Path]) -> None:
        self.nodes = tuple(files)
        self._files = tuple(files.values())
        self._decoder = msgspec.json.Decoder(Record)

    def open(self) -> tuple[str | None, Iterator[Batch]]:
        """Return the clock that all nodes share, if there is one, and all records. Raises TraceError, also on the way.

        The records come by time if there is a clock, else node after node; those of one node are always in order.
        O(records log nodes), and a few megabytes of each file are held at a time.
        """
        streams = [self._read(number) for number in range(len(self.nodes))]
        firsts = [next(stream) for stream in streams]
        clocks = {batch[0].clock for batch in firsts}
        whole = [chain([first], stream) for first, stream in zip(firsts, streams, strict=True)]
        if len(clocks) == 1 and (clock := clocks.pop()) is not None:
            return clock, _merge(whole)
        return None, chain.from_iterable(whole)

    def ends_at(self, node: str) -> int:
        """Return the time of the node's last record. Traces are fetched one by one, from nodes that still run."""
        with self._files[self.nodes.index(node)].open("rb") as file:
            file.seek(max(0, file.seek(0, SEEK_END) - _LONGEST_LINE_BYTES))
            return self._decode_line(file.read().split(b"\n")[-2]).time_ns

    def where(self, place: int) -> tuple[str, int]:
        """Return the node and the line of a record."""
        line, number = divmod(place, len(self.nodes))
        return self.nodes[number], line

    def text(self, place: int) -> str:
        """Return the line of a record. O(file)."""
        line, number = divmod(place, len(self.nodes))
        with self._files[number].open("rb") as file:
            return next(text for at, text in enumerate(file, 1) if at == line).decode(errors="replace").rstrip()

    def _read(self, number: int) -> Iterator[Batch]:
        node, step, place, time_ns = self.nodes[number], len(self.nodes), number, 0
        timed: tuple[str, ...] = ()
        try:
            for lines in _blocks(self._files[number]):
                batch, damage = self._decode(lines)
                for record in batch:
                    record.place = place = place + step
                    if record.clock is not None:
                        timed = ("time_ns",)
                    if record.index < 0 or record.entry_term is None or record.time_ns < 0 or record.kind in _RARE:
                        _require(record, (*REQUIRED.get(record.kind, ()), *timed), node, place // step)
                    if record.time_ns < time_ns:
                        record.time_ns = time_ns  # a machine that was restarted counts anew
                    time_ns = record.time_ns
                if batch:
                    yield batch
                if damage:
                    raise damage
        except OSError as error:
            raise TraceError(f"the trace of {node} cannot be read: {error.strerror}") from error
        except _DAMAGE as error:
            raise TraceError(f"the trace of {node} is damaged after line {place // step}: {error}") from error
        if place == number:
            raise TraceError(f"the trace of {node} is empty")

    def _decode(self, lines: bytes) -> tuple[Batch, Exception | None]:
        """Return the records up to the first line that is none, and what is wrong with that."""
        batch: Batch = []
        try:
            return self._decoder.decode_lines(lines), None
        except _DAMAGE:
            try:
                for line in lines.split(b"\n")[:-1]:
                    batch.append(self._decode_line(line))
            except _DAMAGE as error:
                return batch, error
        return batch, None

    def _decode_line(self, line: bytes) -> Record:
        """Return the record of a line. A kill may tear one in mid-write; then the next life begins on the same line."""
        try:
            return self._decoder.decode(line)
        except _DAMAGE:
            begun = line.rfind(b'{"')
            if begun <= 0 or (record := self._decoder.decode(line[begun:])).kind != "boot":
                raise
            return record


def _require(record: Record, fields: Iterable[str], node: str, line: int) -> None:
    for field in fields:
        if getattr(record, field) in (None, _ABSENT):
            raise TraceError(f"the {record.kind} record in line {line} of the trace of {node} lacks `{field}`")


def _blocks(path: Path) -> Iterator[bytes]:
    """Yield the file in blocks of whole lines. A last line without its end was torn: nothing depended on it yet."""
    rest = b""
    with path.open("rb") as file:
        while block := file.read(_BLOCK_BYTES):
            end = block.rfind(b"\n") + 1
            if end:
                yield rest + block[:end]
                rest = block[end:]
            elif len(rest) >= _LONGEST_LINE_BYTES:
                raise msgspec.DecodeError(f"a line of more than {_LONGEST_LINE_BYTES} bytes")
            else:
                rest += block


def _merge(streams: Iterable[Iterator[Batch]]) -> Iterator[Batch]:
    """Yield the records of all streams by time. What one stream has at one time stays in its order."""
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
