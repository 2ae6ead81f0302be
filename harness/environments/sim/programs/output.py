"""The file `output.jsonl` of a simulated program's node: the lines that it printed, each with its virtual time."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord, Count

MAX_LINE_LENGTH = 1000
_MAX_FILE_BYTES = 128 << 20
_MAX_LINES = 200_000


class PrintedLine(msgspec.Struct, frozen=True):
    """A line of a node's output. `time` is in nanoseconds on the history's clock."""

    time: Count
    text: str


def decode_line(line: bytes) -> str:
    """Return the text under which a line of `node.log` is recorded."""
    return line[:MAX_LINE_LENGTH].decode(errors="replace").rstrip()


def write_printed_lines(path: Path, lines: Iterable[PrintedLine]) -> None:
    path.write_bytes(msgspec.json.Encoder().encode_lines(lines))


def read_printed_lines(path: Path) -> list[PrintedLine]:
    """Return the file's lines in the order of time, without damaged ones; [] if it is absent or cannot be read."""
    try:
        records = untrusted.read(path, max_bytes=_MAX_FILE_BYTES).rsplit(b"\n", _MAX_LINES)[-_MAX_LINES:]
    except BadRecord:
        return []
    lines = []
    decoder = msgspec.json.Decoder(PrintedLine)
    for record in records:
        with suppress(BadRecord):
            line = untrusted.decode_with(path, record, decoder)
            lines.append(PrintedLine(line.time, line.text[:MAX_LINE_LENGTH]))
    return sorted(lines, key=lambda line: line.time)
