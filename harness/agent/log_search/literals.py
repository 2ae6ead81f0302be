"""Find the lines of a text that match a regular expression, without applying the expression to each line.

Python needs up to a microsecond to apply an expression to a line, but the C library finds a fixed text in a gigabyte
within a fraction of a second. So we derive texts that each match must contain, and examine only the lines that have
them:

    (?i)assertion .* failed     "assertion " and " failed", in either case
    (panic|fatal): \\d+          "panic" or "fatal", and ": "
    \\d+                         nothing, so every line is examined

Only the constructs that `_list_needs` names contribute. Any other construct is taken to match anything.
"""

from __future__ import annotations

import ctypes
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, cached_property
from importlib import import_module
from itertools import compress, count, groupby
from typing import Any, NamedTuple

_parser: Any = import_module("re._parser")  # no public module parses regular expressions

_LOOKALIKES = "\u0130\u0131\u017f\u212a"
"""The only other characters that match an ASCII letter if case is ignored, as the documentation of `re` says."""
_REPLACEMENT = "\ufffd"
"""This character stands for any bytes that are not UTF-8."""


class Literal(NamedTuple):
    """Bytes that a line must contain. If `ignores_case`, they are in lower case."""

    data: bytes
    ignores_case: bool


Need = frozenset[Literal]
"""Literals of which each match contains at least one."""


class Lines:
    """Whole lines of a log, each of which ends with a newline."""

    def __init__(self, data: bytes) -> None:
        self.data = data

    @cached_property
    def lower(self) -> bytes:
        """The data with ASCII letters in lower case, at the same offsets."""
        return self.data.lower()

    @cached_property
    def has_lookalikes(self) -> bool:
        return not self.data.isascii() and any(_contains(self.data, each.encode()) for each in _LOOKALIKES)

    @cached_property
    def texts(self) -> list[str]:
        """Each line as `decode_line` returns it."""
        texts = self.data.decode(errors="replace").split("\n")[:-1]
        return [text.rstrip("\r") for text in texts] if b"\r" in self.data else texts

    @cached_property
    def starts(self) -> list[int]:
        """The offset of each line."""
        return [0, *(newline.end() for newline in re.finditer(b"\n", self.data))]

    def has(self, literal: Literal) -> bool:
        return _contains(self._select(literal), literal.data)

    def find(self, literal: Literal) -> Iterator[int]:
        """Yield the offset of each line that contains the literal."""
        data = self._select(literal)
        end = 0
        while (found := data.find(literal.data, end)) >= 0:
            yield data.rfind(b"\n", 0, found) + 1
            end = data.index(b"\n", found) + 1

    def _select(self, literal: Literal) -> bytes:
        return self.lower if literal.ignores_case else self.data


class LinePattern:
    """A regular expression that is applied to each line on its own."""

    def __init__(self, pattern: str) -> None:
        self.expression = re.compile(pattern)
        needs = _list_needs(_parser.parse(pattern), self.expression.flags)
        self._needs = sorted(needs, key=_measure_shortest, reverse=True)  # long texts are rare, and found fast
        self._ignores_case = any(literal.ignores_case for need in needs for literal in need)

    def search(self, lines: Lines) -> Iterator[tuple[int, re.Match[str]]]:
        """Yield the offset and the first match of each line that matches, in order."""
        for start in self._find_candidates(lines):
            line = lines.data[start : lines.data.index(b"\n", start)]
            if match := self.expression.search(decode_line(line)):
                yield start, match

    def _find_candidates(self, lines: Lines) -> Iterable[int]:
        """Return the offsets of some lines, among which are all lines that match."""
        if not self._needs or (self._ignores_case and lines.has_lookalikes):
            indexes = compress(count(), map(self.expression.search, lines.texts))
            return (lines.starts[index] for index in indexes)
        if not all(any(map(lines.has, need)) for need in self._needs):
            return ()
        return sorted({start for literal in self._needs[0] for start in lines.find(literal)})


def decode_line(line: bytes) -> str:
    """Return the text to which patterns are applied."""
    return line.decode(errors="replace").rstrip("\r\n")


def _list_needs(items: Sequence[tuple[Any, Any]], flags: int) -> list[Need]:
    """Return what each match of a parsed expression contains."""
    ignores_case = bool(flags & re.IGNORECASE)
    needs = []
    for is_literal, run in groupby(items, key=lambda item: _is_literal(item, ignores_case)):
        if is_literal:
            data = "".join(chr(code) for _, code in run).encode()
            needs.append(frozenset({Literal(data.lower() if ignores_case else data, ignores_case)}))
        else:
            needs += (need for kind, arguments in run for need in _list_inner_needs(kind, arguments, flags))
    return needs


def _is_literal(item: tuple[Any, Any], ignores_case: bool) -> bool:
    """Return whether the item matches only one sequence of bytes, apart from the case of ASCII letters."""
    kind, argument = item
    if kind is not _parser.LITERAL:
        return False
    character = chr(argument)
    if character.isascii():
        return character != "\n"  # which no line contains
    return not ignores_case and character.isprintable() and character != _REPLACEMENT


def _list_inner_needs(kind: object, arguments: Any, flags: int) -> list[Need]:  # noqa: ANN401 - it has no types
    if kind is _parser.SUBPATTERN:
        _group, added_flags, removed_flags, items = arguments
        return _list_needs(items, (flags | added_flags) & ~removed_flags)
    if kind in (_parser.MAX_REPEAT, _parser.MIN_REPEAT, _parser.POSSESSIVE_REPEAT):
        minimum, _maximum, items = arguments
        return _list_needs(items, flags) if minimum else []
    if kind is _parser.BRANCH:
        branches = [_list_needs(items, flags) for items in arguments[1]]
        if all(branches):
            best = [max(needs, key=_measure_shortest) for needs in branches]
            return [frozenset().union(*best)]
    return []


def _measure_shortest(need: Need) -> int:
    return min(len(literal.data) for literal in need)


def _contains(data: bytes, part: bytes) -> bool:
    """Return `part in data`, which memmem(3) decides about three times as fast."""
    return _load_memmem()(data, len(data), part, len(part)) is not None


@cache
def _load_memmem() -> Callable[[bytes, int, bytes, int], int | None]:
    memmem = ctypes.CDLL(None).memmem
    memmem.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_char_p, ctypes.c_size_t]
    memmem.restype = ctypes.c_void_p
    return memmem
