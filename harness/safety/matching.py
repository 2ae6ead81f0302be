"""Find many values in a text at once, and tell their occurrences from coincidences."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from splitbrain.harness.safety.secrecy import MIN_LENGTH, Secrecy, looks_random
from splitbrain.harness.safety.spellings import Finder, Span, list_encodings

_MIN_ENCODED_LENGTH = 6
_MIN_FRAGMENT_LENGTH = 10
_CUT = r"(?:[\\%&][\w#\\]{0,5}|\ufffd)? ?(?:\.\.\.|…)"
"""What follows a text that was cut off, perhaps within an escape: `...` or `%2...`."""
_BOUNDARY = r"(?:\A|[^A-Za-z0-9]|\\[a-z]|(?:%|%25|\\x|\\u00)[0-9A-Fa-f]{2}|\[[\d;]*m|-[a-z])\Z"
"""What may precede a word: `=`, an escape such as `%3D`, a colour such as `[1m`, or an option such as `-p`."""
_MIN_CUT_LENGTH = 200
"""A text of this length may have been cut off without a mark."""
_CONTEXT_LENGTH = 12
_MAX_LINE_LENGTH = 10_000
_ONLY_WORDS = bytes(byte if bytes([byte]).isalnum() else ord(" ") for byte in range(256))


class Value(NamedTuple):
    """A text to keep out of reports. If it is a part of the variable `whole`, then `steps` derive it from that."""

    name: str
    text: str
    secrecy: Secrecy
    whole: Value | None = None
    steps: tuple[str, ...] = ()

    @property
    def variable(self) -> Value:
        return self.whole or self


class Match(NamedTuple):
    start: int
    end: int
    value: Value
    is_complete: bool


class _Search(NamedTuple):
    """A finder, and the values that each of its texts spells."""

    finder: Finder
    values: dict[str, list[Value]]

    def add(self, text: str, value: Value) -> None:
        if text not in self.values:
            self.finder.add(text)
        self.values.setdefault(text, []).append(value)


class Matcher:
    """A matcher of many values at once. Of values that match at the same place, the earlier value comes first."""

    def __init__(self, values: Iterable[Value] = ()) -> None:
        self._ranks: dict[Value, int] = {}
        # What is left of a secret counts sooner than what is left of another value, so each has its own search.
        self._secrets = _Search(Finder(), {})
        self._ends_of_secrets = _Search(Finder(from_end=True), {})
        self._others = _Search(Finder(), {})
        for value in values:
            self.add(value)

    def add(self, value: Value) -> None:
        if value in self._ranks:
            return
        self._ranks[value] = len(self._ranks)
        text = value.text.strip()
        search = self._others
        if value.secrecy is Secrecy.CERTAIN:
            search = self._secrets
            self._ends_of_secrets.add(text, value)
        search.add(text, value)
        if value.secrecy is not Secrecy.PERSONAL:
            for encoding in list_encodings(text):
                if len(encoding) >= _MIN_ENCODED_LENGTH and encoding != text:
                    search.add(encoding, value)

    def find_all(self, text: str) -> list[Match]:
        """Return the matches from left to right, including those of complete values within others."""
        if not self._ranks:
            return []
        matches = set()
        words = _condense(text) if len(text) > _MAX_LINE_LENGTH else text
        for finder, values in (self._secrets, self._ends_of_secrets, self._others):
            for span in finder.find(text, words):
                is_complete = span.part == span.value
                for value in values[span.value]:
                    if _stands_out(text, span) if is_complete else _is_remnant(text, span, value):
                        matches.add(Match(span.start, span.end, value, is_complete))

        kept = []
        covered_until = 0
        for match in sorted(matches, key=self._order):
            if match.is_complete or match.end > covered_until:
                kept.append(match)
                covered_until = max(covered_until, match.end)
        return kept

    def find(self, text: str) -> list[Match]:
        """Return the matches that are not within another. They may still overlap."""
        outermost: list[Match] = []
        for match in self.find_all(text):
            if not outermost or match.end > outermost[-1].end:
                outermost.append(match)
        return outermost

    def _order(self, match: Match) -> tuple[int, ...]:
        return match.start, -match.end, not match.is_complete, self._ranks[match.value]


def _condense(text: str) -> str:
    """Return each run of ASCII letters and digits once. Of a log or a data file, this leaves little to search."""
    words = text.encode("ascii", "replace").translate(_ONLY_WORDS).split()
    return b" ".join(set(words)).decode()


def _stands_out(text: str, span: Span) -> bool:
    """A short number or word must stand alone: `4711` is in `pin=4711`, but not in `47110`."""
    if len(span.part) >= MIN_LENGTH or not re.fullmatch(r"\d+|[A-Z]?[a-z]+", span.part):
        return True
    before = text[max(0, span.start - _CONTEXT_LENGTH) : span.start]
    after = text[span.end : span.end + 1]
    return re.search(_BOUNDARY, before) is not None and not re.match("[A-Za-z0-9]", after)


def _is_remnant(text: str, span: Span, value: Value) -> bool:
    """Return whether a part of the value is what a cut has left of it."""
    after = text[span.end : span.end + _CONTEXT_LENGTH]
    # The value itself may continue with a dot, which then belongs to the span.
    if span.part.endswith("."):
        after = f".{after}"
    is_marked = bool(re.match(_CUT, after)) or text.endswith("...", 0, span.start)
    is_marked |= span.end == len(text) >= _MIN_CUT_LENGTH
    if value.secrecy is not Secrecy.CERTAIN:
        return is_marked and len(span.part) >= MIN_LENGTH
    return is_marked or (len(span.part) >= _MIN_FRAGMENT_LENGTH and looks_random(span.part))
