"""Runs and artefacts recorded by splitbrain 0.1.0, which name no system, can still be read and replayed."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.stored_runs.artefact import read_artefact

RECORDED = Path(__file__).with_name("old_runs.tar.gz")
"""An invalid run in the simulator and one on real nodes, both of a Raft whose leader answers reads alone."""


@pytest.fixture
def runs(tmp_path) -> Path:
    old = tmp_path / "store" / "old"
    old.mkdir(parents=True)
    subprocess.run(["tar", "-xf", RECORDED, "-C", old], check=True)
    return old


@pytest.mark.parametrize("name", ["simulated", "local"])
def test_an_old_run_is_shown_checked_and_exported(runs, name, capsys):
    assert "system" not in json.loads((runs / name / "test.json").read_text())
    assert read_artefact(runs / name / "artefact.json").definition.system == "raft"
    assert call(["show", str(runs / name)]) == 0
    assert "\n  > " in capsys.readouterr().out
    assert call(["check", str(runs / name / "history.jsonl"), "--model", "versioned-register"]) == 1
    assert call(["export", str(runs / name), "--pytest", str(runs / "test_old.py")]) == 0
    compile((runs / "test_old.py").read_text(), "test_old.py", "exec")


@pytest.mark.integration
@pytest.mark.parametrize("alone", [False, True], ids=["with its history", "alone"])
def test_the_failure_of_an_old_simulated_run_comes_back(runs, alone, tmp_path, capsys):
    """The simulator has changed since, so the run is another one, but its test and its bug are the same."""
    recorded = runs / "simulated"
    if alone:
        (tmp_path / "alone").mkdir()
        recorded = tmp_path / "alone" / "artefact.json"
        recorded.write_bytes((runs / "simulated" / "artefact.json").read_bytes())
    code = call(["replay", str(recorded), "--store", str(tmp_path / "again"), "--json"])
    found = json.loads(capsys.readouterr().out)
    assert found["version"]["recorded"].startswith("0.1.0")
    assert (code, found["verdict"]) == (1, "invalid")
    # The trace shows each unconfirmed read, and the history only those that happen to be stale.
    assert found["runs"][0]["failure"]["checker"] in ("linearizable", "invariants")


def test_what_repeats_an_old_run_uses_compare_and_set_as_it_did(runs, capsys):
    """Its only workload was called `register`, which today only reads and writes."""
    results = json.loads((runs / "simulated" / "results.json").read_text())
    assert "--workload register" in results["command"]
    for words in (["show", str(runs / "simulated")], ["runs", "--store", str(runs.parent), "--json"]):
        assert call(words) == 0
        said = capsys.readouterr().out
        assert "--workload cas-register" in said
        assert "--workload register" not in said
