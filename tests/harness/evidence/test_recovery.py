"""An open port is not a recovery: every node must stay up, and answer as it did before the faults."""

import sys

import pytest

from support.runs.flawed_runs import ADAPTERS, RESTART, list_objections

pytestmark = pytest.mark.integration

UNRECOVERED = {"recovery": "invalid"}
ADVICE = "--recovery-timeout"
WORKLOADS = ["register", *(pytest.param(name, marks=pytest.mark.slow) for name in ("queue", "lock", "log", "set"))]
ADD = ["wait 500ms", "start membership:add on n1"]


@pytest.mark.parametrize("workload", WORKLOADS)
def test_a_node_that_listens_but_no_longer_answers_has_not_recovered(run, workload):
    results = run("Plain", RESTART, workload=workload, tuning="flaw=mute", recovery_timeout=1)
    assert list_objections(results) == UNRECOVERED
    assert "n1" in results["reason"]
    assert ADVICE in results["reason"]


@pytest.mark.parametrize("workload", WORKLOADS)
def test_silent_followers_without_status_only_warn(run, workload):
    results = run("Plain", RESTART, workload=workload, tuning="followers=refuse")
    assert (results["verdict"], [*results["warnings"]]) == ("valid", ["silent"])
    assert "n1, n2" in results["warnings"]["silent"]


@pytest.mark.slow
@pytest.mark.parametrize("workload", WORKLOADS)
def test_a_node_that_answers_again_has_recovered(run, workload):
    results = run("Plain", RESTART, workload=workload)
    assert (results["verdict"], results["warnings"]) == ("valid", {})


def test_status_vouches_for_silent_followers(run):
    results = run("Reporting", RESTART, tuning="followers=refuse")
    assert (results["verdict"], "silent" in results["warnings"]) == ("valid", False)


def test_followers_that_serve_only_reads_pass(run):
    results = run("Plain", RESTART, tuning="followers=read", recovery_timeout=1)
    assert (list_objections(results), results["warnings"]) == ({}, {})


@pytest.mark.slow
def test_followers_that_served_only_reads_must_serve_them_again(run):
    results = run("Plain", RESTART, tuning="followers=read,flaw=mute", recovery_timeout=1)
    assert list_objections(results) == UNRECOVERED
    assert "n1" in results["reason"]


@pytest.mark.slow
@pytest.mark.parametrize("flaw", ["exits", "listens"])
def test_a_node_that_opens_its_port_and_then_exits_has_not_recovered(run, flaw):
    results = run("Plain", RESTART, tuning=f"flaw={flaw}", recovery_timeout=1)
    assert list_objections(results) == UNRECOVERED
    assert ADVICE not in results["reason"]


@pytest.mark.slow
def test_a_node_without_clients_is_watched_for_a_while_after_its_start(run):
    """No client uses n2, so the final reads are over before it exits."""
    steps = ["wait 1s", "start kill on n2", "stop kill"]
    assert list_objections(run("Plain", steps, tuning="flaw=listens", concurrency=1)) == UNRECOVERED


@pytest.mark.parametrize(
    ("flaw", "objections"), [("exits-once", {}), pytest.param("exits", UNRECOVERED, marks=pytest.mark.slow)]
)
def test_a_node_that_exits_by_design_is_restarted_but_must_then_stay_up(run, flaw, objections):
    results = run("Restarted", RESTART, tuning=f"flaw={flaw}", recovery_timeout=1)
    assert list_objections(results) == objections
    assert {row["node"] for row in results["exits"]} == {"n1"}


@pytest.mark.slow
def test_a_node_that_has_exited_for_good_ends_the_wait(run_locally):
    results = run_locally("Plain", RESTART, nodes=1, tuning="flaw=aborts", recovery_timeout=1000)  # beyond our patience
    assert list_objections(results).items() >= {"exits": "invalid", **UNRECOVERED}.items()
    assert ADVICE not in results["checks"]["recovery"]["reason"]


@pytest.mark.slow
def test_a_new_member_that_never_becomes_ready_is_the_fault_of_the_system(run):
    results = run("Unconfirmed", ADD, tuning="flaw=stuck", recovery_timeout=1, rate=5)
    assert list_objections(results)["recovery"] == "invalid"
    assert all(excuse["is_certain"] and not excuse["used_by"] for excuse in results["excuses"])


@pytest.mark.slow
@pytest.mark.parametrize(("adapter", "warns"), [("Unconfirmed", True), ("Confirmed", False)])
def test_a_change_of_membership_warns_unless_status_confirms_it(run, adapter, warns):
    results = run(adapter, ADD)
    assert (results["verdict"], "members" in results["warnings"]) == ("valid", warns)


@pytest.mark.slow
@pytest.mark.parametrize(("client_timeout_s", "verdict"), [(1000, "unknown"), (0.3, "invalid")])
def test_a_client_process_that_hangs_under_a_lasting_fault_is_no_evidence(run_locally, client_timeout_s, verdict):
    client = f"{sys.executable} -S {ADAPTERS} client {client_timeout_s}"
    steps = ["wait 500ms", "start pause:leader:lasting"]
    results = run_locally("Reporting", steps, client=client, concurrency=3, recovery_timeout=3)
    assert list_objections(results)["recovery"] == results["verdict"] == verdict
    assert [excuse["used_by"] for excuse in results["excuses"]] == [["recovery"]] * (verdict == "unknown")
