"""The two runs on real nodes that `make test` keeps: a correct Raft under a partition, and a broken one."""

import json

from support.processes.local_commands import run_test

STEPS = [
    "wait up to 30s for an update",
    "start partition on leader",
    "wait up to 30s for a new leader",
    "wait up to 30s for an update",
    "wait 1s",
    "stop partition",
]


def depose_leader(directory, options):
    (directory / "steps.toml").write_text(f"steps = {json.dumps(STEPS)}")
    return run_test(directory, "raft", f"--scenario steps.toml --concurrency 4n --rate 100 --seed 1 {options}")


def test_a_correct_raft_is_valid_when_its_leader_is_cut_off(tmp_path):
    results = depose_leader(tmp_path, "--time-limit 1")
    assert results["verdict"] == "valid", results["reason"]
    assert results["faults"][0]["evidence"]
    assert results["leader_changes"] >= 1


def test_a_leader_that_answers_reads_alone_is_found(tmp_path):
    """The run ends with the first round that fails."""
    results = depose_leader(tmp_path, "--time-limit 60 --mutant Q1")
    assert results["verdict"] == "invalid", results["reason"]
