"""Checks without cached machine code: the first one, those where numba can cache nothing, and those where it is off."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from splitbrain.checkers import Budget, Operation, check
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.jit.load_backend import load_numba_backend


def double(number):
    return 2 * number


def test_loops_are_compiled_all_the_same(monkeypatch):
    numba = pytest.importorskip("numba")
    from splitbrain.checkers.jit.numba_backend import jit_with_cache

    def refuse(locator):
        raise PermissionError

    monkeypatch.setattr("numba.core.caching._CacheLocator.ensure_cache_path", refuse)
    with pytest.raises(RuntimeError, match="no locator"):
        numba.njit(cache=True)(double)
    assert jit_with_cache(double)(21) == 42


@pytest.mark.slow
def test_the_search_is_interpreted_if_the_compiler_is_switched_off():
    pytest.importorskip("numba")
    program = """
import numba
from splitbrain.checkers import Operation, check
assert check([Operation(f="acquire", call_time=0, return_time=1)], "mutex", engine="search").verdict == "valid"
"""
    subprocess.run([sys.executable, "-c", program], env=os.environ | {"NUMBA_DISABLE_JIT": "1"}, check=True)


def test_a_short_history_does_not_wait_for_the_compiler(monkeypatch):
    pytest.importorskip("numba")
    monkeypatch.setattr(
        "splitbrain.checkers.linearizability.search.kernels.numba_flat_memory.FlatMemory.is_ready", lambda: False
    )
    failed = [Operation(f="write", value=5, status="fail", call_time=n, return_time=n) for n in range(10)]
    result = check([*failed, Operation(f="read", call_time=20, return_time=21)], "cas-register")
    assert (result.verdict, result.engine) == ("valid", "walk")


@pytest.fixture
def slow_compiler(monkeypatch):
    """Return a clock on which a compilation takes an hour and all else no time. The first pass of a check compiles."""
    numba = pytest.importorskip("numba")
    from numba.core import event

    assert load_numba_backend() is not None
    uncompiled, compilations = numba.njit(double), event.RecordingListener()

    def compiling(items):
        uncompiled(21)
        return items

    monkeypatch.setattr("splitbrain.checkers.linearizability.witness_replay.interruptible", compiling)
    monkeypatch.setattr("splitbrain.checkers.transactions.kernels.read_flaws_and_dependencies.interruptible", compiling)
    with event.install_listener("numba:compile", compilations):
        yield lambda: 3600 * len(compilations.buffer)
    assert uncompiled.signatures


ONE_UPDATE = {
    "register": Operation(f="write", value=1, call_time=0, return_time=1),
    "list-append": Operation(f="txn", value=[["append", "x", 1]], call_time=0, return_time=1),
}


@pytest.mark.parametrize("model", ONE_UPDATE)
def test_compilation_does_not_count_against_the_budget(model, slow_compiler):
    assert check([ONE_UPDATE[model]], model, budget=Budget(seconds=1), clock=slow_compiler).verdict == "valid"


@pytest.mark.parametrize("model", ONE_UPDATE)
def test_compilation_counts_against_the_deadline_of_a_running_meter(model, slow_compiler):
    assert check([ONE_UPDATE[model]], model, meter=Meter(Budget(seconds=1), slow_compiler)).verdict == "unknown"
