"""A busy machine does not fail the built-in Raft, and a failure by a timeout says if the machine was overloaded.

The simulator stands in for the machine: its disks are slow for a while, and the load is whatever the test says.
"""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.checks.liveness import recovery_failures, rests_on_timeout
from splitbrain.harness.cli import call
from splitbrain.harness.environments.sim.raft.disk import SimDisk
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.run import load
from splitbrain.harness.systems.base import Problem

SCENARIO = 'time_limit = 0.1\nsteps = ["wait 1s", "start partition", "wait 1s", "stop partition", "wait 20s"]'
STALL = (2, 12)
FOREVER = (2, 10**6)
FROM_THE_START = (0, 10**6)


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that runs a test whose syncs take `sync_s` in the period `slow`, and returns its results."""

    def run_on_machine(sync_s, slow, busy=(0, 0), options=(), depends_on_load=True):
        now_s = 0.0

        def draw_sync_duration_ns(disk):
            nonlocal now_s
            now_s = disk._loop.now_ns / 1e9
            return int(sync_s * 1e9) if slow[0] <= now_s < slow[1] else 1000

        monkeypatch.setattr(SimDisk, "_draw_sync_duration_ns", draw_sync_duration_ns)
        monkeypatch.setattr(SimEnvironment, "policy", replace(SimEnvironment.policy, depends_on_load=depends_on_load))
        monkeypatch.setattr(load, "read_load", lambda: 5.0 if busy[0] <= now_s < busy[1] else 1.0)
        (tmp_path / "steps.toml").write_text(SCENARIO)
        directory = tmp_path / f"run-{len([*tmp_path.iterdir()])}"
        place = ["--env", "sim", "--nodes", "3", "--store", tmp_path / "store", "--directory", directory]
        call([*map(str, ["run", "--scenario", tmp_path / "steps.toml", "--rate", 20, "--seed", 1, *place, *options])])
        return json.loads((directory / "results.json").read_text())

    return run_on_machine


@pytest.mark.parametrize("sessions", [3, 4096])
def test_commits_that_take_a_third_of_the_operation_timeout_are_no_stall(run, sessions):
    results = run(0.3, FOREVER, busy=FOREVER, options=["--tuning", f"max-sessions={sessions}"])
    assert results["verdict"] == "valid", results["reason"]
    assert load.LOAD not in results["warnings"]


@pytest.mark.parametrize("slow", [STALL, FOREVER], ids=["stall", "no recovery"])
def test_overload_adds_a_warning_to_a_failure_and_changes_nothing_else(run, slow):
    idle, busy = run(3, slow), run(3, slow, busy=slow)
    assert idle["checks"]["recovery"]["verdict"] == "invalid"
    assert busy["checks"] == idle["checks"]
    assert busy["warnings"].keys() - idle["warnings"].keys() == {load.LOAD}


def test_overload_after_a_stall_does_not_explain_it(run):
    results = run(3, STALL, busy=(STALL[1] + 3, 10**6))
    assert results["verdict"] == "invalid"
    assert load.LOAD not in results["warnings"]


def test_a_simulated_run_ignores_the_load(run):
    results = run(3, STALL, busy=FROM_THE_START, depends_on_load=False)
    assert results["verdict"] == "invalid"
    assert load.LOAD not in results["warnings"]


def test_a_cluster_that_does_not_start_in_time_on_an_overloaded_machine_has_the_warning(run):
    results = run(1000, FROM_THE_START, busy=FROM_THE_START)
    assert results["verdict"] == "unknown"
    assert load.LOAD in results["warnings"]


@pytest.mark.parametrize("endings", [(), (ProcessExit(pid=7, code=1),)], ids=["silent", "exited"])
def test_the_exit_of_a_node_is_no_timeout(endings):
    (violation,) = recovery_failures(Problem("no answer from n1", "no answer from", endings=endings), (), 5, "fault")
    assert rests_on_timeout(violation) == (not endings)
