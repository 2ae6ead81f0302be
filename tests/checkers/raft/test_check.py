"""Raft's invariants: a violation of each rule is found and named."""

from __future__ import annotations

import pytest

from splitbrain.checkers.raft.traces import TraceError, Traces
from splitbrain.checkers.result import Verdict
from support.raft.traced_cluster import NODES, broken, led_cluster


@pytest.fixture
def led(tmp_path):
    return led_cluster(tmp_path)


def test_a_cluster_that_does_as_the_paper_says_is_valid(led):
    led.elect(led.nodes[1], 2)
    led.replicate(led.nodes[1], 2, 2)
    assert broken(led) == []


# A violation of each rule


def two_leaders(led, n1, n2, n3):
    led.elect(n2, 2, n2, n3)
    n1.record("become_leader", term=2, vote=None, role="leader", index=1)


def leader_truncates(led, n1, n2, n3):
    n1.append(2, 1)
    n1.record("truncate", index=2, last=1)


def leader_overwrites(led, n1, n2, n3):
    n1.append(2, 1).append(2, 1)


def other_entry_of_the_same_term(led, n1, n2, n3):
    n1.append(2, 1)
    n2.append(2, 1, hash=99)


def gap_in_a_log(led, n1, n2, n3):
    n2.append(3, 1)


def leader_without_a_committed_entry(led, n1, n2, n3):
    n1.append(2, 1)
    n2.append(2, 1)
    n1.commit(2, 1)
    led.elect(n3, 2, n2, n3)


def late_commit_without_the_new_leader(led, n1, n2, n3):
    """The leader of term 1 commits when the one of term 2, who lacks the entry, has been elected."""
    n1.append(2, 1)
    n2.append(2, 1)
    led.elect(n3, 2, n2, n3)
    n1.commit(2, 1)


def another_entry_applied(led, n1, n2, n3):
    led.replicate(n1, 2, 1)
    n1.append(3, 1).commit(3, 1, role="follower").apply(3, 1)
    n2.append(3, 1).commit(3, 1).apply(3, 1, hash=5)


def another_state(led, n1, n2, n3):
    n1.append(2, 1)
    n2.append(2, 1)
    n1.commit(2, 1).apply(2, 1)
    n2.commit(2, 1).apply(2, 1, state_hash=5)


def applied_twice(led, n1, n2, n3):
    n1.apply(1, 1)


def applied_before_commit(led, n1, n2, n3):
    n1.append(2, 1).apply(2, 1)


def term_falls(led, n1, n2, n3):
    n2.record("truncate", index=2, term=0)


def commit_falls(led, n1, n2, n3):
    n2.record("truncate", index=2, commit=0)


def commit_beyond_the_log(led, n1, n2, n3):
    n2.record("truncate", index=3, commit=2)


def committed_entry_removed(led, n1, n2, n3):
    n2.record("truncate", index=1, last=0)


def second_vote(led, n1, n2, n3):
    n3.record("vote", candidate="n2", vote_term=1)


def vote_cleared(led, n1, n2, n3):
    n3.record("truncate", index=2, vote=None)


def vote_forgotten(led, n1, n2, n3):
    n3.start(1, 1, term=1)


def term_forgotten(led, n1, n2, n3):
    n3.start(1, 1)


def saved_entry_forgotten(led, n1, n2, n3):
    n3.start(0, 0, term=1, vote="n1")


def entry_newer_than_the_term(led, n1, n2, n3):
    n3.append(2, 2).start(2, 2, term=1, vote="n1")


def conflicting_entries_kept(led, n1, n2, n3):
    """After a snapshot that ends in another entry 2 than the log of n3 has."""
    n3.append(2, 1).append(3, 1)
    led.elect(n2, 2, n1, n2)
    n2.append(2, 2)
    snapshot = {"index": 2, "entry_term": 2, "hash": 2002, "state_hash": 14}
    n3.record("snapshot_install", **snapshot, term=2, vote=None, applied=2, commit=2, last=3)


def too_few_votes(led, n1, n2, n3):
    led.elect(n2, 2, n2)


def vote_saved_too_late(led, n1, n2, n3):
    """The leader counted a vote that became durable later."""
    led.elect(n2, 2, n2)
    n3.record("vote", term=2, vote="n2", candidate="n2", vote_term=2)


def old_term_committed_by_counting(led, n1, n2, n3):
    for node in (n1, n2, n3):
        node.append(2, 1)
    led.elect(n1, 2)
    n1.commit(2, 1)


def committed_on_one_disk(led, n1, n2, n3):
    n1.append(2, 1)
    n2.append(2, 1, save=False)
    n1.commit(2, 1)
    n2.record("save", index=2, entry_term=1)


def answered_before_applied(led, n1, n2, n3):
    n1.append(2, 1)
    n1.record("reply", index=2, entry_term=1)


def answered_for_another_entry(led, n1, n2, n3):
    n1.append(2, 1)
    led.elect(n2, 2, n2, n3)
    n2.append(2, 2)
    n3.append(2, 2)
    n2.commit(2, 2).apply(2, 2)
    n1.record("truncate", term=2, vote=None, role="follower", index=2, last=1)
    n1.append(2, 2).commit(2, 2).apply(2, 2)
    n1.record("reply", index=2, entry_term=1)


def refused_and_applied_later(led, n1, n2, n3):
    n1.append(2, 1)
    n1.record("refuse", index=2, entry_term=1)
    n2.append(2, 1)
    n1.commit(2, 1).apply(2, 1)


def refused_after_another_node_applied(led, n1, n2, n3):
    n1.append(2, 1)
    n2.append(2, 1)
    n2.commit(2, 1).apply(2, 1)
    n1.record("refuse", index=2, entry_term=1)


def read_without_a_round(led, n1, n2, n3):
    n1.record("read", asked_round=3, asked_ns=led.time_ns)


def read_with_an_old_round(led, n1, n2, n3):
    n1.record("read", asked_round=3, round=3, asked_ns=led.time_ns)


def read_that_nobody_else_confirmed(led, n1, n2, n3):
    n1.record("read", asked_round=3, round=4, asked_ns=led.time_ns, answered_by=["n1", "a learner"])


def read_that_only_incoming_voters_confirmed(led, n1, n2, n3):
    n1.append(2, 1).record("config", index=2, config=["n1", "n4", "n5"], outgoing=NODES)
    n1.record("read", asked_round=3, round=4, asked_ns=led.time_ns + 1, answered_by=["n1", "n4"])


def read_before_an_own_commit(led, n1, n2, n3):
    led.elect(n2, 2)
    n2.record("read", asked_round=3, round=4, asked_ns=0)


def stale_read(led, n1, n2, n3):
    """An answer to an old round confirmed the read, while others had a new leader."""
    led.elect(n2, 2, n2, n3)
    n2.append(2, 2)
    n3.append(2, 2)
    n2.commit(2, 2)
    n1.record("read", asked_round=3, round=4, asked_ns=led.time_ns + 5)


def change_before_the_last_is_committed(led, n1, n2, n3):
    n1.append(2, 1).record("config", index=2, config=["n1", "n2"], outgoing=NODES)
    n1.append(3, 1).record("config", index=3, config=["n1"])


def change_before_an_own_commit(led, n1, n2, n3):
    led.elect(n2, 2)
    n2.append(2, 2).record("config", index=2, config=["n1", "n2"])


def removed_configuration_still_counts(led, n1, n2, n3):
    n1.append(2, 1).record("config", index=2, config=["n1", "n2"], outgoing=NODES)
    led.elect(n2, 2, n2, n3)
    n2.append(2, 2)
    n1.record("truncate", term=2, vote=None, role="follower", index=2, last=1)
    n1.append(2, 2)


def entry_of_the_current_term_removed(led, n1, n2, n3):
    n1.append(2, 1)
    n2.append(2, 1).record("truncate", index=2, last=1)


def majorities_that_need_not_meet(led, n1, n2, n3):
    n1.append(2, 1).record("config", index=2, config=["n3"])


def another_configuration_than_the_leaders(led, n1, n2, n3):
    n1.append(2, 1).record("config", index=2, config=["n1", "n2"])
    n2.append(2, 1).record("config", index=2, config=NODES)


def snapshot_with_a_later_configuration(led, n1, n2, n3):
    n1.append(2, 1).record("config", index=2, config=["n1", "n2"], outgoing=NODES)
    n1.record("snapshot_save", index=2, entry_term=1, config=["n1", "n2"])


def wiped_under_its_old_name(led, n1, n2, n3):
    n3.start()


def wiped_name_comes_back(led, n1, n2, n3):
    n3.member = "n3/2"
    n3.start()
    n3.member = "n3"
    n3.start()


def older_snapshot_installed(led, n1, n2, n3):
    led.replicate(n1, 2, 1)
    n2.record("snapshot_install", index=1, entry_term=1, hash=1001, state_hash=7, applied=1)


def other_snapshot_installed(led, n1, n2, n3):
    n2.record("snapshot_install", index=1, entry_term=1, hash=1001, state_hash=8)


@pytest.mark.parametrize(
    ("break_it", "title"),
    [
        (two_leaders, "Election Safety"),
        (leader_truncates, "Leader Append-Only"),
        (leader_overwrites, "Leader Append-Only"),
        (other_entry_of_the_same_term, "Log Matching"),
        (gap_in_a_log, "Log Matching"),
        (leader_without_a_committed_entry, "Leader Completeness"),
        (late_commit_without_the_new_leader, "Leader Completeness"),
        (another_entry_applied, "State Machine Safety"),
        (another_state, "Deterministic State Machines"),
        (applied_twice, "Application in Log Order"),
        (applied_before_commit, "Application in Log Order"),
        (term_falls, "Monotonic Term"),
        (commit_falls, "Monotonic Commit Index"),
        (commit_beyond_the_log, "Committed Entries Stay"),
        (committed_entry_removed, "Committed Entries Stay"),
        (second_vote, "One Vote per Term"),
        (vote_cleared, "One Vote per Term"),
        (vote_forgotten, "Durable State"),
        (term_forgotten, "Durable State"),
        (saved_entry_forgotten, "Durable State"),
        (entry_newer_than_the_term, "Durable State"),
        (conflicting_entries_kept, "Log Matching"),
        (too_few_votes, "Election by a Majority"),
        (vote_saved_too_late, "Election by a Majority"),
        (old_term_committed_by_counting, "Commitment by the Leader's Own Term"),
        (committed_on_one_disk, "Commitment by a Durable Majority"),
        (answered_before_applied, "Replies Follow Application"),
        (answered_for_another_entry, "Replies Follow Application"),
        (refused_and_applied_later, "Replies Follow Application"),
        (refused_after_another_node_applied, "Replies Follow Application"),
        (read_without_a_round, "Linearizable Reads"),
        (read_with_an_old_round, "Linearizable Reads"),
        (read_before_an_own_commit, "Linearizable Reads"),
        (read_that_nobody_else_confirmed, "Linearizable Reads"),
        (read_that_only_incoming_voters_confirmed, "Linearizable Reads"),
        (stale_read, "Linearizable Reads"),
        (change_before_the_last_is_committed, "One Membership Change at a Time"),
        (change_before_an_own_commit, "One Membership Change at a Time"),
        (removed_configuration_still_counts, "Latest Configuration in Use"),
        (entry_of_the_current_term_removed, "Leader Append-Only"),
        (majorities_that_need_not_meet, "Overlapping Majorities"),
        (another_configuration_than_the_leaders, "Latest Configuration in Use"),
        (snapshot_with_a_later_configuration, "Latest Configuration in Use"),
        (wiped_under_its_old_name, "Durable State"),
        (wiped_name_comes_back, "Durable State"),
        (older_snapshot_installed, "Application in Log Order"),
        (other_snapshot_installed, "Deterministic State Machines"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_a_violation_is_named(led, break_it, title):
    break_it(led, *led.nodes)
    assert title in broken(led)


def test_a_commit_counts_that_only_followers_show(led):
    """The leader that made it has no trace."""
    n1, n2, n3 = led.nodes
    n1.append(2, 1)
    n2.append(2, 1).record("apply", index=2, entry_term=1, hash=n2.hashes[2], state_hash=14, commit=2, applied=2)
    led.elect(n3, 2, n2, n3)
    led.nodes.remove(n1)
    assert [violation.property.value[0] for violation in led.check().violations] == ["Leader Completeness"]


def test_of_traces_without_a_common_clock_the_rules_about_times_are_left_out_and_that_is_said(led):
    n1, n2, n3 = led.nodes
    committed_on_one_disk(led, n1, n2, n3)
    for node in led.nodes:
        node.lines = [line.replace('"test"', f'"{node.name}"') for line in node.lines]
    outcome = led.check()
    assert outcome.verdict is Verdict.VALID
    assert "the traces share no clock" in outcome.render()
    led.elect(n2, 2, n2)
    led.elect(n1, 3)
    assert broken(led) == ["Election by a Majority"]


def test_a_read_may_be_served_after_the_voters_that_confirmed_it_have_changed(led):
    n1, asked_ns = led.nodes[0], led.time_ns
    n1.append(2, 1).record("config", index=2, config=["n1", "n3"], outgoing=NODES)
    n1.record("read", asked_round=3, round=4, asked_ns=asked_ns, answered_by=["n1", "n2"])
    assert broken(led) == []


def test_an_entry_is_durable_in_the_snapshot_of_a_later_leader(led):
    n1, n2, _ = led.nodes
    n1.append(2, 1)
    n2.append(2, 1, save=False)
    snapshot = {"index": 3, "entry_term": 2, "hash": 2003, "state_hash": 21}
    n2.record("snapshot_install", **snapshot, term=2, vote=None, applied=3, commit=3, last=3)
    n2.record("snapshot_save", **snapshot)
    n1.commit(2, 1)
    assert broken(led) == []


def test_a_configuration_that_was_never_saved_may_be_lost_in_a_restart(led):
    n1, n2, n3 = led.nodes
    n1.append(2, 1).record("append", index=3, entry_term=1, last=3, hash=3)
    n1.record("config", index=3, config=["n1", "n2"], outgoing=["n1", "n2", "n3"])
    n1.start(2, 1, term=1, vote="n1")
    led.elect(n2, 2, n2, n3).append(2, 2)
    n1.record("truncate", term=2, vote=None, index=2, last=1).append(2, 2)
    assert broken(led) == []


@pytest.mark.parametrize("content", [b"{damaged\n", b"no line ends here"])
def test_a_damaged_end_of_a_trace_is_a_trace_error(tmp_path, content):
    (tmp_path / "trace").write_bytes(content)
    with pytest.raises(TraceError, match="the last line of the trace of n1"):
        Traces({"n1": tmp_path / "trace"}).ends_at("n1")
