"""Note where the files of a run have values that may be secret, and read the values back from there.

A report may be written on another machine than its run, with other variables. The run stores only places, and no value.

A run that was killed with SIGKILL has noted no places, unless a campaign has found a violation in it later.
"""

from __future__ import annotations

import os
import re
import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.hiding import list_strings
from splitbrain.harness.safety.inventory import Inventory
from splitbrain.harness.safety.matching import Matcher, Value
from splitbrain.harness.safety.portable.derive import DECODINGS
from splitbrain.harness.safety.secrecy import Secrecy, is_secret
from splitbrain.harness.safety.untrusted import BadRecord, node_files
from splitbrain.harness.safety.variables import MAX_OCCURRENCE_BYTES, Occurrence
from splitbrain.harness.store import HISTORY, PRINTED_LINES, RESULTS, STATUS_LOG
from splitbrain.harness.stored_runs.logs import list_logs

_CHUNK_BYTES = 1 << 20
_MAX_OCCURRENCES = 2000


def find_occurrences(run: Path, values: Sequence[Value]) -> list[Occurrence]:
    """Return the first place of each spelling of each value."""
    if not values:
        return []
    in_logs = Matcher(values)
    in_records = Matcher(value for value in values if value.secrecy is not Secrecy.PERSONAL)
    matchers = dict.fromkeys(list_logs(run), in_logs) | dict.fromkeys(_list_records(run), in_records)

    seen: set[str] = set()
    occurrences = []
    for path, matcher in matchers.items():
        for chunk_offset, chunk in _read_chunks(path):
            for name, offset, length in _find_unseen(chunk, matcher, seen):
                occurrences.append(Occurrence(name, str(path.relative_to(run)), chunk_offset + offset, length))
    occurrences.sort(key=lambda occurrence: not is_secret(occurrence.name, ""))
    return occurrences[:_MAX_OCCURRENCES]


def read_occurrences(run: Path, occurrences: Sequence[Occurrence], known: Inventory) -> list[Value]:
    """Return the values at these places, except those that are known anyway."""
    paths = {str(path.relative_to(run)): path for path in [*list_logs(run), *_list_records(run)]}
    strings = {}
    if any(occurrence.checksum is not None for occurrence in occurrences):
        texts = (text.encode(errors="replace") for text in list_strings(untrusted.load(run / RESULTS, object)))
        strings = {zlib.crc32(text): text for text in texts}

    values = []
    known_texts = {value.text.strip() for value in known.values}
    for occurrence in occurrences[:_MAX_OCCURRENCES]:
        spelling = b""
        if occurrence.checksum is not None:
            spelling = strings.get(occurrence.checksum, b"")[occurrence.offset :][: occurrence.length]
        elif occurrence.log in paths:
            spelling = _read_at(paths[occurrence.log], occurrence)

        # A file may have the value only in escaped form, whereas the report or the saved data has it plain.
        text = os.fsdecode(spelling)
        forms = dict.fromkeys([text, *(decode(text) for decode in DECODINGS.values())])
        if known_texts.isdisjoint(forms) and re.fullmatch(r"\w{1,200}", occurrence.name, re.ASCII):
            values += [known.judge_stored(occurrence.name, each) for each in forms]
    return [value for value in values if value is not None]


def _list_records(run: Path) -> list[Path]:
    """Return the other files that a report quotes: they have the errors of clients and the evidence of faults."""
    return [run / HISTORY, run / STATUS_LOG, *node_files(run, PRINTED_LINES), *node_files(run, "crash-*.json")]


def _read_chunks(path: Path) -> Iterator[tuple[int, bytes]]:
    """Yield pieces of a file with their offsets. Only a huge line is split."""
    with suppress(BadRecord, OSError):  # a report cannot quote such a file either
        untrusted.require_file(path)
        with path.open("rb") as file:
            while chunk := file.read(_CHUNK_BYTES) + file.readline(_CHUNK_BYTES):
                yield file.tell() - len(chunk), chunk


def _read_at(path: Path, occurrence: Occurrence) -> bytes:
    try:
        untrusted.require_file(path)
        with path.open("rb") as file:
            file.seek(occurrence.offset)
            return file.read(occurrence.length)
    except (BadRecord, OSError):
        return b""


def _find_unseen(content: bytes, matcher: Matcher, seen: set[str]) -> Iterator[tuple[str, int, int]]:
    """Yield the name, the offset and the length of each spelling that is not in `seen`, and add it there."""
    text = os.fsdecode(content)
    for match in matcher.find_all(text):
        spelling = text[match.start : match.end]
        if spelling not in seen:
            seen.add(spelling)
            offset = len(os.fsencode(text[: match.start]))
            yield match.value.name, offset, min(len(os.fsencode(spelling)), MAX_OCCURRENCE_BYTES)
