"""A reader for EDN, the notation of Jepsen's histories, that takes text line by line.

It reads forms as Clojure does. Sets have no order, lists equal vectors, and metadata is dropped.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any

from splitbrain.checkers.formats.edn_atoms import EdnError, Word, atom, character, text
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits, raise_recursion_limit, too_deep_message
from splitbrain.checkers.history.operation import HistoryError
from splitbrain.checkers.history.values import Map, freeze

DELIMITERS = r'\s,;"\[\](){}\\^'
TOKEN = (
    r'(?s)[\s,]+|;[^\n]*|(?P<open>#\{|[\[({])|(?P<close>[\])}])|(?P<text>#?"[^"\\]*+(?:\\.[^"\\]*+)*+")|(?P<begun>#?")'
    rf"|(?P<atom>(?:\#[#'])?[^{DELIMITERS}\#][^{DELIMITERS}]*)|(?P<character>\\.[^{DELIMITERS}]*)"
    rf"|(?P<prefix>\#_|\#?\^|\#:?[^\W\d_][^{DELIMITERS}\#]*)|(?P<object>\#<[^<>]*+(?:<[^<>]*+>[^<>]*+)*+>)|(?P<bad>.)"
)
TEXT_ENDS = r'(?s)[^"\\]*+(?:\\.[^"\\]*+)*+"'
CLOSES = {"[": "]", "(": ")", "{": "}", "#{": "}"}
PAIR = r"independent|MapEntry$"
DISCARD, META, WITH_META = "#_", "^", "^ and its metadata"
NAMESPACED = "#:"


class IncompleteError(EdnError):
    """The text ends inside a form."""


class Set(frozenset[object]):
    """A set that is printed in an order that does not depend on the process."""

    def __repr__(self) -> str:
        return f"#{{{' '.join(sorted(map(repr, self)))}}}"


class Pair(list[Any]):
    """A vector of two that was tagged as a pair, as by `jepsen.independent`."""


def forms(lines: Iterable[bytes], source: str, limits: FileLimits = DEFAULT_LIMITS) -> Iterator[tuple[int, Any]]:
    """Yield (first line, form) of every form in a file, also from within one vector or list around all of them.

    Maps are dicts, vectors and lists are lists. Raises HistoryError.
    """
    reader = Reader(around=True, limits=limits)
    number = 0
    for number, raw in enumerate(lines, 1):
        try:
            yield from reader.feed(raw.decode(), number)
        except UnicodeDecodeError:
            raise HistoryError(f"{source}:{number}: not UTF-8 text") from None
        except EdnError as error:
            raise HistoryError(f"{source}:{number}: malformed EDN: {error}") from None
        if reader.held > limits.line_bytes:
            raise HistoryError(f"{source}:{reader.first}: a form of more than {limits.line_bytes:,} characters")
    try:
        reader.end()
    except EdnError as error:
        raise HistoryError(f"{source}:{reader.first or number}: malformed EDN: the file {error}") from None


def read_all(text: str) -> list[Any]:
    """Return every form in the text. Raises EdnError."""
    reader = Reader()
    found = [form for _, form in reader.feed(text, 1)]
    reader.end()
    return found


class Reader:
    """Takes text in whole lines, and yields the forms that it completes.

    `around` allows one vector or list around all forms, as in a file. `first` is the line on which the current form
    began, `held` how many characters of it have been read, and `stop` where in its text the last form ended.
    """

    def __init__(self, around: bool = False, limits: FileLimits = DEFAULT_LIMITS) -> None:
        self._limits = limits
        self.first = 0
        self.held = self.stop = 0
        self._may_open = around
        self._may_be_form = False  # the vector around all forms may still turn out to be a form itself
        self._closed = False  # the vector around all forms has ended
        self._base = 1
        self._stack: list[tuple[str, list[Any]]] = [("", [])]
        self._prefixes: list[tuple[int, str]] = []  # tags, discards and such, with the depth of the form they apply to
        self._pieces: list[str] = []  # of an open string

    def feed(self, piece: str, line: int) -> Iterator[tuple[int, Any]]:
        """Yield (first line, form) of each form that ends in this text. Raises EdnError."""
        stack, start = self._stack, 0
        if self._pieces:
            end = re.match(TEXT_ENDS, piece)
            self._pieces.append(piece if end is None else end[0])
            if end is not None:
                self._add(_text("".join(self._pieces)))
                self._pieces, self.stop = [], end.end()
                start = self.stop
                yield from self._completed()
        for match in re.compile(TOKEN).finditer(piece, start) if not self._pieces else ():
            kind = match.lastgroup
            if kind is None:
                continue
            if len(stack) == self._base:
                self.first, self.held = line, 0
            if kind == "begun":
                self._pieces = [piece[match.start() :]]
                break
            if kind == "atom" and len(stack) > self._base and not self._prefixes:  # most tokens are
                stack[-1][1].append(atom(match[0]))
                continue
            self._take(kind, match[0])
            if len(stack) == self._base:
                self.stop = match.end()
                yield from self._completed()
        self.held = self.held + len(piece) if len(stack) > self._base or self._pieces else 0

    def _completed(self) -> Iterator[tuple[int, Any]]:
        found = self._stack[-1][1]
        if len(self._stack) == self._base and found:
            self._may_open = False
            yield self.first, found.pop()

    def _take(self, kind: str, token: str) -> None:
        if kind == "bad":
            raise EdnError(f"unexpected {token!r}")
        if self._closed and not self._in_discard(token):
            raise EdnError(f"{token!r} after the bracket that closes the history")
        if kind == "close":
            self._close(token)
        elif kind == "open":
            self._open(token)
        elif kind == "prefix":
            self._prefixes.append((len(self._stack), META if token.endswith(META) else token))
        elif kind == "text":
            self._add(_text(token))
        elif kind == "atom":
            self._add(atom(token))
        else:
            self._add(character(token) if kind == "character" else Word(token))

    def end(self) -> None:
        """Raise EdnError if something is still open."""
        if len(self._stack) > 1 or self._pieces:
            opened = self._stack[-1][0]
            raise IncompleteError(f"ends inside a form; close {'the string' if self._pieces else repr(opened)}")
        if self._prefixes:
            raise IncompleteError(f"ends after {self._prefixes[-1][1]}, which needs a form")

    def _in_discard(self, token: str) -> bool:
        """Return whether the token belongs to a discarded form, or begins one."""
        return token == DISCARD or len(self._stack) > 1 or any(prefix == DISCARD for _, prefix in self._prefixes)

    def _open(self, bracket: str) -> None:
        depth = len(self._stack)
        if depth > self._base + self._limits.nesting:  # not counting the map of the operation
            raise EdnError(too_deep_message(self._limits))
        raise_recursion_limit(self._limits, depth)
        self._stack.append((bracket, []))
        if self._may_open and depth == 1 and bracket in "[(" and not self._to_be_dropped():
            self._may_open, self._base, self._may_be_form = False, 2, True
            self._prefixes.clear()

    def _to_be_dropped(self) -> bool:
        return any(prefix in (DISCARD, META) for _, prefix in self._prefixes)

    def _close(self, bracket: str) -> None:
        depth = len(self._stack)
        opened, items = self._stack[-1]
        if CLOSES.get(opened) != bracket:
            raise EdnError(f"{bracket!r} closes {opened!r}" if opened else f"{bracket!r} closes nothing")
        if self._prefixes and self._prefixes[-1][0] == depth:
            raise EdnError(f"{bracket!r} after {self._prefixes[-1][1]}, which needs a form")
        self._stack.pop()
        if depth == self._base == 2:
            self._base, self._closed = 1, True
        elif opened == "{":
            self._add(_map(items))
        else:
            self._add(_set(items) if opened == "#{" else items)

    def _add(self, form: Any) -> None:  # noqa: ANN401 - whatever EDN can say
        """Add a form to the innermost collection, after applying what precedes it, nearest first."""
        depth = len(self._stack)
        while self._prefixes and self._prefixes[-1][0] == depth:
            _, prefix = self._prefixes.pop()
            if prefix == META:
                self._prefixes.append((depth, WITH_META))
                return
            if prefix == DISCARD:
                return
            if prefix != WITH_META:
                form = _tagged(prefix, form)
        if depth == 2 and self._may_be_form:
            self._may_be_form = False
            if not isinstance(form, dict | list):
                self._base = 1
        self._stack[-1][1].append(form)


def _text(quoted: str) -> object:
    """Return a string, or a regular expression, in which backslashes are literal."""
    return Word(quoted) if quoted.startswith("#") else text(quoted)


def _tagged(tag: str, form: Any) -> Any:  # noqa: ANN401 - whatever EDN can say
    """Return a tagged form. Tags of maps and vectors are dropped, but #inst "2026" is not the string "2026"."""
    if tag.startswith(NAMESPACED):
        if not isinstance(form, dict):
            raise EdnError(f"{tag} before {form!r}, where a map is expected")
        return {_named(tag.removeprefix(NAMESPACED), key): value for key, value in form.items()}
    if isinstance(form, list) and len(form) == 2 and re.search(PAIR, tag):
        return Pair(form)
    return form if isinstance(form, dict | list) else Word(f"{tag} {form!r}")


def _named(namespace: str, key: object) -> object:
    """Return the key of a map with a namespace. It applies to names without one; the namespace _ means none."""
    if type(key) is not Word or key.text[0] in "#\\":
        return key
    colon = ":" if key.text[0] == ":" else ""
    name = key.text.removeprefix(":")
    if name.startswith("_/"):
        return Word(colon + name[2:])
    return key if "/" in name else Word(f"{colon}{namespace}/{name}")


def _map(items: list[Any]) -> dict[Any, Any]:
    if len(items) % 2:
        raise EdnError("a map with a key that has no value")
    found: dict[Any, Any] = {}
    for place in range(0, len(items), 2):
        key = items[place]
        if type(key) is not Word:
            key = _hashable(key)
        if key in found:
            raise EdnError(f"a map with the key {key!r} twice")
        found[key] = items[place + 1]
    return found


def _hashable(form: object) -> object:
    """Return the form as an element of a set or a key."""
    if isinstance(form, Set | Map):
        return form
    return tuple(map(_hashable, form)) if isinstance(form, list) else freeze(form)


def _set(items: list[Any]) -> Set:
    found = Set(map(_hashable, items))
    if len(found) < len(items):
        raise EdnError("a set with an element twice")
    return found
