"""Runs of an adapter that declares eventual consistency: a simulated Raft whose deposed leaders serve reads."""

import json

import pytest

from splitbrain import System
from splitbrain.harness.cli import call
from splitbrain.harness.errors import UsageError
from support.processes import check_command

ADAPTER = """
from splitbrain.harness.systems.builtin import raft

class Lagging(raft.Raft):
    promised_consistency = "eventual"
    has_raft_traces = False
"""


def run(tmp_path, workload, *options):
    (tmp_path / "lagging.py").write_text(ADAPTER)
    words = ["run", "--env", "sim", "--nodes", "3", "--time-limit", "6", "--rate", "50", "--concurrency", "12"]
    words += ["--nemesis", "partition:leader-in-minority", "--interval", "2", "--seed", "1"]
    own = ["--system", str(tmp_path / "lagging.py"), "--workload", workload, "--directory", str(tmp_path / "run")]
    return call([*words, *own, *options])


@pytest.mark.integration
@pytest.mark.parametrize("workload", ["set-full", "counter"])
def test_stale_reads_pass_and_the_run_is_checked_again_the_same_way(workload, tmp_path, capsys):
    assert run(tmp_path, workload, "--mutant", "Q1") == 0
    assert "linearizable" not in capsys.readouterr().out.replace(str(tmp_path), "")
    directory = tmp_path / "run"
    assert check_command.run(directory).exit_code == 0
    assert check_command.run(directory, "--consistency", "linearizable").exit_code == 1

    lines = (directory / "history.jsonl").read_text().splitlines(keepends=True)
    events = [json.loads(line) for line in lines]
    first = next(index for index, event in enumerate(events) if event["f"] == "final-read")
    assert events[first]["time"] - events[first - 1]["time"] >= 10e9
    assert len({event["process"] for event in events[first:]}) == 12
    (directory / "history.jsonl").write_text("".join(lines[:first]))
    assert "did not come to its final reads" in check_command.run(directory).stdout


@pytest.mark.integration
def test_other_workloads_are_checked_as_usual(tmp_path):
    assert run(tmp_path, "register", "--mutant", "Q1") == 1
    assert "consistency" not in json.loads((tmp_path / "run" / "test.json").read_text())


@pytest.mark.parametrize(
    "attributes", [{"promised_consistency": "causal"}, {"convergence_s": -1}, {"convergence_s": "3"}]
)
def test_a_wrong_declaration_is_refused(attributes):
    with pytest.raises(UsageError, match=f"{next(iter(attributes))} must be"):
        type("Wrong", (System,), attributes)
