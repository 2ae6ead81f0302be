"""A point is avoided only while its failure occurs nowhere else."""

import json

import pytest

from splitbrain.harness.explore.memory import read_sweeps
from splitbrain.harness.explore.sweep import FailedPoint, Sweep
from support.plugins.layers import require_layers
from support.processes.local_commands import run_command
from support.toys import two_bug_store


def fail(sweep, point, *rules, crash="kill"):
    sweep.note_rules(FailedPoint("p", point, crash, 1, 1), rules, ())


def list_avoided(sweep):
    return [failure.point for failure in sweep.failures if sweep.is_specific(failure)]


def test_a_point_is_released_once_another_has_the_same_failure():
    sweep = Sweep()
    fail(sweep, "a", "frequent")
    fail(sweep, "a", "frequent", crash="lose")
    assert list_avoided(sweep) == ["a", "a"]
    fail(sweep, "b", "frequent", "rare")
    assert list_avoided(sweep) == ["b"]


def test_a_failure_without_a_point_releases_points_until_it_is_forgotten():
    sweep = Sweep()
    fail(sweep, "a", "frequent")
    worker = Sweep()
    worker.note_rules(None, ["frequent"], ["frequent"])
    sweep.merge(worker)
    assert list_avoided(sweep) == []
    for _ in range(200):
        sweep.note_rules(None, (), ())
    assert list_avoided(sweep) == ["a"]


def test_a_failure_of_an_earlier_release_is_avoided_until_a_retry_names_it():
    sweep = Sweep(failures=[FailedPoint("p", "a", "kill", 1, 1)], without_point={"frequent": 0})
    assert list_avoided(sweep) == ["a"]
    fail(sweep, "a", "frequent")
    assert list_avoided(sweep) == []


@pytest.mark.slow
def test_runs_do_not_avoid_a_point_for_a_failure_that_needs_no_fault(tmp_path):
    require_layers("disk")

    def explore(profile, seed):
        options = f"--env local --nodes 1 --nemesis explore:{profile} --seed {seed} --time-limit 1 --preload 0 --json"
        return json.loads(run_command(tmp_path, "run", "--system", two_bug_store.__file__, *options.split()).stdout)

    explore("load", 1)
    # On a busy machine, a run may fail before it hits a point. One more run must follow the first that blames a point.
    has_blamed_point = False
    for seed in range(2, 12):
        assert not any(topic.startswith("avoided") for topic in explore("points-service", seed)["warnings"])
        (sweep,) = read_sweeps(tmp_path / "store").values()
        if has_blamed_point:
            break
        has_blamed_point = bool(sweep.failures)
    assert {failure.rules for failure in sweep.failures} == {("linearizable: unexpected value",)}
    assert list_avoided(sweep) == []
