"""What nodes tell leaders and clients is checked when they say it, before it does any harm."""

import re

import pytest

from support.raft.traced_cluster import Cluster, broken, led_cluster

ACKS = ["Truthful Acknowledgements"]


@pytest.fixture
def led(tmp_path):
    return led_cluster(tmp_path)


@pytest.mark.parametrize(("peer", "expected"), [("n2", []), ("n1", ACKS)])
def test_only_the_winner_of_a_term_is_followed(led, peer, expected):
    _, n2, n3 = led.nodes
    led.elect(n2, 2, n2, n3)
    n3.record("ack", acked_to=peer)
    assert broken(led) == expected


@pytest.mark.parametrize(("is_saved", "expected"), [(True, []), (False, ACKS)])
def test_an_entry_is_acknowledged_once_it_is_durable(led, is_saved, expected):
    n1, n2, _ = led.nodes
    n1.append(2, 1)
    n2.append(2, 1, save=is_saved).record("ack", acked_to="n1", index=2, entry_term=1)
    assert broken(led) == expected


@pytest.mark.parametrize(("is_saved", "expected"), [(True, []), (False, ACKS)])
def test_a_snapshot_is_acknowledged_once_it_is_durable(led, is_saved, expected):
    n1, n2, n3 = led.nodes
    n1.append(2, 1)
    n2.append(2, 1)
    n1.commit(2, 1).apply(2, 1)
    snapshot = {"index": 2, "entry_term": 1, "hash": 1002, "state_hash": 14}
    n3.record("snapshot_install", **snapshot, applied=2, commit=2, last=2)
    if is_saved:
        n3.record("snapshot_save", **snapshot)
    n3.record("ack", acked_to="n1", index=2, entry_term=1)
    assert broken(led) == expected


@pytest.mark.parametrize(("index", "expected"), [(1, []), (2, ACKS)])
def test_only_entries_that_the_leader_has_are_acknowledged(led, index, expected):
    n1, n2, _ = led.nodes
    n1.append(2, 1)
    led.elect(n2, 2).append(2, 2)
    n1.record("ack", acked_to="n2", index=index, entry_term=1)
    assert broken(led) == expected


@pytest.mark.parametrize(("is_saved", "expected"), [(True, []), (False, ACKS)])
def test_an_ack_needs_no_term_even_where_the_terms_of_the_log_are_unknown(tmp_path, is_saved, expected):
    cluster = Cluster(tmp_path)
    n1, n2, _ = [node.start(entry_term=None) for node in cluster.nodes]
    cluster.replicate(cluster.elect(n1, 1), 1, 1)
    n1.append(2, 1)
    n2.append(2, 1, save=is_saved).record("ack", acked_to="n1", index=2)
    assert broken(cluster) == expected


def test_an_ack_record_with_another_meaning_is_ignored(led):
    led.nodes[0].record("ack", index=9, follower="n2")
    assert broken(led) == []


def test_the_empty_reply_with_which_etcd_deposes_a_leader_is_no_acknowledgement(led):
    _, n2, n3 = led.nodes
    led.elect(n2, 2, n2, n3)
    n3.record("ack", acked_to="n1", index=0, entry_term=0)
    assert broken(led) == []


@pytest.mark.parametrize("entry", [{"entry_term": 1}, {"index": 1, "entry_term": 0}])
def test_an_ack_that_names_half_an_entry_is_not_compared_with_the_leaders_log(led, entry):
    led.nodes[1].record("ack", acked_to="n1", **entry)
    assert broken(led) == []


def acknowledge_to_an_address(cluster):
    cluster.nodes[1].record("ack", acked_to="10.0.0.1:7000", index=1, entry_term=1)


def vote_for_a_number(cluster):
    for node in cluster.nodes:
        node.lines = [re.sub(r'"(vote|candidate)": "n1"', r'"\1": "1"', line) for line in node.lines]
        node.state["vote"] = "1"


def read_with_answers_of_numbers(cluster):
    cluster.nodes[0].record("read", answered_by=["1", "2"])


@pytest.mark.parametrize(
    ("field", "misname"),
    [
        ("acked_to", acknowledge_to_an_address),
        ("candidate", vote_for_a_number),
        ("answered_by", read_with_answers_of_numbers),
    ],
)
def test_a_node_by_another_name_is_a_flaw_of_the_trace_and_not_of_the_raft(led, field, misname):
    misname(led)
    result = led.check()
    assert result.verdict == "unknown"
    assert f"`{field}` names " in result.reason


def test_numbers_in_place_of_all_names_are_no_violation(led):
    led.nodes[1].record("ack", acked_to="n1", index=1, entry_term=1)
    for node in led.nodes:
        node.lines = [re.sub(r'"n(\d)"', r'"\1"', line) for line in node.lines]
        node.state["vote"] = "1"
    assert led.check().verdict == "unknown"


def test_a_learner_without_a_trace_may_answer_beside_a_majority(led):
    led.nodes[0].record("read", answered_by=["n2", "a learner"])
    assert broken(led) == []


def test_a_wrong_acknowledgement_does_not_change_the_signature_of_the_harm_that_it_did(led):
    n1, n2, _ = led.nodes
    n1.append(2, 1)
    n2.append(2, 1, save=False).record("ack", acked_to="n1", index=2, entry_term=1)
    n1.commit(2, 1)
    assert broken(led) == ["Commitment by a Durable Majority", *ACKS]


@pytest.mark.parametrize(
    ("again", "expected"),
    [
        ((7, 2, 100), []),
        ((7, 3, 101), []),
        ((8, 2, 101), []),
        ((7, 1, 101), []),
        ((7, 2, 101), ["Commands Execute Once"]),
    ],
)
def test_a_repeated_command_has_its_first_outcome(led, again, expected):
    n1 = led.nodes[0].record("reply", index=1, entry_term=1, session_outcomes=[(7, 2, 100)])
    led.replicate(n1, 2, 1)
    n1.record("reply", index=2, entry_term=1, session_outcomes=[again])
    assert broken(led) == expected
