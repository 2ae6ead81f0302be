"""Run all checks on a finished run, and combine them into its results: the verdict, the reason and the statistics."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence

import msgspec

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.environments.base import Origin
from splitbrain.harness.nemesis.fault_result_rows import FaultRow, fault_rows
from splitbrain.harness.nemesis.faults_from_history import recorded_faults
from splitbrain.harness.nemesis.select_faults import is_skipped
from splitbrain.harness.run.check_result import Check
from splitbrain.harness.run.client_error_counts import ErrorShare, error_shares
from splitbrain.harness.run.cluster_checks import add_lease_caveat, check_exits, check_raft_invariants, check_recovery
from splitbrain.harness.run.coverage_checks import check_nemesis, check_stats
from splitbrain.harness.run.findings import Findings
from splitbrain.harness.run.history_check import check_history
from splitbrain.harness.run.node_exits import find_unexplained_exits
from splitbrain.harness.stored_runs.equivalent_option_values import Spellings
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.test import Test

_ALL_SKIPPED = Check(Verdict.UNKNOWN, "inconclusive: every fault that was requested had to be skipped")


class Results(msgspec.Struct, frozen=True):
    """The content of `results.json`.

    `digest` is equal for two simulated runs that behaved identically, and None on real nodes. `lines` has the line
    count of each checked file, so that a truncated copy is detected. `began_ns` is the time in the history to which
    scheduled faults and operations are relative. `is_out_of_memory` is that of the check that gave the `reason`.
    """

    verdict: Verdict
    reason: str
    checks: Mapping[str, Check]
    operations: Mapping[str, int]
    faults: Sequence[FaultRow]
    skipped: Mapping[str, str]
    leader_changes: int | None
    seed: int
    version: str
    command: str
    digest: str | None = None
    origin: Origin | None = None
    system_version: str = ""
    lines: Mapping[str, int] = {}
    tested: str = ""
    errors: Sequence[ErrorShare] = ()
    began_ns: int | None = None
    spellings: Spellings = Spellings()
    is_out_of_memory: bool = False

    @property
    def failed_checks(self) -> dict[str, Check]:
        return {name: check for name, check in self.checks.items() if check.verdict == Verdict.INVALID}


def judge(
    test: Test,
    findings: Findings,
    events: Sequence[Event],
    leader_changes: int | None,
    run: str = "RUN",
    on_violation: Callable[[], None] = lambda: None,
) -> Results:
    """Run all checks and return the results. `run` is the run's directory, for the command that repeats it.

    Calls `on_violation`, possibly several times, once the run is known to be invalid, before any further check that may
    take long.
    """
    faults = fault_rows(events)
    names = [spec.name for spec in test.nemesis if not is_skipped(spec.name, findings.skipped)]
    named = {spec.name for spec in test.nemesis if spec.named}
    liveness = _check_recovery_and_exits(test, findings, events)
    if any(check.verdict is Verdict.INVALID for check in liveness.values()):
        on_violation()
    checks = {
        "linearizable": check_history(test, events, findings.began_ns or 0, on_violation),
        **({"invariants": check_raft_invariants(findings.traces, test.nodes)} if findings.traces is not None else {}),
        **liveness,
        "nemesis": check_nemesis(names, faults, named) if names or not test.nemesis else _ALL_SKIPPED,
        "stats": check_stats(test, events, findings.blocking),
    }
    if "reads=lease" in (test.tuning or "") and any(row.fault == "clock" for row in faults):
        checks |= {name: add_lease_caveat(checks[name]) for name in ("linearizable", "invariants") if name in checks}
    verdict = merge(check.verdict for check in checks.values())
    if verdict is Verdict.INVALID:
        on_violation()
    # Report the first check that has the merged verdict. If the run was aborted, the recovery check takes precedence.
    first = [checks["recovery"]] if findings.failure is not None else []
    deciding = next(check for check in (*first, *checks.values()) if check.verdict == verdict)
    operations = count_operations(events)
    return Results(
        verdict=verdict,
        reason=deciding.reason,
        is_out_of_memory=deciding.is_out_of_memory,
        checks=checks,
        operations=operations,
        errors=error_shares(events, operations["total"]),
        tested=test.tested,
        faults=faults,
        skipped=findings.skipped,
        leader_changes=leader_changes,
        seed=test.seed,
        version=test.version,
        command=test.command(run),
        digest=findings.digest,
        origin=findings.origin,
        began_ns=findings.began_ns,
        system_version=SYSTEMS.version_of(test.system),
    )


def _check_recovery_and_exits(test: Test, findings: Findings, events: Sequence[Event]) -> dict[str, Check]:
    """Check recovery and, if they were monitored, node exits. An outside kill leaves recovery untested."""
    exits = find_unexplained_exits(findings.exits or (), recorded_faults(events))
    external_exits = [node_exit for node_exit in exits if not node_exit.is_crash]
    if findings.interference is None and external_exits:
        findings = msgspec.structs.replace(findings, interference=str(external_exits[0]))
    return {
        "recovery": check_recovery(test, findings, events),
        **({"exits": check_exits(exits)} if findings.exits is not None else {}),
    }


def count_operations(events: Sequence[Event]) -> dict[str, int]:
    """Return the number of client operations, in total and by completion. Unfinished ones count as `info`."""
    types = Counter(event.type for event in events if event.process != NEMESIS)
    ended = types["ok"] + types["fail"]
    return {"total": types["invoke"], "ok": types["ok"], "fail": types["fail"], "info": types["invoke"] - ended}
