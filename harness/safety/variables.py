"""Find the values of environment variables in a text, to keep them out of bug reports.

A report may be written on another machine than its run, with other variables. So a failed run notes where its logs have
such values. It stores only those places, and no value.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Annotated
from urllib.parse import quote

import msgspec

from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord, Count

Variable = tuple[str, str]
"""A name and a value."""

# Short values, such as `1` or `debug`, occur by chance, and to replace them would garble a report.
_MIN_LENGTH = 8
_MIN_SECRET_LENGTH = 4
_MIN_WORD_LENGTH = 12

MAX_OCCURRENCE_BYTES = 10_000
_SECRET_NAME = r"(?i)pass|pw|secret|token|key|auth|cred|pin"
"""Found in names such as `DB_PASSWORD` and `apiKey`."""


class Occurrence(msgspec.Struct, frozen=True, omit_defaults=True):
    """The first place in a log, such as `n1/node.log`, that has a variable's value."""

    name: str
    log: str
    offset: Count
    length: Annotated[int, msgspec.Meta(ge=1, le=MAX_OCCURRENCE_BYTES)]
    checksum: Count | None = None
    """For `results.json`, whose layout is not fixed: the CRC-32 of the string to which the offset refers."""


def is_secret(name: str) -> bool:
    return re.search(_SECRET_NAME, name) is not None


def select_from_shell(variables: Mapping[str, str]) -> list[Variable]:
    """Return the variables, except those that hold an ordinary word: most have nothing to do with the system."""
    is_word = re.compile(rf"[a-z]{{1,{_MIN_WORD_LENGTH - 1}}}").fullmatch
    return [(name, value) for name, value in variables.items() if is_secret(name) or not is_word(value)]


def _list_spellings(variables: Iterable[Variable]) -> dict[str, str]:
    """Return the name for each way in which a program may print a value, or a line of it."""
    names = {}
    for name, value in variables:
        if not re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII) or value.lower() in ("true", "false"):
            continue
        min_length = _MIN_SECRET_LENGTH if is_secret(name) else _MIN_LENGTH
        for part in (value, *value.splitlines()):
            if len(part) >= min_length:
                names.update(dict.fromkeys(_spell(part), name))
    return names


def _spell(text: str) -> list[str]:
    """Return the text as it is, and as it appears inside JSON strings, URLs and Python strings."""
    return [
        text,
        json.dumps(text)[1:-1],
        quote(text, safe="", errors="replace"),
        json.dumps(text, ensure_ascii=False)[1:-1],
        repr(text)[1:-1],
    ]


def _build_pattern(value: str) -> str:
    """Return a pattern for the value. A short value must stand alone: `4711` is in `pin=4711`, but not in `47110`."""
    if len(value) >= _MIN_LENGTH:
        return re.escape(value)
    return rf"(?<![^\W_]){re.escape(value)}(?![^\W_])"


def find_occurrences(run: Path, logs: Iterable[Path], variables: Iterable[Variable]) -> Iterator[Occurrence]:
    missing = {
        spelling.encode(errors="replace")[:MAX_OCCURRENCE_BYTES]: name
        for spelling, name in _list_spellings(variables).items()
    }
    for log in logs:
        with suppress(BadRecord):
            content = untrusted.read(log)
            for value in [value for value in missing if value in content]:
                yield Occurrence(missing.pop(value), str(log.relative_to(run)), content.index(value), len(value))


def read_occurrences(run: Path, logs: Iterable[Path], occurrences: Sequence[Occurrence]) -> Iterator[Variable]:
    for log in logs:
        with log.open("rb") as file:
            for each in (each for each in occurrences if run / each.log == log and each.offset < log.stat().st_size):
                file.seek(each.offset)
                yield each.name, file.read(each.length).decode(errors="replace")


class Variables:
    """Replaces the values of these variables. `used` collects the names of those that were found."""

    def __init__(self, variables: Iterable[Variable]) -> None:
        self.used: set[str] = set()
        self._names = _list_spellings(variables)
        values = sorted(self._names, key=len, reverse=True)
        never = "(?!)"  # without any value, an empty pattern would match everywhere
        self._pattern = re.compile("|".join([*map(_build_pattern, values), never]))

    def replace(self, text: str, name_format: str, escape: Callable[[str], str] = str) -> str:
        """Return the text with each value's name in that format. `escape` is applied to what is between them."""
        parts = []
        position = 0
        for match in self._pattern.finditer(text):
            name = self._names[match[0]]
            self.used.add(name)
            if before := text[position : match.start()]:
                parts.append(escape(before))
            parts.append(name_format.format(name))
            position = match.end()
        if position < len(text) or not parts:  # an empty text is escaped too
            parts.append(escape(text[position:]))
        return "".join(parts)

    def hide(self, text: str) -> str:
        """Return a line for people with `$NAME` for each value, also for one that was cut off with `...`."""
        text = self.replace(text, "${}")
        if "..." not in text:
            return text
        for value, name in self._names.items():
            if len(value) > _MIN_LENGTH and value[:_MIN_LENGTH] in text:
                for end in range(_MIN_LENGTH, min(len(value), len(text))):
                    cut = f"{value[:end]}..."
                    if cut in text:
                        text = text.replace(cut, f"${name}...")
                        break
        return text
