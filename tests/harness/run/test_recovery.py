"""Named examples of how recovery is judged. `matrix/test_shapes.py` tests the general laws on the same store.

A case is written as `WORKLOAD/SHAPES/FLAWS`; see `support.defects.shaped_cases`. The fault hits n2 of three nodes, and
the flaws begin when n2 is back. With `has_one_error=False`, each error of the store names its cause.
"""

from functools import cache

import pytest

from splitbrain.harness.checks.liveness import DEAF_NODE_RULE
from splitbrain.harness.checks.obligations import CATCH_UP, EVERY_KEY, FAILED, NEW_KEY, OLD_KEY, ONE_NODE, READS, SIZE
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.run.recovery.clock import LAST_TRIES_S
from support.defects.shaped_cases import Case, play
from support.defects.shaped_rules import COMMON_ERROR, MAX_KEYS, NODES, VICTIM
from support.plugins.sweeps import sweep

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here"),
]

DEAD_REPLICA = "register/any/dead-replica has_one_error=False"


@pytest.fixture(scope="module")
def run_store(tmp_path_factory):
    """Return a function that plays a case. Runs are deterministic, so tests share them."""

    @cache
    def run(name):
        outcome = play(Case.parse(name), tmp_path_factory.mktemp("case"))
        # Otherwise a test could pass although the store has behaved like any other.
        idle = {*outcome.case.shapes, *outcome.case.flaws} - {*outcome.struck, *outcome.taken}
        assert idle <= {"declared-quota", "lagging", "idle-timeout"}, f"the case is vacuous: {outcome}"
        return outcome

    return run


def list_failures(outcome, if_failed="invalid"):
    return [each for each in outcome.unmet if each.outcome == FAILED and each.if_failed == if_failed]


def find_failure(outcome, topic, if_failed="invalid"):
    failures = [each for each in list_failures(outcome, if_failed) if each.topic == topic]
    assert failures, f"{outcome}\n{outcome.unmet}"
    return failures[0]


def find_check(outcome):
    return outcome.run.results.checks["recovery"]


# -- correct clusters


def test_a_shard_may_move_to_another_node(run_store):
    outcome = run_store("register/moved/none moment_s=2 work_s=1")
    assert outcome.run.verdict == "valid", outcome


@pytest.mark.parametrize("shape", sweep(["leader", "hash"], few=1))
def test_a_cluster_without_redirects_gets_a_verdict(run_store, shape):
    outcome = run_store(f"register/{shape}/none rate=120")
    assert outcome.run.verdict == "valid", outcome


def test_a_replica_may_rejoin_as_a_standby_if_the_adapter_says_so(run_store):
    outcome = run_store("register/standby/none")
    assert outcome.run.verdict == "valid", outcome


@pytest.mark.slow
def test_the_new_connections_of_the_last_try_do_not_fail_a_slow_store_with_streams(run_store):
    outcome = run_store("feed/late-joiner+standby/sluggish fault=restart work_s=3 rate=120 seed=27")
    assert outcome.run.verdict == "valid", outcome


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        "scan/rate-limit+followers-hang/none concurrency=9 seed=71",
        "cas-register/followers-hang+declared-quota/none rate=120 concurrency=12 seed=30",
    ],
)
def test_followers_that_hang_do_not_use_up_the_last_tries_of_the_leader(run_store, name):
    outcome = run_store(f"{name} fault=pause moment_s=2.0 work_s=3 has_one_error=False")
    assert outcome.run.verdict == "valid", outcome


@pytest.mark.slow
def test_writers_compete_at_the_leader_before_the_followers_have_timed_out(run_store):
    options = "fault=partition moment_s=0.5 work_s=3 rate=120 seed=72 has_one_error=False"
    outcome = run_store(f"cas-register/size-limit+followers-hang/none {options}")
    assert outcome.run.verdict == "valid", outcome


# -- quotas


def test_a_run_stays_within_a_declared_quota(run_store):
    outcome = run_store("register/declared-quota/none rate=120")
    assert outcome.run.verdict == "valid", outcome
    assert len({operation.key for operation in outcome.run.history}) <= MAX_KEYS
    assert "declared-quota" not in outcome.struck
    assert not outcome.unmet


@pytest.mark.slow
def test_a_store_that_can_create_no_key_is_invalid_and_the_reason_names_the_attribute(run_store):
    outcome = run_store("register/any/no-new-keys")
    assert outcome.run.verdict == "invalid", outcome
    assert "max_keys" in outcome.run.reason


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        # The quota is used up by keys whose updates have failed, that the calm did not use, or that a probe deleted.
        "set/leader+declared-quota/no-new-keys fault=partition moment_s=0 work_s=3 rate=120 seed=55",
        "log/followers-hang+declared-quota/no-new-keys fault=restart work_s=1 rate=120 concurrency=9 seed=12",
        "eventual-register/range+declared-quota/one-kind-refused fault=partition moment_s=2 work_s=3 "
        "concurrency=12 seed=15",
    ],
)
def test_the_empty_keys_of_a_declared_quota_must_accept_updates(run_store, name):
    outcome = run_store(name)
    assert find_check(outcome).verdict == "invalid", outcome


# -- keys that no longer work


@pytest.mark.slow
def test_the_sample_has_a_key_of_each_shard(run_store):
    outcome = run_store("register/range/one-kind-refused work_s=3 rate=120")
    assert find_failure(outcome, OLD_KEY).evidence.key in {each.key for each in outcome.struck["one-kind-refused"]}


@pytest.mark.slow
def test_the_keys_of_the_last_rounds_audit_do_not_displace_old_keys_from_the_sample(run_store):
    outcome = run_store("set/any/none moment_s=0 work_s=3 rate=25")
    additions = [each for each in outcome.run.history if (each.f, each.status) == ("add", "ok")]
    old = {each.key for each in additions if each.call_time < outcome.workload_end_ns}
    updated = {each.key for each in additions if each.call_time >= outcome.workload_end_ns}
    assert old
    assert old <= updated


@pytest.mark.parametrize("workload", sweep(["register", "cas-register", "eventual-register"], few=1))
def test_old_keys_must_accept_each_size_although_new_keys_do(run_store, workload):
    failure = find_failure(run_store(f"{workload}/any/old-large-refused"), SIZE)
    assert failure.evidence.key is not None
    assert failure.evidence.last_update


LOSS_BESIDE_REFUSALS = (
    "eventual-register/size-limit/one-kind-refused+oldest-lost fault=partition moment_s=0.0 work_s=3 rate=25"
    " concurrency=12 seed=2"
)


@pytest.mark.slow
def test_the_retries_of_a_refused_kind_spare_a_key_that_lacks_a_write(run_store):
    outcome = run_store(LOSS_BESIDE_REFUSALS)
    assert outcome.run.results.checks["linearizable"].verdict == "invalid", outcome


@pytest.mark.slow
def test_a_shard_that_stays_read_only_is_invalid(run_store):
    outcome = run_store("register/any/third-read-only")
    assert find_check(outcome).verdict == "invalid", outcome


@pytest.mark.slow
def test_a_lagging_delete_of_a_probe_does_not_cancel_the_sample(run_store):
    outcome = run_store("set/leader+lagging/old-read-only")
    assert outcome.run.verdict == "invalid", outcome
    find_failure(outcome, OLD_KEY)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        "range/newest-lost rate=120 concurrency=12 seed=14 has_one_error=False",
        "followers-hang/oldest-lost rate=25 concurrency=9 seed=72",
    ],
)
def test_nodes_that_do_not_serve_a_queue_do_not_hide_its_lost_element(run_store, name):
    outcome = run_store(f"at-least-once-queue/{name} fault=partition moment_s=2.0 work_s=1")
    assert outcome.run.verdict == "invalid", outcome


def test_ignored_deletes_are_invalid(run_store):
    outcome = run_store("register/any/deletes-ignored")
    assert outcome.run.verdict == "invalid", outcome


@pytest.mark.slow
def test_slower_reads_do_not_turn_a_late_recovery_valid(run_store):
    outcome = run_store("register/any/stall+sluggish")
    assert find_check(outcome).verdict == "invalid", outcome


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        "feed/followers-hang/stall seed=42",
        "cas-register/followers-hang/stall fault=partition moment_s=0 work_s=3 concurrency=12 seed=50",
    ],
)
def test_followers_that_hang_give_the_leader_no_more_time(run_store, name):
    outcome = run_store(f"{name} has_one_error=False")
    assert find_check(outcome).verdict == "invalid", outcome


@pytest.mark.slow
@pytest.mark.parametrize("name", ["set/any", "watch/any", "register/followers-read"])
def test_slower_reads_do_not_hide_keys_that_a_node_serves_too_late(run_store, name):
    outcome = run_store(f"{name}/late-at-one+sluggish")
    assert find_check(outcome).verdict == "invalid", outcome


@pytest.mark.slow
@pytest.mark.parametrize("name", ["register/any/drowsy+sluggish", "list-append/leader/late-old-keys+sluggish"])
def test_a_run_says_if_slow_reads_have_delayed_old_keys_beyond_the_deadline(run_store, name):
    outcome = run_store(name)
    assert outcome.run.verdict == "valid", outcome
    assert [each.may_be_damage for each in outcome.run.results.warning_details if each.name == "audit: late"] == [False]


@pytest.mark.slow
def test_a_node_that_hangs_on_old_keys_gets_no_more_time(run_store):
    assert find_failure(run_store("register/any/hangs-at-one"), READS).nodes == (VICTIM,)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        "register/any/late-old-keys",
        # The round's audit takes most of the timeout, and the last audit follows.
        "cas-register/any/late-old-keys+drowsy",
        "counter/any/late-old-keys+drowsy",
        "set/lagging/late-old-keys",  # the late key refuses the `add` that prepares a `remove`
    ],
)
def test_slower_reads_do_not_hide_old_keys_that_accept_updates_too_late(run_store, name):
    outcome = run_store(name)
    assert find_failure(outcome, OLD_KEY).evidence.key in {each.key for each in outcome.struck["late-old-keys"]}


@pytest.mark.slow
def test_the_retries_of_a_drain_do_not_hide_a_queue_that_is_served_too_late(run_store):
    assert find_failure(run_store("queue/any/late-old-keys"), EVERY_KEY).unserved


@pytest.mark.slow
def test_a_key_that_hangs_at_a_slow_node_is_not_taken_for_an_overload(run_store):
    assert find_failure(run_store("counter/any/hangs-at-one+sluggish seed=2"), READS).nodes == (VICTIM,)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        "register/any/queued",
        "register/leader/queued concurrency=12",
        "list-append/leader/queued concurrency=12",
        "counter/lagging/queued concurrency=12",
        "watch/any/queued",
        "feed/any/queued",
        "feed/any/queued-together",
        "counter/lagging/queued-together concurrency=12",
        "watch/range/queued-together fault=partition moment_s=0 work_s=3 rate=25 concurrency=12 seed=35",
        "rw-register/declared-quota/queued-together fault=pause moment_s=0 work_s=3 rate=25 seed=38",
        "scan/idle-timeout+followers-hang/queued-together work_s=1 concurrency=12 seed=41 has_one_error=False",
    ],
)
def test_the_backlog_of_the_audits_own_reads_does_not_fail_a_node(run_store, name):
    outcome = run_store(name)
    assert outcome.run.verdict == "valid", outcome


@pytest.mark.slow
@pytest.mark.parametrize("defect", ["stall", "dead-replica", "unreadable", "old-read-only", "middle-lost"])
def test_an_overload_does_not_excuse_a_defect(run_store, defect):
    outcome = run_store(f"register/any/{defect}+queued")
    assert outcome.run.verdict == "invalid", outcome


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        # The owner of a key has its last try while the key cannot be read.
        "counter/followers-hang/queued-together fault=partition moment_s=0 work_s=3 rate=120 concurrency=12 seed=55",
        "eventual-register/range+declared-quota/queued-together fault=pause moment_s=2 work_s=1 rate=120"
        " concurrency=12 seed=4",
        # The owner's key is prepared at another node.
        "set-full/range+declared-quota/queued-together fault=partition moment_s=2 work_s=3 rate=120 concurrency=12"
        " seed=58",
        "eventual-register/declared-quota/queued fault=partition moment_s=0.5 work_s=3 rate=25 concurrency=9 seed=6",
        # Only one old key may have such a large value.
        "eventual-register/limit-by-key/queued-together fault=pause moment_s=0.5 work_s=3 concurrency=9 seed=83",
        # The owner's connection is idle while the other nodes are asked.
        "watch/idle-timeout+hash/sluggish moment_s=2 work_s=3 rate=25 concurrency=12 seed=71 has_one_error=False",
    ],
)
def test_slow_reads_do_not_cost_a_node_its_last_try(run_store, name):
    outcome = run_store(name)
    assert outcome.run.verdict == "valid", outcome


@pytest.mark.slow
def test_timeouts_at_followers_do_not_explain_a_lost_lock(run_store):
    options = "fault=restart moment_s=0 work_s=3 rate=25 concurrency=9 seed=48"
    outcome = run_store(f"lock/rate-limit+followers-hang/oldest-lost {options}")
    assert outcome.run.verdict == "invalid", outcome
    end_ns = outcome.workload_end_ns
    old = {each.key for each in outcome.run.history if each.status == "ok" and each.call_time < end_ns}
    in_doubt = {each.key for each in outcome.run.history if each.status == "info" and each.call_time > end_ns}
    assert len(old & in_doubt) <= len(old) / 4


@pytest.mark.slow
def test_a_node_that_happens_to_have_the_first_keys_of_the_survey_does_not_owe_all_keys(run_store):
    outcome = run_store("predicate/partial/none moment_s=0.5 work_s=3 rate=25 seed=31")
    assert outcome.run.verdict == "valid", outcome


# -- replicas that no longer work


@pytest.mark.slow
def test_a_dead_replica_is_invalid_and_the_reason_names_the_attribute(run_store):
    outcome = run_store(DEAD_REPLICA)
    assert outcome.run.verdict == "invalid", outcome
    assert "may_rejoin_as_standby" in outcome.run.reason


@pytest.mark.parametrize("shape", sweep(["witness", "late-joiner"], few=0))
def test_a_node_that_did_not_serve_does_not_hide_a_dead_replica(run_store, shape):
    outcome = run_store(f"register/{shape}/dead-replica")
    assert outcome.run.verdict == "invalid", outcome
    assert {each.nodes for each in list_failures(outcome)} == {(VICTIM,)}


@pytest.mark.parametrize("workload", sweep(["watch", "feed"], few=0))
def test_a_replica_must_read_the_keys_of_a_workload_with_streams(run_store, workload):
    outcome = run_store(f"{workload}/any/unreadable-at-one")
    assert outcome.run.verdict == "invalid", outcome
    assert find_failure(outcome, READS).nodes == (VICTIM,)


@pytest.mark.slow
def test_keys_that_fail_alike_do_not_each_get_last_tries(run_store):
    outcome = run_store("register/any/unreadable-at-one preload=200")
    broken = {access.key for access in outcome.struck["unreadable-at-one"]}
    assert outcome.run.verdict == "invalid", outcome
    assert outcome.run.events[-1].time / 1e9 < len(broken) * LAST_TRIES_S


def test_a_deaf_node_has_one_signature_for_all_kinds_of_operation(run_store):
    assert DEAF_NODE_RULE in find_check(run_store(DEAD_REPLICA)).identity.rule


# -- eventual consistency


@pytest.mark.parametrize("workload", sweep(["set", "eventual-register", "counter"], few=1))
def test_a_replica_that_is_still_catching_up_is_unknown(run_store, workload):
    outcome = run_store(f"{workload}/lagging/catching-up work_s=3")
    assert outcome.run.verdict == "unknown", outcome
    blamed = {node for each in list_failures(outcome, "unknown") if each.topic == CATCH_UP for node in each.nodes}
    assert VICTIM in blamed
    assert not any(word in outcome.run.reason for word in ("lost", "missing"))
    assert any(each.problem in find_check(outcome).reason for each in list_failures(outcome, "unknown"))


@pytest.mark.parametrize("workload", sweep(["set", "eventual-register", "counter"], few=0))
def test_a_replica_that_has_stopped_catching_up_is_invalid(run_store, workload):
    outcome = run_store(f"{workload}/lagging/frozen work_s=3")
    assert outcome.run.verdict == "invalid", outcome


@pytest.mark.slow
def test_an_eventual_store_that_ignores_all_updates_of_old_keys_is_reported(run_store):
    # The store may order updates as it likes, but here none of the audit's updates of old keys has any effect.
    outcome = run_store("eventual-register/any/old-ignored")
    assert outcome.harms
    assert outcome.find_broken_law() is None, outcome


# -- evidence


@pytest.mark.parametrize("workload", sweep(["cas-register", "register", "eventual-register"], few=1))
def test_no_value_of_the_workload_is_overwritten_unread(run_store, workload):
    outcome = run_store(f"{workload}/any/none")
    operations = [each for each in outcome.run.history if each.status == "ok" and each.f != "final-read"]
    end_ns = outcome.workload_end_ns
    overwritten = set()
    for update in operations:
        if update.f == "read" or update.call_time < end_ns:
            continue
        earlier = [each for each in operations if each.key == update.key and each.return_time <= update.call_time]
        last = max((each for each in earlier if each.f != "read"), key=lambda each: each.return_time, default=None)
        if last is None:
            continue
        reads = [each for each in earlier if each.f == "read" and each.call_time >= max(last.return_time, end_ns)]
        readers = {outcome.run.test.find_node(read.process) for read in reads}
        if last.call_time < end_ns:
            assert readers == set(NODES), f"{update} has replaced {last}"
            overwritten.add(update.key)
    assert overwritten


@pytest.mark.parametrize("name", sweep(["register/any/none", "set/any/none", "queue/declared-quota/none"], few=1))
def test_a_pass_counts_each_updated_key_once(run_store, name):
    outcome = run_store(f"{name} moment_s=0 work_s=3 rate=25")  # too few old keys for a whole sample
    updates = [each for each in outcome.run.history if each.status == "ok" and each.f != "read"]
    old = {each.key for each in updates if each.call_time < outcome.workload_end_ns}
    updated = {each.key for each in updates if each.call_time >= outcome.workload_end_ns}
    counts = {each.topic: each.keys for each in outcome.run.results.audit.obligations}
    assert 0 < len(old & updated) <= counts[OLD_KEY]  # the keys of the round's audit are old too
    assert counts[OLD_KEY] + counts.get(NEW_KEY, 0) <= len(updated)


def assert_evidence(outcome, evidence, defect):
    assert f"because of {defect}" in evidence.error
    assert evidence.last_update
    reported = [failure.reason for failure in find_check(outcome).failures]
    assert any(evidence.error in each and evidence.last_update in each for each in reported)


def test_an_unserved_key_is_reported_with_its_last_update_and_the_clients_error(run_store):
    outcome = run_store("register/any/unreadable has_one_error=False")
    evidence = find_failure(outcome, EVERY_KEY).evidence
    assert evidence.key in {access.key for access in outcome.taken["unreadable"]}
    assert_evidence(outcome, evidence, "unreadable")


@pytest.mark.slow
def test_a_read_only_key_is_reported_with_the_error_of_its_owner(run_store):
    # The other two nodes refuse the key more often, but only because it is not theirs.
    outcome = run_store("register/hash/old-read-only has_one_error=False")
    evidence = find_failure(outcome, OLD_KEY).evidence
    assert (evidence.node, evidence.key) in {(access.node, access.key) for access in outcome.struck["old-read-only"]}
    assert_evidence(outcome, evidence, "old-read-only")


@pytest.mark.slow
def test_the_typical_error_is_the_systems_even_if_it_is_familiar(run_store):
    # The harness fails some operations of streams by itself, and those errors are rarer than the store's only one.
    outcome = run_store("feed/range/old-read-only")
    assert COMMON_ERROR in find_failure(outcome, OLD_KEY).evidence.error


def test_a_dead_replica_is_reported_with_its_last_update_and_the_clients_error(run_store):
    outcome = run_store(DEAD_REPLICA)
    evidence = find_failure(outcome, ONE_NODE).evidence
    assert evidence.node == VICTIM
    assert_evidence(outcome, evidence, "dead-replica")
