"""Every stop and start of a node is in the ledger, and what follows from that: watched restarts and power failures."""

import sys

import pytest

from splitbrain.harness.nemesis.faults.process import Restarted
from support.plugins.layers import require_layers
from support.runs.flawed_runs import ADAPTERS, find_request, list_objections

pytestmark = pytest.mark.integration

slow = pytest.mark.slow


@pytest.mark.parametrize("starter", ["environment", pytest.param("cluster", marks=slow)])
def test_a_restart_behind_the_back_of_the_cluster_is_not_valid(run, monkeypatch, starter):
    async def restart_secretly(injection, cluster):
        were_running = await cluster.on_all(injection.nodes, cluster.environment.kill)
        await cluster.on_all(injection.nodes, (cluster if starter == "cluster" else cluster.environment).start)
        return were_running

    monkeypatch.setattr(Restarted, "apply", restart_secretly)
    results = run("Plain", ["wait 1s", "start restart on n1", "stop restart"])
    assert list_objections(results) == {"nemesis": "unknown"}
    assert [doubt["untested"] for doubt in results["excuses"]] == [["nemesis"]]


@slow
@pytest.mark.parametrize(
    ("adapter", "fault", "cause", "role"),
    [("Plain", "disk:fail", "disk error", None), ("WithRoles", "kill:role=server", "killed", "server")],
)
def test_a_node_is_watched_after_any_restart_even_if_it_starts_slowly(run, adapter, fault, cause, role):
    results = run(adapter, ["wait 1s", f"start {fault} on n3", "wait 500ms"], tuning="flaw=fades")
    assert list_objections(results) == {"recovery": "invalid"}
    assert [(down["cause"], down.get("role")) for down in results["downtime"]] == [(cause, role)]


@slow
@pytest.mark.parametrize("linger", ["0", "1s"])
@pytest.mark.parametrize(("status", "objections"), [(1, {}), (139, {"exits": "invalid"})])
def test_a_member_may_exit_but_not_crash_once_its_removal_is_requested(run, linger, status, objections):
    steps = ["wait 1s", f"start membership:remove:linger={linger} on n1", "wait 2s", "stop membership"]
    results = run("Leaving", steps, tuning=f"status={status}")
    assert list_objections(results) == objections
    assert any(excuse["used_by"] for excuse in results["excuses"]) == (not objections)


@slow
@pytest.mark.parametrize(("adapter", "verdict"), [("Leaving", "valid"), ("Refusing", "invalid")])
def test_the_old_member_does_not_pass_for_its_replacement(run, adapter, verdict):
    results = run(adapter, ["wait 1s", "start membership:replace on n1", "stop membership"])
    assert (results["verdict"], results["checks"]["recovery"]["verdict"]) == (verdict, verdict)


@slow
@pytest.mark.parametrize("kind", ["remove", "replace"])
def test_a_change_of_members_that_keeps_raising_is_not_blamed_on_the_cluster(run, kind):
    results = run("Raising", ["wait 1s", f"start membership:{kind} on n1", "stop membership"])
    assert results["verdict"] == "unknown"
    assert "ConnectionRefusedError" in results["warnings"]["members"]


# -- power failures

POWER_FAILURES = {
    "killed": ["start kill on n3", "start disk:lose:all", "wait 500ms", "stop disk", "stop kill"],
    "named": ["start shutdown on n3", "start disk:lose on all", "wait 500ms", "stop disk", "stop shutdown"],
    "paused": ["start pause on n3", "start disk:lose:all", "wait 500ms", "stop disk", "stop pause"],
    "back": ["start kill on n3", "start disk:lose:all", "stop kill", "wait 500ms", "stop disk"],
    "all-down": ["start kill on all", "start disk:lose:all", "wait 500ms", "stop disk", "stop kill"],
    "role": ["start kill:role=idle on n3", "start disk:lose:all", "wait 500ms", "stop disk", "stop kill"],
}


def assert_power_fails_at_the_primary(run, state):
    adapter = "WithRoles" if state == "role" else "Plain"
    steps = ["wait 1s", *POWER_FAILURES[state]]
    results = run(adapter, steps, tuning="flaw=unsynced", workload="set", recovery_timeout=10)
    # `nemesis` is valid, so the other fault has lasted as long as it should.
    assert list_objections(results) == {"linearizable": "invalid"}
    assert results["faults"][1]["evidence"]["lost"]["n3"]["bytes"] > 0


@slow
@pytest.mark.parametrize("state", POWER_FAILURES)
def test_all_power_fails_even_at_a_node_that_another_fault_holds(run, state):
    assert_power_fails_at_the_primary(run, state)


@slow
@pytest.mark.rotated
@pytest.mark.parametrize("state", ["killed", "paused", "role"])
def test_all_power_fails_on_real_nodes(run_locally, state):
    require_layers("disk")
    assert_power_fails_at_the_primary(run_locally, state)


@slow
@pytest.mark.parametrize("state", ["killed", "paused", "back", "all-down"])
def test_a_correct_cluster_passes_even_if_its_only_writer_was_down(run, state):
    assert list_objections(run("Plain", ["wait 1s", *POWER_FAILURES[state]], workload="set")) == {}


@slow
def test_the_power_of_all_nodes_fails_after_the_errors_of_one(run):
    results = run("Plain", ["wait 1s", "start disk:fail-lose:all", "wait 500ms"])
    (fault,) = results["faults"]
    assert ([*fault["evidence"]["failed"]], sorted(fault["evidence"]["lost"])) == (["n3"], ["n1", "n2", "n3"])


# -- first starts


@slow
@pytest.mark.rotated
@pytest.mark.parametrize("adapter", ["Plain", "Reporting"])
def test_a_late_exit_in_a_later_cluster_is_noticed(run_locally, adapter):
    require_layers("disk")
    results = run_locally(adapter, nemesis="explore:points-first-start", tuning="flaw=fades-later", nodes=1)
    assert results["checks"]["recovery"]["verdict"] == "invalid", results["reason"]
    assert results["last_point"]

    (control,) = results["earlier_clusters"]
    power_failures = [row for row in (*control["faults"], *results["faults"]) if row["fault"] == "disk"]
    assert find_request(results, "fault", "disk")["count"] == len(power_failures) > 0


# -- clients


@slow
@pytest.mark.parametrize(("flaw", "verdict"), [("none", "unknown"), ("dead", "invalid")])
def test_a_running_node_is_not_blamed_for_a_client_that_no_longer_starts(run_locally, tmp_path, flaw, verdict):
    client = f"{sys.executable} {ADAPTERS} client 0.9 {tmp_path}/marker"
    steps = ["wait 1s", "start kill on n1", "wait 1s", "stop kill"]
    results = run_locally("Plain", steps, nodes=1, client=client, tuning=f"flaw={flaw}")
    assert results["checks"]["recovery"]["verdict"] == verdict
    assert [doubt["used_by"] for doubt in results["excuses"]] == [["recovery"]] * (verdict == "unknown")
