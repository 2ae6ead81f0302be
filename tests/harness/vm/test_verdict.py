"""Which failures are blamed on what the guest lacks, instead of the system."""

import pytest

from splitbrain.checkers.history import Event
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.node_exits import ExitRow
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.vm.doubts import account_for_guest
from splitbrain.harness.vm.needs import Needs
from support.samples.observations import examined, judge_run

TEST = define(Options(env="sim", nemesis="none"), seed=1)
NOTHING = Needs([], {}, [], [], {}, {})

ILLEGAL = ExitRow(node="n1", time=1, status=132, signal="SIGILL", is_failure=True)
EXPECTED = ExitRow(node="n1", time=1, status=132, signal="SIGILL", is_failure=False)
CAUGHT = ExitRow(node="n1", time=1, status=2, is_failure=True, cause="SIGILL: illegal instruction")
DUMPED = ExitRow(node="n1", time=1, status=134, is_failure=True, last_lines=["# SIGILL (0x4) at pc=0x7f", "Aborted"])
SEGFAULT = ExitRow(node="n2", time=1, status=139, signal="SIGSEGV", is_failure=True)


@pytest.mark.parametrize(
    ("check", "reason", "exits", "verdict"),
    [
        ("exits", "any wording", [ILLEGAL], Verdict.UNKNOWN),
        ("exits", "any wording", [CAUGHT], Verdict.UNKNOWN),
        ("exits", "any wording", [DUMPED], Verdict.UNKNOWN),
        ("exits", "any wording", [ILLEGAL, SEGFAULT], Verdict.INVALID),
        ("exits", "not SIGILL", [SEGFAULT], Verdict.INVALID),
        ("exits", "any wording", [SEGFAULT, ILLEGAL], Verdict.INVALID),
        ("exits", "any wording", [EXPECTED, SEGFAULT], Verdict.INVALID),
        ("recovery", "any wording", [EXPECTED], Verdict.UNKNOWN),
        ("recovery", "any wording", [], Verdict.INVALID),
        ("linearizable", "read SIGILL", [EXPECTED], Verdict.INVALID),
        ("log-patterns", "n1 logged: worker died of SIGILL", [], Verdict.UNKNOWN),
    ],
)
def test_an_illegal_instruction_withdraws_only_a_failure_that_it_may_explain(tmp_path, check, reason, exits, verdict):
    results = Results(
        verdict=Verdict.INVALID, reason=reason, checks={check: Check(Verdict.INVALID, reason)}, exits=exits, began_ns=1,
        operations={}, faults=[], skipped={}, leader_changes=None, seed=1, version="", command="",
    )  # fmt: skip
    results = account_for_guest(TEST, results, [], tmp_path, NOTHING)
    assert results.verdict is results.checks[check].verdict is verdict
    assert ("x86-64-v3" in results.reason) == (verdict is Verdict.UNKNOWN)


def test_a_missing_file_may_explain_a_failed_recovery_but_not_a_lost_write(tmp_path):
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/node.log").write_text(f"{__file__}: not found\n")
    steps = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", None), ("ok", "read", None)]
    events = [
        Event(index=index, time=index, process=0, type=kind, f=f, key=0, value=value)
        for index, (kind, f, value) in enumerate(steps)
    ]
    in_guest = judge_run(TEST, examined(began_ns=1, unhealthy="n1 does not answer"), events)
    assert in_guest.failed_checks.keys() == {"linearizable", "recovery"}

    results = account_for_guest(TEST, in_guest, events, tmp_path, NOTHING)
    assert results.verdict is Verdict.INVALID
    assert results.failed_checks == {"linearizable": in_guest.checks["linearizable"]}
    assert [doubt.used_by for doubt in results.excuses] == [("recovery",)]
    assert __file__ in results.warnings["missing files"]


def test_a_missing_file_is_recognized_though_its_path_has_a_hidden_secret(tmp_path, monkeypatch):
    monkeypatch.setenv("DB_PASSWORD", "Made-up-7391")
    (tmp_path / "Made-up-7391").touch()
    reason = f"n1 logged: cannot open {tmp_path}/$DB_PASSWORD"
    results = Results(
        verdict=Verdict.INVALID, reason=reason, checks={"log-patterns": Check(Verdict.INVALID, reason)}, began_ns=1,
        operations={}, faults=[], skipped={}, leader_changes=None, seed=1, version="", command="",
    )  # fmt: skip
    results = account_for_guest(TEST, results, [], tmp_path, NOTHING)
    assert (results.verdict, "7391" in repr(results)) == (Verdict.UNKNOWN, False)
