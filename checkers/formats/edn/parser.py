"""An incremental reader for EDN, the notation of Jepsen's histories.

It reads forms as Clojure does. Sets have no order, lists equal vectors, and metadata is dropped.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any

from splitbrain.checkers.formats.edn.atoms import EdnError, parse_atom, parse_character, parse_string
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits, raise_recursion_limit, too_deep_message
from splitbrain.checkers.history.operation import HistoryError
from splitbrain.checkers.history.values import Map, Word, freeze

DELIMITERS = r'\s,;"\[\](){}\\^'
# White space and comments match no group. Examples of the groups:
#   open: #{    close: ]         text: "a"        begun: the quote of a string that ends on a later line
#   atom: :ok   character: \a    prefix: #inst    object: #<Atom@1f: 3>
TOKEN = (
    r'(?s)[\s,]+|;[^\n]*|(?P<open>#\{|[\[({])|(?P<close>[\])}])|(?P<text>#?"[^"\\]*+(?:\\.[^"\\]*+)*+")|(?P<begun>#?")'
    rf"|(?P<atom>(?:\#[#'])?[^{DELIMITERS}\#][^{DELIMITERS}]*)|(?P<character>\\.[^{DELIMITERS}]*)"
    rf"|(?P<prefix>\#_|\#?\^|\#:?[^\W\d_][^{DELIMITERS}\#]*)|(?P<object>\#<[^<>]*+(?:<[^<>]*+>[^<>]*+)*+>)|(?P<bad>.)"
)
# The rest of a string that began on an earlier line, such as `a \" b"`.
STRING_END = r'(?s)[^"\\]*+(?:\\.[^"\\]*+)*+"'
CLOSING_BRACKETS = {"[": "]", "(": ")", "{": "}", "#{": "}"}
PAIR_TAG = r"independent|MapEntry$"
DISCARD = "#_"
META = "^"
WITH_META = "^ and its metadata"
NAMESPACED = "#:"


class IncompleteError(EdnError):
    """The text ends inside a form."""


class Set(frozenset[object]):
    """An EDN set. It is printed in sorted order, so that the output does not depend on the hash seed."""

    def __repr__(self) -> str:
        return f"#{{{' '.join(sorted(map(repr, self)))}}}"


class Pair(list[Any]):
    """A vector of two that was tagged as a pair, as by `jepsen.independent`."""


def read_forms(lines: Iterable[bytes], source: str, limits: FileLimits = DEFAULT_LIMITS) -> Iterator[tuple[int, Any]]:
    """Yield (first line, form) for each top-level form, or for each element if one vector or list wraps the file.

    Maps become dicts; vectors and lists become lists. Raises HistoryError.
    """
    reader = FileReader(source, limits)
    for number, raw in enumerate(lines, 1):
        yield from reader.read_line(reader.decode(raw, number), number)
    reader.end_file()


def read_all(text: str) -> list[Any]:
    """Return every form in the text. Raises EdnError."""
    reader = Reader()
    forms = [form for _, form in reader.feed(text, 1)]
    reader.end()
    return forms


class Reader:
    """A parser of EDN, which is fed whole lines, and yields each form as soon as it is complete.

    With `allow_wrapper`, one vector or list may enclose all forms, as in a history file. `form_line` is the line on
    which the current form began, `form_length` is how many of its characters have been read, and `form_end` is the
    offset in the last input at which the last form ended.
    """

    def __init__(self, allow_wrapper: bool = False, limits: FileLimits = DEFAULT_LIMITS) -> None:
        self._limits = limits
        self.form_line = 0
        self.form_length = self.form_end = 0
        self._may_open_wrapper = allow_wrapper
        self._wrapper_may_be_form = False  # the outermost vector may still turn out to be an operation
        self._is_wrapper_closed = False
        self._base_depth = 1
        self._stack: list[tuple[str, list[Any]]] = [("", [])]
        self._prefixes: list[tuple[int, str]] = []  # pending tags, discards and metadata, with their depths
        self._string_pieces: list[str] = []  # of a string that spans lines

    @property
    def is_between_forms(self) -> bool:
        """Whether a map at this point would be yielded as it is, and change nothing but `form_line`."""
        is_undecided = self._may_open_wrapper or self._wrapper_may_be_form
        is_in_form = len(self._stack) > self._base_depth or self._prefixes or self._string_pieces
        return not (is_undecided or is_in_form or self._is_wrapper_closed)

    def feed(self, piece: str, line: int, start: int = 0) -> Iterator[tuple[int, Any]]:
        """Yield (first line, form) of each form that ends in this text. Raises EdnError.

        The caller may stop after any form, and resume with the same text and a `start` between two forms.
        """
        stack = self._stack
        if self._string_pieces:
            end = re.match(STRING_END, piece)
            self._string_pieces.append(piece if end is None else end[0])
            if end is not None:
                self._add(_parse_quoted("".join(self._string_pieces)))
                self._string_pieces = []
                self.form_end = end.end()
                start = self.form_end
                yield from self._pop_completed_form()
        if not self._string_pieces:
            for match in re.compile(TOKEN).finditer(piece, start):
                kind = match.lastgroup
                if kind is None:
                    continue
                if len(stack) == self._base_depth:
                    self.form_line = line
                    self.form_length = 0
                if kind == "begun":
                    self._string_pieces = [piece[match.start() :]]
                    break
                if kind == "atom" and len(stack) > self._base_depth and not self._prefixes:  # fast path for most tokens
                    stack[-1][1].append(parse_atom(match[0]))
                    continue
                self._handle_token(kind, match[0])
                if len(stack) == self._base_depth:
                    self.form_end = match.end()
                    yield from self._pop_completed_form()
        self.form_length = self.form_length + len(piece) if len(stack) > self._base_depth or self._string_pieces else 0

    def _pop_completed_form(self) -> Iterator[tuple[int, Any]]:
        """Yield (first line, form) if a top-level form has just been completed, and remove it from the stack."""
        forms = self._stack[-1][1]
        if len(self._stack) == self._base_depth and forms:
            self._may_open_wrapper = False
            yield self.form_line, forms.pop()

    def _handle_token(self, kind: str, token: str) -> None:
        """Open or close a collection, record a prefix or add a value, by the token's kind. Raises EdnError."""
        if kind == "bad":
            raise EdnError(f"unexpected {token!r}")
        if self._is_wrapper_closed and not self._is_in_discard(token):
            raise EdnError(f"{token!r} after the bracket that closes the history")
        if kind == "close":
            self._close(token)
        elif kind == "open":
            self._open(token)
        elif kind == "prefix":
            self._prefixes.append((len(self._stack), META if token.endswith(META) else token))
        elif kind == "text":
            self._add(_parse_quoted(token))
        elif kind == "atom":
            self._add(parse_atom(token))
        else:
            self._add(parse_character(token) if kind == "character" else Word(token))

    def end(self) -> None:
        """Signal the end of the input. Raises IncompleteError if a form is still open."""
        if len(self._stack) > 1 or self._string_pieces:
            opened = self._stack[-1][0]
            raise IncompleteError(f"ends inside a form; close {'the string' if self._string_pieces else repr(opened)}")
        if self._prefixes:
            raise IncompleteError(f"ends after {self._prefixes[-1][1]}, which needs a form")

    def _is_in_discard(self, token: str) -> bool:
        """Return whether the token belongs to a discarded form, or begins one."""
        return token == DISCARD or len(self._stack) > 1 or any(prefix == DISCARD for _, prefix in self._prefixes)

    def _open(self, bracket: str) -> None:
        """Push a new collection onto the stack, noting if it may wrap the whole file. Raises EdnError if too deep."""
        depth = len(self._stack)
        if depth > self._base_depth + self._limits.nesting:  # not counting the map of the operation
            raise EdnError(too_deep_message(self._limits))
        raise_recursion_limit(self._limits, depth)
        self._stack.append((bracket, []))
        if self._may_open_wrapper and depth == 1 and bracket in "[(" and not self._is_next_form_dropped():
            self._may_open_wrapper = False
            self._base_depth = 2
            self._wrapper_may_be_form = True
            self._prefixes.clear()

    def _is_next_form_dropped(self) -> bool:
        """Return whether a discard or metadata prefix is pending, so that the next form is not a value."""
        return any(prefix in (DISCARD, META) for _, prefix in self._prefixes)

    def _close(self, bracket: str) -> None:
        """Pop the innermost collection and add it to its parent. Raises EdnError if the bracket does not match.

        The bracket that closes the wrapper adds nothing, and ends the history.
        """
        depth = len(self._stack)
        opened, items = self._stack[-1]
        if CLOSING_BRACKETS.get(opened) != bracket:
            raise EdnError(f"{bracket!r} closes {opened!r}" if opened else f"{bracket!r} closes nothing")
        if self._prefixes and self._prefixes[-1][0] == depth:
            raise EdnError(f"{bracket!r} after {self._prefixes[-1][1]}, which needs a form")
        self._stack.pop()
        if depth == self._base_depth == 2:
            self._base_depth = 1
            self._is_wrapper_closed = True
        elif opened == "{":
            self._add(build_map(items))
        else:
            self._add(build_set(items) if opened == "#{" else items)

    def _add(self, form: Any) -> None:  # noqa: ANN401 - any EDN value
        """Add a form to the innermost collection, after applying its pending prefixes, nearest first.

        A discarded form and metadata are dropped. If a supposed wrapper begins with neither a map nor a vector, it
        becomes an ordinary form.
        """
        depth = len(self._stack)
        while self._prefixes and self._prefixes[-1][0] == depth:
            _, prefix = self._prefixes.pop()
            if prefix == META:
                self._prefixes.append((depth, WITH_META))
                return
            if prefix == DISCARD:
                return
            if prefix != WITH_META:
                form = _apply_tag(prefix, form)
        if depth == 2 and self._wrapper_may_be_form:
            self._wrapper_may_be_form = False
            if not isinstance(form, dict | list):
                self._base_depth = 1
        self._stack[-1][1].append(form)


class FileReader(Reader):
    """A reader for a history file. Its methods raise HistoryError, which names the file and the line."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        super().__init__(allow_wrapper=True, limits=limits)
        self._source = source

    def decode(self, raw: bytes, number: int) -> str:
        """Return the text of a line."""
        try:
            return raw.decode()
        except UnicodeDecodeError:
            raise HistoryError(f"{self._source}:{number}: not UTF-8 text") from None

    def read_line(self, text: str, number: int, start: int = 0) -> Iterator[tuple[int, Any]]:
        """Like `feed`, but also limit the length of a form."""
        try:
            yield from self.feed(text, number, start)
        except EdnError as error:
            raise HistoryError(f"{self._source}:{number}: malformed EDN: {error}") from None
        if self.form_length > (limit := self._limits.line_bytes):
            raise HistoryError(f"{self._source}:{self.form_line}: a form of more than {limit:,} characters")

    def end_file(self) -> None:
        """Signal the end of the file, where no form may be open."""
        try:
            self.end()
        except EdnError as error:
            raise HistoryError(f"{self._source}:{self.form_line}: malformed EDN: the file {error}") from None


def _parse_quoted(quoted: str) -> object:
    """Parse a string, or a regular expression, in which backslashes are literal."""
    return Word(quoted) if quoted.startswith("#") else parse_string(quoted)


def _apply_tag(tag: str, form: Any) -> Any:  # noqa: ANN401 - any EDN value
    """Return a tagged form. Tags of maps and vectors are dropped, but #inst "2026" is not the string "2026".

    A pair's tag gives a `Pair`, and `#:ns` qualifies the keys of a map (EdnError for any other form).
    """
    if tag.startswith(NAMESPACED):
        if not isinstance(form, dict):
            raise EdnError(f"{tag} before {form!r}, where a map is expected")
        return {_qualify_key(tag.removeprefix(NAMESPACED), key): value for key, value in form.items()}
    if isinstance(form, list) and len(form) == 2 and re.search(PAIR_TAG, tag):
        return Pair(form)
    return form if isinstance(form, dict | list) else Word(f"{tag} {form!r}")


def _qualify_key(namespace: str, key: object) -> object:
    """Qualify a key of a namespaced map. Names without a namespace get the map's; the namespace _ means none."""
    if type(key) is not Word or key.text[0] in "#\\":
        return key
    colon = ":" if key.text[0] == ":" else ""
    name = key.text.removeprefix(":")
    if name.startswith("_/"):
        return Word(colon + name[2:])
    return key if "/" in name else Word(f"{colon}{namespace}/{name}")


def build_map(items: list[Any]) -> dict[Any, Any]:
    """Return a dict from alternating keys and values. Raises EdnError for a missing value or a duplicate key."""
    if len(items) % 2:
        raise EdnError("a map with a key that has no value")
    mapping: dict[Any, Any] = {}
    for index in range(0, len(items), 2):
        key = items[index]
        if type(key) is not Word and type(key) is not str:
            key = _make_hashable(key)
        if key in mapping:
            raise EdnError(f"a map with the key {key!r} twice")
        mapping[key] = items[index + 1]
    return mapping


def _make_hashable(form: object) -> object:
    """Return a hashable equivalent of the form, for use as a set element or a map key."""
    if isinstance(form, Set | Map):
        return form
    return tuple(map(_make_hashable, form)) if isinstance(form, list) else freeze(form)


def build_set(items: list[Any]) -> Set:
    """Return a set of the items, made hashable. Raises EdnError for a duplicate element."""
    elements = Set(map(_make_hashable, items))
    if len(elements) < len(items):
        raise EdnError("a set with an element twice")
    return elements
