"""When a duty is met, and what the judge makes of the answers."""

from itertools import chain, pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from splitbrain.harness.checks.liveness import DEAF_NODE_RULE
from splitbrain.harness.checks.obligations import CATCH_UP, EVERY_KEY, FAILED, READS, STEADY, Evidence
from splitbrain.harness.checks.topology import ALL, Row, Topology
from splitbrain.harness.run.recovery.duties import Action, Answer, Duty, list_pending
from splitbrain.harness.run.recovery.judging import Terms, judge, measure_uptime_s
from splitbrain.harness.run.recovery.planning import split_into_batches
from splitbrain.harness.workloads.auditable import Missing

NODES = ("n1", "n2")
TERMS = Terms(
    topology=Topology({"read": Row(ALL, NODES)}),
    history_shows_lag=False,
    recent_s=2,
    name_key=str,
    gather=lambda key, answers: Evidence(key=key),
)


def look(key=1, **fields):
    return replace(Duty(EVERY_KEY, Action.LOOK, "read", (key,), NODES, NODES, asks_all=True), **fields)


def answer(node, asked_s=0, **fields):
    return Answer(node, 1, asked_s, **fields)


ANSWERS = st.builds(
    lambda node, fields: answer(node, **fields),
    st.sampled_from(NODES),
    st.sampled_from([{}, {"error": "no"}, {"missing": Missing("7")}]),
)


@given(st.lists(ANSWERS, max_size=6), st.sets(st.sampled_from(NODES)), st.booleans())
def test_a_duty_is_met_only_by_complete_answers_of_all_that_owe_it(answers, owing, asks_all):
    if not list_pending(look(owing=owing, asks_all=asks_all), answers):
        assert owing <= {each.node for each in answers if each.is_good}
        assert [each for each in answers if each.error is None][-1].is_good


@given(st.lists(ANSWERS, max_size=6), st.sets(st.sampled_from(NODES)), st.booleans())
def test_a_cluster_that_has_recovered_meets_any_duty(answers, owing, asks_all):
    duty = look(owing=owing, asks_all=asks_all)
    for _ in range(3):
        answers += map(answer, list_pending(duty, answers))
    assert not list_pending(duty, answers)


def test_any_nodes_may_be_the_replicas_of_a_key():
    duty = look(nodes=("n1", "n2", "n3"), owing=(), asks_all=False, min_servers=2)
    answers = [answer("n1"), answer("n2", error="no")]
    assert list_pending(duty, answers) == ["n2", "n3"]
    assert not list_pending(duty, [*answers, answer("n3")])


@given(st.integers(1, 5000))
def test_every_key_is_in_one_batch_and_the_first_has_keys_of_every_age(count):
    batches = split_into_batches(range(count))
    assert sorted(chain(*batches)) == list(range(count))
    first = sorted(batches[0])
    assert (first[0], first[-1]) == (0, count - 1)
    assert all(newer - older <= max(count / 20, 1) for older, newer in pairwise(first))


def list_failures(answers):
    return [each for each in judge(answers, TERMS) if each.outcome == FAILED]


def test_only_a_last_try_can_fail_a_duty():
    assert not list_failures({look(): [answer("n1"), answer("n2", error="no")]})


def test_a_node_that_refuses_a_key_is_deaf_unless_it_serves_another():
    refused = {look(): [answer("n1"), answer("n2", error="no", is_last_try=True)]}
    [deaf] = list_failures(refused)
    [partial] = list_failures({look(2): [answer("n1"), answer("n2")], **refused})
    assert (deaf.rule, deaf.nodes, partial.topic, partial.nodes) == (DEAF_NODE_RULE, ("n2",), READS, ("n2",))


@pytest.mark.parametrize(("changed_s", "outcome"), [(1, "invalid"), (9, "unknown")])
def test_a_replica_that_has_just_made_progress_may_only_be_slow(changed_s, outcome):
    lagging = [answer("n2", 0, content=1), answer("n2", changed_s, content=2), answer("n2", 10, content=2)]
    lagging = [replace(each, missing=Missing("3"), is_last_try=each.asked_s == 10) for each in lagging]
    [failure] = list_failures({look(): [answer("n1", content=3), *lagging]})
    assert (failure.topic, failure.if_failed) == (CATCH_UP, outcome)


@pytest.mark.parametrize(
    ("failures", "loss_errors", "uptime_s"),
    [
        pytest.param([("n1", 4.5), ("n1", 4.75)], set(), 3, id="brief refusals"),
        pytest.param([("n1", 1)], set(), 1, id="one timeout"),
        pytest.param([("n1", 1)], {"no"}, 3, id="one timeout, as in the fresh cluster"),
        pytest.param([("n1", 3), ("n1", 3.5), ("n1", 4), ("n1", 4.5)], {"no"}, 1, id="long refusals"),
        pytest.param([("n1", 1), ("n2", 3)], {"no"}, 1, id="a second timeout, at another node"),
        pytest.param([("n2", 1), ("n3", 3)], set(), 3, id="timeouts before the key's node is asked"),
    ],
)
def test_failed_tries_are_no_uptime_and_an_outage_resets_it(failures, loss_errors, uptime_s):
    failed = [answer(node, time_s, error="no") for node, time_s in failures]
    beats = [[answer("n1", failed[0].asked_s - 1)], [*failed, answer("n1", 5)], [answer("n1", 6)], [answer("n1", 7)]]
    answers = {look(topic=STEADY): beat for beat in beats}
    assert measure_uptime_s(answers, replace(TERMS, loss_errors=loss_errors)) == uptime_s
