"""The healed cluster must pass the test of the fresh cluster, at the nodes that its topology names."""

import pytest

from splitbrain.harness.checks.obligations import FAILED, NEW_KEY, ONE_NODE, SEVERAL_KEYS, STEADY
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.errors import UsageError
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here"),
]

STEPS = ["wait 1s", "start kill on n2", "wait 0.5s", "stop kill", "wait 0.5s"]


@pytest.fixture
def run(tmp_path):
    def run(rules, workload="register", options=None, **attributes):
        lines = [f"    {name} = {value!r}" for name, value in {"rules": rules, **attributes}.items()]
        adapter = tmp_path / "adapter.py"
        header = ["from support.defects import ruled_store", "class Own(ruled_store.RuledStore):"]
        adapter.write_text("\n".join([*header, *lines]))
        defaults = {"seed": 1, "nodes": 3, "rate": 30, "time_limit": 1, "scenario": STEPS}
        return run_case(
            define_case(system=str(adapter), workload=workload, **{**defaults, **(options or {})}), tmp_path
        )

    return run


def list_failures(run):
    return [each for each in run.results.audit.obligations if each.outcome == FAILED]


def read_table(run):
    return {kind: row.serves for kind, row in run.results.audit.topology.rows.items()}


def assert_plainly_valid(run):
    run.assert_valid()
    assert not any(warning.may_be_damage for warning in run.results.warning_details)


@pytest.mark.parametrize(
    ("rules", "workload", "topic"),
    [
        ("mostly-down", "register", STEADY),
        pytest.param("cross-shard", "rw-register", SEVERAL_KEYS, marks=pytest.mark.slow),
        pytest.param("mixed", "rw-register", SEVERAL_KEYS, marks=pytest.mark.slow),
        ("frozen-account", "bank", SEVERAL_KEYS),
        pytest.param("quota", "register", NEW_KEY, marks=pytest.mark.slow),
    ],
)
def test_what_no_longer_works_is_invalid(run, rules, workload, topic):
    done = run(rules, workload)
    assert (done.verdict, list_failures(done)[0].topic) == ("invalid", topic)


@pytest.mark.slow
@pytest.mark.parametrize(
    "rules",
    [
        "mostly-hanging",
        "hanging-start+mostly-hanging",
        "hanging-witness+mostly-hanging",
        "mostly-down-at-one",
        "witness+mostly-down-at-one",
        "uneven-replicas+mostly-down-at-one",
    ],
)
def test_an_outage_may_cost_only_one_request_or_hit_only_one_node(run, rules):
    done = run(rules, options={"operation_timeout": 2}, recovery_timeout_s=60)
    assert (done.verdict, [each.topic for each in list_failures(done)]) == ("invalid", [STEADY])


@pytest.mark.slow
@pytest.mark.parametrize("has_outages", [False, True])
def test_a_refused_update_hides_no_outage(run, has_outages):
    done = run("no-writes-at-one+mostly-down" if has_outages else "no-writes-at-one", recovery_timeout_s=60)
    assert any(failure.topic == STEADY for failure in list_failures(done)) == has_outages
    assert (done.verdict, done.results.untried or []) == ("invalid", [])


@pytest.mark.slow
@pytest.mark.parametrize("rules", ["lossy", "hanging-witness"])
def test_a_cluster_that_has_always_lost_requests_stays_up(run, rules):
    assert_plainly_valid(run(rules, options={"operation_timeout": 2}, recovery_timeout_s=30))


def test_a_log_may_have_separate_writers_and_readers(run):
    done = run("chain", "log")
    assert_plainly_valid(done)
    assert (read_table(done), done.results.audit.topology.idle) == ({"poll": "one", "append": "one"}, ("n2",))
    assert "n2 served nothing" in done.results.checks["recovery"].reason


@pytest.mark.parametrize("serves", [None, *(pytest.param(row, marks=pytest.mark.slow) for row in ("some", "fixed"))])
def test_later_keys_may_be_placed_on_other_nodes(run, serves):
    assert_plainly_valid(run("later-placement", serves=serves))


@pytest.mark.slow
@pytest.mark.parametrize(("rules", "serves"), [("later-placement", None), ("hot-key", "all")])
def test_the_first_keys_of_a_correct_store_may_be_deleted(run, rules, serves):
    assert_plainly_valid(run(rules, serves=serves, erases=True, startup_timeout_s=60, recovery_timeout_s=60))


@pytest.mark.slow
@pytest.mark.parametrize("serves", [None, "fixed"])
def test_a_witness_owes_nothing_and_excuses_no_replica(run, serves):
    done = run("witness+dead", serves=serves)
    [failure] = list_failures(done)
    assert (failure.topic, failure.nodes, set(read_table(done).values())) == (ONE_NODE, ("n2",), {"fixed"})
    assert ("`serves`" in done.reason) == (serves is None)


@pytest.mark.slow
@pytest.mark.parametrize("erases", [False, True])
def test_a_new_key_needs_as_many_replicas_as_before(run, erases):
    failure, *_ = list_failures(run("witness+new-keys-at-one", erases=erases))
    assert (failure.topic, failure.kind) == (ONE_NODE, "read")


@pytest.mark.slow
@pytest.mark.parametrize("erases", [False, True])
def test_a_fixed_group_owes_the_first_keys(run, erases):
    assert {failure.nodes for failure in list_failures(run("witness+oldest-keys-at-one", erases=erases))} == {("n2",)}


@pytest.mark.slow
@pytest.mark.parametrize("rules", ["witness+placed-while-late", "uneven-replicas"])
@pytest.mark.parametrize("erases", [False, True])
def test_a_correct_store_may_give_some_keys_fewer_replicas(run, rules, erases):
    assert_plainly_valid(run(rules, erases=erases))


@pytest.mark.slow
def test_a_probe_does_not_use_up_the_rate_limit_of_its_key(run):
    done = run("hot-key", "cas-register", serves="all", startup_timeout_s=60, recovery_timeout_s=60)
    assert_plainly_valid(done)
    assert read_table(done) == dict.fromkeys(("read", "write", "cas"), "all")


@pytest.mark.slow
def test_a_rate_limit_does_not_hide_which_nodes_serve_a_kind(run):
    failure, *_ = list_failures(run("hot-key+no-writes-at-one"))
    assert (failure.topic, failure.kind, failure.nodes) == (ONE_NODE, "write", ("n2",))


@pytest.mark.slow
@pytest.mark.parametrize(("rules", "wait"), [("late", "wait 0s"), ("very-late", "wait 4s")])
def test_a_late_node_does_not_pass_for_a_witness(run, rules, wait):
    done = run(f"{rules}+dead", options={"scenario": [wait, *STEPS]})
    assert {each.nodes for each in list_failures(done)} == {("n2",)}


@pytest.mark.slow
@pytest.mark.parametrize("attributes", [{"serves": "one"}, {"may_rejoin_as_standby": True}])
def test_the_adapter_can_release_single_nodes(run, attributes):
    assert_plainly_valid(run("dead", **attributes))


def test_a_true_declaration_changes_no_verdict(run):
    done = run("none", "set", serves={"add": "all"})
    assert_plainly_valid(done)
    rows = done.results.audit.topology.rows
    assert {kind: (row.serves, row.is_declared) for kind, row in rows.items()} == {
        "add": ("all", True),
        "read": ("all", False),
    }


def test_a_declaration_that_the_fresh_cluster_does_not_meet_is_unknown_before_any_fault(run):
    done = run("witness", serves="all")
    assert (done.verdict, list(done.results.faults)) == ("unknown", [])
    assert "`serves`" in done.reason
    assert "n3" in done.reason


@pytest.mark.parametrize("attributes", [{"serves": "al"}, {"serves": {"wirte": "all"}}, {"last_write_wins": "yes"}])
def test_a_wrong_declaration_is_refused(run, attributes):
    with pytest.raises(UsageError, match=next(iter(attributes))):
        run("none", **attributes)


@pytest.mark.slow
@pytest.mark.parametrize(("promise", "verdict"), [(None, "unknown"), (True, "invalid"), (False, "valid")])
def test_the_adapter_decides_whether_an_older_write_may_win(run, promise, verdict):
    done = run("first-wins", "eventual-register", last_write_wins=promise)
    assert (done.verdict, "last_write_wins" in done.reason) == (verdict, promise is None)


def test_slow_calls_do_not_make_a_run_ten_times_longer(run):
    options = {"nodes": 1, "scenario": None, "nemesis": "none", "operation_timeout": 4, "rate": 5, "time_limit": 8}
    done = run("slow", options=options, recovery_timeout_s=60)
    done.assert_valid()
    assert done.events[-1].time < 45e9
