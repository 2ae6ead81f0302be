"""The law of stopped histories: no prefix of a valid history is invalid, and a violation in a prefix is found."""

from __future__ import annotations

import json
import os
from dataclasses import replace
from random import Random

import msgspec
import pytest

import splitbrain
from splitbrain import Event
from splitbrain.checkers import Budget, History, Verdict
from splitbrain.harness.agent.processes.supervisor import MAX_LOG_BYTES, free_middle, shorten_log
from splitbrain.harness.checks.stopped import UndecidedError, begin_checkpoint, check_stopped_history, judge_stopped_run
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.test import Test as Definition
from splitbrain.harness.failures.signature import signature_of
from splitbrain.harness.stored_runs.run import read_events
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.register import Register
from support import ROOT
from support.runs.campaigns import started

SIMULATED = SYSTEMS["raft"].workloads
AILING = ROOT / "tests" / "support" / "defects" / "ailing_store.py"
FAULTS = {"nodes": 3, "nemesis": "partition,kill", "interval": 0.4, "time_limit": 1.5, "rate": 40}


def check(workload, events):
    return check_stopped_history(workload, events, [], 60)


def assert_no_prefix_is_invalid(workload, events, count):
    """The last events get as many cuts as all others, since the final reads are among them."""
    ends = {*range(0, len(events), len(events) // count + 1), *range(max(len(events) - count, 0), len(events) + 1)}
    for end in sorted(ends):
        found = check(workload, events[:end])
        assert found.verdict is Verdict.UNKNOWN, (end, found.reason)


@pytest.mark.parametrize(
    "count", [pytest.param(5, marks=pytest.mark.integration), pytest.param(150, marks=pytest.mark.slow)]
)
@pytest.mark.parametrize("name", SIMULATED)
def test_no_prefix_of_a_valid_simulation_is_invalid(name, count):
    run = splitbrain.simulate(seed=1, workload=name, **FAULTS)
    assert run.results.checks["linearizable"].verdict is Verdict.VALID
    assert_no_prefix_is_invalid(run.test.new_workload(), run.events, count)


@pytest.mark.slow
@pytest.mark.local
@pytest.mark.rotated
@pytest.mark.parametrize(
    ("system", "name"),
    [
        *(("Eventual" if "eventual" in name else "AilingStore", name) for name in WORKLOADS if name not in SIMULATED),
        *(("Eventual", name) for name in ("set", "counter")),
    ],
)
def test_no_prefix_of_a_valid_real_run_is_invalid(system, name, tmp_path):
    options = ("--env", "local", "--nodes", 3, "--nemesis", "kill", "--interval", 1, "--time-limit", 3, "--rate", 40)
    words = ("run", "--system", f"{AILING}:{system}", "--workload", name, *options, "--directory", tmp_path, "--json")
    out, err = started(*words, "--store", tmp_path.parent / "store", PYTHONPATH=str(AILING.parent)).communicate()
    assert json.loads(out)["checks"]["linearizable"]["verdict"] == "valid", out + err
    test = msgspec.json.decode((tmp_path / "test.json").read_bytes(), type=Definition)
    workload = test.configure_workload(None, "serializable" if WORKLOADS[name].has_transactions else None)
    assert_no_prefix_is_invalid(workload, read_events(tmp_path / "history.jsonl"), 60)


def calls(*operations):
    """Return the events of operations that follow each other. Each is (process, f, value, type, result)."""
    events = []
    for process, f, value, ending, result in operations:
        for kind, shown in (("invoke", value), (ending, result)):
            events.append(
                Event(index=len(events), time=len(events), type=kind, process=process, f=f, key=1, value=shown)
            )
    return events


def done(f, value=None, result=None, process=0):
    return process, f, value, "ok", value if result is None else result


@pytest.mark.parametrize(
    ("name", "early", "late"),
    [
        ("set", [done("add", 1), done("read", result=[])], [done("read", result=[1])]),
        *(
            (name, [done("enqueue", 1), done("dequeue")], [done("dequeue", result=1), done("dequeue")])
            for name in ("total-queue", "at-least-once-queue")
        ),
        (
            "eventual-register",
            [
                done("write", 1),
                (2, "write", 2, "info", 2),
                done("final-read", result=1),
                done("final-read", None, 2, 1),
            ],
            [done("final-read", result=2)],
        ),
    ],
)
def test_a_read_that_later_catches_up_is_no_violation(name, early, late):
    workload = WORKLOADS[name]()
    whole, prefix = (History.of_events(calls(*operations)) for operations in ([*early, *late], early))
    assert workload.check(whole, Budget()).verdict is Verdict.VALID
    assert workload.check(prefix, Budget()).verdict is Verdict.INVALID
    assert check(workload, calls(*early)).verdict is Verdict.UNKNOWN


IMPOSSIBLE = {
    **{name: [done("read", result=7)] for name in ("register", "cas-register", "eventual-register", "counter")},
    **{name: [done("add", 1), done("read", result=[1, 7])] for name in ("set", "set-full")},
    **{name: [done("enqueue", 1), done("dequeue", result=7)] for name in WORKLOADS if name.endswith("queue")},
    "unique-ids": [done("generate", result=7), done("generate", result=7)],
    "lock": [done("acquire", "a"), done("acquire", "b", process=1)],
    "bank": [done("read", result={"a": 7})],
    "log": [done("append", 1, 0), done("append", 2, 0)],
    "list-append": [done("txn", [["r", 1, None]], [["r", 1, [7]]])],
    "rw-register": [done("txn", [["r", 1, None]], [["r", 1, 7]])],
}


@pytest.mark.parametrize("name", IMPOSSIBLE)
def test_an_impossible_answer_is_found_beside_an_open_operation(name):
    events = calls(*IMPOSSIBLE[name])
    pending = msgspec.structs.replace(events[0], index=len(events), time=len(events), process=9, key=2)
    assert check(WORKLOADS[name](), [*events, pending]).verdict is Verdict.INVALID


@pytest.mark.integration
def test_the_violation_has_its_usual_signature():
    run = splitbrain.simulate(seed=1, mutant="Q1", nodes=3, nemesis="partition", rate=50, time_limit=5)
    whole = run.results.checks["linearizable"]
    end_ns = whole.failures[0].period.end_s * 1e9 + 1000
    found = check(run.test.new_workload(), [event for event in run.events if event.time <= end_ns])
    assert signature_of("linearizable", found) == signature_of("linearizable", whole)


def test_a_workload_that_needs_the_whole_history_cannot_decide():
    class Whole(Register):
        def check(self, history, budget):
            result = super().check(history, budget)
            return result if len(history) < 2 else replace(result, verdict=Verdict.INVALID)

    assert check(Whole(), calls(done("write", 1))).verdict is Verdict.UNKNOWN
    with pytest.raises(UndecidedError):
        check(Whole(), calls(done("write", 1), done("write", 2)))


def test_an_unknown_result_is_not_taken_for_the_absence_of_a_violation():
    class OutOfSteps(Register):
        is_prefix_closed = True

        def check(self, history, budget):
            return splitbrain.check(history, "register", budget=Budget(steps=0), engine="search")

    with pytest.raises(UndecidedError):
        check(OutOfSteps(), calls(done("write", 1), done("write", 1), done("read", result=1)))


def test_replies_that_cannot_be_understood_leave_the_run_undecided():
    with pytest.raises(UndecidedError):
        check(WORKLOADS["watch"](), calls(done("scan", result="garbage"), done("scan", result="garbage")))


def judge(run, **known):
    test = define(Options(env="sim", nodes=3), 1)
    return judge_stopped_run(test, msgspec.structs.replace(begin_checkpoint(test, None, run), **known), [], run)


@pytest.mark.parametrize("cut", [shorten_log, free_middle])
def test_a_log_without_its_middle_is_undecided_unless_the_rest_has_a_fatal_line(tmp_path, cut):
    log = tmp_path / "n1" / "node.log"
    log.parent.mkdir()
    log.write_text(("." * 999 + "\n") * (MAX_LOG_BYTES // 900))
    searched = {"fatal_log_patterns": ["FATAL"], "logs": ["node.log"]}
    assert judge(tmp_path, **searched) is None
    cut(log)
    with pytest.raises(UndecidedError):
        judge(tmp_path, **searched)
    with log.open("a") as file:
        file.write("FATAL\n")
    assert judge(tmp_path, **searched).verdict is Verdict.INVALID


def test_a_panic_before_the_stop_leaves_the_run_undecided(tmp_path):
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "node.log").write_text("ready\nthread 'core' panicked at src/log.rs:7:5:\nno vote\n")
    assert judge(tmp_path, logs=["node.log"], log_sizes={"n1/node.log": len("ready\n")}) is None
    with pytest.raises(UndecidedError):
        judge(tmp_path, logs=["node.log"])


@pytest.mark.integration
def test_traces_that_end_anywhere_show_only_real_violations(splitbrain, tmp_path):
    words = ("run", "--env", "sim", "--nodes", 3, "--nemesis", "partition,kill", "--time-limit", 5, "--seed", 1)
    assert splitbrain(*words, "--mutant", "Q1", "--directory", "broken")[0] == 1
    assert splitbrain(*words, "--directory", "correct")[0] == 0
    assert judge(tmp_path / "broken", has_traces=True).deciding_check == "invariants"

    random = Random(1)
    traces = sorted(tmp_path.glob("correct/*/trace.jsonl"))
    assert len(traces) == 3
    for _ in range(40):
        trace = random.choice(traces)
        os.truncate(trace, int(trace.stat().st_size * random.uniform(0.6, 1)))
        assert judge(tmp_path / "correct", has_traces=True) is None

    os.truncate(traces[0], 0)
    assert judge(tmp_path / "correct", has_traces=True) is None
    traces[1].write_bytes(b"damaged\n" + traces[1].read_bytes())
    with pytest.raises(UndecidedError):
        judge(tmp_path / "correct", has_traces=True)


def test_a_run_that_has_not_written_its_traces_has_no_violation(tmp_path):
    assert judge(tmp_path, has_traces=True) is None


def test_leases_whose_check_ends_at_an_unanswered_key_leave_the_run_undecided():
    def grant(process, key, return_time):
        times = {"call_time": process, "return_time": return_time, "status": "ok" if return_time else "info"}
        return splitbrain.Operation(process=process, f="acquire", key=key, value=process, lease=100, **times)

    class OutOfTime(Register):
        is_prefix_closed = True

        def check(self, history, budget):
            operations = [grant(0, "a", None), grant(1, "b", 5), grant(2, "b", 6)]
            return splitbrain.check(operations, "lock", budget=Budget(seconds=0))

    with pytest.raises(UndecidedError):
        check(OutOfTime(), [])
