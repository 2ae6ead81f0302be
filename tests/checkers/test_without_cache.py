"""A machine on which numba can cache nothing, as where root installed it for a user without a home."""

from __future__ import annotations

import pytest


def double(number):
    return 2 * number


def test_loops_are_compiled_all_the_same(monkeypatch):
    numba = pytest.importorskip("numba")
    from splitbrain.checkers.loops.machine_code import _cached

    def refuse(locator):
        raise PermissionError

    monkeypatch.setattr("numba.core.caching._CacheLocator.ensure_cache_path", refuse)
    with pytest.raises(RuntimeError, match="no locator"):
        numba.njit(cache=True)(double)
    assert _cached(double)(21) == 42
