"""Find where the histories and traces of two runs first differ, and which of their versions do."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import zip_longest
from pathlib import Path
from typing import BinaryIO

import msgspec

from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord, require_file
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.secrets import read_secrets

_MAX_LINE_BYTES = 1 << 20


# -- the same run ------------------------------------------------------------------------------------------------------


class Difference(msgspec.Struct, frozen=True):
    """The first line at which two files differ. `index` counts from 0, so in a history it is the event's index.

    `recorded` or `replayed` is None if that file ended earlier.
    """

    file: str
    index: int
    recorded: str | None
    replayed: str | None

    def __str__(self) -> str:
        where = f"event {self.index}" if self.file == HISTORY else f"{self.file}, line {self.index + 1}"
        recorded, replayed = (line or "(end of file)" for line in (self.recorded, self.replayed))
        return f"first difference at {where}:\n  recorded {recorded}\n  replayed {replayed}"


def first_difference(recorded: Path, replayed: Path) -> Difference | None:
    """Return the first difference between two run directories, in their histories or else in their nodes' traces.

    None if there is none. Only files that the recorded run has are compared.
    """
    names = [HISTORY, *sorted(str(file.relative_to(recorded)) for file in recorded.glob("*/trace.jsonl"))]
    for name in names:
        if _is_regular_file(recorded / name) and (difference := _compare_files(recorded / name, replayed / name, name)):
            return read_secrets(replayed).hide_in(read_secrets(recorded).hide_in(difference))
    return None


def have_same_history(recorded: Path, replayed: Path) -> bool:
    """Return whether clients did and saw the same in both runs; False without a recorded history.

    The nemesis is left out, since the evidence of its faults is measured differently from version to version.
    """
    histories = recorded / HISTORY, replayed / HISTORY
    if not all(map(_is_regular_file, histories)):
        return False
    with histories[0].open("rb") as old, histories[1].open("rb") as new:
        return all(
            old_line == new_line for old_line, new_line in zip_longest(_read_client_lines(old), _read_client_lines(new))
        )


def list_changed_versions(recorded: Mapping[str, str], replayed: Mapping[str, str]) -> list[str]:
    """Describe how the versions of Python and the libraries differ. One that only one run has used does not count."""
    changed = [name for name, version in replayed.items() if recorded.get(name, version) != version]
    return [f"{name} was {short(recorded[name], 40)} and is now {replayed[name]}" for name in changed]


def _read_client_lines(file: BinaryIO) -> Iterator[bytes]:
    """Iterate over the events of clients, without their indexes, which count those of the nemesis as well."""
    return (line.partition(b",")[2] for line in _read_lines(file) if b'"process":"nemesis"' not in line)


def _compare_files(recorded: Path, replayed: Path, name: str) -> Difference | None:
    """Return the first line in which the files differ, or None. A missing replayed file differs at line 0."""
    if not _is_regular_file(replayed):
        return Difference(name, 0, None, None)
    with recorded.open("rb") as old, replayed.open("rb") as new:
        for index, (old_line, new_line) in enumerate(zip_longest(_read_lines(old), _read_lines(new))):
            if old_line != new_line:
                return Difference(name, index, _format_line(old_line), _format_line(new_line))
    return None


def _is_regular_file(path: Path) -> bool:
    try:
        require_file(path)
    except BadRecord:
        return False
    return True


def _read_lines(file: BinaryIO) -> Iterator[bytes]:
    """Iterate over the lines of a file, splitting any line that is longer than `_MAX_LINE_BYTES`."""
    return iter(lambda: file.readline(_MAX_LINE_BYTES), b"")


def _format_line(line: bytes | None) -> str | None:
    """Decode and shorten a line for display. None, the end of a file, stays None."""
    return None if line is None else short(line.decode(errors="replace").rstrip("\n"), 2000)
