"""Campaigns and baselines written by splitbrain 0.1.0 can still be shown, gated, compared, merged and resumed."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from support.runs.campaigns import STALE, summary

RECORDED = Path(__file__).with_name("old_campaign.tar.gz")
"""Two shards of one campaign, each with three valid runs and one that is invalid, and a baseline that accepts that."""

PLAN = """
time_limit_s = 10
jobs = 2
seeds.range = "4..7"

[axes]
env = ["sim"]
nodes = [5]
workload = ["register"]
nemesis = ["partition,kill,pause"]
concurrency = ["2n"]
rate = [60]
interval = [1]
mutant = ["none", "Q1"]
"""
"""The plan of that campaign, as its user wrote it then."""


@pytest.fixture
def shards(tmp_path) -> list[Path]:
    subprocess.run(["tar", "-xf", RECORDED, "-C", tmp_path], check=True)
    return sorted((tmp_path / "old-campaign").glob("old-*"))


def test_it_is_shown(splitbrain, shards):
    assert "1 | no | 5 |" in splitbrain("show", shards[0])[1]
    code, out, _ = splitbrain("show", shards[0], "--json")
    assert code == 0
    assert summary(out).items() >= json.loads((shards[0] / "summary.json").read_text()).items()
    code, out, _ = splitbrain("show", shards[0] / "001-5", "--json")
    row, recorded = summary(out), json.loads((shards[0] / "001-5" / "row.json").read_text())
    assert code == 0
    cell = {**recorded.pop("cell"), "workload": "cas-register"}  # its name of today
    recorded["command"] = recorded["command"].replace("--workload register", "--workload cas-register")
    recorded["command"] += " --revision 1"  # so that it warns of its stale seed
    assert row.pop("cell").items() >= cell.items(), "a later version may add fields"
    assert row.items() >= recorded.items()


def test_its_gate_decides_as_it_did_and_its_baseline_accepts_the_failure_once_it_is_rewritten(splitbrain, shards):
    code, out, _ = splitbrain("gate", shards[0], "--json")
    decision = summary(out)
    assert (code, decision["new_failures"], decision["conclusive"]) == (1, 1, 4)
    assert {finding["check"]: finding["verdict"] for finding in decision["findings"]} == {
        **{"failures": "invalid", "unknown": "valid", "inconclusive": "valid"},
        **{"coverage of faults": "valid", "coverage of operations": "valid"},
    }
    known = shards[0].parent / "known.json"
    assert splitbrain("gate", shards[0], "--baseline", known, "--write-baseline", known)[0] == 1
    assert splitbrain("gate", shards[0], "--baseline", known)[0] == 0


def test_its_shards_are_compared_and_merged(splitbrain, shards):
    code, out, _ = splitbrain("compare", *shards, "--json")
    assert (code, [failure["signature"]["rule"] for failure in summary(out)["known"]]) == (0, [STALE.rule])
    code, out, _ = splitbrain("merge", *shards, "--store", "merged", "--json")
    merged = summary(out)
    assert (code, merged["counts"]["valid"], merged["counts"]["invalid"], merged["missing"]) == (1, 6, 2, [])


def test_it_is_resumed_without_repeating_a_run(splitbrain, shards):
    before = json.loads((shards[0] / "summary.json").read_text())
    code, out, _ = splitbrain("campaign", shards[0], "--resume", "--json")
    assert (code, summary(out)["counts"]) == (1, before["counts"])
    assert [Path(run["run"]).name for run in summary(out)["runs"]] == [Path(run["run"]).name for run in before["runs"]]


@pytest.mark.slow
def test_what_is_left_of_it_is_the_test_that_it_was(splitbrain, shards):
    """Its only workload was called `register`, and used compare-and-set."""
    for name in ("row.json", "results.json"):  # as if it had been killed
        (shards[0] / "001-5" / name).unlink()
    (shards[0] / "summary.json").unlink()
    plan = shards[0].parent / "old.toml"
    plan.write_text(PLAN)
    code, out, _ = splitbrain("campaign", plan, "--shard", "1/2", "--resume", "--store", shards[0].parent, "--json")
    assert (summary(out)["missing"], sum(summary(out)["counts"].values())) == ([], 5)
    assert json.loads((shards[0] / "001-5" / "row.json").read_text())["verdict"] == "invalid", "as its history shows"
    assert json.loads((shards[0] / "001-5.2" / "test.json").read_text())["workload"] == "cas-register"
    plan.write_text(PLAN.replace('["register"]', '["set"]'))
    code, _, err = splitbrain("campaign", plan, "--shard", "1/2", "--resume", "--store", shards[0].parent)
    assert code == 254
    assert "the plan has changed: axes.workload" in err
