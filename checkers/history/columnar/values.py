"""Encode values as integers, so that millions of them fit into an array.

Small integers and pairs of simple values are encoded directly, since every operation may have a new value. All other
values are interned in a table.
"""

from array import array
from collections.abc import Iterable, Sequence
from types import NoneType

from msgspec import UNSET

from splitbrain.checkers.history.columnar.codes import INTEGER, INTERNED, KIND, KIND_BITS, MAX_INLINE_INTEGER, PAIR
from splitbrain.checkers.history.columnar.kernels import encode_values
from splitbrain.checkers.history.limits import (
    DEFAULT_LIMITS,
    MAX_SAFE_DEPTH,
    FileLimits,
    raise_recursion_limit,
    too_deep_message,
)
from splitbrain.checkers.history.values import PLAIN_OR_WORD, NotAValueError, exact_key, freeze, freeze_plain_lists
from splitbrain.checkers.kernels.c_types import make_array

Code = int
SIMPLE = frozenset({int, str, NoneType})
BYTES_PER_INTERNED_VALUE = 160  # an estimate, including the dictionary entry


class ValueTable:
    """The values of one history. Equal simple values have equal codes; a pair gets a new code each time."""

    def __init__(self, limits: FileLimits = DEFAULT_LIMITS) -> None:
        self.limits = limits
        self._safe_depth = min(limits.nesting, MAX_SAFE_DEPTH)
        self.pairs = array("q")
        self.interned: list[object] = [None, UNSET]
        self._numbers: dict[object, int] = {None: 0, UNSET: 1}

    def codes(self, values: Sequence[object]) -> "array[Code]":
        """Return the codes of the values. Raises NotAValueError."""
        codes = make_array(len(values))
        encode_values(values, self._numbers, self.interned, self.code, codes)
        return codes

    def code(self, value: object) -> Code:
        """Return the code of a value, adding it to the table if necessary. Raises NotAValueError."""
        cls = type(value)
        if cls is int and -MAX_INLINE_INTEGER <= value < MAX_INLINE_INTEGER:  # type: ignore[operator]
            return value << KIND_BITS | INTEGER  # type: ignore[operator]
        if cls is list or cls is tuple:
            if len(value) == 2 and type(value[0]) in SIMPLE and type(value[1]) in SIMPLE:  # type: ignore[arg-type, index]
                number = len(self.pairs) // 2
                self.pairs.append(self.code(value[0]))  # type: ignore[index]
                self.pairs.append(self.code(value[1]))  # type: ignore[index]
                return number << KIND_BITS | PAIR
            if type(value) is list and (plain := freeze_plain_lists(value, self._safe_depth)) is not None:
                return self._intern(plain, plain)
        elif cls in PLAIN_OR_WORD:
            return self._intern(value, value)
        frozen = self.freeze_value(value)
        return self._intern(exact_key(frozen), frozen)

    def freeze_value(self, value: object) -> object:
        """Return the frozen value. Raises NotAValueError if it cannot be frozen or is nested too deeply.

        Increases Python's recursion limit if the value needs it.
        """
        levels = nesting_depth(value, self.limits.nesting)
        if levels > self.limits.nesting:
            raise NotAValueError(f"has {too_deep_message(self.limits)}")
        raise_recursion_limit(self.limits, levels)
        return freeze(value)

    def has(self, value: object) -> bool:
        """Return whether the value, which must be neither an integer nor a list, is in the table."""
        return exact_key(value) in self._numbers

    def _intern(self, key: object, value: object) -> Code:
        """Return the code of the value stored under `key`, first adding `value` if the key is new."""
        number = self._numbers.setdefault(key, len(self.interned))
        if number == len(self.interned):
            self.interned.append(value)
        return number << KIND_BITS

    def value(self, code: Code) -> object:
        """Return the frozen value of a code."""
        kind = code & KIND
        number = code >> KIND_BITS
        if kind == INTEGER:
            return number
        if kind == INTERNED:
            return self.interned[number]
        return self.value(self.pairs[2 * number]), self.value(self.pairs[2 * number + 1])

    def values(self, codes: Iterable[Code]) -> list[object]:
        """Like `value` for many codes, but without a function call per code."""
        interned = self.interned
        values: list[object] = []
        for code in codes:
            kind = code & KIND
            if kind == INTERNED:
                values.append(interned[code >> KIND_BITS])
            elif kind == INTEGER:
                values.append(code >> KIND_BITS)
            else:
                values.append(self.value(code))
        return values

    def identify(self, codes: Sequence[Code]) -> Sequence[object]:
        """Return the codes, with each pair's replaced by those of its elements, so that equal pairs compare equal."""
        if not self.pairs:
            return codes
        pairs = self.pairs
        return [
            code if code & KIND != PAIR else (pairs[2 * (code >> KIND_BITS)], pairs[2 * (code >> KIND_BITS) + 1])
            for code in codes
        ]

    def parts(self, code: Code) -> tuple[Code, Code] | None:
        """Return the codes of the two elements of a pair of simple values, or None for any other value."""
        number = 2 * (code >> KIND_BITS)
        return (self.pairs[number], self.pairs[number + 1]) if code & KIND == PAIR else None

    @property
    def size(self) -> int:
        """Approximate size in bytes."""
        return self.pairs.itemsize * len(self.pairs) + BYTES_PER_INTERNED_VALUE * len(self.interned)


def nesting_depth(value: object, limit: int) -> int:
    """Return how deeply lists, sets and maps are nested, counting no further than `limit` + 1. O(n)."""
    level = [value]
    depth = 0
    while depth <= limit:
        inner: list[object] = []
        has_container = False
        for item in level:
            if isinstance(item, list | tuple | set | frozenset):
                has_container = True
                inner.extend(item)
            elif isinstance(item, dict):
                has_container = True
                inner.extend(item)
                inner.extend(item.values())
        if not has_container:
            break
        level = inner
        depth += 1
    return depth
