r"""Find a value in a text, however a program has escaped it, and even if it was cut off.

Programs disagree on which characters to escape, so a list of whole spellings is never complete. Instead, each character
may appear in any of its forms: `a&b/c` is found in `a\u0026b%2Fc`. A regular expression finds the first or the last few
characters, and the rest is followed from there. An expression for all of them could backtrack exponentially.
"""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Iterator
from functools import cache, cached_property
from html.entities import codepoint2name
from typing import NamedTuple

from splitbrain.harness.safety import escape
from splitbrain.harness.safety.derive import ENCODINGS, ESCAPINGS

_SEED_LENGTH = 6
"""How many characters the regular expression has. Shorter remains of a value are not found."""

_SPECIAL_FORMS = {
    "'": ["&apos;", "&#039;"],
    "$": ["$$"],
    "%": ["%%"],
    "\a": ["\\a"],
    "\v": ["\\v"],
    "\x1b": ["\\e", "\\E"],
    "\t": ["  ", "   ", "    "],  # a timeline expands tabs
    "\n": ["\r\n"],
}


class Span(NamedTuple):
    """A place in a text. `part` is as much of the value as is spelled there."""

    start: int
    end: int
    part: str


@cache
def _list_forms(character: str) -> tuple[str, ...]:
    """Return the ways to write a character, escaped up to twice, with the longest first."""
    if character.isascii() and character.isalnum():
        return (character,)
    forms = {character, f"\\{character}", *_SPECIAL_FORMS.get(character, ()), *_list_numeric_forms(character)}
    forms |= {escaping(character) for escaping in ESCAPINGS.values()}
    forms |= {escaping(form) for form in forms for escaping in ESCAPINGS.values()}
    # The harness may add a third level, when it quotes a line or stores it as JSON.
    forms |= {escaping(form) for form in forms for escaping in (escape.terminal, ESCAPINGS["json-utf8"])}
    forms.add(os.fsencode(character).decode(errors="replace"))
    if character.isspace():
        forms |= {" ", ""}  # messages join lines, and collapse runs of spaces
    return tuple(sorted(forms, key=lambda form: (-len(form), form)))


def _list_numeric_forms(character: str) -> Iterator[str]:
    number = ord(character)
    for byte_format in ("%{:02x}", "%{:02X}", "\\x{:02x}", "\\x{:02X}", "\\{:03o}"):
        yield "".join(map(byte_format.format, os.fsencode(character)))
    for number_format in ("&#{};", "&#x{:x};", "&#x{:X};", "\\x{:02x}", "\\x{:02X}", "\\U{:08x}", "\\U{:08X}"):
        yield number_format.format(number)
    yield f"\\u{{{number:x}}}"

    utf16_units = character.encode("utf-16-be", "surrogatepass").hex(" ", 2).split()
    yield "".join(f"\\u{unit}" for unit in utf16_units)
    yield "".join(f"\\u{unit.upper()}" for unit in utf16_units)
    if number in codepoint2name:
        yield f"&{codepoint2name[number]};"


def list_encodings(value: str) -> list[str]:
    """Return the spellings in which letters and digits are changed too."""
    data = os.fsencode(value)
    encodings = [encode(value) for encode in ENCODINGS.values()]
    # Within a longer text, such as `user:password`, the value may begin at any of the three bytes of a base64 group.
    # The digits at its ends also depend on its neighbours.
    for shift, first_digit in enumerate((0, 2, 3)):
        shifted = bytes(shift) + data
        own_digits = slice(first_digit, len(shifted) * 8 // 6)
        encodings += [encode(shifted).decode()[own_digits] for encode in (base64.b64encode, base64.urlsafe_b64encode)]
    return list(dict.fromkeys(encodings))


class Finder:
    """A search for the beginnings of a value, or for its endings. The value must have no white space around it."""

    def __init__(self, value: str, *, from_end: bool = False) -> None:
        self.value = value
        self._from_end = from_end
        self._seed = value[-_SEED_LENGTH:] if from_end else value[:_SEED_LENGTH]
        self.anchor: str = max(re.findall("[A-Za-z0-9]*", self._seed), key=len)
        """A text without this has no match, which is much faster to test."""

    @cached_property
    def _pattern(self) -> re.Pattern[str]:
        choices = ["|".join(map(re.escape, _list_forms(character))) for character in self._seed]
        return re.compile("".join(f"(?:{choice})" for choice in choices))

    def find(self, text: str) -> Iterator[Span]:
        position = 0
        while seed := self._pattern.search(text, position):
            if self._from_end:
                yield self._follow_backwards(text, seed.end())
            else:
                yield self._follow(text, seed.start())
            position = seed.start() + 1

    def _follow(self, text: str, start: int) -> Span:
        if self.value[-1].isalnum() and text.startswith(self.value, start):
            return Span(start, start + len(self.value), self.value)
        ends = {start}
        for count, character in enumerate(self.value):
            forms = _list_forms(character)
            following = {end + len(form) for end in ends for form in forms if text.startswith(form, end)}
            if not following:
                return Span(start, max(ends), self.value[:count])
            ends = following
        return Span(start, max(ends), self.value)

    def _follow_backwards(self, text: str, end: int) -> Span:
        if self.value[0].isalnum() and text.endswith(self.value, 0, end):
            return Span(end - len(self.value), end, self.value)
        starts = {end}
        for count, character in enumerate(reversed(self.value)):
            forms = _list_forms(character)
            preceding = {start - len(form) for start in starts for form in forms if text.endswith(form, 0, start)}
            if not preceding:
                return Span(min(starts), end, self.value[-count:])
            starts = preceding
        return Span(min(starts), end, self.value)
