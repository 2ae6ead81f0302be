"""A real warning that may mean damage leaves the default gate undecided, until a baseline accepts it."""

from __future__ import annotations

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.environments.sim.programs import support
from support import SUPPORT

pytestmark = [pytest.mark.slow, pytest.mark.skipif(bool(support.why_unavailable()), reason="no simulator")]


def test_a_node_that_ignores_sigterm_needs_a_baseline(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    system = ["--env", "sim", "--system", f"{SUPPORT}/toys/picky_store.py:IgnoresSigterm", "--nodes", "1"]
    faults = ["--nemesis", "shutdown:timeout=1s", "--interval", "2", "--time-limit", "6", "--rate", "30"]
    assert call(["campaign", "--name", "night", *system, *faults, "--seeds", "1..1", "--gate"]) == 2
    assert call(["gate", "night", "--fail-on-warnings", "none"]) == 0
    assert call(["gate", "night", "--write-baseline", "known.json"]) == 2
    assert call(["gate", "night", "--baseline", "known.json"]) == 0
