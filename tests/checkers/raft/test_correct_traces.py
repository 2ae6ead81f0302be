"""Raft's invariants: nothing that may happen to sound nodes is a violation, and a damaged trace proves nothing."""

from __future__ import annotations

import pytest

from splitbrain.checkers.raft.check import check_invariants
from splitbrain.checkers.result import Verdict
from support.raft.traced_cluster import NODES, broken, led_cluster


@pytest.fixture
def led(tmp_path):
    return led_cluster(tmp_path)


def unsaved_entries_lost(led, n1, n2, n3):
    n3.append(2, 1, save=False)
    n3.start(1, 1, term=1, vote="n1")
    n3.append(2, 1)


def uncommitted_entries_replaced(led, n1, n2, n3, save=True):
    n1.append(2, 1).append(3, 1)
    led.elect(n2, 2, n2, n3)
    n2.append(2, 2)
    n1.record("truncate", term=2, vote=None, role="follower", index=2, last=1)
    n1.append(2, 2, save=save)


def saved_entries_replaced_before_a_restart(led, n1, n2, n3):
    uncommitted_entries_replaced(led, n1, n2, n3, save=False)
    n1.start(2, 2, term=2)


def vote_saved_and_not_recorded(led, n1, n2, n3):
    """Killed between the sync and the record, the node votes again for the same candidate: that needs no sync."""
    n3.start(1, 1, term=2, vote="n2")
    led.elect(n2, 2, n2)


def late_acknowledgement_counted(led, n1, n2, n3):
    """The leader of term 1 counts what n2 had saved before it voted for a leader that has the entry too."""
    n1.append(2, 1)
    n2.append(2, 1)
    n3.append(2, 1)
    led.elect(n2, 2, n2, n3)
    n1.commit(2, 1)


def all_restarted(led, n1, n2, n3):
    for node in led.nodes:
        node.start(1, 1, term=1, vote="n1")
    led.elect(n2, 2)
    led.elect(n3, 4)
    for node in led.nodes:
        node.append(2, 4)
    n3.commit(2, 4).apply(1, 1).apply(2, 4)


def snapshot_taken_sent_and_started_from(led, n1, n2, n3):
    mark = {"index": 2, "entry_term": 1, "hash": 1002, "state_hash": 14}
    n1.append(2, 1)
    n2.append(2, 1)
    n1.commit(2, 1).apply(2, 1).record("snapshot_save", **mark)
    n3.record("snapshot_install", **mark, applied=2, commit=2, last=2)
    n3.start(1, 1, term=1, vote="n1")  # it was not durable
    n3.record("snapshot_install", **mark, applied=2, commit=2, last=2).record("snapshot_save", **mark)
    n3.hashes[2] = 1002
    n3.start(2, 1, term=1, vote="n1", first=3, state_hash=14, applied=2, commit=2)
    n1.append(3, 1)
    n3.append(3, 1)
    n1.commit(3, 1).apply(3, 1)
    n3.commit(3, 1, role="follower").apply(3, 1)


def read_asked_before_a_commit(led, n1, n2, n3):
    asked_ns = led.time_ns
    n1.append(2, 1)
    n2.append(2, 1)
    n1.commit(2, 1)
    n1.record("read", asked_round=3, round=4, asked_ns=asked_ns)


def joint_change(led, n1, n2, n3):
    n1.append(2, 1).record("config", index=2, config=["n1", "n2"], outgoing=NODES)
    n2.append(2, 1)
    n1.record("commit", index=2, entry_term=1, commit=2, config=["n1", "n2"], outgoing=NODES)
    n1.append(3, 1).record("config", index=3, config=["n1", "n2"])


def node_replaced(led, n1, n2, n3):
    """A new member has the place of n3, and continues its trace. Together with n1 it is a majority, as n3 was."""
    n3.member, old = "n3/2", ["n1", "n2", "n3"]
    new = ["n1", "n2", "n3/2"]
    n3.start(config=[])
    n3.append(1, 1)
    for index, fields in enumerate([{"config": new, "outgoing": old}, {"config": new}, {}], 2):
        for node in (n1, n3):
            node.append(index, 1)
            if fields:
                node.record("config", index=index, **fields)
        if not fields:
            n1.record("commit", index=index, entry_term=1, commit=index, config=new)
        else:
            n2.append(index, 1).record("config", index=index, **fields)
            n1.record("commit", index=index, entry_term=1, commit=index, **fields)


@pytest.mark.parametrize(
    "happen",
    [
        unsaved_entries_lost,
        uncommitted_entries_replaced,
        saved_entries_replaced_before_a_restart,
        vote_saved_and_not_recorded,
        late_acknowledgement_counted,
        all_restarted,
        snapshot_taken_sent_and_started_from,
        read_asked_before_a_commit,
        joint_change,
        node_replaced,
    ],
)
def test_what_may_happen_is_no_violation(led, happen):
    happen(led, *led.nodes)
    assert broken(led) == []


def test_traces_are_fetched_one_after_the_other(led):
    """What n2 and n3 did for a later commit is not in their traces any more."""
    n1 = led.nodes[0]
    n1.append(2, 1).commit(2, 1)
    led.elect(n1, 2, n1)
    led.write()
    assert check_invariants(led.directory, NODES).verdict is Verdict.VALID


@pytest.mark.parametrize("torn", ["", "{", '{"node":"n3","boot":1,"se', '{"node":"n3","boot":1,"seq":99,"term":1'])
def test_a_kill_may_tear_the_last_record_of_any_life(led, torn):
    n3 = led.nodes[2]
    n3.lines.append(torn)
    n3.start(1, 1, term=1, vote="n1")
    n3.lines[-2:] = [torn + n3.lines[-1]]
    n3.append(2, 1)
    led.write()
    with (led.directory / "n3" / "trace.jsonl").open("a") as trace:
        trace.write(torn)
    assert check_invariants(led.directory, NODES).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda lines: lines.clear(), "the trace of n2 is missing or empty"),
        (lambda lines: lines.pop(3), "the trace of n2 lacks records after line"),
        (lambda lines: lines.pop(0), "the trace of n2 lacks records after line 0"),
        (lambda lines: lines.insert(3, "{}\n"), "the trace of n2 is damaged after line 3"),
        (lambda lines: lines.insert(3, '"\udcff\n'), "the trace of n2 is damaged after line 3"),
        (
            lambda lines: lines.insert(3, lines[2].replace('"seq": 3', '"seq": 4, "index": 1e30')),
            "damaged after line 3",
        ),
        (
            lambda lines: lines.insert(0, "x" * (3 << 20)),
            "the trace of n2 is damaged after line 0: a line of more than",
        ),
    ],
    ids=["empty", "record missing", "start missing", "no record", "no text", "huge number", "endless line"],
)
def test_a_damaged_trace_proves_nothing(led, change, reason):
    led.write()
    path = led.directory / "n2" / "trace.jsonl"
    lines = path.read_text().splitlines(keepends=True)
    change(lines)
    path.write_text("".join(lines), errors="surrogateescape")
    outcome = check_invariants(led.directory, NODES)
    assert outcome.verdict is Verdict.UNKNOWN
    assert reason in outcome.reason


def test_a_missing_trace_proves_nothing_but_hides_no_violation(led):
    n1, _, n3 = led.nodes
    led.elect(n1, 2, n1)
    led.write()
    (led.directory / "n2" / "trace.jsonl").unlink()
    outcome = check_invariants(led.directory, NODES)
    assert (outcome.verdict, outcome.violations) == (Verdict.UNKNOWN, ())
    assert "the trace of n2 is missing" in outcome.reason
    n3.append(2, 1).record("truncate", index=1, last=0)
    led.write()
    (led.directory / "n2" / "trace.jsonl").unlink()
    assert check_invariants(led.directory, NODES).verdict is Verdict.INVALID


def test_no_trace_at_all_proves_nothing(tmp_path):
    assert check_invariants(tmp_path, NODES).verdict is Verdict.UNKNOWN
