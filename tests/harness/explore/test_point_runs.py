"""Whole runs that crash an unmodified program at its points, and what can be done with their failures."""

import json
import os
import subprocess
import sys
import tomllib

import msgspec
import pytest

from splitbrain import FaultWindow
from splitbrain.harness.explore.sweep import FailedPoint, Sweep
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support import ROOT
from support.plugins.layers import require_layers
from support.processes.local_commands import run_command
from support.toys import crashing_store

ADAPTER = crashing_store.__file__
UNLINKED = "after unlink log.# (sync)"


@pytest.fixture
def splitbrain(tmp_path):
    require_layers("disk")

    def call(*arguments):
        done = run_command(tmp_path, *arguments, "--system", ADAPTER, "--json")
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    return call


@pytest.fixture
def run(splitbrain, tmp_path):
    def run_once(bug, faults, seconds=1, seed=1, more=()):
        if isinstance(faults, list):
            (tmp_path / "steps.toml").write_text(f"steps = {json.dumps(faults)}")
        how = ("--scenario", "steps.toml") if isinstance(faults, list) else ("--nemesis", faults)
        options = f"--env local --nodes 1 --tuning bug={bug} --time-limit {seconds} --seed {seed} --recovery-timeout 10"
        return splitbrain("run", *how, *options.split(), *more)

    return run_once


def list_hits(results):
    return [row["point"] for row in results["points"] if row["hit"]]


@pytest.mark.integration
def test_a_scenario_crashes_a_node_at_a_point_and_the_failure_names_it(run):
    results = run("unlink", ["wait 500ms", "wait up to 20s for any to reach /unlink log/", "start kill on source"], 60)
    assert (results["verdict"], UNLINKED in results["reason"]) == ("invalid", True)
    fault = results["faults"][-1]
    assert (fault["point"]["name"], fault["point"]["path"][:4], "killed" in fault["evidence"]) == (
        UNLINKED,
        "log.",
        True,
    )
    assert not any("setup" in row["point"] for row in results["points"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "fault", "verdict"),
    [
        ("unlink", "kill:at=/^after.unlink.log/", "invalid"),
        ("rename", "disk:lose:at=/after.syncdir.*rename.snapshot/", "invalid"),
        ("rename", "kill:at=/after.syncdir.*rename.snapshot/", "valid"),
        ("none", "disk:torn:at=sync", "valid"),
        ("none", "pause:at=write", "valid"),
        ("none", "kill:at=nothing", "unknown"),
    ],
)
@pytest.mark.rotated
def test_a_trigger_injects_its_fault_at_the_point(run, bug, fault, verdict):
    results = run(bug, fault, 4)
    assert results["verdict"] == verdict, results["reason"]
    assert all("point" in row and row["evidence"] for row in results["faults"])
    assert bool(list_hits(results)) == (verdict != "unknown")


def reach(point):
    return f"wait up to 30s for any to reach {point}"


UPDATE = "wait up to 30s for an update"
KILL = "start kill on source"
SCENARIOS = {
    "rename": [reach("/after syncdir.*rename snapshot/"), "start disk:lose on source"],
    "epoch": [reach("/after rename epoch/"), KILL],
    "twins": [reach("/after unlink log/ in context /after sync log/"), KILL],
    "recovery": ["start kill on all", "stop kill", reach("/after truncate identity/ while starting"), KILL],
    "write": [reach("/before write log/"), "start disk:fail:call=write on source", UPDATE],
    "full": [reach("/before write log/"), "start disk:full on source", UPDATE],
    "fsync": [reach("/before sync log/"), "start disk:fail-lose on source", UPDATE],
    "retry": [reach("/before sync log/"), "start disk:fail-lose:times=1:delay=300ms on source", "wait 700ms"],
}
"""The other bugs have tests of their own. benchmarks/crash_points.py measures how soon `explore` finds each."""


@pytest.mark.slow
@pytest.mark.parametrize("bug", SCENARIOS)
def test_a_scenario_exposes_each_bug(run, bug):
    # A snapshot would save what an I/O error has lost.
    tuning = f"{bug},entries=100000" if "/before" in SCENARIOS[bug][0] else bug
    results = run(tuning, [UPDATE, *SCENARIOS[bug]], 120)
    assert results["verdict"] == "invalid", results["reason"]
    assert results["faults"][-1]["point"]["name"] in results["reason"]


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("faults", ["explore:points-service,-disk", "kill:at=unlink.copy:interval=1"])
def test_the_second_call_at_a_point_is_crashed_and_replayed(run, splitbrain, faults):
    found = run("copies", faults, 200 if "explore" in faults else 12)
    assert found["verdict"] == "invalid", found["reason"]
    assert found["faults"][-1]["point"]["path"] == "copy.2"
    if "explore" in faults:  # a replay would repeat the whole sweep
        again = run("copies", faults, 200)
        assert [fault["point"]["path"] for fault in again["faults"]] == ["copy.2"]
        found = again
    assert splitbrain("replay", found["run"])["verdict"] == "invalid"


@pytest.mark.slow
@pytest.mark.parametrize(
    "wait",
    [
        "wait up to 3s for any to reach /after write log/ in context /^removed$/",
        "wait up to 30s for any to reach /after rename identity/ in context /^removed$/ while starting",
        "wait up to 3s for any to reach /before write log/ in context /^removed$/",
    ],
    ids=["service", "first start", "before a write"],
)
@pytest.mark.rotated
def test_a_point_whose_context_is_gone_is_tried_in_others_with_a_warning(run, wait):
    results = run("none", [wait, KILL])
    assert results["verdict"] == "valid", results["reason"]
    assert list_hits(results)
    assert "removed" in results["warnings"]["context"]


@pytest.mark.slow
def test_a_bug_that_has_moved_to_another_context_is_still_found_after_the_time_limit(run):
    results = run("copies,entries=10", ["wait up to 3s for any to reach /unlink copy/ in context /^removed$/", KILL])
    assert (results["verdict"], results["faults"][-1]["point"]["path"]) == ("invalid", "copy.2")


@pytest.mark.slow
def test_each_context_of_a_first_start_is_tried_after_the_time_limit(run):
    results = run("none", [reach("/after rename (identity|log)/ in context /^removed$/ while starting"), KILL])
    assert (results["verdict"], len(list_hits(results))) == ("valid", 2), results["reason"]


@pytest.mark.slow
def test_another_round_does_not_make_up_for_contexts_whose_rounds_fail(run):
    wait = "wait up to 2s for any to reach /after sync log/ in context /^removed$/"
    impossible = "wait up to 100ms for an update"  # the only node is down
    results = run("none,entries=100000", ["start kill on all", "next round", wait, KILL, impossible])
    assert results["verdict"] == "unknown"
    assert "after write log" in results["reason"]


@pytest.fixture
def retry(run, tmp_path):
    """Return a function that retries a failure whose context is gone, and returns the results and the sweep."""

    def retry(bug, point, *options):
        arguments = (f"{bug},entries=10", "explore:points-service,-disk")
        run(*arguments, seconds=0.1, more=options)
        (path,) = tmp_path.glob("store/.points/*.json")
        failure = FailedPoint("points-service", point, "kill", seed=1, draw=1, context="removed")
        path.write_bytes(msgspec.json.encode(Sweep(failures=[failure])))
        return run(*arguments, more=options), msgspec.json.decode(path.read_bytes(), type=Sweep)

    return retry


@pytest.mark.slow
def test_a_retry_follows_its_bug_to_another_context(retry):
    results, sweep = retry("copies", "after unlink copy.# (write)")
    point = results["faults"][-1]["point"]
    assert (results["verdict"], point["path"]) == ("invalid", "copy.2")
    assert [failure.context for failure in sweep.failures] == [point["context"]]


@pytest.mark.slow
def test_a_retry_in_other_contexts_counts_each_crash_and_one_pass(retry):
    results, sweep = retry("none", UNLINKED)
    contexts = {fault["point"]["context"] for fault in results["faults"] if not fault.get("is_closing")}
    assert results["verdict"] == "valid", results["reason"]
    assert len(contexts) > 1
    assert set(sweep.contexts.hits["points-service"][UNLINKED]) == contexts
    assert [failure.passes for failure in sweep.failures] == [1]
    assert not any(topic.startswith("missed") for topic in results["warnings"])


SINGLE_ROUND = """
from splitbrain.harness.workloads import WORKLOADS

class Once(WORKLOADS.find("register")):
    name = "once"
    is_repeatable = False
"""


@pytest.mark.slow
def test_a_workload_with_a_single_round_does_not_miss_the_same_context_in_every_run(retry, tmp_path):
    (tmp_path / "once.py").write_text(SINGLE_ROUND)
    results, sweep = retry("none", UNLINKED, "--workload", "once.py")
    assert results["verdict"] == "unknown"
    assert [(failure.context, failure.passes) for failure in sweep.failures] == [(None, 0)]


@pytest.mark.slow
def test_a_schedule_follows_its_bug_to_another_context(tmp_path):
    require_layers("disk")
    window = FaultWindow("kill", 0, 100_000_000, {"target": "source", "at": "unlink copy"}, context="^removed$")
    options = {"env": "local", "nodes": 1, "tuning": "bug=copies,entries=10", "time_limit": 4, "recovery_timeout": 10}
    results = run_case(define_case(system=ADAPTER, seed=1, schedule=[window], **options), tmp_path).results
    assert (results.verdict, results.faults[-1].point.path) == ("invalid", "copy.2")


@pytest.mark.slow
def test_a_mistyped_context_does_not_pass_and_the_real_ones_are_listed(run):
    results = run("none", [UPDATE, "wait up to 2s for any to reach /after write log/ in context /snyc/", KILL])
    assert (results["verdict"], results["faults"]) == ("unknown", [])
    assert "after sync log.# (write)" in results["reason"]


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("seed", range(1, 8))
def test_the_correct_store_is_valid_in_every_profile(run, seed):
    results = run("none", "explore", 6, seed)
    assert results["verdict"] == "valid", results["reason"]


@pytest.mark.slow
def test_a_file_that_the_first_start_never_synced_is_lost_and_named(run, splitbrain):
    results = run("unsynced", "explore:points-first-start")
    (loss,) = results["faults"][0]["evidence"]["lost"].values()
    assert (results["verdict"], results["profile"]) == ("invalid", "points-first-start")
    # The power may also fail between the first write to a new log or snapshot and its sync.
    assert "identity" in loss["never_synced"]
    assert "identity" in results["reason"].rpartition("never synced")[2]
    assert "setup" not in loss["files"]
    assert splitbrain("replay", results["run"])["verdict"] == "invalid"


@pytest.mark.slow
@pytest.mark.parametrize("faults", ["explore:power", [UPDATE, "start disk:lose on all"]])
def test_elsewhere_the_files_of_the_first_start_are_durable(run, faults):
    assert run("unsynced", faults)["verdict"] == "valid"


@pytest.mark.integration
@pytest.mark.parametrize(
    ("bug", "point", "fault", "counter"),
    [
        ("snapshot", "before write snapshot", "disk:fail:call=write:times=1", "failed"),
        pytest.param("none", "before create snapshot", "disk:full:times=1", "refused", marks=pytest.mark.slow),
        pytest.param("none", "before sync snapshot", "disk:fail-lose:times=1", "failed", marks=pytest.mark.slow),
    ],
)
def test_an_error_hits_exactly_the_call_at_which_the_node_is_held(run, bug, point, fault, counter):
    steps = [UPDATE, f"wait up to 20s for any to reach /{point}/", f"start {fault} on source"]
    steps += [] if bug == "none" else [reach("/unlink snapshot|unlink log/")]
    results = run(bug, steps)
    assert results["verdict"] == ("valid" if bug == "none" else "invalid"), results["reason"]
    assert results["faults"][0]["evidence"][counter] == {"n1": 1}


@pytest.mark.slow
def test_exploration_finds_an_ignored_error(run):
    results = run("fsync,entries=100000", "explore:points-errors", 120)
    assert (results["verdict"], "fail-lose" in results["faults"][-1]["asked"]) == ("invalid", True)


@pytest.mark.slow
@pytest.mark.rotated
def test_a_campaign_can_end_once_no_more_points_are_hit(splitbrain):
    options = "--env local --nodes 1 --nemesis explore:points-first-start,-disk --tuning entries=100000 --time-limit 4"
    summary = splitbrain("campaign", *options.split(), "--seeds", 40, "--until-all-hit")
    (coverage,) = summary["coverage"].values()
    assert (summary["verdict"], len(summary["runs"]) < 40) == ("valid", True)
    assert coverage["points_left"] == sum(not row["hit"] for row in coverage["points"]) < len(coverage["points"]) / 2


@pytest.mark.slow
def test_later_runs_pass_a_known_failure_but_its_seed_aims_at_it_again(run):
    first, other, again = (run("recovery", "explore:points-recovery", *case) for case in ((60, 1), (3, 2), (60, 1)))
    point = first["faults"][-1]["point"]["name"]
    assert (first["verdict"], point in list_hits(other), again["verdict"]) == ("invalid", False, "invalid")
    assert list_hits(again)[0] == point


@pytest.mark.slow
def test_a_system_that_cannot_start_is_not_blamed_on_a_crash(run):
    results = run("broken", "explore:points-first-start")
    assert (results["verdict"], results["faults"]) == ("unknown", [])


@pytest.mark.slow
def test_a_system_without_points_gets_random_faults_instead(run):
    results = run("memory", "explore:points-first-start", 3)
    assert "profile points-first-start" in results["skipped"]
    assert (results.get("points", []), bool(results["faults"])) == ([], True)


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(("bug", "profile"), [("epoch", "service"), ("identity", "first-start")])
def test_a_failure_replays_shrinks_to_one_episode_and_fails_as_a_test(run, splitbrain, tmp_path, bug, profile):
    found = run(bug, f"explore:points-{profile}", 60)
    point = found["faults"][-1]["point"]["name"]
    replayed = splitbrain("replay", found["run"])
    assert replayed["verdict"] == "invalid"
    results = json.loads((tmp_path / replayed["runs"][0]["run"] / "results.json").read_text())
    assert point in list_hits(results)

    splitbrain("shrink", found["run"], "--directory", "shrunk", "--wall", 60)
    steps = tomllib.loads((tmp_path / "shrunk" / "scenario.toml").read_text())["steps"]
    assert (sum(" to reach " in step for step in steps), "next round" in steps) == (1, False)

    done = run_command(tmp_path, "export", "shrunk", "--live", "--pytest", "test_bug.py", "--system", ADAPTER)
    assert done.returncode == 0, done.stderr
    variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
    tested = subprocess.run(
        [sys.executable, "-m", "pytest", "test_bug.py"],
        cwd=tmp_path,
        env=variables,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (tested.returncode, point in tested.stdout) == (1, True), tested.stdout


@pytest.mark.slow
def test_sqlite_in_the_embedded_example_survives_io_errors(tmp_path):
    require_layers("disk")
    options = "--env local --nodes 1 --nemesis explore:points-errors --time-limit 3 --seed 1"
    done = run_command(tmp_path, "run", "--system", ROOT / "examples/embedded/embedded.py", *options.split())
    assert done.returncode == 0, done.stdout + done.stderr
