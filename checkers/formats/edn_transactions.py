"""Store the transactions of a long list-append history in EDN as JSON text, in the same columns as those of JSON lines.

A keyword becomes a string that begins with a colon. Values that this would make ambiguous are stored as objects.
"""

import json
import re
from array import array
from collections.abc import Sequence
from itertools import compress
from typing import Any

from msgspec import UNSET, Raw

from splitbrain.checkers.formats.edn_atoms import Word
from splitbrain.checkers.formats.edn_values import INTEGER, parse_values
from splitbrain.checkers.history.columnar.lazy_json import RAW_JSON, LazyJsonTable
from splitbrain.checkers.history.columnar.value_table import KIND, NONE_CODE, Code, ValueTable
from splitbrain.checkers.history.file_limits import FileLimits

KEYWORD = r":[A-Za-z0-9_-]++"
ELEMENT = rf'(?:{INTEGER}|{KEYWORD}|"[A-Za-z0-9_-]*+")'
ELEMENTS = rf"(?:{ELEMENT}(?: {ELEMENT})*)?"
STEP = rf"\[:(?:r|append) {ELEMENT} (?:nil|{ELEMENT}|\[{ELEMENTS}\]|\({ELEMENTS}\))\]"
TRANSACTION = rf"\[{STEP}(?: {STEP})*\]"
NOT_JSON = Raw(b"{}")  # stands for a value that is stored as an object; it makes `json_scan` give up


def parse_values_lazily(texts: Sequence[str]) -> list[Any]:
    """Like `parse_values`, but return the transactions that are written as Clojure prints them as `Raw` JSON."""
    is_regular = [*map(bool, map(re.compile(TRANSACTION).fullmatch, texts))]
    edn = "\n".join(compress(texts, is_regular))
    edn = edn.replace(" nil", " null").replace(" ", ",").replace("(", "[").replace(")", "]")
    transactions = map(Raw, '"'.join(re.split(f"({KEYWORD})", edn)).encode().split(b"\n"))
    others = iter(parse_values([text for text, regular in zip(texts, is_regular, strict=True) if not regular]))
    return [next(transactions if regular else others) for regular in is_regular]


class LazyEdnTable(LazyJsonTable):
    """Stores parsed EDN values and the results of `parse_values_lazily`."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        super().__init__(source, limits)
        self._object_codes: dict[Code, Code] = {}  # from the code of a NOT_JSON to the code of its value
        super().codes([Raw(b"null")])  # `json_scan` takes NONE_CODE for the number of a text

    def codes(self, values: Sequence[object]) -> "array[Code]":
        if set(map(type, values)) == {Raw}:
            return super().codes(values)
        return array("q", [self._add(value) for value in values])

    def _add(self, value: object) -> Code:
        """Return the code of a value, which has a text unless it is nil or unset. Raises NotAValueError."""
        if value is None:
            return NONE_CODE
        if value is UNSET or type(value) is Raw:
            return self.code(value)
        if _has_json_form(value, depth=min(3, self.limits.nesting)):
            return self.code(Raw(json.dumps(value, default=str).encode()))
        code = self.code(NOT_JSON)
        self._object_codes[code] = ValueTable.code(self, value)
        return code

    def value(self, code: Code) -> object:
        code = self._object_codes.get(code, code)
        return _freeze_with_keywords(json.loads(self.text_of(code))) if code & KIND == RAW_JSON else super().value(code)


def _has_json_form(value: object, depth: int) -> bool:
    """Return whether `_freeze_with_keywords` restores the value from its JSON, and it is at most `depth` lists deep."""
    if isinstance(value, list):
        return depth > 0 and all(type(item) is int or _has_json_form(item, depth - 1) for item in value)
    if type(value) is Word:
        return value.text.startswith(":")
    return value is None or type(value) is int or (type(value) is str and not value.startswith(":"))


def _freeze_with_keywords(value: object) -> object:
    """Return decoded JSON with its lists as tuples, and the strings that begin with a colon as keywords."""
    if type(value) is list:
        return tuple([item if type(item) is int else _freeze_with_keywords(item) for item in value])
    return Word(value) if type(value) is str and value.startswith(":") else value
