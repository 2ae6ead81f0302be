"""Store the transactions of a long list-append history in EDN as JSON text, in the same columns as those of JSON lines.

A keyword becomes a string that begins with a colon. Values that this would make ambiguous are stored as objects.
"""

import json
from array import array
from collections.abc import Sequence

from msgspec import Raw

from splitbrain.checkers.formats.edn.kernels.json import TRANSACTION_DEPTH
from splitbrain.checkers.history.columnar.codes import KIND, NONE_CODE
from splitbrain.checkers.history.columnar.lazy_tables import RAW_JSON, LazyJsonTable
from splitbrain.checkers.history.columnar.values import Code
from splitbrain.checkers.history.limits import FileLimits
from splitbrain.checkers.history.values import Word

NO_JSON_FORM = b"{}"  # stands for a value that is stored as an object; it makes `json_scan` give up


class LazyEdnTable(LazyJsonTable):
    """Stores parsed EDN values and the JSON that `kernels.json` writes."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        super().__init__(source, limits)
        self._object_codes: dict[Code, Code] = {}  # from the code of a NO_JSON_FORM to the code of its value
        super().codes([None])  # `json_scan` treats NONE_CODE as the number of a text

    def codes(self, values: Sequence[object]) -> "array[Code]":
        """Like `LazyJsonTable.codes`, but nil keeps NONE_CODE, by which a recording recognizes a missing argument."""
        codes = super().codes(values)
        for index in [index for index, value in enumerate(values) if type(value) is not Raw]:
            if values[index] is None:
                codes[index] = NONE_CODE
            elif codes[index] & KIND == RAW_JSON and self.text_of(codes[index]) == NO_JSON_FORM:
                self._object_codes[codes[index]] = self.code(values[index])
        return codes

    def _encode(self, value: object) -> bytes:
        has_json_form = _has_json_form(value, min(TRANSACTION_DEPTH, self.limits.nesting))
        return json.dumps(value, default=str).encode() if has_json_form else NO_JSON_FORM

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
