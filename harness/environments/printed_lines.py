"""The file `output.jsonl` of a simulated program's node: the lines that it printed, each with its virtual time."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import msgspec

from splitbrain.harness.untrusted_files import Count


class PrintedLine(msgspec.Struct, frozen=True):
    """A line of a node's output. `time` is in nanoseconds on the history's clock."""

    time: Count
    text: str


def write_printed_lines(path: Path, lines: Iterable[PrintedLine]) -> None:
    path.write_bytes(msgspec.json.Encoder().encode_lines(lines))
