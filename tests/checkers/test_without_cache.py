"""A machine on which numba can cache nothing, as where root installed it for a user without a home, or is off."""

from __future__ import annotations

import os
import subprocess
import sys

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


def test_the_search_is_interpreted_if_the_compiler_is_switched_off():
    pytest.importorskip("numba")
    program = """
import numba
from splitbrain.checkers import Operation, check
assert check([Operation(f="acquire", call_time=0, return_time=1)], "mutex", engine="search").verdict == "valid"
"""
    subprocess.run([sys.executable, "-c", program], env=os.environ | {"NUMBA_DISABLE_JIT": "1"}, check=True)
