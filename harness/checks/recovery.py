"""The check `recovery` of a run: whether the cluster served clients again after its faults.

It judges what the examinations of the cluster have found (`checks.findings`). A failure in any examination counts.
A check that could not be completed is `unknown`, never valid. So is a failure that rests only on silence, if the
machine was busier than the deadline can allow for (`cluster.load`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.audit import describe_audit
from splitbrain.harness.checks.causes import Causes
from splitbrain.harness.checks.coverage import advise_on_timeout, describe_last_error, find_last_error
from splitbrain.harness.checks.findings import (
    MISSING_DATA_RULE,
    FailedAudit,
    Recovery,
    Unhealthy,
    add_findings,
    merge_audits,
)
from splitbrain.harness.checks.liveness import (
    DEAF_NODE_RULE,
    Stall,
    add_advice,
    audit_violation,
    find_first_stall,
    find_never_answered,
    has_served_before_faults,
    lasting_fault_violation,
    recovery_failures,
    rests_on_silence,
    stall_violation,
    unhealthy_violation,
    unserved_violation,
)
from splitbrain.harness.checks.obligations import Evidence, describe_evidence
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.outcome import Check, CheckFailure, LivenessViolation, failed_check
from splitbrain.harness.clients.base import ANSWERS, is_answer, is_timeout_error
from splitbrain.harness.cluster.ledger import RECOVERY, RUN_ENDS, use_excuse
from splitbrain.harness.cluster.load import LostTime
from splitbrain.harness.definition.leases import can_await_expiry
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis.history import RecordedFault, list_closing_faults, recorded_faults
from splitbrain.harness.nodes.timeouts import DEFAULT_TIMEOUTS, describe_setting
from splitbrain.harness.systems.base import Problem
from splitbrain.harness.workloads import WORKLOADS

_OVERLOAD_ADVICE = "repeat the test on a less busy machine"


def check_recovery(test: Test, observations: RunObservations, events: Sequence[Event]) -> Check:
    """Check liveness: whether the healed cluster became healthy, served every key and passed its audit.

    The check also fails if keys were not served under lasting faults, or if the cluster stalled while no fault was
    active. It is unknown if the cluster cannot be blamed, for example because the run was aborted or a fault was not
    healed.
    """
    if obstacle := _explain_untested(test, observations, events):
        return Check(Verdict.UNKNOWN, obstacle)

    doubts = [excuse for excuse in observations.excuses if not excuse.is_certain and excuse.until != RUN_ENDS]
    failed = []
    excused = []
    for time_ns, failure in _list_failures(test, observations, events):
        active = [doubt for doubt in doubts if doubt.overlaps(time_ns, time_ns)]
        if failure.verdict is Verdict.UNKNOWN:
            excused.append(failure)
        elif excuse := use_excuse(active, RECOVERY):
            excused.append(Check(Verdict.UNKNOWN, f"recovery was not tested: {excuse.reason}", failure.reason))
        else:
            failed.append(failure)
    if failed:
        is_complete = not excused and _find_unhealed_fault(events) is None
        return failed_check([each for check in failed for each in check.failures], is_complete=is_complete)
    if excused:
        return excused[0]
    if not observations.after_healing:
        return Check(Verdict.UNKNOWN, "the run ended before its final phase")
    findings = add_findings(observations.after_healing)
    if findings.lag is not None and not findings.lag.is_certain:
        return Check(Verdict.UNKNOWN, findings.lag.message)

    reason = f"the healed cluster served every {WORKLOADS.find(test.workload).unit}"
    for node in sorted(findings.damaged):
        own = [excuse for excuse in observations.excuses if excuse.node == node and excuse.is_certain]
        if latest := use_excuse(reversed(own), RECOVERY):
            reason += f", without {node} ({latest.reason})"
    if (audit := merge_audits(observations.after_healing)) is not None:
        reason += f": {describe_audit(audit)}"
    return Check(Verdict.VALID, reason)


def _explain_untested(test: Test, observations: RunObservations, events: Sequence[Event]) -> str | None:
    """Return why the run says nothing about the cluster's recovery, or None if recovery was tested."""
    if observations.failure is not None:
        return f"the run was aborted: {observations.failure}"
    unhealed = _find_unhealed_fault(events)
    if unhealed is not None and not add_findings(_list_fair(observations, events)).failures:
        return f"recovery was not tested: {unhealed.name} was not healed: {unhealed.undo_error}"
    findings = add_findings(observations.after_healing)
    if not findings.failures:
        return None

    # What did not work before the faults has not failed to recover from them.
    failure = findings.main_failure
    if not observations.is_first_start and not has_served_before_faults(events):
        problem = failure.problem if failure else f"{len(findings.unserved_keys)} keys were not served"
        return _describe_never_served(test, problem, events)
    if failure is None and (failed := find_never_answered(events)):
        last_error = describe_last_error(failed.error, test.operation_timeout_s)
        return f"no {failed.f} succeeded, not even before any fault; {last_error}"
    return None


def _find_unhealed_fault(events: Sequence[Event]) -> RecordedFault | None:
    return next((fault for fault in recorded_faults(events) if fault.undo_error is not None), None)


def _list_fair(observations: RunObservations, events: Sequence[Event]) -> Sequence[Recovery]:
    """Return the examinations that ended before any fault that was not healed, such as one of the closing faults."""
    unhealed = _find_unhealed_fault(events)
    if unhealed is None:
        return observations.recoveries
    return [each for each in observations.after_healing if 0 < each.findings.end_ns <= unhealed.start.invoked_ns]


def _list_failures(test: Test, observations: RunObservations, events: Sequence[Event]) -> list[tuple[int, Check]]:
    """Return each failure to serve with its time: the failures of the examinations, and then the stalls.

    A failure that the machine's load may explain is unknown.
    """
    lost_time = observations.lost_time
    failures = []
    for recovery in _list_fair(observations, events):
        if check := describe_failure(test, recovery, events):
            check = _add_causes(check, recovery, observations, events)
            failures.append((recovery.findings.end_ns, doubt_silence(test, recovery, check, lost_time)))
        if recovery.findings.is_unhealthy:
            break  # that explains whatever fails later
    if not observations.after_healing or observations.stall_limit_s is None:
        return failures

    # An operation that a fault has caught fails only at its timeout, which may be long after the fault.
    extra_timeout_s = max(test.operation_timeout_s - DEFAULT_TIMEOUTS.operation_timeout, 0)
    stall_limit_s = observations.stall_limit_s + extra_timeout_s
    failed_ns = next((each.began_ns for each in observations.recoveries if not each.findings.has_passed), None)
    reads = WORKLOADS.find(test.workload).reads
    stalls = _find_stalls(events, reads, stall_limit_s, lost_time, failed_ns if failures else None)
    return failures + [(stall.end_ns, _judge_stall(stall, stall_limit_s, lost_time)) for stall in stalls]


def _add_causes(check: Check, recovery: Recovery, observations: RunObservations, events: Sequence[Event]) -> Check:
    """Return the failed check of an examination, with what the logs say about it. An exit already has its cause."""
    main = recovery.findings.main_failure
    has_exits = isinstance(main, Unhealthy) and bool(Problem.combine([main.problem]).endings)
    if observations.logs is None or has_exits or recovery.has_lasting_faults:
        return check
    causes = Causes(observations.logs, observations.downtime, events, max(recovery.began_ns, recovery.findings.end_ns))
    explained = []
    for failure in check.failures:
        violation = failure.violation
        assert isinstance(violation, LivenessViolation)
        # A loss of data must not hide behind a report that a baseline accepts.
        violations = [violation] if violation.rule == MISSING_DATA_RULE else causes.explain(violation)
        explained += [CheckFailure(each.sentence, failure.detail, each) for each in violations]
    return failed_check(explained)


def doubt_silence(test: Test, recovery: Recovery, failure: Check, lost_time: LostTime) -> Check:
    """Return an unknown check in place of the examination's failure, if an overloaded machine may explain it."""
    findings = recovery.findings
    overload = lost_time.describe_overload(test.recovery_limit_s, recovery.began_ns, findings.end_ns or None)
    if overload is None or not rests_on_silence(findings):
        return failure
    advice = f"{_OVERLOAD_ADVICE}, or raise {describe_setting('recovery_timeout')}"
    return Check(Verdict.UNKNOWN, f"the cluster did not recover in time, but {overload}; {advice}", failure.reason)


def _judge_stall(stall: Stall, limit_s: float, lost_time: LostTime) -> Check:
    violation = stall_violation(stall, limit_s)
    overload = lost_time.describe_overload(limit_s, stall.begin_ns, stall.end_ns)
    if overload is None or not stall.is_silent:
        return _build_liveness_check(violation)
    return Check(Verdict.UNKNOWN, f"the cluster stalled, but {overload}; {_OVERLOAD_ADVICE}", violation.sentence)


def _find_stalls(
    events: Sequence[Event], reads: Collection[str], limit_s: float, lost_time: LostTime, failed_ns: int | None
) -> list[Stall]:
    """Return the first stall, and then the first stall of the other kind.

    If an examination that began at `failed_ns` has failed, a stall counts only if it was over by then. Otherwise the
    stall and that failure may be the same outage.
    """
    first = find_first_stall(events, reads, limit_s, lost_time)
    if first is None:
        return []

    def find_by_kind() -> Iterator[Stall]:
        for is_read in (False, True):
            own = [event for event in events if event.process == NEMESIS or (event.f in reads) == is_read]
            stall = find_first_stall(own, reads, limit_s, lost_time)
            if stall is not None and (failed_ns is None or _has_answer(own, stall.end_ns, failed_ns)):
                yield stall

    return sorted(find_by_kind(), key=lambda stall: stall != first)


def _has_answer(events: Sequence[Event], begin_ns: int, end_ns: int) -> bool:
    return any(begin_ns < event.time < end_ns for event in events if is_answer(event))


def describe_failure(test: Test, recovery: Recovery, events: Sequence[Event]) -> Check | None:
    """Return the failed check for one examination, if it has found a failure. Doubts are not considered."""
    findings = recovery.findings
    keys = findings.unserved_keys
    limit_s = test.recovery_limit_s
    key_evidence = describe_evidence(findings.unserved.evidence)
    if recovery.has_lasting_faults:
        lasting = [spec.name for spec in test.nemesis if spec.lasting]
        return _build_liveness_check(lasting_fault_violation(keys, limit_s, lasting, key_evidence)) if keys else None

    last_event = "fault was healed" if test.nemesis or list_closing_faults(events) else "operation"
    failure = findings.main_failure
    if isinstance(failure, Unhealthy):
        return _build_liveness_check(*recovery_failures(failure.problem, keys, limit_s, last_event))

    of_audit = [each for each in findings.failures if isinstance(each, FailedAudit)]
    lag = findings.lag
    if lag is not None and lag.is_certain and not lag.shows_in_history:
        of_audit.append(FailedAudit(lag.message, MISSING_DATA_RULE, evidence=lag.evidence))
    violations = [_describe_failed_audit(test, each, last_event, findings.end_ns) for each in of_audit]
    if keys:
        detail = (
            _describe_absent(sorted(findings.damaged))
            or _describe_awaited_lease(test, findings.unserved.evidence, events)
            or _describe_final_timeouts(test, events)
        )
        unserved = _build_liveness_check(unserved_violation(keys, limit_s, last_event, key_evidence), detail=detail)
        return failed_check([*unserved.failures, *(CheckFailure(each.sentence, "", each) for each in violations)])
    return _build_liveness_check(*violations) if violations else None


def _describe_failed_audit(test: Test, failure: FailedAudit, last_event: str, time_ns: int) -> LivenessViolation:
    problem = failure.problem + describe_evidence(failure.evidence) + _advise_on_timeout(test, failure.evidence)
    if failure.rule == DEAF_NODE_RULE:  # the same signature as when the check of health finds the node
        violation = unhealthy_violation(Problem(problem, DEAF_NODE_RULE), (), test.recovery_limit_s, last_event)
    else:
        violation = audit_violation(FailedAudit(problem, failure.rule), test.recovery_limit_s, last_event, time_ns)
    return add_advice(violation, failure.advice)


def _advise_on_timeout(test: Test, evidence: Evidence | None) -> str:
    return "" if evidence is None else advise_on_timeout(evidence.error, test.operation_timeout_s)


def _describe_never_served(test: Test, problem: str, events: Sequence[Event]) -> str:
    """Return the reason for a cluster that answered no client before the first fault, and did not recover either."""
    reason = f"the cluster never served a client before the first fault: {problem}"
    error = find_last_error(events)
    return reason if error is None else f"{reason}; {describe_last_error(error, test.operation_timeout_s)}"


def _describe_absent(nodes: Collection[str]) -> str:
    advice = "if the other nodes cannot take over, set `has_failover = False`"
    return f"{', '.join(nodes)} did not recover from a loss of data; {advice}" if nodes else ""


def _describe_final_timeouts(test: Test, events: Sequence[Event]) -> str:
    """Return a hint at the operation timeout if the last of the final operations timed out, else an empty string."""
    error = find_last_error(events)
    return describe_last_error(error, test.operation_timeout_s) if is_timeout_error(error) else ""


def _describe_awaited_lease(test: Test, evidence: Evidence | None, events: Sequence[Event]) -> str:
    """Return a hint that locks may never expire, if one was still refused after the wait for its lease."""
    lease_s = next((event.lease_ns / 1e9 for event in events if event.lease_ns), None)
    if lease_s is None or evidence is None or evidence.error not in ANSWERS or not can_await_expiry(test, lease_s):
        return ""
    return f"the run waited another {lease_s:g} s for leases to end; check that a lock expires without a release"


def _build_liveness_check(*failures: LivenessViolation, detail: str = "") -> Check:
    return failed_check([CheckFailure(failure.sentence, detail, failure) for failure in failures])
