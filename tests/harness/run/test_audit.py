"""Whole runs that must notice what a fault has damaged, and runs of correct stores that look similar and must pass.

`support.defects.ailing_server` describes the settings. Unless a test says otherwise, n2 of three nodes is restarted,
and ails from then on.
"""

import re
from collections import Counter
from pathlib import Path

import pytest

from splitbrain.harness.checks.audit import summarize_audit
from splitbrain.harness.checks.exercised import SILENT
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support.defects import ailing_server

pytestmark = pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")

ADAPTERS = Path(ailing_server.__file__).with_name("ailing_store.py")
NODES = {"n1", "n2", "n3"}
TRANSACTIONS = ["list-append", "rw-register", "predicate"]
KINDS = {
    "register": {"read", "write"},
    "cas-register": {"read", "write", "cas"},
    "set": {"read", "add"},
    "set-full": {"read", "add"},
    "counter": {"read", "add"},
    "log": {"poll", "append"},
    "watch": {"put", "delete", "scan", "watch"},
    "scan": {"put", "delete", "scan"},
    "feed": {"put", "delete", "watch"},
    **{workload: {"read", "commit"} for workload in TRANSACTIONS},
}

CUSTOM_WORKLOAD = """
from splitbrain import check, models
from splitbrain.harness.workloads import objects

class Tally(objects.ObjectWorkload):
    calls = ("increase", "total")
    methods = {"add": "increase", "read": "total"}
    has_readers = True

    def choose(self, random, thread, number):
        return "add", 7

    def check(self, history, budget):
        return check(history, models.counter(), budget=budget)
"""


def restart(node, *, before="2s", after="500ms"):
    """Return the steps of a restart, with the time for which clients work before and after it."""
    return [f"wait {before}", f"start kill on {node}", "stop kill", f"wait {after}"]


def sweep(cases, *, always=1):
    """Return parameters of which only the first `always` run for every change. The others take turns at night."""
    rows = [case if isinstance(case, tuple) else (case,) for case in cases]
    regular = [pytest.param(*row) for row in rows[:always]]
    nightly = [pytest.param(*row, marks=[pytest.mark.slow, pytest.mark.rotated]) for row in rows[always:]]
    return regular + nightly


DEFAULTS = {"seed": 1, "nodes": 3, "concurrency": "6", "rate": 50, "time_limit": 1, "recovery_timeout": 5}
SEVERAL_KEYS = {"concurrency": "36", "rate": 100}
"""Six groups of clients, each of which has its own key."""
REAL_NODES = {"env": "local", "operation_timeout": 3, "recovery_timeout": 8}


@pytest.fixture
def run_store(tmp_path):
    """Return a function that runs the store. Its keywords are the store's settings and the options of a run."""

    def run(workload="register", adapter="AilingStore", **keywords):
        options = {**DEFAULTS, "scenario": restart("n2"), **keywords}
        options["transactions"] = "registers" if workload == "rw-register" else "lists"
        settings = [f"{name}={options.pop(name)}" for name in ailing_server.SETTINGS if name in options]
        system = f"{ADAPTERS}:{adapter}"
        test = define_case(system=system, workload=workload, tuning=",".join(settings), **options)
        return run_case(test, tmp_path)

    return run


def assert_struck(run, setting, node="n2"):
    log = (run.directory / node / "node.log").read_text()
    has_struck = f"struck: {setting}\n" in log
    assert has_struck, f"{setting} made no difference at {node}; {run.verdict}: {run.reason}"


def assert_failed(run, check):
    assert run.verdict == "invalid", run.reason
    assert run.results.checks[check].verdict == "invalid", run.reason


def assert_probe_failed(run, *kinds):
    """Assert that the cluster did not recover one of these kinds of operation, and that its history is not to blame."""
    assert_failed(run, "recovery")
    rule = run.results.checks["recovery"].violation.rule
    assert any(kind in rule for kind in kinds), rule
    assert run.results.checks["linearizable"].verdict != "invalid"


def assert_error_quoted(run, ailment):
    assert f"because of {ailment}" in run.results.checks["recovery"].reason


def find_confirmed_nodes(run, kind):
    return set(run.results.audit.successes.get(kind, ()))


def list_before_faults(run):
    first_fault = next(index for index, event in enumerate(run.events) if event.process == "nemesis")
    return run.events[:first_fault]


def find_node(run, event):
    return run.test.find_node(event.process)


# -- what a pass says


@pytest.mark.integration
@pytest.mark.parametrize("workload", sweep(KINDS))
def test_a_pass_has_read_every_key_and_tried_every_kind_at_every_node(run_store, workload):
    run = run_store(workload, scenario=restart("n1", before="4s"))
    run.assert_valid()
    audit = run.results.audit
    assert audit.keys > 0
    assert audit.keys_by_node == dict.fromkeys(NODES, audit.keys)
    for kind in KINDS[workload]:
        assert find_confirmed_nodes(run, kind) == NODES, kind
    assert audit.left_out == 0
    assert not audit.unconfirmed
    assert "audit" not in run.results.warnings


def test_the_history_has_the_reads_that_a_pass_reports(run_store):
    run = run_store("set", concurrency="18", rate=20)  # `set` reads only at the end
    run.assert_valid()
    old_keys = {event.key for event in list_before_faults(run)}
    reads = [event for event in run.events if event.type == "ok" and event.f != "add" and event.process != "nemesis"]
    assert len(old_keys) > 1
    for node in NODES:
        keys = {event.key for event in reads if find_node(run, event) == node}
        assert old_keys <= keys
        assert len(old_keys) <= run.results.audit.keys_by_node[node] <= len(keys)


@pytest.mark.integration
@pytest.mark.parametrize("workload", sweep(["register", "set", "log", "list-append"]))
def test_keys_that_slow_reads_leave_out_are_reported_and_do_not_fail_the_run(run_store, workload):
    run = run_store(workload, ailment="slow-reads", recovery_timeout=2, concurrency="3", preload=200)
    assert_struck(run, "slow-reads")
    run.assert_valid()
    audit = run.results.audit
    assert audit.left_out > 0
    assert audit.keys_by_node["n2"] > 0
    assert audit.keys > 200, "some node must have shown each key"
    assert "audit" in run.results.warnings


@pytest.mark.local
@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "slow_node"), [(3, "n2"), (1, "n1")])
@pytest.mark.rotated
def test_the_converged_reads_of_a_slow_node_end_at_the_recovery_timeout(run_store, nodes, slow_node):
    options = {**REAL_NODES, "recovery_timeout": 4, "nodes": nodes, "scenario": restart(slow_node)}
    run = run_store("counter", "Eventual", ailment="slow-reads", **options, **SEVERAL_KEYS)
    assert_struck(run, "slow-reads", slow_node)
    run.assert_valid()
    audit = run.results.audit
    reads = [event for event in run.events if event.f == "final-read" and event.type == "ok"]
    assert len({event.key for event in reads}) == audit.keys
    by_client = Counter(event.process for event in reads if find_node(run, event) == slow_node)
    assert max(by_client.values()) < audit.keys
    assert audit.left_out > 0


@pytest.mark.integration
def test_a_replica_beside_a_witness_must_read_its_old_keys(run_store):
    run = run_store(roles="witness", ailment="unreadable-keys")
    assert_struck(run, "unreadable-keys")
    assert_failed(run, "recovery")
    assert_error_quoted(run, "unreadable-keys")
    assert "n2" in run.results.checks["recovery"].reason


@pytest.mark.integration
@pytest.mark.parametrize("nodes", sweep([2, 3]))
def test_a_replica_must_serve_the_old_locks(run_store, nodes):
    run = run_store("lock", ailment="old-locks", nodes=nodes)
    assert_struck(run, "old-locks")
    assert_failed(run, "recovery")
    assert_error_quoted(run, "old-locks")


@pytest.mark.integration
@pytest.mark.parametrize(("roles", "serving"), sweep([("equal", NODES), ("followers-refuse", {"n1"})]))
def test_a_lock_counts_as_read_through_a_node_that_says_that_it_is_held(run_store, roles, serving):
    run = run_store("lock", "WithLeader", roles=roles, scenario=["wait 2s", "start kill on n2"])
    run.assert_valid()
    healed = max(event.index for event in run.events if event.process == "nemesis")
    refusal = next(event for event in run.events[healed + 1 :] if event.error == "refused")
    node = find_node(run, refusal)
    assert summarize_audit(run.test, run.test.new_workload(), [refusal]).keys_by_node[node] == 1
    assert all(run.results.audit.keys_by_node[node] for node in serving)
    assert not run.results.audit.unconfirmed


def test_a_node_without_clients_is_unconfirmed(run_store):
    run = run_store(concurrency="2", rate=20)
    run.assert_valid()
    assert not run.results.audit.keys_by_node.get("n3")
    assert any("n3" in entry for entry in run.results.audit.unconfirmed)
    assert "audit" in run.results.warnings


@pytest.mark.integration
@pytest.mark.parametrize(("concurrency", "may_be_damage"), [("2", True), ("3", False)])
def test_the_silence_of_a_node_may_mean_damage_only_if_nobody_asked_it(run_store, concurrency, may_be_damage):
    run = run_store(roles="witness", concurrency=concurrency, rate=20, scenario=restart("n3"))
    [warning] = [each for each in run.results.warning_details if each.name == SILENT]
    assert warning.may_be_damage == may_be_damage


def test_a_custom_workload_keeps_its_operations_and_is_unconfirmed(run_store, tmp_path):
    path = tmp_path / "tally.py"
    path.write_text(CUSTOM_WORKLOAD)
    run = run_store(str(path), ailment="read-only", rate=30)
    assert_struck(run, "read-only")
    run.assert_valid()
    invocations = [event for event in run.events if event.type == "invoke" and event.process != "nemesis"]
    assert {(event.f, event.key, event.value) for event in invocations} == {("add", 0, 7), ("read", 0, None)}
    assert run.results.audit.unconfirmed
    assert "audit" in run.results.warnings


# -- a cluster must do again what it did before


def test_a_single_node_that_stays_read_only_has_not_recovered(run_store):
    run = run_store(ailment="read-only", nodes=1, rate=10, scenario=restart("n1"))
    assert_struck(run, "read-only", "n1")
    assert_probe_failed(run, "write")
    assert_error_quoted(run, "read-only")


@pytest.mark.integration
@pytest.mark.parametrize(
    ("workload", "ailment", "kinds"),
    sweep(
        [
            ("scan", "no-scans", ["scan"]),
            ("watch", "no-watches", ["watch"]),
            ("register", "read-only", ["write"]),
            ("set", "read-only", ["add"]),
            ("counter", "read-only", ["add"]),
            ("log", "read-only", ["append"]),
            ("scan", "read-only", ["put", "delete"]),
            *((workload, "read-only", ["commit"]) for workload in TRANSACTIONS),
            ("cas-register", "no-cas", ["cas"]),
        ]
    ),
)
def test_a_node_that_refuses_a_kind_of_operation_has_not_recovered(run_store, workload, ailment, kinds):
    run = run_store(workload, ailment=ailment)
    assert_struck(run, ailment)
    assert_probe_failed(run, *kinds)
    assert_error_quoted(run, ailment)
    assert "n2" in run.results.checks["recovery"].reason


@pytest.mark.integration
@pytest.mark.parametrize(
    ("workload", "ailment", "kinds"),
    sweep(
        [
            ("scan", "denies-deletes", ["delete"]),
            *((workload, "aborts", ["no longer succeed"]) for workload in reversed(TRANSACTIONS)),
            ("feed", "denies-deletes", ["delete"]),
            ("feed", "expires-watches", ["watch"]),
        ]
    ),
)
def test_an_answer_that_is_no_success_does_not_show_recovery(run_store, workload, ailment, kinds):
    run = run_store(workload, ailment=ailment, scenario=restart("n2", before="1s"), recovery_timeout=2)
    assert_struck(run, ailment)
    assert_probe_failed(run, *kinds)


@pytest.mark.integration
@pytest.mark.parametrize("roles", sweep(["followers-refuse", "followers-read"]))
def test_a_cluster_whose_only_writer_stays_read_only_has_not_recovered(run_store, roles):
    run = run_store(adapter="WithLeader", roles=roles, ailment="read-only", scenario=restart("n1"))
    assert_struck(run, "read-only", "n1")
    assert_probe_failed(run, "write")
    assert_error_quoted(run, "read-only")  # and not the refusal of a follower, which says nothing about the cause


@pytest.mark.integration
def test_a_node_that_stays_read_only_is_invalid_under_explore(run_store):
    run = run_store(ailment="read-only", nodes=1, scenario=None, nemesis="explore:power", time_limit=10)
    assert_struck(run, "read-only", "n1")
    assert_probe_failed(run, "write")


@pytest.mark.integration
@pytest.mark.parametrize("ailment", ["warms-up", "old-connections"])
@pytest.mark.parametrize(
    ("workload", "kind"), sweep([("register", "write"), ("watch", "put"), ("list-append", "commit")])
)
def test_probes_are_retried_with_new_connections(run_store, workload, kind, ailment):
    run = run_store(workload, ailment=ailment)
    assert_struck(run, ailment)
    run.assert_valid()
    assert find_confirmed_nodes(run, kind) == NODES


@pytest.mark.integration
@pytest.mark.parametrize("workload", sweep(TRANSACTIONS))
def test_a_store_that_aborts_all_overlapping_transactions_recovers(run_store, workload):
    run = run_store(workload, ailment="aborts-overlaps", scenario=restart("n1"))
    assert_struck(run, "aborts-overlaps", "n1")
    run.assert_valid()
    assert find_confirmed_nodes(run, "commit") == NODES
    assert run.results.audit.left_out == 0


@pytest.mark.integration
@pytest.mark.parametrize(
    ("workload", "ailment", "kind"),
    [("cas-register", "no-cas", "cas"), ("scan", "denies-deletes", "delete"), ("register", "read-only", "write")],
)
def test_an_operation_that_never_worked_need_not_recover(run_store, workload, ailment, kind):
    run = run_store(workload, ailment=ailment, onset="always")
    assert_struck(run, ailment)
    assert run.verdict != "invalid", run.reason
    assert not find_confirmed_nodes(run, kind)


@pytest.mark.slow
@pytest.mark.parametrize("workload", ["register", "set", "list-append"])
@pytest.mark.parametrize("nodes", [1, 3])
def test_an_audit_outlasts_a_node_that_is_expected_to_exit_regularly(run_store, nodes, workload):
    node = f"n{nodes}"
    run = run_store(workload, ailment="wears-out", nodes=nodes, scenario=restart(node), concurrency="18", rate=100)
    assert_struck(run, "wears-out", node)
    run.assert_valid()
    assert run.results.audit.keys_by_node[node] == run.results.audit.keys > ailing_server.MAX_REQUESTS


@pytest.mark.slow
def test_an_expected_exit_does_not_excuse_a_node_that_takes_no_update(run_store):
    run = run_store(ailment="exits-on-update", recovery_timeout=2)
    assert_struck(run, "exits-on-update")
    assert_failed(run, "recovery")


# -- nodes with different roles


@pytest.mark.integration
@pytest.mark.parametrize("roles", ["followers-refuse", "followers-hang"])
@pytest.mark.parametrize("workload", sweep(["register", "set", "watch", "list-append"]))
def test_followers_need_not_serve(run_store, workload, roles):
    run = run_store(workload, "WithLeader", roles=roles)
    assert_struck(run, roles)
    run.assert_valid()
    assert run.results.audit.keys_by_node["n1"] == run.results.audit.keys
    for kind in KINDS[workload]:
        assert find_confirmed_nodes(run, kind) == {"n1"}, kind


@pytest.mark.integration
@pytest.mark.parametrize(
    ("workload", "update", "read"),
    sweep(
        [
            ("register", "write", "read"),
            ("log", "append", "poll"),
            ("scan", "put", "scan"),
            ("watch", "put", "watch"),
            ("list-append", "commit", "read"),
        ]
    ),
)
def test_followers_that_only_read_are_probed_with_the_updates_of_the_leader(run_store, workload, update, read):
    run = run_store(workload, "WithLeader", roles="followers-read")
    assert_struck(run, "followers-read")
    run.assert_valid()
    assert find_confirmed_nodes(run, update) == {"n1"}
    assert find_confirmed_nodes(run, read) == NODES


@pytest.mark.slow
def test_a_follower_that_never_took_updates_must_still_serve_watches(run_store):
    run = run_store("watch", "WithLeader", roles="followers-read", ailment="no-watches")
    assert_struck(run, "no-watches")
    assert_probe_failed(run, "watch")


@pytest.mark.integration
@pytest.mark.parametrize("adapter", ["WithLeader", "AilingStore"])
def test_nodes_that_served_only_while_they_led_need_not_serve(run_store, adapter):
    run = run_store(adapter=adapter, roles="moving-leader", scenario=restart("n1"))
    writes = [event for event in list_before_faults(run) if event.type == "ok" and event.f == "write"]
    assert {find_node(run, event) for event in writes} > {"n3"}
    assert run.results.checks["recovery"].verdict == "valid", run.reason
    assert run.verdict != "invalid", run.reason
    assert find_confirmed_nodes(run, "write") == {"n3"}


@pytest.mark.integration
@pytest.mark.parametrize("nodes", sweep([2, 3]))
def test_a_roll_call_allows_for_a_leader_that_has_moved(run_store, nodes, tmp_path):
    path = tmp_path / "tally.py"
    path.write_text(CUSTOM_WORKLOAD)
    run = run_store(str(path), roles="moving-leader", nodes=nodes, scenario=restart("n1"))
    writes = [event for event in list_before_faults(run) if event.type == "ok" and event.f == "add"]
    assert len({find_node(run, event) for event in writes}) == nodes
    assert run.results.checks["recovery"].verdict == "valid", run.reason


@pytest.mark.integration
@pytest.mark.parametrize(("workload", "kind"), sweep([("register", "write"), ("set", "add"), ("log", "append")]))
def test_a_node_need_serve_only_its_shard(run_store, workload, kind):
    run = run_store(workload, roles="shards", **SEVERAL_KEYS)
    assert_struck(run, "shards")
    run.assert_valid()
    assert find_confirmed_nodes(run, kind) == NODES
    assert sum(run.results.audit.keys_by_node.values()) == run.results.audit.keys
    assert not run.results.audit.unconfirmed


@pytest.mark.slow
def test_a_shard_that_stays_read_only_has_not_recovered(run_store):
    run = run_store(roles="shards", ailment="read-only", **SEVERAL_KEYS)
    assert_struck(run, "read-only")
    assert_probe_failed(run, "write")
    assert "n2" in run.results.checks["recovery"].reason


# -- every key is read through every node

MAY_LAG = {
    "set": {"workload": "set"},
    **{workload: {"workload": workload, "isolation": "serializable"} for workload in TRANSACTIONS},
    "eventual-set": {"workload": "set", "adapter": "Eventual"},
    "eventual-counter": {"workload": "counter", "adapter": "Eventual"},
    "session-scans": {"workload": "scan", "adapter": "SessionScans", "roles": "followers-read"},
    "log": {"workload": "log"},
}


@pytest.mark.integration
@pytest.mark.parametrize("promise", sweep(MAY_LAG))
def test_a_replica_may_lag_for_less_than_the_recovery_timeout(run_store, promise):
    run = run_store(ailment="lags", **MAY_LAG[promise])
    assert_struck(run, "lags")
    run.assert_valid()
    assert run.results.audit.keys_by_node["n2"] == run.results.audit.keys


@pytest.mark.integration
@pytest.mark.parametrize("promise", sweep(MAY_LAG))
def test_a_replica_may_not_lag_for_ever(run_store, promise):
    options = MAY_LAG[promise]
    run = run_store(ailment="frozen", **options)
    assert_struck(run, "frozen")
    assert_failed(run, "linearizable" if promise.startswith("eventual") else "recovery")
    assert "n2" in run.reason


@pytest.mark.integration
@pytest.mark.parametrize("workload", sweep(["register", "set-full", "counter", "scan", "list-append"]))
def test_every_reply_counts_where_no_lag_is_allowed(run_store, workload):
    run = run_store(workload, ailment="lags")
    assert_struck(run, "lags")
    assert_failed(run, "linearizable")


@pytest.mark.integration
@pytest.mark.parametrize("ailment", sweep(["lacks-key", "lacks-keys"]))
@pytest.mark.parametrize("workload", sweep(["register", "set", "counter", "log"]))
def test_replicas_that_differ_are_named_with_the_earliest_key(run_store, workload, ailment):
    run = run_store(workload, ailment=ailment, scenario=restart("n2", after="1ms"), **SEVERAL_KEYS)
    assert_struck(run, ailment)
    assert run.verdict == "invalid", run.reason
    assert set(re.findall(r"\bn\d\b", run.reason)) == NODES, run.reason
    updates = [event for event in list_before_faults(run) if event.f in ("write", "add", "append")]
    stored = sorted({event.key for event in updates})
    assert re.search(rf"\bkey {stored[1]}\b", run.reason), run.reason


@pytest.mark.integration
@pytest.mark.parametrize("workload", sweep(["register", "set", "log", "list-append"]))
def test_a_node_that_cannot_read_one_key_has_not_recovered(run_store, workload):
    run = run_store(workload, ailment="unreadable-key", **SEVERAL_KEYS)
    assert_struck(run, "unreadable-key")
    assert_failed(run, "recovery")
    assert_error_quoted(run, "unreadable-key")
    assert "n2" in run.results.checks["recovery"].reason


# -- damage that the workload could hide


@pytest.mark.parametrize("workload", TRANSACTIONS)
def test_a_serializable_database_that_is_empty_after_a_restart_is_not_valid(run_store, workload):
    steps = ["wait 1s", "start kill on n1"]  # so no update follows the restart, and contradicts the earlier ones
    run = run_store(workload, ailment="empty", isolation="serializable", nodes=1, scenario=steps, recovery_timeout=1)
    assert_struck(run, "empty", "n1")
    assert_failed(run, "recovery")


ONE_CLIENT = {"nodes": 1, "concurrency": "1", "scenario": None, "nemesis": "none", "rate": 1000, "time_limit": 2}
"""Many keys, and no race that could let a compare-and-set come first by chance."""


@pytest.mark.slow
def test_a_cas_that_ignores_its_condition_on_an_absent_key_is_found(run_store):
    run = run_store("cas-register", ailment="careless-cas", onset="always", **ONE_CLIENT)
    assert_struck(run, "careless-cas", "n1")
    assert_failed(run, "linearizable")


@pytest.mark.slow
def test_a_cas_that_fails_on_an_absent_key_is_valid(run_store):
    run = run_store("cas-register", **ONE_CLIENT)
    first_updates = {}
    for event in run.events:
        if event.type != "invoke" and event.f != "read":
            first_updates.setdefault(event.key, event)
    assert {event.type for event in first_updates.values()} == {"ok", "fail"}
    run.assert_valid()


WRITE_ERROR = ["wait 300ms", "start disk:fail:call=write:times=1 on n1", "wait 1s", "stop disk"]


@pytest.mark.local
def test_an_ignored_write_error_is_read_before_it_is_overwritten(run_store):
    options = {"nodes": 1, "scenario": WRITE_ERROR, "time_limit": 30, **REAL_NODES}
    run = run_store(ailment="ignores-write-errors", onset="always", **options)
    assert_struck(run, "ignores-write-errors", "n1")
    assert_failed(run, "linearizable")


@pytest.mark.slow
@pytest.mark.local
def test_a_write_error_that_the_client_is_told_is_valid(run_store):
    run = run_store(nodes=1, scenario=WRITE_ERROR, **REAL_NODES)
    assert_struck(run, "write-error", "n1")
    run.assert_valid()


# -- first starts, where "before" is the undisturbed cluster

FIRST_START = ["wait up to 20s for n2 to reach /identity/ while starting", "start kill on n2", "stop kill"]
CRASHED_FIRST_START = {"nodes": 2, "onset": "lost-identity", "scenario": FIRST_START, **REAL_NODES}


@pytest.mark.local
@pytest.mark.parametrize("ailment", sweep(["read-only", "deaf"], always=0))
def test_a_node_must_serve_after_a_crash_in_its_first_start(run_store, ailment):
    run = run_store(ailment=ailment, **CRASHED_FIRST_START)
    assert_struck(run, ailment)
    assert_failed(run, "recovery")
    assert_error_quoted(run, ailment)


@pytest.mark.slow
@pytest.mark.local
def test_a_follower_need_not_take_updates_after_a_crash_in_its_first_start(run_store):
    run = run_store(roles="followers-read", **CRASHED_FIRST_START)
    assert_struck(run, "followers-read")
    assert any(fault.point for fault in run.results.faults)
    run.assert_valid()


@pytest.mark.slow
@pytest.mark.local
def test_a_node_that_is_read_only_after_losing_a_file_of_its_first_start_has_not_recovered(run_store):
    steps = ["wait up to 20s for the first update", "start disk:lose on n1", "stop disk"]
    run = run_store(ailment="read-only", onset="lost-identity", nodes=1, scenario=steps, **REAL_NODES)
    assert_struck(run, "read-only", "n1")
    assert_probe_failed(run, "write")
