"""Read the lines of a node's log in a stored run, without the secrets in them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from splitbrain.harness.environments.sim.programs.output import PrintedLine
from splitbrain.harness.stored_runs.secrets import read_secrets

MAX_LINE_BYTES = 1000
_BATCH_LINES = 100


def read_lines(path: Path, offset: int = 0) -> Iterator[tuple[int, str]]:
    """Yield the offset and the text of each line from there on. Long lines are cut short."""
    secrets = read_secrets(path.parent.parent)
    raw_lines = _read_raw_lines(path, offset)
    while batch := dict(islice(raw_lines, _BATCH_LINES)):
        yield from zip(batch, secrets.hide_lines(list(batch.values())), strict=True)


def _read_raw_lines(path: Path, offset: int) -> Iterator[tuple[int, str]]:
    with suppress(OSError), path.open("rb") as file:
        file.seek(offset)
        while line := file.readline(MAX_LINE_BYTES):
            rest = line
            length = len(line)
            while not rest.endswith(b"\n") and (rest := file.readline(MAX_LINE_BYTES)):
                length += len(rest)
            text = line.decode(errors="replace").rstrip("\r\n")
            if length > len(line) + 1:  # more than the newline was cut off
                text += "..."
            yield offset, text
            offset += length


def hide_in_printed_lines(path: Path, lines: Iterable[PrintedLine]) -> list[PrintedLine]:
    """Return lines of the simulated program's output at that path without their secrets."""
    secrets = read_secrets(path.parent.parent)
    return [PrintedLine(line.time, secrets.hide(line.text)) for line in lines]
