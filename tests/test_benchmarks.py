"""Benchmarks still run: those that can be brief measure as little as possible, and print their JSON."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from support import ROOT

BENCHMARKS = ROOT / "benchmarks"


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(
    "command",
    [
        "big_history.py --operations 2000 --cas",
        "campaign.py --runs 2",
        "campaign.py --runs 2 --engine hollow",
        "checker.py objects/set --repeat 1 --json",
        "checker_limits.py --operations 200 kv",
        "client_process.py --seconds 0.5 --repeat 1",
        "link_layer_cost.py --row library --runs 1 --seconds 1",
        "load_generator.py --seconds 0.5 --repeat 1",
        "log_search.py --megabytes 1",
        "mutants.py --mutant R4 --seeds 3",
        "raft.py --rounds 1 --seconds 0.2 --clients 1",
        "raft_core.py --writes 64",
        "raft_recovery.py restart --count 100",
        "shrink.py --mutant C1 --time-limit 2 --budget 3600",  # it ends when nothing more can be removed
        "repeats.py --seeds 1 --time-limit 2",
        "sensitivity.py --workload set --defect none --defect lost-tail --jobs 1 --json",
        "transactions.py --transactions 2000 --repeat 1",
        "simulator.py --seconds 1 --seeds 1 --repeat 1",
    ],
)
def test_a_benchmark_runs(command, tmp_path):
    name, *options = command.split()
    done = subprocess.run(
        [sys.executable, str(BENCHMARKS / name), *options], cwd=tmp_path, capture_output=True, text=True, timeout=600
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)


@pytest.mark.integration
def test_the_count_of_false_alarms_names_each_inconclusive_run():
    # No event takes place in so short a run, and the benchmark prints the command of an inconclusive run.
    options = ["--seeds", "1", "--jobs", "1", "--time-limit", "0.1", "--nemesis", "events"]
    command = [sys.executable, BENCHMARKS / "false_alarms.py", *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600)
    (inconclusive,) = json.loads(done.stdout)["unknown"]
    assert inconclusive.endswith("--seed 1")
