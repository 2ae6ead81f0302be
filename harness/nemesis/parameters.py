"""Parameters: numbers with units, as people write them: `2s`, `50ms`, `20%`, `1mbit`, `256M`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from decimal import Decimal

import msgspec

_MS: Mapping[str, float] = {"s": 1000, "ms": 1, "": 1000}
_SHARE: Mapping[str, float] = {"%": 0.01, "": 1}
_KBIT: Mapping[str, float] = {"kbit": 1, "mbit": 1000, "gbit": 1_000_000}
_MEGABYTES: Mapping[str, float] = {"M": 1, "G": 1024}
_FACTOR: Mapping[str, float] = {"x": 1, "": 1}
_NUMBER = r"([+-]?\d+(?:\.\d+)?)([a-zA-Z%]*)"


class Parameter(msgspec.Struct, frozen=True):
    """A number of some unit within bounds. The example shows how to write it."""

    unit: Mapping[str, float]
    example: str
    least: float = 0.0
    most: float = 1e12

    @property
    def usual(self) -> float:
        """The number in the example, which is also the default where none is drawn."""
        return self.read(self.example)

    def read(self, text: str) -> float:
        """Return the number in milliseconds, kbit, megabytes or as a fraction. Raises ValueError."""
        match = re.fullmatch(_NUMBER, text)
        if match is None or match[2] not in self.unit:
            raise ValueError(f"{text} is not a number such as {self.example}")
        value = float(Decimal(match[1]) * _exactly(self.unit[match[2]]))
        if not self.least <= value <= self.most:
            limit = f", and the limit {self.write(self.most)}" if value > self.most else ""
            raise ValueError(f"{text} is out of range; a typical value is {self.example}{limit}")
        return value

    def write(self, value: float) -> str:
        """Return the text that `read` reads back."""
        suffix, factor = next((suffix, factor) for suffix, factor in self.unit.items() if factor <= 1)
        return f"{_exactly(value) / _exactly(factor):f}{suffix}"


def plain(value: float) -> str:
    """Return the number with all its digits and without an exponent, so that it can be read back exactly."""
    return f"{_exactly(value):f}"


def _exactly(value: float) -> Decimal:
    """Return the shortest decimal fraction that reads back as the number."""
    return Decimal(repr(value)).normalize()


def time_ms(example: str, least: float = 0.0, most: float = 1e12) -> Parameter:
    """Return a time, in milliseconds. Without a unit it is read as seconds."""
    return Parameter(_MS, example, least, most)


def share(example: str, most: float = 1.0) -> Parameter:
    """Return a share, as a fraction from 0 to 1."""
    return Parameter(_SHARE, example, 0.0, most)


def rate_kbit(example: str) -> Parameter:
    return Parameter(_KBIT, example, 1.0)


def size_megabytes(example: str, most: float = 1e12) -> Parameter:
    return Parameter(_MEGABYTES, example, 1.0, most)


def factor(example: str, least: float, most: float) -> Parameter:
    return Parameter(_FACTOR, example, least, most)
