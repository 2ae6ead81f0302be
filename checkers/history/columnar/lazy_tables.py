"""Value tables that keep values as they were read, and decode or freeze each on access.

A million transactions hold twenty million elements. As Python objects they need gigabytes, and take longer to create
than to check.

Nearly every value of a log history is a new nested list. Freezing and interning them takes longer than the check.
"""

import json
from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from typing import Any

from msgspec import Raw, UnsetType
from msgspec.json import decode

from splitbrain.checkers.history.columnar.codes import INTERNED, KIND, KIND_BITS
from splitbrain.checkers.history.columnar.values import Code, ValueTable
from splitbrain.checkers.history.limits import FileLimits, too_deep_message
from splitbrain.checkers.history.operation import HistoryError
from splitbrain.checkers.history.values import NotAValueError

RAW_JSON = 3  # the tag of a code whose number is the index of a JSON text

EXTRA_BYTES_PER_LIST = 200  # an estimate, beyond that of `ValueTable`


class LazyJsonTable(ValueTable):
    """A table that stores decoded or `Raw` JSON values as text. Value n is `text[starts[n] : starts[n + 1]]`."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        super().__init__(limits)
        self._source = source
        self.text = bytearray()
        self.starts = array("q", [0])

    def codes(self, values: Sequence[object]) -> "array[Code]":
        """Append the values as JSON text and return new codes. A batch with UNSET is encoded as in `ValueTable`."""
        types = set(map(type, values))
        if UnsetType in types:  # a field other than `value`
            return super().codes(values)
        texts: Sequence[Any] = (
            values if types == {Raw} else [value if type(value) is Raw else self._encode(value) for value in values]
        )
        first = len(self.starts) - 1
        self.starts.fromlist(list(accumulate(map(len, texts), initial=self.starts.pop())))
        self.text += b"".join(texts)
        return array("q", list(range(first << KIND_BITS | RAW_JSON, first + len(texts) << KIND_BITS, 1 << KIND_BITS)))

    def code(self, value: object) -> Code:
        return self.codes([value])[0] if type(value) is Raw else super().code(value)

    def _encode(self, value: object) -> bytes:
        """Validate the value and return it as JSON. Raises NotAValueError."""
        self.freeze_value(value)  # rejects NaN
        return json.dumps(value).encode()

    def text_of(self, code: Code) -> bytearray:
        """Return the JSON of a value whose code has the tag RAW_JSON."""
        number = code >> KIND_BITS
        return self.text[self.starts[number] : self.starts[number + 1]]

    def value(self, code: Code) -> object:
        """Decode a value. Raises HistoryError for problems that only decoding reveals."""
        if code & KIND != RAW_JSON:
            return super().value(code)
        text = self.text_of(code)
        try:
            return self.freeze_value(json.loads(text.decode()))
        except (ValueError, NotAValueError, RecursionError) as error:
            problem = error if isinstance(error, ValueError) else too_deep_message(self.limits)
            beginning = text[:60].decode(errors="replace")
            raise HistoryError(f"{self._source}: the value that begins with {beginning!r}: {problem}") from None

    def parsed_values(self, codes: Iterable[Code]) -> Iterator[object]:
        """Yield the values with their lists and maps unfrozen. Raises HistoryError as `value` does."""
        text = self.text
        starts = self.starts
        for code in codes:
            number = code >> KIND_BITS
            try:
                yield decode(text[starts[number] : starts[number + 1]]) if code & KIND == RAW_JSON else self.value(code)
            except (ValueError, RecursionError):
                yield self.value(code)

    @property
    def size(self) -> int:
        return super().size + len(self.text) + self.starts.itemsize * len(self.starts)


class UnfrozenTable(ValueTable):
    """A table that gives each list a new code. Other values are encoded as in `ValueTable`."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        super().__init__(limits)
        self._source = source

    def codes(self, values: Sequence[object]) -> "array[Code]":
        if set(map(type, values)) == {list}:
            first = len(self.interned)
            self.interned += values
            return array("q", range(first << KIND_BITS | INTERNED, len(self.interned) << KIND_BITS, 1 << KIND_BITS))
        codes = super().codes([None if type(value) is list else value for value in values])
        interned = self.interned
        for index, value in enumerate(values):
            if type(value) is list:
                codes[index] = len(interned) << KIND_BITS | INTERNED
                interned.append(value)
        return codes

    def value(self, code: Code) -> object:
        """Freeze a value. Raises HistoryError for problems that only freezing reveals."""
        value = super().value(code)
        try:
            return self.freeze_value(value) if type(value) is list else value
        except NotAValueError as error:
            raise HistoryError(f"{self._source}: a list has a value that {error}") from None

    def values(self, codes: Iterable[Code]) -> list[object]:
        return [*map(self.value, codes)]

    def parsed_values(self, codes: Iterable[Code]) -> list[object]:
        """Return the values with their lists unfrozen. The caller must not change them."""
        return super().values(codes)

    @property
    def size(self) -> int:
        return super().size + EXTRA_BYTES_PER_LIST * len(self.interned)
