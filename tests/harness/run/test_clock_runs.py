"""A clock fault does not stall a correct server's timers, and is not held against one whose timers it may."""

from __future__ import annotations

import pytest

from splitbrain.harness.agent import libfaketime
from support import SUPPORT
from support.plugins.layers import require_layers
from support.processes.local_commands import run_test
from support.toys import ticking_register

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def importable_support(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(SUPPORT.parent), prepend=":")


def run(tmp_path, mode, more=""):
    options = "--nemesis clock:step=-1h --nodes 1 --interval 1 --time-limit 2 --rate 50 --recovery-timeout 2 --seed 1"
    return run_test(tmp_path, ticking_register.__file__, f"--tuning mode={mode} {options} {more}")


@pytest.mark.parametrize(
    ("mode", "verdict"), [("correct", "valid"), ("stalls", "invalid"), ("io-uring-stalls", "unknown")]
)
def test_recovery_after_a_step_back(tmp_path, mode, verdict):
    require_layers("clock")
    results = run(tmp_path, mode)
    assert results["checks"]["recovery"]["verdict"] == results["verdict"] == verdict, results["reason"]
    assert ("io_uring" in results["reason"]) == ("io-uring" in mode)


@pytest.mark.skipif(libfaketime.find_library() is None, reason="no libfaketime")
@pytest.mark.parametrize(("mode", "verdict"), [("correct", "unknown"), ("stalls", "invalid")])
def test_libfaketime_is_named_if_it_left_a_timer_pending(tmp_path, mode, verdict):
    results = run(tmp_path, mode, "--clock libfaketime")
    assert results["checks"]["recovery"]["verdict"] == verdict
    assert ("libfaketime" in results["reason"]) == (verdict == "unknown")
