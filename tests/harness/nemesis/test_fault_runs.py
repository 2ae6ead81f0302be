"""Whole simulated runs of all faults: each fault comes, and is felt, so that hardly any run is inconclusive."""

from __future__ import annotations

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.definition.builder import node_names
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.run.runner import run
from splitbrain.harness.store import create_run_directory
from splitbrain.harness.systems.builtin.raft import Raft
from support.plugins.sweeps import sweep


@pytest.fixture
def judged(tmp_path):
    """A function: the results of a simulated run of a sound cluster under all faults."""

    def judged(nodes, seed, time_limit_s, rate=200.0, interval_s=5.0):
        test = Test(
            environment="sim",
            nodes=node_names(nodes),
            workload="cas-register",
            nemesis=parse_nemesis("all", interval_s),
            time_limit_s=time_limit_s,
            rate=rate,
            concurrency=2 * nodes,
            seed=seed,
        )
        directory = create_run_directory(tmp_path, test.name)
        environment = SimEnvironment(test.nodes, lambda notice: None, Raft(), seed, directory.path)
        return run(test, environment, Raft(), directory)

    return judged


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("seed", sweep(range(4), 1))
@pytest.mark.parametrize("nodes", [3, 5])
def test_in_a_short_run_every_kind_of_fault_comes_and_is_felt(judged, nodes, seed):
    results = judged(nodes, seed, 10.0)
    assert results.verdict == Verdict.VALID, results.reason


@pytest.mark.integration
@pytest.mark.rotated
@pytest.mark.parametrize("seed", sweep(range(10), 2))
@pytest.mark.parametrize("nodes", [3, 5, 7])
def test_faults_are_felt_by_few_clients_too(judged, nodes, seed):
    results = judged(nodes, seed, 30.0, rate=4.0)
    assert results.verdict == Verdict.VALID, results.reason


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(
    ("nodes", "seed", "rate"),
    [(3, 12, 20.0), (3, 21, 20.0), (5, 7, 20.0), (5, 12, 200.0), (5, 27, 20.0), (5, 28, 20.0), (7, 13, 20.0)],
)
def test_faults_are_felt_in_runs_of_a_minute(judged, nodes, seed, rate):
    """With a rate of 20, each had a fault that was not felt when windows ended whether or not there was evidence."""
    results = judged(nodes, seed, 60.0, rate)
    assert results.verdict == Verdict.VALID, results.reason


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(("nodes", "seed"), [(3, 0), (3, 2), (3, 4), (3, 5), (5, 3), (7, 0), (7, 3), (7, 4)])
def test_faults_are_felt_that_follow_each_other_closely(judged, nodes, seed):
    """Chosen likewise."""
    results = judged(nodes, seed, 60.0, rate=20.0, interval_s=1.5)
    assert results.verdict == Verdict.VALID, results.reason
