"""Which failures are blamed on the guest's processor instead of the system."""

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.judge import Results
from splitbrain.harness.checks.node_exits import ExitRow
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.vm.host import account_for_guest
from splitbrain.harness.vm.survey import Needs

ILLEGAL = ExitRow(node="n1", time=1, status=132, signal="SIGILL", is_failure=True)
EXPECTED = ExitRow(node="n1", time=1, status=132, signal="SIGILL", is_failure=False)
CAUGHT = ExitRow(node="n1", time=1, status=2, is_failure=True, cause="SIGILL: illegal instruction")
SEGFAULT = ExitRow(node="n2", time=1, status=139, signal="SIGSEGV", is_failure=True)


@pytest.mark.parametrize(
    ("check", "reason", "exits", "verdict"),
    [
        ("exits", "any wording", [ILLEGAL], Verdict.UNKNOWN),
        ("exits", "any wording", [CAUGHT], Verdict.UNKNOWN),
        ("exits", "not SIGILL", [SEGFAULT], Verdict.INVALID),
        ("exits", "any wording", [SEGFAULT, ILLEGAL], Verdict.INVALID),
        ("exits", "any wording", [EXPECTED, SEGFAULT], Verdict.INVALID),
        ("recovery", "any wording", [EXPECTED], Verdict.UNKNOWN),
        ("recovery", "any wording", [], Verdict.INVALID),
        ("linearizability", "any wording", [EXPECTED], Verdict.INVALID),
        ("log-patterns", "n1 logged: worker died of SIGILL", [], Verdict.UNKNOWN),
    ],
)
def test_an_illegal_instruction_withdraws_only_a_failure_that_it_may_explain(tmp_path, check, reason, exits, verdict):
    results = Results(
        verdict=Verdict.INVALID, reason=reason, checks={check: Check(Verdict.INVALID, reason)}, exits=exits, began_ns=1,
        operations={}, faults=[], skipped={}, leader_changes=None, seed=1, version="", command="",
    )  # fmt: skip
    results = account_for_guest(results, tmp_path, Needs([], {}, [], [], {}, {}))
    assert results.verdict is results.checks[check].verdict is verdict
    assert ("x86-64-v3" in results.reason) == (verdict is Verdict.UNKNOWN)
