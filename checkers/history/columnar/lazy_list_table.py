"""A value table that keeps lists as they were parsed, and freezes each on access.

Nearly every value of a log history is a new nested list. Freezing and interning them takes longer than the check.
"""

from array import array
from collections.abc import Iterable, Sequence

from splitbrain.checkers.history.columnar.codes import INTERNED, KIND_BITS
from splitbrain.checkers.history.columnar.value_table import Code, ValueTable
from splitbrain.checkers.history.file_limits import FileLimits
from splitbrain.checkers.history.hashable_values import NotAValueError
from splitbrain.checkers.history.operation import HistoryError

EXTRA_BYTES_PER_LIST = 200  # an estimate, beyond that of `ValueTable`


class UnfrozenTable(ValueTable):
    """Gives each list a new code. Other values are encoded as in `ValueTable`."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        super().__init__(limits)
        self._source = source

    def codes(self, values: Sequence[object]) -> "array[Code]":
        if set(map(type, values)) == {list}:
            first = len(self.interned)
            self.interned += values
            return array("q", range(first << KIND_BITS | INTERNED, len(self.interned) << KIND_BITS, 1 << KIND_BITS))
        codes, interned = super().codes([None if type(value) is list else value for value in values]), self.interned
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
