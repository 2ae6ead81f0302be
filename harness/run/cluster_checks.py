"""The checks of a run other than its workload's: Raft invariants, recovery, crashes, statistics and faults.

A check that could not be completed is `unknown`, never valid.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.history import Event, Key, Process
from splitbrain.checkers.raft.check_traces import check_invariants
from splitbrain.checkers.result import Verdict
from splitbrain.harness.environments.base import Node, Origin
from splitbrain.harness.nemesis.fault_result_rows import FaultRow
from splitbrain.harness.nemesis.record import describe_missed_processes, recorded_faults, unproved_nodes
from splitbrain.harness.run.check_result import Check, Failure, crashed_check, failed_check
from splitbrain.harness.run.cluster_answers import find_never_answered, has_served_before_faults
from splitbrain.harness.run.node_exits import Exit
from splitbrain.harness.run.stalls import find_first_stall
from splitbrain.harness.run.violation import (
    LivenessViolation,
    broken_invariants,
    crash_violation,
    lasting_fault_violation,
    recovery_failures,
    stall_violation,
    unserved_violation,
)
from splitbrain.harness.systems.client import ANSWERS, Blocking
from splitbrain.harness.test import Test
from splitbrain.harness.workloads import WORKLOADS

_MIN_UPDATES_TO_EXPECT_OVERLAP = 100
"""With this many updates, at least two should overlap if the clients really run concurrently."""

_NO_TRIGGER_HINT = "No trigger event occurred: add a fault that causes one, such as partition, kill or membership."


class Findings(msgspec.Struct):
    """The observations of a run that are not in its history.

    - `failure`: the error that aborted the run.
    - `unrecovered`: why the healed cluster was not healthy.
    - `unserved`: the keys that the healed cluster did not serve; None if the run did not reach the final phase.
    - `unserved_under_lasting_faults`: the keys that it did not serve under lasting faults.
    - `skipped`: the faults that could not be injected here, with the reasons.
    - `interference`: what another process did to the nodes.
    - `blocking`: the client methods that blocked their event loop.
    - `digest`: the hash of a simulated run. `origin` relates the times in the history to those in logs and traces.
    - `traces`: the directory of the Raft traces; None if the system writes none.
    - `exits`, `stall_limit_s`: None unless node exits, or stalls of that length, are failures of this system.
    """

    failure: str | None = None
    unrecovered: str | None = None
    unserved: Sequence[Key] | None = None
    unserved_under_lasting_faults: Sequence[Key] = ()
    skipped: Mapping[str, str] = {}
    interference: str | None = None
    blocking: Blocking = Blocking()
    digest: str | None = None
    origin: Origin | None = None
    traces: Path | None = None
    exits: Sequence[Exit] | None = None
    stall_limit_s: float | None = None
    began_ns: int | None = None


def check_raft_invariants(traces: Path, nodes: Sequence[Node]) -> Check:
    """Check Raft's invariants over the traces of the nodes. The verdict is unknown if the checker crashes."""
    try:
        outcome = check_invariants(traces, nodes)
    except Exception as error:  # noqa: BLE001 - reported as an unknown verdict
        return crashed_check(error)
    if not outcome.violations:
        return Check(outcome.verdict, outcome.reason, outcome.render())
    first = Failure(outcome.reason, outcome.render(), broken_invariants(outcome.violations))
    others = [Failure(f"{broken}.", "", broken_invariants([broken])) for broken in outcome.violations[1:]]
    return failed_check([first, *others])


def check_recovery(test: Test, findings: Findings, events: Sequence[Event]) -> Check:
    """Check liveness: whether the healed cluster became healthy and served every key.

    The check also fails if keys were not served under lasting faults, or if the cluster stalled while no fault was
    active. It is unknown if the cluster cannot be blamed, for example because the run was aborted or a fault was not
    healed.
    """
    if findings.failure is not None:
        return Check(Verdict.UNKNOWN, f"the run was aborted: {findings.failure}")
    for fault in recorded_faults(events):
        if fault.undo_error is not None:
            return Check(Verdict.UNKNOWN, f"recovery was not tested: {fault.name} was not healed: {fault.undo_error}")
    if findings.interference is not None:
        return Check(Verdict.UNKNOWN, f"recovery was not tested: {findings.interference}")
    if (findings.unrecovered or findings.unserved) and not has_served_before_faults(events):
        problem = findings.unrecovered or f"{len(findings.unserved or ())} keys were not served"
        return Check(Verdict.UNKNOWN, f"the cluster never served a client before the first fault: {problem}")
    if findings.unserved and not findings.unrecovered and (failed := find_never_answered(events)):
        return Check(Verdict.UNKNOWN, f"no {failed.f} succeeded, not even before any fault; last error: {failed.error}")
    limit_s = test.recovery_limit_s
    if findings.unserved_under_lasting_faults and 2 * test.concurrency < len(test.nodes):
        cause = "all clients may belong to nodes that the lasting fault has cut off"
        return Check(Verdict.UNKNOWN, f"recovery was not tested: {cause}; use --concurrency 1n or more")
    if findings.unserved_under_lasting_faults:
        lasting = [spec.name for spec in test.nemesis if spec.lasting]
        return _build_liveness_check(lasting_fault_violation(findings.unserved_under_lasting_faults, limit_s, lasting))
    if findings.unserved is None:
        return Check(Verdict.UNKNOWN, "the run ended before its final phase")
    last_event = "fault was healed" if test.nemesis else "operation"
    if findings.unrecovered is not None:
        return _build_liveness_check(*recovery_failures(findings.unrecovered, findings.unserved, limit_s, last_event))
    if findings.unserved:
        return _build_liveness_check(unserved_violation(findings.unserved, limit_s, last_event))
    workload, stall_limit_s = WORKLOADS.find(test.workload), findings.stall_limit_s
    if stall_limit_s is not None and (stall := find_first_stall(events, workload.reads, stall_limit_s)):
        return _build_liveness_check(stall_violation(stall, stall_limit_s))
    return Check(Verdict.VALID, f"the healed cluster served every {workload.unit}")


def check_exits(exits: Sequence[Exit]) -> Check:
    """Check that no node crashed, given the exits that no fault explains.

    An exit with an outside cause makes the verdict unknown.
    """
    if crashes := [Failure(str(crash), "", crash_violation(crash)) for crash in exits if crash.is_crash]:
        return failed_check(crashes)
    return Check(Verdict.UNKNOWN, str(exits[0])) if exits else Check(Verdict.VALID, "no node crashed")


def add_lease_caveat(check: Check) -> Check:
    """Append a warning to an invalid check: leases are unsafe under clock faults even in a correct system."""
    caveat = "Leases and clock faults do not go together: even correct nodes may serve stale reads. Try reads=quorum."
    is_invalid = check.verdict is Verdict.INVALID
    return msgspec.structs.replace(check, reason=f"{check.reason.rstrip('.')}. {caveat}") if is_invalid else check


def _build_liveness_check(*failures: LivenessViolation) -> Check:
    return failed_check([Failure(failure.sentence, "", failure) for failure in failures])


def check_stats(test: Test, events: Sequence[Event], blocking: Blocking) -> Check:
    """Check that each kind of operation was answered at least once, like Jepsen's `stats` checker.

    Otherwise the verdict is unknown, as it is if a client blocked all others or many updates never overlapped. In each
    case the system was not really tested, so broken clients cannot produce a valid run. A test with scripted operations
    needs only one answer.
    """
    attempts = Counter(event.f for event in events if event.type == "invoke")
    answered = {event.f for event in events if event.type == "ok" or event.error in ANSWERS}
    if not attempts:
        return Check(Verdict.UNKNOWN, "no operation was attempted")
    if test.operations is not None and answered:
        # The only write of a scripted test may go to a partitioned leader, which correctly never answers it.
        unanswered_note = "".join(f"; no {f} was answered" for f in attempts if f not in answered)
        return Check(Verdict.VALID, f"clients issued the operations that the test lists{unanswered_note}")
    for f, count in attempts.items():
        if f not in answered:
            errors = (event.error for event in reversed(events) if event.f == f and isinstance(event.error, str))
            return Check(Verdict.UNKNOWN, f"no {f} succeeded in {count} attempts; last error: {next(errors, 'none')}")
    blocking_text = " and ".join(f"`{name}` for {seconds * 1e3:.0f} ms" for name, seconds in blocking.methods.items())
    if blocking_text and not blocking.apart:
        cause = f"a method of the client blocks the event loop that all clients share: {blocking_text}"
        return Check(Verdict.UNKNOWN, f"clients took turns, so nothing was concurrent: {cause}")
    updates, pairs = count_overlaps(events, WORKLOADS.find(test.workload).reads)
    if test.concurrency > 1 and updates >= _MIN_UPDATES_TO_EXPECT_OVERLAP and not pairs:
        return Check(Verdict.UNKNOWN, f"no two of {updates} updates overlapped on the same object: nothing competed")
    note = (
        f"; each client has had an event loop of its own, since a method blocks it: {blocking_text}"
        if blocking_text
        else ""
    )
    kinds = ", ".join(sorted(attempts))
    return Check(
        Verdict.VALID, f"every kind of operation was answered: {kinds}; {pairs} pairs of updates overlapped{note}"
    )


def count_overlaps(events: Sequence[Event], reads: Collection[str]) -> tuple[int, int]:
    """Return how many updates were answered, and how many pairs of them overlapped on the same object."""
    invoked: dict[Process, int] = {}
    answered: set[int] = set()
    for index, event in enumerate(events):
        if event.type == "invoke":
            invoked[event.process] = index
        elif event.f not in reads and (event.type == "ok" or event.error in ANSWERS) and event.process in invoked:
            answered |= {invoked[event.process], index}
    pending: Counter[Key] = Counter()
    pairs = 0
    for index in sorted(answered):
        event = events[index]
        if event.type == "invoke":
            pairs += pending[event.key]
        pending[event.key] += 1 if event.type == "invoke" else -1
    return len(answered) // 2, pairs


def check_nemesis(names: Sequence[str], faults: Sequence[FaultRow], named: Collection[str]) -> Check:
    """Check that each kind of fault occurred, and that there is evidence for every injected fault.

    Otherwise the run is inconclusive, and the verdict is unknown. A fault does not count if no operation was answered
    around it. The run is also inconclusive if no fault counts at all, or none of a kind that the user `named`. Other
    kinds are exempt, because under `all` one fault may well fall into the outage caused by another.
    """
    counts = Counter(row.fault for row in faults)
    if missing := [name for name in names if not counts[name]]:
        advice = _NO_TRIGGER_HINT if "events" in missing else ""
        return Check(Verdict.UNKNOWN, f"inconclusive: no {' and no '.join(missing)} took place", advice)
    if unproved := [f"inconclusive: {_describe_unproved_fault(row)}" for row in faults if not row.proved]:
        return Check(Verdict.UNKNOWN, unproved[0], "\n".join(unproved[1:]))
    if not names:
        return Check(Verdict.VALID, "no faults were requested")
    unanswered = Counter(row.fault for row in faults if row.unanswered)
    counts -= unanswered
    if missing := [name for name in names if not counts[name] and (name in named or not counts)]:
        kinds = " or ".join(missing)
        return Check(Verdict.UNKNOWN, f"inconclusive: nothing was answered during or around any {kinds}")
    summary = ", ".join(f"{counts[name]} x {name}" for name in names)
    if unanswered:
        summary += f", not counting {unanswered.total()} around which nothing was answered"
    return Check(Verdict.VALID, f"there is evidence of every fault: {summary}")


def _describe_unproved_fault(row: FaultRow) -> str:
    """Return why there is no proof that the fault took effect."""
    fault = f"{row.fault} at {row.begin:.1f} s"
    if row.trouble is not None:
        return f"{fault} could not be applied: {row.trouble}"
    if row.lost is not None:
        return f"{fault} is not known to have lasted until its end: {row.lost}"
    request = f"{row.asked}, resolved to {row.resolved}"
    if row.evidence:
        partly = f"was only partly effective: {describe_missed_processes(row.evidence)}no evidence at"
        return f"{fault} {partly} {', '.join(unproved_nodes(row.evidence))} ({request})"
    return f"{fault} had no effect: no evidence of {request}"
