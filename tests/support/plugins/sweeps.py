"""Sweeps over many values, of which CI tries the first few and `make test-nightly` the rest."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import pytest


def sweep(values: Iterable[object], few: int) -> list[object]:
    """Return the values for `parametrize`, all but the first few marked slow."""
    rows = [value if isinstance(value, tuple) else (value,) for value in values]
    return [pytest.param(*row, marks=[pytest.mark.slow] * (number >= few)) for number, row in enumerate(rows)]


def pairs(rows: Sequence[tuple[object, ...]], columns: Sequence[tuple[object, ...]]) -> list[object]:
    """Return each row with each column for `parametrize`, marked slow but for as many as show each of them."""
    count = max(len(rows), len(columns))
    quick = {(number % len(rows), number % len(columns)) for number in range(count)}
    return [
        pytest.param(*row, *column, marks=[pytest.mark.slow] * ((y, x) not in quick))
        for y, row in enumerate(rows)
        for x, column in enumerate(columns)
    ]
