"""From what was recorded to a verdict: what may be called valid, and what wins."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec
import pytest
from msgspec import structs

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import NEMESIS, Event, History
from splitbrain.checkers.result import Result, Verdict
from splitbrain.harness.checks.coverage import check_stats
from splitbrain.harness.checks.judge import count_operations
from splitbrain.harness.checks.liveness import unhealthy_violation
from splitbrain.harness.checks.observations import Round, RunObservations
from splitbrain.harness.clients.base import Blocking
from splitbrain.harness.cluster.ledger import build_doubt
from splitbrain.harness.definition.builder import node_names
from splitbrain.harness.definition.test import Test
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.option import NemesisSpec
from splitbrain.harness.report.text import render, render_error_lines, verdict_line
from splitbrain.harness.systems.base import Problem
from support.samples.observations import examined, judge_run


def a_test(*nemesis):
    return Test(
        environment="sim",
        nodes=node_names(3),
        workload="cas-register",
        nemesis=tuple(NemesisSpec(name, {}, 5.0) for name in nemesis),
        time_limit_s=10.0,
        rate=10.0,
        concurrency=2,
        seed=3,
    )


def events(*steps):
    """Events from (process, type, f, key, value and perhaps version)."""
    made = []
    for process, type_, f, key, value, *version in steps:
        fields = {"version": version[0]} if version else {}
        made.append(
            Event(index=len(made), time=len(made), type=type_, process=process, f=f, key=key, value=value, **fields)
        )
    return made


WRITE = [(0, "invoke", "write", 1, 5), (0, "ok", "write", 1, 5, 1)]
READ = [(1, "invoke", "read", 1, None), (1, "ok", "read", 1, 5, 1)]
STALE = [(1, "invoke", "read", 1, None), (1, "ok", "read", 1, None, 0)]
KILLED = {"nodes": ["n1"], "told": "n1", "resolved": {"nodes": ["n1"]}, "evidence": {"killed": {"n1": 7}}}
ASKED = {"target": "one"}
KILL = [(NEMESIS, "info", "start-kill", None, ASKED), (NEMESIS, "info", "start-kill", None, KILLED)]
UNSEEN = [
    (NEMESIS, "info", "start-kill", None, ASKED),
    (NEMESIS, "info", "start-kill", None, {**KILLED, "evidence": None}),
]
SERVED = examined()


def skip(reasons):
    return [Gap(Effect.NOTE, name, reason) for name, reason in reasons.items()]


def verdict(test, evidence, *steps):
    return judge_run(test, evidence, events(*steps)).verdict


def test_a_linearizable_history_of_a_cluster_that_recovered_is_valid():
    results = judge_run(a_test("kill"), SERVED, events(*WRITE, *KILL, *READ))
    assert results.verdict == Verdict.VALID
    assert results.operations == {"total": 2, "ok": 2, "fail": 0, "info": 0}
    assert [(row.fault, row.asked, row.resolved) for row in results.faults] == [("kill", "kill:one", "n1")]
    assert results.checks["nemesis"].reason == "there is evidence of every fault: 1 x kill"
    assert results.seed == 3


def test_data_outside_the_disk_layer_makes_only_a_valid_run_inconclusive():
    stray = structs.replace(SERVED, gaps=[Gap(Effect.RUN_UNKNOWN, "nemesis", "n1 keeps data in /db")])
    results = judge_run(a_test("kill"), stray, events(*WRITE, *KILL, *READ))
    assert (results.verdict, "/db" in results.reason) == (Verdict.UNKNOWN, True)
    assert verdict(a_test("kill"), stray, *WRITE, *KILL, *STALE) == Verdict.INVALID


def test_a_run_in_which_one_kind_of_operation_never_succeeds_is_unknown():
    broken = [(0, "invoke", "write", 1, 5), (0, "fail", "write", 1, 5)]
    refused = [(0, "invoke", "cas", 1, [5, 6]), (0, "fail", "cas", 1, [5, 6])]
    assert verdict(a_test(), SERVED, *WRITE, *refused, *READ) == Verdict.UNKNOWN
    results = judge_run(a_test(), SERVED, events(*broken * 10, *READ[:1], (1, "ok", "read", 1, None)))
    assert (results.verdict, results.reason) == (
        Verdict.UNKNOWN,
        "no write succeeded in 10 attempts; last error: none",
    )


def one_after_the_other(count):
    """Updates of a register by two clients."""
    steps = ((number % 2, type_, "write", 1, number) for number in range(count) for type_ in ("invoke", "ok"))
    return [*steps, (0, "invoke", "read", 1, None), (0, "ok", "read", 1, count - 1)]


@pytest.mark.parametrize(
    ("count", "together", "pairs", "expected"),
    [(100, 0, 0, Verdict.UNKNOWN), (99, 0, 0, Verdict.VALID), (100, 1, 1, Verdict.VALID), (100, 9, 9, Verdict.VALID)],
)
def test_a_run_whose_updates_never_competed_is_unknown(count, together, pairs, expected):
    steps = one_after_the_other(count)
    for place in range(0, 4 * together, 4):  # both are called before either returns
        steps[place + 1], steps[place + 2] = steps[place + 2], steps[place + 1]
    results = judge_run(a_test(), SERVED, events(*steps))
    assert (results.verdict, results.checks["stats"].verdict) == (expected, expected)
    if expected is Verdict.VALID:
        assert f"; {pairs} pairs of updates overlapped" in results.checks["stats"].reason
    one_client = structs.replace(a_test(), concurrency=1)
    assert judge_run(one_client, SERVED, events(*steps)).verdict == Verdict.VALID


def test_the_few_updates_of_retired_keys_need_not_compete():
    steps = [(n % 2, type_, "write", n // 3, n) for n in range(300) for type_ in ("invoke", "ok")]
    assert judge_run(a_test(), SERVED, events(*steps)).checks["stats"].verdict == Verdict.VALID


@pytest.mark.parametrize(
    ("indexes", "expected"),
    [(set(), Verdict.UNKNOWN), ({1}, Verdict.UNKNOWN), ({0}, Verdict.VALID), ({0, 1}, Verdict.VALID)],
)
def test_only_the_rounds_without_single_updates_must_compete(indexes, expected):
    """The first round has 100 updates, and the second 50."""
    history = events(*one_after_the_other(150))
    rounds = [Round(0, history[199].time / 1e9), Round(history[200].time / 1e9, history[-1].time / 1e9)]
    observations = RunObservations(rounds=rounds, single_update_indexes=indexes)
    check = check_stats(a_test(), history, Blocking(), history[-1].time, observations.single_update_rounds)
    assert check.verdict == expected


def test_final_operations_need_not_compete():
    history = events(*one_after_the_other(100))
    observations = examined(main_phase_ends_ns=[history[20].time])
    assert judge_run(a_test(), observations, history).checks["stats"].verdict == Verdict.VALID


def test_updates_of_different_objects_do_not_compete():
    apart = [
        (process, type_, "write", process, n) for n in range(60) for type_ in ("invoke", "ok") for process in (0, 1)
    ]
    steps = [*apart, (0, "invoke", "read", 0, None), (0, "ok", "read", 0, 59)]
    assert judge_run(a_test(), SERVED, events(*steps)).checks["stats"].verdict == Verdict.UNKNOWN


@pytest.mark.parametrize("apart", [True, False])
def test_a_method_that_blocks_is_named(apart):
    observations = examined(blocking=Blocking({"cas": 0.03}, apart))
    results = judge_run(a_test(), observations, events(*WRITE, *READ))
    assert results.verdict == (Verdict.VALID if apart else Verdict.UNKNOWN)
    assert "`cas` for 30 ms" in results.checks["stats"].reason


@pytest.mark.parametrize("fault", [[], KILL, UNSEEN], ids=["no fault", "proved", "unproved"])
def test_a_stale_read_is_invalid_whatever_else_happened(fault):
    assert verdict(a_test("kill"), SERVED, *WRITE, *fault, *STALE) == Verdict.INVALID
    assert (
        verdict(a_test("kill"), RunObservations(failure="the engine died"), *WRITE, *fault, *STALE) == Verdict.INVALID
    )


@pytest.mark.parametrize(
    "steps",
    [
        [],
        [(0, "invoke", "write", 1, 5)],
        [(0, "invoke", "write", 1, 5), (0, "info", "write", 1, 5)],
        [(0, "invoke", "write", 1, 5), (0, "fail", "write", 1, 5)],
    ],
    ids=["nothing", "never returned", "info", "fail"],
)
def test_a_run_without_a_completed_operation_is_unknown(steps):
    assert verdict(a_test(), SERVED, *steps) == Verdict.UNKNOWN


def test_a_run_without_one_of_its_kinds_of_faults_is_inconclusive():
    results = judge_run(a_test("kill", "pause"), SERVED, events(*WRITE, *KILL))
    assert results.verdict == Verdict.UNKNOWN
    assert results.reason == "inconclusive: no pause took place"


def test_a_fault_that_could_not_be_applied_makes_the_run_inconclusive():
    failed = events(*WRITE, *KILL)
    failed[-1] = Event(index=3, time=3_000_000_000, type="info", process=NEMESIS, f="start-kill", error="no such node")
    results = judge_run(a_test("kill"), SERVED, failed)
    assert results.verdict == Verdict.UNKNOWN
    assert results.reason == "inconclusive: kill at 3.0 s could not be applied: no such node"


def test_a_single_fault_without_evidence_makes_the_run_inconclusive():
    stop = [(NEMESIS, "info", "stop-kill", None, None), (NEMESIS, "info", "stop-kill", None, {"undone": True})]
    recorded = events(*WRITE, *KILL, *stop, *UNSEEN)
    recorded[-2:] = [structs.replace(event, time=12_000_000_000) for event in recorded[-2:]]
    results = judge_run(a_test("kill"), SERVED, recorded)
    assert results.verdict == Verdict.UNKNOWN
    assert results.reason == "inconclusive: kill at 12.0 s had no effect: no evidence of kill:one, resolved to n1"
    assert results.verdict.exit_code == 2
    assert [row.evidence for row in results.faults] == [KILLED["evidence"], None]


@pytest.mark.parametrize(
    ("said", "words"),
    [
        (
            {"evidence": {"killed": {"n1": 7}, "unseen": ["n2"]}},
            "was only partly effective: no evidence at n2 (kill:one, resolved to n1)",
        ),
        (
            {"evidence": {"killed": {"n1": 7}}, "lost": "somebody has started n1 again"},
            "is not known to have lasted until its end: somebody",
        ),
    ],
)
def test_a_partly_effective_fault_makes_the_run_inconclusive(said, words):
    value = {"undone": True, **said}
    stop = [(NEMESIS, "info", "stop-kill", None, None), (NEMESIS, "info", "stop-kill", None, value)]
    results = judge_run(a_test("kill"), SERVED, events(*WRITE, *UNSEEN, *stop))
    assert results.verdict == Verdict.UNKNOWN
    assert words in results.reason


def test_the_report_lists_every_fault_without_evidence():
    results = judge_run(a_test("kill"), SERVED, events(*WRITE, *UNSEEN, *UNSEEN))
    assert render(a_test(), results, Path("store/run")).count("inconclusive: kill at ") == 2


def test_a_run_in_which_every_fault_was_skipped_is_inconclusive():
    observations = examined(gaps=skip({"memory": "sim lacks memory here"}))
    assert verdict(a_test("memory"), observations, *WRITE, *READ) == Verdict.UNKNOWN


def test_a_skipped_fault_is_reported_and_does_not_change_the_verdict():
    kinds = [f"disk:{kind}" for kind in FAULTS["disk"].choices["kind"]]
    skipped = dict.fromkeys(["memory", *kinds, "packets:rate"], "sim lacks memory here")
    results = judge_run(a_test("kill", "memory", "disk"), examined(gaps=skip(skipped)), events(*WRITE, *KILL))
    assert results.verdict == Verdict.VALID
    assert results.skipped == skipped
    text = render(a_test(), results, Path("store/run"))
    assert "memory: sim lacks memory here" in text
    assert f"skipped        {', '.join(kinds)}: sim lacks memory here" in text


@pytest.mark.parametrize(
    ("observations", "words"),
    [(RunObservations(failure="the engine died"), "the engine died"), (RunObservations(), "before its final phase")],
)
def test_an_aborted_run_is_unknown(observations, words):
    results = judge_run(a_test(), observations, events(*WRITE, *READ))
    assert results.verdict == Verdict.UNKNOWN
    assert words in results.reason


def test_the_reason_of_an_aborted_run_is_what_aborted_it():
    results = judge_run(a_test(), RunObservations(failure="the engine died"), events())
    assert results.verdict == Verdict.UNKNOWN
    assert "the engine died" in results.reason


@pytest.mark.parametrize("observations", [examined(unserved=[7]), examined(unhealthy="2 nodes lead: n1, n2")])
def test_a_cluster_that_does_not_recover_violates_liveness(observations):
    results = judge_run(a_test(), observations, events(*WRITE, *READ))
    assert results.verdict == Verdict.INVALID
    assert verdict_line(results).startswith("invalid: the cluster did not recover. ")


def test_a_violation_of_safety_comes_before_one_of_liveness():
    results = judge_run(a_test(), examined(unserved=[7]), events(*WRITE, *STALE))
    assert verdict_line(results).startswith("invalid: not linearizable. ")


def test_client_operations_are_counted_by_how_they_ended():
    steps = events(
        *WRITE,
        *KILL,
        (0, "invoke", "cas", 1, [5, 6]),
        (0, "fail", "cas", 1, [5, 6]),
        (0, "invoke", "write", 1, 7),
        (0, "info", "write", 1, 7),
        (2, "invoke", "write", 1, 8),
    )
    assert count_operations(steps) == {"total": 4, "ok": 1, "fail": 1, "info": 2}


@pytest.mark.parametrize("reading", [READ, STALE])
def test_the_report_ends_with_the_verdict_in_one_sentence(reading):
    results = judge_run(a_test(*FAULTS), SERVED, events(*WRITE, *reading))
    text = render(a_test(), results, Path("store/run"))
    assert text.splitlines()[0] == "tested         the built-in Raft, workload cas-register, 3 sim nodes"
    assert text.splitlines()[-1] == verdict_line(results)
    assert text.splitlines()[-1].startswith(f"{results.verdict}: ")
    assert results.command in text
    assert "store/run" in text
    assert ("\n  > " in text) == (reading is STALE)


def test_a_stored_run_lists_the_most_frequent_errors_of_clients(tmp_path):
    errors = {"TypeError: \x1b[1m": 4, "refused": 9, "mismatch": 8, "timed out": 3, "OSError": 2, "rare": 1}
    made = [
        {"process": 0, "type": type_, "f": "read", **({} if type_ == "invoke" else {"error": error})}
        for error, count in errors.items()
        for _ in range(count)
        for type_ in ("invoke", "info")
    ]
    made += [{"process": NEMESIS, "type": "info", "f": "start-kill", "error": "no iptables"}] * 9
    lines = [json.dumps(event, separators=(",", ":")) for event in made]
    (tmp_path / "history.jsonl").write_text("\n".join([*lines, lines[1][:-4]]))
    assert [line.split(maxsplit=1)[1] for line in render_error_lines(tmp_path / "history.jsonl")] == [
        "4 x read: TypeError: \\x1b[1m (14.8% of operations)",
        "3 x read: timed out (11.1% of operations)",
        "2 x read: OSError (7.4% of operations)",
        "1 x other errors (3.7% of operations)",
    ]


@pytest.mark.parametrize(
    ("kills_s", "expected", "words"),
    [
        ([1], Verdict.VALID, "1 x kill"),
        ([99], Verdict.VALID, "1 x kill"),
        ([1, 50], Verdict.VALID, "1 x kill, not counting 1 around which nothing was answered"),
        ([40, 50], Verdict.UNKNOWN, "nothing was answered during or around any kill"),
    ],
)
def test_a_fault_of_a_cluster_that_answers_nobody_does_not_count(kills_s, expected, words):
    kill = [*KILL, (NEMESIS, "info", "stop-kill", None, None), (NEMESIS, "info", "stop-kill", None, {"undone": True})]
    seconds = [0, 0, *(second for second in kills_s for _ in kill), 100, 100]
    timed = zip(events(*WRITE, *kill * len(kills_s), *READ), seconds, strict=True)
    results = judge_run(a_test("kill"), SERVED, [structs.replace(event, time=s * 10**9) for event, s in timed])
    assert results.verdict == expected
    assert results.checks["nemesis"].reason.endswith(words)


@pytest.mark.parametrize(("named", "expected"), [(True, Verdict.UNKNOWN), (False, Verdict.VALID)])
def test_a_kind_that_came_with_all_may_fall_into_an_outage(named, expected):
    pause = [(process, type_, "start-pause", key, value) for process, type_, _, key, value in KILL]
    made = events(*WRITE, *KILL, *pause)
    made[-2:] = [structs.replace(event, time=50 * 10**9) for event in made[-2:]]
    specs = tuple(NemesisSpec(name, {}, 5.0, named=named) for name in ("kill", "pause"))
    assert judge_run(structs.replace(a_test(), nemesis=specs), SERVED, made).verdict == expected


@pytest.mark.parametrize(("second", "expected"), [("one", Verdict.VALID), ("leader", Verdict.UNKNOWN)])
def test_each_of_two_faults_that_alternate_must_take_place(second, expected):
    specs = (NemesisSpec("kill", {}, 5.0), NemesisSpec("kill", {"target": second}, 5.0))
    assert verdict(structs.replace(a_test(), nemesis=specs), SERVED, *WRITE, *KILL, *READ) == expected


@pytest.mark.parametrize(("environment", "layers"), [("local", ["clock"]), ("attach", [])])
def test_the_results_list_a_layer_that_only_the_machine_lacks(environment, layers):
    specs = (NemesisSpec("clock", {}, 5.0, named=False),)
    test = structs.replace(a_test(), system="etcd", clock="monotonic", environment=environment, nemesis=specs)
    assert judge_run(test, RunObservations(gaps=skip({"clock": "no ptrace"})), events(*WRITE)).layers == layers


def test_a_cluster_that_never_served_before_the_first_fault_is_not_blamed_for_not_recovering():
    results = judge_run(a_test("kill"), examined(unserved=[1]), events(*KILL, *WRITE))
    assert results.verdict == Verdict.UNKNOWN
    assert "never served" in results.reason


@pytest.mark.parametrize("before", [True, False])
def test_reads_that_fail_are_a_standstill_only_if_they_began_to_with_a_fault(before):
    failed = [(1, "invoke", "read", 1, None), (1, "fail", "read", 1, None)] * 10
    steps = [*failed, *KILL] if before else [*KILL, *failed]
    expected = Verdict.UNKNOWN if before else Verdict.INVALID
    assert verdict(a_test("kill"), examined(unserved=[1]), *WRITE, *steps) == expected


def test_a_doubt_about_a_violation_keeps_its_counterexample_and_is_marked_as_used():
    history = events(*WRITE, *STALE)
    certain = judge_run(a_test(), SERVED, history)
    doubted = judge_run(a_test(), structs.replace(SERVED, excuses=[build_doubt("a layer", ["linearizable"])]), history)
    assert (certain.verdict, doubted.verdict) == (Verdict.INVALID, Verdict.UNKNOWN)
    assert doubted.checks["linearizable"].violation == certain.checks["linearizable"].violation
    assert [doubt.used_by for doubt in doubted.excuses] == [("linearizable",)]


def test_a_violation_stays_one_although_somebody_else_has_killed_a_node():
    observations = examined(unserved=[1], excuses=[build_doubt("n1 was ended by SIGKILL", ["recovery"])])
    assert verdict(a_test(), observations, *WRITE, *READ) == Verdict.UNKNOWN
    assert verdict(a_test(), observations, *WRITE, *STALE) == Verdict.INVALID


@pytest.mark.parametrize(
    ("declared", "versions", "expected"),
    [
        (None, [(1, 2), (1, 2)], Verdict.VALID),
        (None, [(1, 2), (1, 3)], Verdict.INVALID),
        (None, [(1, 3), (2, 4)], Verdict.VALID),
        (None, [(1, 3)], Verdict.VALID),
        (None, [(0, 1), (0, 1)], Verdict.VALID),
        (None, [(1, 4), (3, 2)], Verdict.INVALID),
        ("growing", [(1, 2), (1, 3)], Verdict.VALID),
        ("counted", [(1, 3)], Verdict.INVALID),
    ],
)
def test_versions_count_updates_if_the_system_says_so_or_if_all_keys_began_with_one(declared, versions, expected):
    steps = [
        step
        for key, own in enumerate(versions)
        for value, version in enumerate(own)
        for step in [(0, "invoke", "write", key, value), (0, "ok", "write", key, value, version)]
    ]
    workload = a_test().new_workload()
    workload.versions = declared
    assert workload.check(History.of_events(events(*steps)), Budget()).verdict == expected


def test_a_custom_check_that_gives_only_a_reason_may_hide_other_violations(monkeypatch):
    steps = events(*WRITE, *STALE)
    assert judge_run(a_test(), SERVED, steps).checks["linearizable"].is_complete
    result = Result(verdict=Verdict.INVALID, reason="a write is lost", engine="custom", operations=2)
    monkeypatch.setattr(type(a_test().new_workload()), "check", lambda *_: result)
    check = judge_run(a_test(), SERVED, steps).checks["linearizable"]
    assert (check.verdict, check.is_complete) == (Verdict.INVALID, False)


def test_a_run_whose_checker_crashed_is_unknown(monkeypatch):
    def crash(workload, history, budget):
        raise RecursionError("too deep")

    monkeypatch.setattr("splitbrain.harness.workloads.register.Register.check", crash)
    results = judge_run(a_test(), SERVED, events(*WRITE))
    assert results.verdict == Verdict.UNKNOWN
    assert "the checker crashed: RecursionError" in results.reason


def library_that_does_not_fit():
    error = OSError("Could not find/load shared object file 'libllvmlite.so'")
    error.add_note("libllvmlite.so: failed to map segment from shared object")
    return error


@pytest.mark.parametrize(
    "error",
    [
        MemoryError(),
        OSError(12, "Cannot allocate memory"),
        OSError("libllvmlite.so: cannot allocate"),
        library_that_does_not_fit(),
    ],
    ids=repr,
)
def test_a_checker_that_ran_out_of_memory_is_reported_as_such(monkeypatch, error):
    def crash(workload, history, budget):
        raise error

    monkeypatch.setattr("splitbrain.harness.workloads.register.Register.check", crash)
    results = judge_run(a_test(), SERVED, events(*WRITE))
    assert results.verdict == Verdict.UNKNOWN
    assert results.reason.startswith("out of memory: ")
    assert results.is_out_of_memory


def test_a_cluster_that_was_not_healed_is_not_blamed_for_not_recovering():
    stop = [(NEMESIS, "info", "stop-kill", None, None), (NEMESIS, "info", "stop-kill", None, None)]
    recorded = events(*WRITE, *KILL, *stop)
    recorded[-1] = structs.replace(recorded[-1], error="the engine is gone")
    results = judge_run(a_test("kill"), examined(unhealthy="no answer from n1", unserved=[1]), recorded)
    assert results.verdict == Verdict.UNKNOWN
    assert "kill was not healed: the engine is gone" in results.reason


def test_why_a_cluster_is_unhealthy_can_be_saved():
    violation = unhealthy_violation(Problem("no answer from n1", "no answer from"), [], 60, "operation")
    assert b'"problem":"no answer from n1"' in msgspec.json.encode(violation)
