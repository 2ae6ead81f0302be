"""Values as integers, so that millions of them fit into an array.

Small whole numbers and pairs of simple values are encoded directly, since every operation may have a new one.
Everything else is stored once, in a table.
"""

from array import array
from collections.abc import Iterable, Sequence
from types import NoneType

from msgspec import UNSET

from splitbrain.checkers.history.file_limits import DEFAULT, FileLimits, make_room, too_deep
from splitbrain.checkers.history.values import PLAIN, NotAValueError, exact_key, freeze

Code = int
KIND_BITS, KIND = 2, 3
KEPT, WHOLE, PAIR = 0, 1, 2  # what the lowest bits of a code say: in the table, a whole number, in the array of pairs
NOTHING: Code = 0  # the code of None
UNSET_CODE: Code = 1 << KIND_BITS  # the code of UNSET
MOST = 1 << 61
SIMPLE = frozenset({int, str, NoneType})
WHOLE_OR_NONE = frozenset({int, NoneType})
BYTES_KEPT = 160  # about what a value in the table takes, with its place in the dictionary


class ValueTable:
    """The values of one history. Equal simple values have equal codes; a pair gets a new code each time."""

    def __init__(self, limits: FileLimits = DEFAULT) -> None:
        self.limits = limits
        self.pairs = array("q")
        self.kept: list[object] = [None, UNSET]
        self._numbers: dict[object, int] = {None: 0, UNSET: 1}

    def codes(self, values: Sequence[object]) -> "array[Code]":
        """Return the codes of the values. Raises NotAValueError."""
        if WHOLE_OR_NONE.issuperset(map(type, values)):
            codes = [NOTHING if value is None else value << KIND_BITS | WHOLE for value in values]  # type: ignore[operator]
            try:
                return array("q", codes)
            except OverflowError:
                pass  # a number larger than a machine word
        return array("q", [UNSET_CODE if value is UNSET else self.code(value) for value in values])

    def code(self, value: object) -> Code:
        """Return the code of a value. Raises NotAValueError."""
        kind = type(value)
        if kind is int and -MOST <= value < MOST:  # type: ignore[operator]
            return value << KIND_BITS | WHOLE  # type: ignore[operator]
        if kind is list or kind is tuple:
            if len(value) == 2 and type(value[0]) in SIMPLE and type(value[1]) in SIMPLE:  # type: ignore[arg-type, index]
                number = len(self.pairs) // 2
                self.pairs.append(self.code(value[0]))  # type: ignore[index]
                self.pairs.append(self.code(value[1]))  # type: ignore[index]
                return number << KIND_BITS | PAIR
        elif kind in PLAIN:
            return self._number(value, value)
        frozen = self.comparable(value)
        return self._number(exact_key(frozen), frozen)

    def comparable(self, value: object) -> object:
        """Return the value in comparable form. Raises NotAValueError, also if it is nested too deeply."""
        levels = depth(value, self.limits.nesting)
        if levels > self.limits.nesting:
            raise NotAValueError(f"has {too_deep(self.limits)}")
        make_room(self.limits, levels)
        return freeze(value)

    def has(self, value: object) -> bool:
        """Return whether a value that is neither a whole number nor a list was added."""
        return exact_key(value) in self._numbers

    def _number(self, name: object, value: object) -> Code:
        number = self._numbers.setdefault(name, len(self.kept))
        if number == len(self.kept):
            self.kept.append(value)
        return number << KIND_BITS

    def value(self, code: Code) -> object:
        """Return the value of a code, in comparable form."""
        kind, number = code & KIND, code >> KIND_BITS
        if kind == WHOLE:
            return number
        if kind == KEPT:
            return self.kept[number]
        return self.value(self.pairs[2 * number]), self.value(self.pairs[2 * number + 1])

    def values(self, codes: Iterable[Code]) -> list[object]:
        """Return the same for many codes, without a call for each."""
        kept, value = self.kept, self.value
        return [
            kept[code >> KIND_BITS]
            if code & KIND == KEPT
            else code >> KIND_BITS
            if code & KIND == WHOLE
            else value(code)
            for code in codes
        ]

    def parts(self, code: Code) -> tuple[Code, Code] | None:
        """Return the codes of the two elements of a pair of simple values, or None for any other value."""
        number = 2 * (code >> KIND_BITS)
        return (self.pairs[number], self.pairs[number + 1]) if code & KIND == PAIR else None

    @property
    def size(self) -> int:
        """Approximate size in bytes."""
        return self.pairs.itemsize * len(self.pairs) + BYTES_KEPT * len(self.kept)


def depth(value: object, most: int) -> int:
    """Return how deeply lists, sets and maps are nested, counting no further than `most` + 1. O(n)."""
    level, deep = [value], 0
    while deep <= most:
        inner: list[object] = []
        found = False
        for one in level:
            if isinstance(one, list | tuple | set | frozenset):
                found = True
                inner.extend(one)
            elif isinstance(one, dict):
                found = True
                inner.extend(one)
                inner.extend(one.values())
        if not found:
            break
        level, deep = inner, deep + 1
    return deep
