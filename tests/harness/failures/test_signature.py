"""One bug, one signature: what chance decides is left out, and what tells bugs apart is not."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain import simulate
from splitbrain.checkers import History, Operation, check
from splitbrain.checkers.history import Event, display
from splitbrain.checkers.linearizability.counterexample.record import serialize_violation
from splitbrain.checkers.result import Result, Verdict
from splitbrain.checkers.violation import Violation
from splitbrain.harness.checks.history import check_history
from splitbrain.harness.checks.liveness import (
    Stall,
    lasting_fault_violation,
    stall_violation,
    unhealthy_violation,
    unserved_violation,
)
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.checks.wanted import is_wanted
from splitbrain.harness.failures.signature import (
    Identity,
    Signature,
    is_same_failure,
    parse_rule_and_shape,
    plain_words,
    signature_of,
    without_details,
)
from splitbrain.harness.replay.recurrence import tally_replays
from splitbrain.harness.systems.base import NodeStatus, Problem, System


def found(*operations, model="versioned-register"):
    """The signature of a real check of these operations."""
    result = check(History.of_operations(operations), model)
    assert result.violation is not None
    return signature_of("linearizable", Check(result.verdict, "", "", serialize_violation(result.violation)))


def read(begin, end, value, version, process=1, key=3):
    return Operation(
        process=process, f="read", key=key, result=value, version=version, call_time=begin, return_time=end
    )


def write(begin, end, value, version, process=0, key=3):
    return Operation(
        process=process, f="write", key=key, value=value, version=version, call_time=begin, return_time=end
    )


def mismatch(begin, end, saw, version, process=2, key=3):
    return Operation(
        process=process, f="cas", key=key, value=(100, 101), status="fail", error="mismatch", actual=saw,
        version=version, call_time=begin, return_time=end,
    )  # fmt: skip


STALE = Signature("linearizable", "a version goes back", "read")


@pytest.mark.parametrize("newer", [write(20, 30, 6, 2), read(20, 30, 6, 2, process=4), mismatch(20, 30, 6, 2)])
def test_a_stale_read_is_one_bug_whoever_saw_the_newer_value(newer):
    writes = [write(0, 10, 5, 1)] if newer.f == "write" else [write(0, 10, 5, 1), write(15, 60, 6, 2)]
    assert found(*writes, newer, read(40, 50, 5, 1)) == STALE


@given(st.integers(1, 10**6), st.integers(1, 30), st.integers(0, 99), st.integers(0, 99))
def test_keys_values_times_and_processes_do_not_matter(scale, key, process, value):
    other = 100 + value
    operations = (
        write(0, 10 * scale, value, 1, key=key),
        write(20 * scale, 30 * scale, other, 2, key=key),
        read(40 * scale, 50 * scale, value, 1, process=process + 5, key=key),
    )
    assert found(*operations) == STALE


def test_other_operations_and_other_rules_are_other_bugs():
    stale_cas = found(write(0, 10, 5, 1), write(20, 30, 6, 2), mismatch(40, 50, 5, 1))
    forked = found(write(0, 10, 5, 1), read(20, 30, 6, 1))
    assert len({STALE, stale_cas, forked}) == 3
    assert forked.rule == "two values under one version"
    assert stale_cas.shape == "cas mismatch"


@pytest.mark.parametrize(
    ("violation", "rule"),
    [
        (unserved_violation([7, 8], 60, "operation"), "keys are not served"),
        (
            unserved_violation(["stock", None], 60, "fault was healed"),
            "keys are not served",
        ),
        (
            lasting_fault_violation([7], 60, ["slow", "disk"]),
            "keys are not served under slow and disk",
        ),
        (
            unhealthy_violation("no quorum (2 of 5), says 'n3'", [], 60, "operation"),
            "no quorum says",
        ),
        (
            unhealthy_violation(Problem("n1 and n2 keep silent", "a node does not answer"), [], 9, "operation"),
            "a node does not answer",
        ),
    ],
)
def test_a_cluster_that_does_not_recover_is_told_by_what_is_wrong_with_it(violation, rule):
    check = Check("invalid", violation.sentence, violation=violation)
    assert signature_of("recovery", check) == Signature("recovery", rule)


def test_what_is_left_out_of_the_words_of_others():
    assert without_details("key 5: 3 keys were not served: 'abc' (12 of 13), n4") == "keys were not served"


@pytest.mark.parametrize(
    ("message", "words"),
    [
        ("lost [apple, [pear]] and {'a': 1} of job-7f3a", "lost and of"),
        ("cannot open /var/lib/db/wal or C:\\db, code=5\nsecond line", "cannot open or"),
        ("the leader's log lacks 'x', and so does n2's", "the leader's log lacks and so does"),
        ("lost banana", "lost"),
    ],
)
def test_a_rule_has_only_the_ordinary_words_of_a_message(message, words):
    assert plain_words(message, {"banana"}) == words


def custom_check(reason, result):
    """Return the check of a run whose workload rejects a read of that result, and gives only a reason."""
    rejection = Result(verdict=Verdict.INVALID, reason=reason, engine="custom", operations=1)
    workload = SimpleNamespace(check=lambda *_: rejection)
    test = SimpleNamespace(new_workload=lambda: workload, check_limit_s=60, time_limit_s=60)
    events = [
        Event(type="invoke", process=0, f="read", time=0),
        Event(type="ok", process=0, f="read", value=result, time=1),
    ]
    return check_history(test, events, [int(test.time_limit_s * 1e9)])


@pytest.mark.parametrize(
    ("printed", "result"),
    [
        ("alice", {"alice": -1}),
        ("alice", [{"owner": {"name": "alice"}}]),
        ("alice's", "alice"),
        ("user_alice", "alice"),
        ("alice", b"alice"),
        ("b'alice and bob'", ["b", b"alice and bob"]),
        *((text, text) for text in ("alice, bob!", "o'neil (jr.) smith", "two\nlines", "a) b", " and so on" * 500)),
        *((str(value), value) for value in (None, True, False)),
        *[("null", None), ("true", True), ("false", [False])],
    ],
    ids=lambda value: str(value)[:20],
)
def test_no_value_is_in_the_signature_of_a_custom_check(printed, result):
    reason = f"found {printed} in the ledger"
    check = custom_check(reason, result)
    assert signature_of("linearizable", check).rule == "found in the ledger"


@pytest.mark.parametrize("result", ["lost or stale?", "s", "ale", "'", ""])
@pytest.mark.parametrize("reason", ["the leader's write is lost", "the leader's write is stale", "the flag is false"])
def test_a_value_removes_no_words_that_it_only_shares_with_a_message(reason, result):
    assert signature_of("linearizable", custom_check(reason, result)).rule == reason


def test_paths_are_in_no_signature():
    assert unhealthy_violation("no file /srv/wal", [], 60, "operation").rule == "no file"


def test_a_signature_is_one_line_for_people():
    assert str(STALE) == "linearizable: a version goes back (read)"


def queue(*names):
    """Operations of a queue, one after the other."""
    return [
        Operation(process=0, f=f, value=value, result=result, key=1, call_time=10 * number, return_time=10 * number + 5)
        for number, (f, value, result) in enumerate(names)
    ]


FAILURES = [
    ("versioned-register", [write(0, 10, 5, 1), write(20, 30, 6, 2), read(40, 50, 5, 1)], STALE),
    (
        "versioned-register",
        [write(0, 10, 5, 1), read(20, 30, 6, 1)],
        Signature("linearizable", "two values under one version", "read"),
    ),
    (
        "queue",
        queue(("enqueue", 7, None), ("dequeue", None, 7), ("dequeue", None, 7)),
        Signature("linearizable", "duplicated element"),
    ),
]


@pytest.mark.parametrize(("model", "operations", "signature"), FAILURES)
def test_no_signature_depends_on_what_is_printed(monkeypatch, model, operations, signature):
    """Rows, values and sentences may all become better."""
    assert found(*operations, model=model) == signature
    monkeypatch.setattr(Operation, "__str__", lambda self: "an operation")
    monkeypatch.setattr(Violation, "table", lambda self: "a window")
    monkeypatch.setattr(display, "format_value", lambda value, depth=0: "a value")
    monkeypatch.setattr(
        "splitbrain.checkers.linearizability.counterexample.search.format_sentence", lambda *_: "it cannot be"
    )
    assert found(*operations, model=model) == signature


PRINTED = """shortest failing window of key 3: 3 of 3 operations, times in ms
     0.000 .. 1.000  0: write [3] 5 -> ok @1
     2.000 ..  open  2: cas [3] [5, 6] -> ?
  > 4.000 .. 5.000  1: {} @{}
1: read [3] -> 5 @1 cannot be placed"""


@pytest.mark.parametrize(
    ("row", "version", "rule", "shape"),
    [
        ("read [3] -> 6", 1, "two values under one version", "read"),
        ("cas [3] [5, 7] -> mismatch, saw 6", 1, "two values under one version", "cas mismatch"),
        ("cas [3] [6, 7] -> ok", 2, "no order explains it", "cas after cas ?, write"),
        ("read [3] -> 5", 3, "no order explains it", "read after cas ?, write"),
    ],
)
def test_results_that_only_have_printed_words_are_recognised(row, version, rule, shape):
    """As releases up to 0.1.0 wrote them."""
    old = Check("invalid", "it cannot be placed", PRINTED.format(row, version))
    assert signature_of("linearizable", old) == Signature("linearizable", rule, shape)


def test_old_results_without_a_window_are_told_by_their_reason():
    reason = "liveness: the cluster was not healthy {} s after the last fault was healed: no answer from {}"
    first, second = (
        Identity(*parse_rule_and_shape(reason.format(*words), "")) for words in (("60", "n1, n4"), ("30", "n2"))
    )
    assert first == second
    assert first == Identity("liveness the cluster was not healthy s after the last fault was healed no answer from")


@pytest.mark.integration
def test_an_invariant_has_one_signature_however_many_nodes_had_the_entry():
    runs = [simulate(mutant="D1", nemesis="none", nodes=nodes, seed=3, time_limit=2) for nodes in (3, 5, 7)]
    checks = [run.results.checks["invariants"] for run in runs]
    assert len({check.identity for check in checks}) == 1
    assert all(0 < check.failures[0].period.end_s < 2 for check in checks)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("recorded", "failed"),
    [
        ("Truthful Acknowledgements", 1),
        ("Truthful Acknowledgements acknowledged an entry that the leader does not have", 1),
        ("Election Safety and were both elected in term", 0),
    ],
)
def test_a_replay_fails_as_recorded_if_it_breaks_the_same_invariant(recorded, failed):
    results = simulate(mutant="D1", nemesis="none", nodes=3, seed=3, time_limit=2).results
    assert tally_replays(Signature("invariants", recorded), [results]).failed == failed


def find_problem(**statuses):
    system = type("Led", (System,), {"has_leader": True})()
    return system.problem(
        ["n1", "n2"], {node: NodeStatus(leads=node == leader, leader=leader) for node, leader in statuses.items()}
    )


UNHEALTHY = "liveness the cluster was not healthy s after the last"
EXITED = Problem("n1 ended", "a node exited")


@pytest.mark.parametrize(
    ("stored", "violation"),
    [
        ("liveness keys were not served s after the last operation", unserved_violation([7], 60, "operation")),
        ("liveness keys were not served s after the last fault was healed", unserved_violation([7], 60, "operation")),
        (
            "liveness keys were not served within s while only slow was in force",
            lasting_fault_violation([7], 60, ["slow"]),
        ),
        (
            "liveness no read succeeded while no fault was in force",
            stall_violation(Stall("read", 0, 1, 9, "", True), 5),
        ),
        *(
            (f"{UNHEALTHY} {words}", unhealthy_violation(problem, (), 60, "operation"))
            for words, problem in {
                "operation no leader": "no leader",
                "operation": "7",
                "fault was healed no answer from": find_problem(n1="n1"),
                "fault was healed no answer from and a node exited": Problem.combine([find_problem(), EXITED]),
                "fault was healed nodes lead none": find_problem(n1=None, n2=None),
                "fault was healed nodes lead": find_problem(n1="n1", n2="n2"),
                "fault was healed does not follow": find_problem(n1="n1", n2=None),
            }.items()
        ),
    ],
)
@pytest.mark.parametrize("shape", ["", "after sync wal (write)"])
def test_a_rule_of_an_earlier_release_is_the_same_failure_as_its_successor(stored, violation, shape):
    old, new = Signature("recovery", stored, shape), Signature("recovery", violation.rule, shape)
    assert is_same_failure(old, new)
    assert str(old) == str(new) == f"recovery: {violation.rule}" + (f" ({shape})" if shape else "")
    assert is_wanted(f"recovery: {stored}", new)
    assert len(violation.rule.split()) <= 9


def test_the_stored_rules_of_an_invariant_are_one_failure():
    two_votes = Signature("invariants", "One Vote per Term voted for and for in term")
    assert is_same_failure(two_votes, Signature("invariants", "One Vote per Term"))
    assert is_same_failure(two_votes, Signature("invariants", "One Vote per Term forgot in term that it had voted for"))
    assert not is_same_failure(two_votes, Signature("invariants", "Election Safety"))
