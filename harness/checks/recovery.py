"""The check `recovery` of a run: whether the cluster served clients again after its faults.

A check that could not be completed is `unknown`, never valid.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.history import Event
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.coverage import describe_last_error, find_last_error, is_timeout_error
from splitbrain.harness.checks.liveness import (
    find_first_stall,
    find_never_answered,
    has_served_before_faults,
    lasting_fault_violation,
    recovery_failures,
    stall_violation,
    unserved_violation,
)
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.outcome import Check, Failure, LivenessViolation, failed_check
from splitbrain.harness.nemesis.faults.disk import list_unrepaired_nodes
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.test import Test
from splitbrain.harness.timeouts import DEFAULT_TIMEOUTS
from splitbrain.harness.workloads import WORKLOADS


def check_recovery(test: Test, observations: RunObservations, events: Sequence[Event]) -> Check:
    """Check liveness: whether the healed cluster became healthy and served every key.

    The check also fails if keys were not served under lasting faults, or if the cluster stalled while no fault was
    active. It is unknown if the cluster cannot be blamed, for example because the run was aborted or a fault was not
    healed.
    """
    check = _check_liveness(test, observations, events)
    if check.verdict is Verdict.INVALID and observations.recovery_obstacle is not None:
        return Check(Verdict.UNKNOWN, f"recovery was not tested: {observations.recovery_obstacle}", check.reason)
    return check


def _check_liveness(test: Test, observations: RunObservations, events: Sequence[Event]) -> Check:
    if observations.failure is not None:
        return Check(Verdict.UNKNOWN, f"the run was aborted: {observations.failure}")
    for fault in recorded_faults(events):
        if fault.undo_error is not None:
            return Check(Verdict.UNKNOWN, f"recovery was not tested: {fault.name} was not healed: {fault.undo_error}")
    if observations.interference is not None:
        return Check(Verdict.UNKNOWN, f"recovery was not tested: {observations.interference}")
    has_served = observations.is_first_start or has_served_before_faults(events)
    if (observations.unrecovered or observations.unserved) and not has_served:
        problem = observations.unrecovered or f"{len(observations.unserved or ())} keys were not served"
        return Check(Verdict.UNKNOWN, _describe_never_served(test, problem, events))
    if observations.unserved and not observations.unrecovered and (failed := find_never_answered(events)):
        last_error = describe_last_error(failed.error, test.operation_timeout_s)
        return Check(Verdict.UNKNOWN, f"no {failed.f} succeeded, not even before any fault; {last_error}")
    limit_s = test.recovery_limit_s
    if observations.unserved_under_lasting_faults and 2 * test.concurrency < len(test.nodes):
        cause = "all clients may belong to nodes that the lasting fault has cut off"
        return Check(Verdict.UNKNOWN, f"recovery was not tested: {cause}; use --concurrency 1n or more")
    if observations.unserved_under_lasting_faults and observations.lacked_members_under_lasting_faults:
        cause = "the lasting fault began during a membership change, and may have affected a majority of the members"
        return Check(Verdict.UNKNOWN, f"recovery was not tested: {cause}; use more nodes")
    if observations.unserved_under_lasting_faults:
        lasting = [spec.name for spec in test.nemesis if spec.lasting]
        return _build_liveness_check(
            lasting_fault_violation(observations.unserved_under_lasting_faults, limit_s, lasting)
        )
    if observations.unserved is None:
        return Check(Verdict.UNKNOWN, "the run ended before its final phase")
    last_event = "fault was healed" if test.nemesis else "operation"
    if observations.unrecovered is not None:
        return _build_liveness_check(
            *recovery_failures(observations.unrecovered, observations.unserved, limit_s, last_event)
        )
    if observations.unserved:
        violation = unserved_violation(observations.unserved, limit_s, last_event)
        return _build_liveness_check(violation, detail=_describe_final_timeouts(test, events))
    workload, stall_limit_s = WORKLOADS.find(test.workload), observations.stall_limit_s
    if stall_limit_s is not None:
        # An operation that a fault has caught fails only at its timeout, which may be long after the fault.
        stall_limit_s += max(test.operation_timeout_s - DEFAULT_TIMEOUTS.operation_timeout, 0)
        if stall := find_first_stall(events, workload.reads, stall_limit_s):
            return _build_liveness_check(stall_violation(stall, stall_limit_s))
    without = f", without {', '.join(observations.absent)}, whose data is damaged" if observations.absent else ""
    return Check(Verdict.VALID, f"the healed cluster served every {workload.unit}{without}")


def excuse_corruption(recovery: Check, events: Sequence[Event]) -> Check:
    """Return the check of recovery, but unknown instead of invalid if a node may still have corrupted data."""
    nodes = sorted({node for fault in recorded_faults(events) for node in list_unrepaired_nodes(fault.final_evidence)})
    if recovery.verdict is not Verdict.INVALID or not nodes:
        return recovery
    cause = f"{', '.join(nodes)} wrote to the disk after reading corrupted data, and may be right to refuse to work"
    return Check(Verdict.UNKNOWN, f"recovery was not tested: {cause}", recovery.reason)


def _describe_never_served(test: Test, problem: str, events: Sequence[Event]) -> str:
    """Return the reason for a cluster that answered no client before the first fault, and did not recover either."""
    reason = f"the cluster never served a client before the first fault: {problem}"
    error = find_last_error(events)
    return reason if error is None else f"{reason}; {describe_last_error(error, test.operation_timeout_s)}"


def _describe_final_timeouts(test: Test, events: Sequence[Event]) -> str:
    """Return a hint at the operation timeout if the last of the final operations timed out, else an empty string."""
    error = find_last_error(events)
    return describe_last_error(error, test.operation_timeout_s) if is_timeout_error(error) else ""


def _build_liveness_check(*failures: LivenessViolation, detail: str = "") -> Check:
    return failed_check([Failure(failure.sentence, detail, failure) for failure in failures])
