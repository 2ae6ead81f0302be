"""Numeric fault parameters with units: `2s`, `50ms`, `20%`, `1mbit`, `256M`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from decimal import Decimal

import msgspec

_MS: Mapping[str, float] = {"h": 3_600_000, "min": 60_000, "s": 1000, "ms": 1, "": 1000}
_SHARE: Mapping[str, float] = {"%": 0.01, "": 1}
_KBIT: Mapping[str, float] = {"kbit": 1, "mbit": 1000, "gbit": 1_000_000}
_MEGABYTES: Mapping[str, float] = {"M": 1, "G": 1024}
_FACTOR: Mapping[str, float] = {"x": 1, "": 1}
_NUMBER = r"([+-]?\d+(?:\.\d+)?)([a-zA-Z%]*)"


class Parameter(msgspec.Struct, frozen=True):
    """A bounded number with a unit. `unit` maps each suffix to its factor, and `example` shows the syntax."""

    unit: Mapping[str, float]
    example: str
    minimum: float = 0.0
    maximum: float = 1e12

    @property
    def default(self) -> float:
        """The value of the example, which is the default unless the fault chooses a value at random."""
        return self.parse(self.example)

    def parse(self, text: str) -> float:
        """Return the number in milliseconds, kbit, megabytes or as a fraction. Raises ValueError."""
        match = re.fullmatch(_NUMBER, text)
        if match is None or match[2] not in self.unit:
            raise ValueError(f"{text} is not a number such as {self.example}")
        value = float(Decimal(match[1]) * _to_decimal(self.unit[match[2]]))
        if not self.minimum <= value <= self.maximum:
            limit = f", and the maximum is {self.format(self.maximum)}" if value > self.maximum else ""
            raise ValueError(f"{text} is out of range; a typical value is {self.example}{limit}")
        return value

    def format(self, value: float) -> str:
        """Format a value so that `parse` returns it exactly."""
        suffix, factor = next((suffix, factor) for suffix, factor in self.unit.items() if factor <= 1)
        return f"{_to_decimal(value) / _to_decimal(factor):f}{suffix}"


def format_number(value: float) -> str:
    """Return the number with all its digits and without an exponent, so that it can be read back exactly."""
    return f"{_to_decimal(value):f}"


def _to_decimal(value: float) -> Decimal:
    """Return the shortest decimal fraction that reads back as the number."""
    return Decimal(repr(value)).normalize()


def time_ms(example: str, minimum: float = 0.0, maximum: float = 1e12) -> Parameter:
    """Return a fault parameter for a time, in milliseconds. A value without a unit is read as seconds."""
    return Parameter(_MS, example, minimum, maximum)


def share(example: str, maximum: float = 1.0) -> Parameter:
    """Return a fault parameter for a share, as a fraction from 0 to `maximum`."""
    return Parameter(_SHARE, example, 0.0, maximum)


def rate_kbit(example: str) -> Parameter:
    """Return a fault parameter for a bandwidth, in kbit/s, of at least 1."""
    return Parameter(_KBIT, example, 1.0)


def size_megabytes(example: str, maximum: float = 1e12) -> Parameter:
    """Return a fault parameter for a size, in megabytes, of at least 1."""
    return Parameter(_MEGABYTES, example, 1.0, maximum)


def factor(example: str, minimum: float, maximum: float) -> Parameter:
    """Return a fault parameter for a multiplier between `minimum` and `maximum`."""
    return Parameter(_FACTOR, example, minimum, maximum)
