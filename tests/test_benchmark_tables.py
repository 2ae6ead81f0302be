"""The benchmarks of power loss and clock skew count what happened, and keep the runs that need an explanation."""

from __future__ import annotations

from importlib import import_module

import pytest

from support import ROOT


@pytest.fixture(autouse=True)
def importable_benchmarks(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "benchmarks")


def test_power_cuts_are_counted_per_node():
    runs, power_loss = import_module("repeated_runs"), import_module("power_loss")
    nothing = {"bytes": 0, "files": {}, "names": []}
    cut = {"lost": {"n1": nothing, "n2": {**nothing, "names": ["create a"]}}}
    ended = [runs.Run("valid", "", [cut, cut, {"held": {"n1": 1}}]), runs.Run("valid", "", []), runs.Run("error", "")]
    assert runs.tabulate(ended, power_loss.COUNTERS) == [3, "2 valid, 1 error", 4, 2]


@pytest.mark.slow
@pytest.mark.parametrize(("expected", "is_kept"), [("valid", False), ("invalid", True)])
def test_a_run_is_kept_only_if_its_verdict_is_unexpected(tmp_path, expected, is_kept):
    runs = import_module("repeated_runs")
    row = runs.Row("quiet", "--env sim --time-limit 1", ("none",), expected)
    assert runs.run_once(row, 1, tmp_path).verdict == "valid"
    assert any(tmp_path.rglob("results.json")) == is_kept
