"""Section 6: joint consensus, learners, rollback; and the transfer of leadership (dissertation 3.10)."""

import pytest

from splitbrain.raft_impl.types import AppendEntries, Entry


def members(*names):
    return dict.fromkeys(names, "")


def change(cluster, leader, *names):
    """Return the id of a request to change the voters."""
    return cluster.request(leader, "change_membership", None, value=members(*names))


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(snapshot_entries=10)
    cluster.elect("n1")
    return cluster


def configurations(cluster, node="n1"):
    records = [record for record in cluster.trace.records if record.kind == "config" and record.node == node]
    return [(record.config, record.outgoing, record.learners) for record in records]


def test_a_node_is_added_as_a_learner_and_then_through_a_joint_configuration(cluster):
    cluster.join("n4")
    request = change(cluster, "n1", "n1", "n2", "n3", "n4")
    cluster.run(20)
    assert cluster.replies[request].value == ["n1", "n2", "n3", "n4"]
    old, new = ("n1", "n2", "n3"), ("n1", "n2", "n3", "n4")
    assert configurations(cluster) == [(old, None, ("n4",)), (new, old, None), (new, None, None)]
    assert cluster.nodes["n4"].core.may_campaign
    assert cluster.ask("n1", "write", value=1).ok


def test_a_learner_that_cannot_catch_up_never_votes_and_the_change_can_be_replaced(cluster):
    cluster.join("n4")
    cluster.isolate("n4")
    first = change(cluster, "n1", "n1", "n2", "n3", "n4")
    cluster.run(30)
    assert first not in cluster.replies
    assert cluster.nodes["n1"].status().learners == ("n4",)
    second = change(cluster, "n1", "n1", "n2", "n3")
    cluster.run(10)
    assert cluster.replies[first].error == "change_replaced"
    assert cluster.replies[second].ok
    assert cluster.nodes["n1"].status().learners == ()


def test_a_request_may_be_repeated_before_and_after_the_change_is_complete(cluster):
    cluster.join("n4")
    cluster.isolate("n4")
    wanted = "n1", "n2", "n3", "n4"
    first = change(cluster, "n1", *wanted)
    cluster.run(10)
    second = change(cluster, "n1", *wanted)
    cluster.run(1)
    assert cluster.replies[second].error == "change_in_progress"
    cluster.heal()
    cluster.run(30)
    assert cluster.replies[first].ok
    count = len(configurations(cluster))
    third = change(cluster, "n1", *wanted)
    cluster.run(10)
    assert cluster.replies[third].value == list(wanted)
    assert configurations(cluster)[count:] == [(wanted, None, None)], "one more entry, which a majority has confirmed"


def test_a_node_is_replaced_by_one_that_starts_from_a_snapshot(cluster):
    for number in range(40):
        cluster.ask("n1", "write", value=number)
    cluster.crash("n3")
    cluster.join("n4")
    request = change(cluster, "n1", "n1", "n2", "n4")
    cluster.run(20)
    assert cluster.replies[request].ok
    cluster.crash("n2")
    assert cluster.ask("n1", "write", value="without n2 and n3").ok


def test_a_leader_that_is_removed_hands_over(cluster):
    request = change(cluster, "n1", "n2", "n3")
    cluster.run(20)
    assert cluster.replies[request].ok
    leader = cluster.leader()
    assert leader.config.node in ("n2", "n3")
    cluster.crash("n1")
    assert cluster.ask(leader.config.node, "write", value=1).ok


def test_a_removed_node_disturbs_nobody(cluster):
    change(cluster, "n1", "n1", "n2")
    cluster.run(20)
    term = cluster.nodes["n1"].core.term
    cluster.run(100)
    assert cluster.nodes["n1"].core.term == term


def test_a_change_waits_for_an_entry_of_the_leaders_own_term(cluster):
    """The bug of 2015: without this rule, two leaders may count on quorums that do not overlap."""
    cluster.isolate("n2")
    cluster.nodes["n2"].core._pre_campaign()
    core = cluster.nodes["n1"].core
    core.log._entries.clear()
    core.log.last_index = core.log.base_index
    assert core.change_membership(("n1", "n2"), {}) is None


def test_one_change_at_a_time(cluster):
    cluster.isolate("n1")
    change(cluster, "n1", "n1", "n2")
    second = change(cluster, "n1", "n1", "n3")
    assert cluster.replies[second].error == "change_in_progress"


def test_a_change_is_rolled_back_when_its_entry_is_truncated(cluster):
    cluster.isolate("n1")
    change(cluster, "n1", "n1")
    core = cluster.nodes["n1"].core
    assert core.configurations.latest.planned == ("n1",)
    cluster.elect("n2")
    cluster.heal()
    cluster.run(10)
    assert core.configurations.latest.planned == ()
    assert core.configurations.latest.voters == ("n1", "n2", "n3")


def test_a_change_survives_its_leader(cluster):
    cluster.join("n4")
    cluster.isolate("n4")
    request = change(cluster, "n1", "n2", "n3", "n4")
    cluster.run(5)
    cluster.crash("n1")
    cluster.run(60)
    cluster.heal()
    cluster.run(40)
    assert request not in cluster.replies
    assert {node.status().voters for node in cluster.nodes.values()} == {("n2", "n3", "n4")}


def test_a_configuration_counts_from_the_moment_it_is_appended(make_core):
    from splitbrain.raft_impl.membership import entry_data
    from splitbrain.raft_impl.types import Configuration

    bench = make_core()
    joint = Configuration(("n1", "n4"), ("n1", "n2", "n3"))
    bench.step("n2", AppendEntries(1, 0, 0, (Entry(1, 1, entry_data(joint)),), 0))
    assert not bench.core.quorum.includes(["n1", "n2"])
    assert bench.core.quorum.includes(["n1", "n2", "n4"])


def test_bad_requests_are_refused(cluster):
    for value in (None, {}, {"": ""}, ["n1"], {"n1": 5}):
        assert cluster.ask("n1", "change_membership", None, value=value).error == "bad_request"
    assert cluster.ask("n2", "change_membership", None, value=members("n1")).error == "not_leader"


class TestTransfer:
    def test_leadership_moves_at_once_and_no_write_is_lost(self, cluster):
        assert cluster.ask("n1", "write", value=1).ok
        assert cluster.ask("n1", "transfer", "n3").value == "n3"
        cluster.settle()
        assert cluster.leader().config.node == "n3"
        assert cluster.ask("n3", "read").value == 1

    def test_proposals_are_redirected_meanwhile_and_accepted_again_if_it_fails(self, cluster):
        cluster.isolate("n3")
        assert cluster.ask("n1", "transfer", "n3").ok
        reply = cluster.ask("n1", "write", value=1)
        assert (reply.error, reply.leader) == ("not_leader", "n3")
        cluster.run(13)
        assert cluster.ask("n1", "write", value=1).ok

    def test_nobody_but_a_voter_takes_over(self, cluster):
        assert cluster.ask("n1", "transfer", "n9").error == "bad_request"

    def test_a_stopping_leader_hands_over(self, cluster):
        assert cluster.nodes["n1"].hand_over()
        cluster.settle()
        assert cluster.leader().config.node != "n1"
        assert not cluster.nodes["n1"].hand_over()


def test_a_change_is_not_reported_complete_before_its_last_step_is_committed(make_cluster):
    """The operator would remove the old voters, which the joint configuration still needs."""
    cluster = make_cluster(apply_per_tick=1, election_ticks=100)
    leader = cluster.nodes["n1"]
    while leader.core.role != "leader":
        cluster.tick("n1")
        cluster.settle()
    for value in range(10):
        cluster.request("n1", "write", value=value)
    request = cluster.request("n1", "change_membership", None, value={"n1": "", "n2": ""})
    while "n3" in leader.core.configurations.latest.members:
        cluster.settle()
        cluster.tick("n1")
    for _ in range(20):
        cluster.tick("n1")
    assert request not in cluster.replies
    cluster.run(3)
    assert cluster.replies[request].ok
