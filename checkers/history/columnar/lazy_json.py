"""Values that stay JSON text until somebody asks for one.

A million transactions hold twenty million elements. As objects they take gigabytes, and longer to make than to judge.
"""

import json
from array import array
from collections.abc import Sequence
from itertools import accumulate
from typing import Any

from msgspec import Raw, UnsetType

from splitbrain.checkers.history.columnar.value_table import KIND, KIND_BITS, Code, ValueTable
from splitbrain.checkers.history.file_limits import FileLimits, too_deep
from splitbrain.checkers.history.operation import HistoryError
from splitbrain.checkers.history.values import NotAValueError

TEXT = 3  # the kind of a code whose number is that of a text


class TextTable(ValueTable):
    """Takes values that were decoded from JSON, or are still `Raw`. Text n is `text[starts[n] : starts[n + 1]]`."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        super().__init__(limits)
        self._source = source
        self.text, self.starts = bytearray(), array("q", [0])

    def codes(self, values: Sequence[object]) -> "array[Code]":
        kinds = set(map(type, values))
        if UnsetType in kinds:  # another field than `value`
            return super().codes(values)
        texts: Sequence[Any] = (
            values if kinds == {Raw} else [value if type(value) is Raw else self._encoded(value) for value in values]
        )
        first = len(self.starts) - 1
        self.starts.fromlist(list(accumulate(map(len, texts), initial=self.starts.pop())))
        self.text += b"".join(texts)
        return array("q", list(range(first << KIND_BITS | TEXT, first + len(texts) << KIND_BITS, 1 << KIND_BITS)))

    def code(self, value: object) -> Code:
        return self.codes([value])[0] if type(value) is Raw else super().code(value)

    def _encoded(self, value: object) -> bytes:
        self.comparable(value)  # which refuses NaN
        return json.dumps(value).encode()

    def value(self, code: Code) -> object:
        """Raises HistoryError for what only shows when a text is decoded."""
        if code & KIND != TEXT:
            return super().value(code)
        number = code >> KIND_BITS
        text = self.text[self.starts[number] : self.starts[number + 1]]
        try:
            return self.comparable(json.loads(text.decode()))
        except (ValueError, NotAValueError, RecursionError) as error:
            problem = error if isinstance(error, ValueError) else too_deep(self.limits)
            beginning = text[:60].decode(errors="replace")
            raise HistoryError(f"{self._source}: the value that begins with {beginning!r}: {problem}") from None

    @property
    def size(self) -> int:
        return super().size + len(self.text) + self.starts.itemsize * len(self.starts)
