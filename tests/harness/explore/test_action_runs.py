"""Whole runs that crash real nodes during an operator's action."""

import json

import pytest

from support import SUPPORT
from support.machines.compose import require_program
from support.plugins.layers import require_layers
from support.processes.local_commands import run_command

STORE = ("--system", str(SUPPORT / "defects" / "maintained_store.py"))
ACTIONS = ("compact", "schedule", "bounce", "shutdown", "upgrade")
PROGRAMS = {"etcd": "etcd", "redis": "redis-server", "postgresql": "psql"}
NIGHTLY = (pytest.mark.slow, pytest.mark.rotated)


@pytest.fixture
def run(tmp_path):
    require_layers("disk")

    def run_once(faults, bug="none", seconds=0.1, system=None):
        how = ("--nemesis", faults)
        if isinstance(faults, list):
            (tmp_path / "steps.toml").write_text(f"steps = {json.dumps(faults)}")
            how = ("--scenario", "steps.toml")
        system = system or (*STORE, "--nodes", "1", "--tuning", f"bug={bug}")
        options = f"--env local --time-limit {seconds} --rate 50 --seed 1 --json"
        if bug != "none":  # lost elements look like a lag until this timeout
            options += " --recovery-timeout 3"
        done = run_command(tmp_path, "run", *how, *system, *options.split())
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    return run_once


def interrupt(action, point="after (unlink|rename)"):
    return [
        "wait up to 30s for an update",
        f"start {action} in the background",
        f"wait up to 20s for any to reach /{point}/",
        "start kill on source",
        "wait 500ms",  # in which the action must not start the node
    ]


def explore_only(action):
    return ",".join(["explore:points-actions", action, *(f"-{other}" for other in ACTIONS if other != action)])


@pytest.mark.integration
@pytest.mark.parametrize("action", ["compact", *(pytest.param(action, marks=NIGHTLY) for action in ACTIONS[1:])])
def test_a_correct_store_passes_although_its_action_is_interrupted(run, action):
    results = run(interrupt(action))
    assert results["verdict"] == "valid", results["reason"]
    interrupted, kill = results["faults"][-2:]
    assert ("interrupted" in interrupted["evidence"]) == (action == "compact")
    assert kill["point"]["name"].startswith("after rename")
    assert "shutdown" not in results.get("warnings", {})


@pytest.mark.integration
@pytest.mark.parametrize(
    ("action", "point"),
    [
        ("shutdown", "shutdown"),
        pytest.param("upgrade", "upgrade", marks=NIGHTLY),
        pytest.param("bounce", "shutdown", marks=NIGHTLY),
    ],
)
def test_a_crash_hits_a_node_that_the_action_stops_or_starts(run, action, point):
    results = run(interrupt(action, "after unlink"), bug=point)
    assert results["checks"]["linearizable"]["verdict"] == "invalid"


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("action", ["compact", "schedule", "backup", "shutdown"])
def test_the_profile_finds_the_bug_and_a_replay_and_a_retry_repeat_it(run, tmp_path, action):
    results = run(explore_only(action), bug=action, seconds=60)
    assert results["verdict"] == "invalid"
    assert run_command(tmp_path, "replay", results["run"], *STORE).returncode == 1

    retry = run(explore_only(action), bug=action)
    assert retry["verdict"] == "invalid"
    assert [request["count"] for request in retry["requests"] if request["kind"] == "point"] == [1]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("action", "bug", "verdict"),
    [
        ("backup", "none", "valid"),
        pytest.param("offline", "none", "valid", marks=NIGHTLY),
        pytest.param("offline", "shutdown", "invalid", marks=NIGHTLY),
    ],
)
def test_a_crash_hits_a_node_while_a_custom_fault_is_being_stopped(run, action, bug, verdict):
    steps = interrupt(action)
    steps.insert(2, f"begin to stop {action}")
    results = run(steps, bug)
    assert results["verdict"] == verdict, results["reason"]
    assert results["faults"][-1]["point"]


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("action", ["broken", "refused"])
def test_an_action_that_never_works_does_not_pass(run, action):
    assert run(explore_only(action))["verdict"] == "unknown"


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(
    ("system", "action", "point"),
    [
        ("raft", "membership:add on follower", "after create"),
        ("etcd", "membership:add on follower", "rename member/wal.tmp"),
        ("redis", "rewrite-log on leader", "rename.*manifest"),
        ("postgresql", "checkpoint on leader", "write global/pg_control"),
        ("postgresql", "vacuum on leader", "_vm"),
    ],
)
def test_a_built_in_system_survives_a_crash_during_its_action(run, system, action, point):
    if system in PROGRAMS:
        require_program(PROGRAMS[system])
    results = run(interrupt(action, point), system=("--system", system, "--nodes", "3"))
    assert results["verdict"] == "valid", results["reason"]


@pytest.mark.slow
def test_nested_exceeds_the_time_limit_for_its_episodes(run):
    assert len(run("explore:nested:nested-episodes=2", system=("--nodes", "3"))["rounds"]) == 2
