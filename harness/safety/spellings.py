r"""Find values in a text, however a program has escaped them, and even if they were cut off.

Programs disagree on which characters to escape, so a list of whole spellings is never complete. Instead, each character
may appear in any of its forms: `a&b/c` is found in `a\u0026b%2Fc`. A regular expression finds the first or the last few
characters, and the rest is followed from there. An expression for all of them could backtrack exponentially.
"""

from __future__ import annotations

import base64
import os
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import cache, lru_cache
from html.entities import codepoint2name
from typing import NamedTuple

from splitbrain.harness.safety import escape
from splitbrain.harness.safety.portable.derive import ENCODINGS, ESCAPINGS

_SEED_LENGTH = 6
"""How many characters of a value, its *seed*, the regular expression has. Shorter remains are not found."""
MAX_FORM_LENGTH = 32
"""How long a character can become if it is escaped twice."""
_BLOCK_LENGTH = 4096
_MANY_ANCHORS = 500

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
    """A place in a text. `part` is as much of the `value` as is spelled there."""

    start: int
    end: int
    part: str
    value: str


@cache
def _list_forms(character: str) -> tuple[str, ...]:
    """Return the ways to write a character, escaped up to twice, with the longest first."""
    if _is_plain(character):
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


class _Branch:
    """The values of a `Finder` that begin with the same `depth` characters: a node of a trie.

    A branch is divided only when a text leads into it, because most values never occur.
    """

    def __init__(self, depth: int, first: str) -> None:
        self.depth = depth
        self.first = first
        self.size = 0
        self.complete: str | None = None
        """The value that ends here."""
        self._unsorted: list[str] = []
        self._by_letter: dict[str, _Branch] = {}
        self._by_symbol: dict[str, _Branch] = {}

    def add(self, value: str) -> None:
        self.size += 1
        if len(value) == self.depth:
            self.complete = value
        else:
            self._unsorted.append(value)

    def list_children(self, next_characters: Iterable[str]) -> list[tuple[str, _Branch]]:
        """Return the children with which a text may continue. Only a symbol has other forms than itself."""
        for value in self._unsorted:
            character = value[self.depth]
            children = self._by_letter if _is_plain(character) else self._by_symbol
            children.setdefault(character, _Branch(self.depth + 1, value)).add(value)
        self._unsorted.clear()
        letters = [(each, self._by_letter[each]) for each in next_characters if each in self._by_letter]
        return [*letters, *self._by_symbol.items()]


class Finder:
    """A search for the beginnings of values, or for their endings. Its time does not grow with the number of values."""

    def __init__(self, *, from_end: bool = False) -> None:
        # The endings are the beginnings of the reversed values in the reversed text.
        self._step = -1 if from_end else 1
        self._root = _Branch(0, "")
        self._seeds: dict[str, set[str]] = defaultdict(set)
        """The seeds by their *anchor*, the longest run of letters and digits, which is much faster to look for."""

    def add(self, value: str) -> None:
        """Add a value, which must have no white space around it."""
        value = value[:: self._step]
        seed = value[:_SEED_LENGTH]
        self._seeds[max(re.findall("[A-Za-z0-9]*", seed), key=len)].add(seed)
        self._root.add(value)

    def find(self, text: str, words: str) -> Iterator[Span]:
        """Yield the complete values, and the longest parts. `words` has each run of letters and digits of the text."""
        anchors = _select_anchors(self._seeds, words[:: self._step])
        if not anchors:
            return
        text = text[:: self._step]
        for start in self._find_seeds(text, anchors):
            for end, length, value in self._follow(text, start):
                part = value[:length][:: self._step]
                bounds = (start, end) if self._step == 1 else (len(text) - end, len(text) - start)
                yield Span(*bounds, part, value[:: self._step])

    def _find_seeds(self, text: str, anchors: Collection[str]) -> set[int]:
        """Return where seeds begin. A seed is searched only in the blocks of the text that have its anchor."""
        starts = set()
        for offset in range(0, len(text), _BLOCK_LENGTH):
            block = text[offset : offset + _BLOCK_LENGTH + _SEED_LENGTH * MAX_FORM_LENGTH]
            for anchor in _select_anchors(anchors, block):
                for seed in self._seeds[anchor]:
                    pattern = _compile_seed(seed, self._step)
                    position = 0
                    while match := pattern.search(block, position):
                        starts.add(offset + match.start())
                        position = match.start() + 1
        return starts

    def _follow(self, text: str, start: int) -> Iterator[tuple[int, int, str]]:
        """Yield the end in the text, the number of characters that it spells, and the value."""
        pending = [(self._root, {start})]
        while pending:
            branch, ends = pending.pop()
            value = branch.first
            if branch.size == 1 and value[-1:].isalnum() and text.startswith(value, start):
                yield start + len(value), len(value), value
                continue
            following = []
            for character, child in branch.list_children({text[end : end + 1] for end in ends}):
                forms = _list_directed_forms(character, self._step)
                if child_ends := {end + len(form) for end in ends for form in forms if text.startswith(form, end)}:
                    following.append((child, child_ends))
            pending += following
            if branch.complete is not None:
                yield max(ends), branch.depth, branch.complete
            elif not following and branch.depth >= _SEED_LENGTH:
                yield max(ends), branch.depth, value


def _select_anchors(anchors: Collection[str], text: str) -> set[str]:
    """Return the anchors that are in the text. If there are many, it is faster to look up each piece of the text."""
    if len(anchors) < _MANY_ANCHORS:
        return {anchor for anchor in anchors if anchor in text}
    pieces = (text[start : start + length] for start in range(len(text)) for length in range(_SEED_LENGTH + 1))
    return {piece for piece in pieces if piece in anchors}


@cache
def _list_directed_forms(character: str, step: int) -> tuple[str, ...]:
    return tuple(form[::step] for form in _list_forms(character))


@lru_cache(maxsize=100_000)
def _compile_seed(seed: str, step: int) -> re.Pattern[str]:
    choices = ["|".join(map(re.escape, _list_directed_forms(character, step))) for character in seed]
    return re.compile("".join(f"(?:{choice})" for choice in choices))


def _is_plain(character: str) -> bool:
    return character.isascii() and character.isalnum()
