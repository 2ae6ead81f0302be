"""Run all checks on one cluster of a run, and combine them into a verdict."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter

import msgspec
from msgspec import UNSET

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.checkers.history.display import ERASE
from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.checks.bypass import describe_bypass
from splitbrain.harness.checks.completeness import apply_gaps, find_closing_gap, is_untested
from splitbrain.harness.checks.coverage import (
    ErrorShare,
    check_stats,
    error_shares,
    find_last_error,
)
from splitbrain.harness.checks.doubts import apply_doubts
from splitbrain.harness.checks.exercised import PointRow, Request
from splitbrain.harness.checks.exit_policy import find_unexplained_exits
from splitbrain.harness.checks.findings import Findings, add_findings
from splitbrain.harness.checks.history import check_history
from splitbrain.harness.checks.invariants import check_raft_invariants
from splitbrain.harness.checks.logs import check_log_patterns
from splitbrain.harness.checks.node_exits import ExitRow, check_exits, exit_rows
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.onset import Onsets
from splitbrain.harness.checks.outcome import Check, explain_failure
from splitbrain.harness.checks.panics import add_panics, has_panic, warn_if_unsearched
from splitbrain.harness.checks.points import (
    add_points_to_signatures,
    find_last_hit,
    list_earlier_faults,
    list_point_rows,
    list_suspect_requests,
    name_condition,
    name_killed_helpers,
    name_point,
    name_unsynced_files,
)
from splitbrain.harness.checks.preceding import list_preceding_faults
from splitbrain.harness.checks.recovery import check_recovery
from splitbrain.harness.checks.requests import Requests
from splitbrain.harness.checks.wanted import is_wanted_exit, put_wanted_first
from splitbrain.harness.clients.base import is_timeout_error
from splitbrain.harness.clients.deletes import REMOVE
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS, LOGS, NEMESIS_CHECK, RECOVERY, Excuse, use_excuse
from splitbrain.harness.definition.layers import tests_first_start
from splitbrain.harness.definition.test import Test
from splitbrain.harness.failures.preceding import PrecedingFaults
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.nemesis.history import INTERRUPTED, list_successful_nodes, read_calls, recorded_faults
from splitbrain.harness.nemesis.impact import FaultRow, fault_rows
from splitbrain.harness.systems.checks import HasCaveats
from splitbrain.harness.systems.faults import list_custom_faults
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.base import MayTestNothing
from splitbrain.harness.workloads.leases import has_seen_expiry

SAFETY_CHECKS = ("linearizable", "invariants")
SYSTEM_CHECKS = (*SAFETY_CHECKS, RECOVERY, EXITS, LOGS)
"""The built-in checks that can blame the system. The others are about the test."""


class Judgement(msgspec.Struct, frozen=True, kw_only=True):
    """The verdict on one cluster, with all that it rests on. `checks.results` explains the fields that are stored."""

    observations: RunObservations
    verdict: Verdict
    checks: Mapping[str, Check]
    deciding_check: str
    last_point: str | None
    preceding_faults: Sequence[PrecedingFaults]
    onsets: Onsets
    operations: Mapping[str, int]
    errors: Sequence[ErrorShare]
    faults: Sequence[FaultRow]
    exits: Sequence[ExitRow]
    points: Sequence[PointRow] | None
    profile: str | None
    requests: Sequence[Request | Gap]
    """What was asked of the cluster. A request that was not met is a gap."""
    gaps: Sequence[Gap]
    """The other gaps, from the examinations, the ledger and the checks."""

    @property
    def reason(self) -> str:
        return self.checks[self.deciding_check].reason

    @property
    def has_formed(self) -> bool:
        return self.observations.leadership is not None

    @property
    def failed_checks(self) -> dict[str, Check]:
        return {name: check for name, check in self.checks.items() if check.verdict is Verdict.INVALID}


def _do_nothing() -> None:
    pass


def judge(
    test: Test, observations: RunObservations, events: Sequence[Event], on_violation: Callable[[], None] = _do_nothing
) -> Judgement:
    """Run all checks on the history and the observations of one cluster.

    Calls `on_violation` if a check other than that of the history has failed, before the history is checked. That may
    take long, and only the history can be checked again later.
    """
    faults = tuple(_review_interruption(row, observations.excuses) for row in _list_faults(events, observations))
    faults = _review_refusals(test, faults)
    requests = Requests(test, observations, faults, events)
    exits = find_unexplained_exits(observations.exits or (), observations.excuses)

    checks = _run_checks(test, observations, events, exits, requests, on_violation)
    onsets = Onsets(test, observations, events, exits)
    checks = _amend_checks(checks, test, observations, events, exits, onsets)
    closing_gap = find_closing_gap(test, observations, checks)
    closing_gaps = [] if closing_gap is None else [closing_gap]
    checks = apply_gaps(checks, closing_gaps)
    checks = _name_earlier_crashes(checks, test, observations, faults, events, onsets)

    verdict = merge(check.verdict for check in checks.values())
    deciding = _find_deciding_check(checks, verdict, observations, events)
    suspects = list_suspect_requests(checks[deciding], faults, events)
    last_hit = find_last_hit(faults, observations.rounds, onsets.date_first(deciding, checks[deciding]), suspects)
    operations = count_operations(events)
    warnings = [*_warn_if_no_expiry(checks, events), *warn_if_unsearched(observations)]
    return Judgement(
        observations=observations,
        verdict=verdict,
        checks=checks,
        deciding_check=deciding,
        last_point=last_hit.point.name if last_hit and verdict is Verdict.INVALID else None,
        preceding_faults=list_preceding_faults(checks, faults, onsets.date),
        onsets=onsets,
        operations=operations,
        errors=error_shares(events, operations["total"]),
        faults=faults,
        exits=exit_rows(exits, observations.exit_policy),
        points=None if observations.points is None else list_point_rows(observations.points, faults),
        profile=requests.profile,
        requests=requests.outcomes,
        gaps=[*observations.list_gaps(), *requests.skips, *closing_gaps, *warnings],
    )


def _run_checks(
    test: Test,
    observations: RunObservations,
    events: Sequence[Event],
    exits: Sequence[Exit],
    requests: Requests,
    on_violation: Callable[[], None],
) -> dict[str, Check]:
    cluster_checks = _check_cluster(test, observations, events, exits)
    despite_doubts = apply_doubts(cluster_checks, observations.excuses)
    if any(check.verdict is Verdict.INVALID for check in despite_doubts.values()):
        on_violation()
    is_cut_short = _is_cut_short(observations, despite_doubts["recovery"])
    bypass = _check_bypass(test, observations, requests.faults, events)
    phase_ends_ns = _list_phase_ends(test, observations)
    counted = _select_for_stats(test, events, observations)
    stats = bypass or check_stats(
        test, counted, observations.blocking, phase_ends_ns[-1], observations.single_update_rounds
    )
    if stats.verdict is Verdict.VALID:
        stats = _check_purpose(test, events) or stats
    return {
        "linearizable": check_history(test, events, phase_ends_ns, is_cut_short, observations.excuses),
        **_check_traces(test, observations),
        **cluster_checks,
        "nemesis": requests.check,
        "stats": stats,
    }


def _warn_if_no_expiry(checks: Mapping[str, Check], events: Sequence[Event]) -> list[Gap]:
    """Warn if locks with leases have passed the check of recovery, although no lease was seen to end."""
    has_recovered = RECOVERY in checks and checks[RECOVERY].verdict is Verdict.VALID
    if not has_recovered or all(event.lease_ns is UNSET for event in events) or has_seen_expiry(events):
        return []
    message = "no lease was seen to end, so a lease that never ends would go unnoticed"
    return [
        Gap(
            Effect.WARN,
            "expiry",
            message,
            "shorten the lease, raise --recovery-timeout, or also run without clock faults",
        )
    ]


def _check_purpose(test: Test, events: Sequence[Event]) -> Check | None:
    """Return an unknown row if the workload finds that it has not tested anything. Scripted operations need not."""
    workload = test.new_workload()
    if test.operations is not None or not isinstance(workload, MayTestNothing):
        return None
    reason = workload.explain_untested(events)
    return None if reason is None else Check(Verdict.UNKNOWN, reason)


def _select_for_stats(test: Test, events: Sequence[Event], observations: RunObservations) -> Sequence[Event]:
    """Return the events that must show an answer to each of their kinds of operation.

    A short run has so few deletes that each may meet a fault. So for those, the success of a probe is enough.
    """
    own = _omit_probes(events, observations)
    if observations.successes is None:
        return own
    if test.operations is not None:  # the reads of the audit show what has become of the listed operations
        reads = WORKLOADS.find(test.workload).reads
        listed = {event.index for event in own}
        return [event for event in events if event.index in listed or event.f in reads]
    excused = {ERASE, REMOVE} & observations.successes.kinds
    excused -= {event.f for event in own if event.type == "ok"}
    return [event for event in own if event.f not in excused] if excused else own


def _omit_probes(events: Sequence[Event], observations: RunObservations) -> Sequence[Event]:
    """Return the events without those of probes, whose success does not show that the workload has tested anything."""
    return _omit_spans(events, observations.probe_spans)


def _omit_spans(events: Sequence[Event], spans: Sequence[range]) -> Sequence[Event]:
    """Return the events whose indexes are in none of the spans, which follow each other."""
    kept: list[Event] = []
    position = 0
    for span in spans:
        kept += events[position : bisect_left(events, span.start, key=attrgetter("index"))]
        position = bisect_left(events, span.stop, key=attrgetter("index"))
    kept += events[position:]
    return kept


def _list_faults(events: Sequence[Event], observations: RunObservations) -> Sequence[FaultRow]:
    if observations.preloaded is not None:  # its answers say nothing about clients around the first fault
        events = _omit_spans(events, [observations.preloaded.span])
    if observations.is_first_start:  # no client can be answered before there is a cluster
        return [msgspec.structs.replace(row, unanswered=False) for row in fault_rows(events)]
    return fault_rows(events)


def _review_interruption(row: FaultRow, excuses: Sequence[Excuse]) -> FaultRow:
    """Return the row. An action that has failed counts as interrupted only if the ledger excuses that."""
    if row.evidence is None or INTERRUPTED not in row.evidence:
        return row
    own = (excuse for excuse in excuses if excuse.node in row.nodes and excuse.begin <= row.begin <= excuse.end)
    if use_excuse(own, NEMESIS_CHECK):
        return row
    advice = "no other fault is known to have reached it; if it needs other nodes too, start it there as well"
    return msgspec.structs.replace(row, evidence=None, trouble=f"{row.evidence[INTERRUPTED]}; {advice}")


def _review_refusals(test: Test, rows: Sequence[FaultRow]) -> tuple[FaultRow, ...]:
    """Return the rows. The refusals of a custom fault are evidence only if the fault has worked at some time."""
    working = {row.fault for row in rows if list_successful_nodes(row.evidence)}

    def review(row: FaultRow) -> FaultRow:
        calls = read_calls(row.evidence)
        if calls is None or row.fault in working:
            return row
        # An episode may well draw an action that the system always skips. Unless the user has named it, that is fine.
        errors = [each.last_error for each in calls.values() if each.failed or test.names_fault(row.fault)]
        trouble = f"{errors[0]}; no call of it has worked in this run" if errors else None
        return msgspec.structs.replace(row, evidence=None, trouble=trouble)

    return tuple(map(review, rows))


def _amend_checks(
    checks: dict[str, Check],
    test: Test,
    observations: RunObservations,
    events: Sequence[Event],
    exits: Sequence[Exit],
    onsets: Onsets,
) -> dict[str, Check]:
    """Return the checks in the order of their importance, with what else is known about the run."""
    if any(map(observations.exit_policy.is_fatal, exits)) or has_panic(checks):
        checks = {"exits": checks["exits"], **checks}  # a crash is the likely cause of any other failure
    if test.look_for:
        checks = put_wanted_first(test.look_for, checks)
    last_round = _add_findings_of_last_round(observations)
    if last_round.replica_difference is not None:
        has_only_lag = last_round.lag is not None and checks["linearizable"].verdict is not Verdict.INVALID
        name = "recovery" if has_only_lag else "linearizable"
        checks[name] = explain_failure(checks[name], last_round.replica_difference)
    for name in checks.keys() & SAFETY_CHECKS:
        if caveat := _find_caveat(test, events, onsets.date_first(name, checks[name])):
            checks[name] = explain_failure(checks[name], caveat)
    return apply_doubts(apply_gaps(checks, observations.list_gaps()), observations.excuses)


def _name_earlier_crashes(
    checks: dict[str, Check],
    test: Test,
    observations: RunObservations,
    faults: Sequence[FaultRow],
    events: Sequence[Event],
    onsets: Onsets,
) -> dict[str, Check]:
    """Return the checks, of which each failed one names the condition and the crash that preceded its violation."""
    if any(row.point for row in faults):
        checks = add_points_to_signatures(checks, faults, observations.rounds, onsets)
        if test.look_for:  # once more, since the point may have become the shape of its signature
            checks = put_wanted_first(test.look_for, checks)

    def explain(name: str, check: Check) -> Check:
        onset_s = onsets.date_first(name, check)
        check = name_condition(check, observations, onset_s)
        suspects = list_suspect_requests(check, faults, events)
        check = name_point(check, find_last_hit(faults, observations.rounds, onset_s, suspects))
        earlier = list_earlier_faults(faults, onset_s)
        check = name_killed_helpers(check, earlier)
        return name_unsynced_files(check, earlier) if tests_first_start(test) else check

    return {name: explain(name, check) for name, check in checks.items()}


def _add_findings_of_last_round(observations: RunObservations) -> Findings:
    """Earlier rounds have passed, so an update that landed late explains any difference between their replicas."""
    recoveries = observations.after_healing
    return add_findings([each for each in recoveries if each.round_number == recoveries[-1].round_number])


def _check_traces(test: Test, observations: RunObservations) -> dict[str, Check]:
    if observations.traces is None:
        return {}
    return {"invariants": check_raft_invariants(observations.traces, test.nodes, observations.origin)}


def _find_caveat(test: Test, events: Sequence[Event], onset_s: float) -> str | None:
    """Return the adapter's warning about the first fault until then that its system is not meant to tolerate."""
    system = test.system_class
    if not issubclass(system, HasCaveats):
        return None
    tuning = test.settings()
    earlier = (fault for fault in recorded_faults(events) if fault.start.invoked_ns / 1e9 <= onset_s)
    custom = list_custom_faults(system)
    caveats = (system.find_caveat(tuning, fault.name, fault.asked) for fault in earlier if fault.name not in custom)
    return next(filter(None, caveats), None)


def _is_cut_short(observations: RunObservations, recovery: Check) -> bool:
    """Return whether the final operations lacked a healed cluster, perhaps through no fault of the system."""
    findings = add_findings(observations.after_healing)
    may_catch_up = findings.lag is not None and not findings.lag.is_certain
    failure = observations.failure or findings.main_failure
    return may_catch_up or (recovery.verdict is Verdict.UNKNOWN and bool(failure))


def _list_phase_ends(test: Test, observations: RunObservations) -> Sequence[int]:
    """Return when each main phase ended. Unless the run has noted that, its only phase ended at the time limit."""
    if observations.main_phase_ends_ns:
        return observations.main_phase_ends_ns
    began_ns = observations.began_ns or 0
    return [began_ns + int(test.time_limit_s * 1e9)]


def _find_deciding_check(
    checks: Mapping[str, Check], verdict: Verdict, observations: RunObservations, events: Sequence[Event]
) -> str:
    """Return the name of the first check with the merged verdict, unless another says why the run tested nothing."""
    preferred = []
    if is_untested(NEMESIS_CHECK, observations.list_gaps()):
        preferred.append("nemesis")
    # If a replica is still catching up, the check of the history can only say that it lacks final reads.
    is_catching_up = add_findings(observations.after_healing).lag and is_untested(RECOVERY, observations.list_gaps())
    if observations.failure is not None or is_catching_up:
        preferred.append("recovery")
    has_success = any(event.type == "ok" and event.process != NEMESIS for event in events)
    has_timed_out = not has_success and is_timeout_error(find_last_error(events))
    if observations.ended_early_ns is not None or has_timed_out:
        preferred.append("stats")
    return next(name for name in (*preferred, *checks) if checks[name].verdict == verdict)


def _check_bypass(
    test: Test, observations: RunObservations, faults: Sequence[FaultRow], events: Sequence[Event]
) -> Check | None:
    """Return an unknown row if the clients did not need the nodes. A fault without evidence may have missed them."""
    if test.system_class.buffers_updates or not all(row.proved for row in faults):
        return None
    reason = describe_bypass(test.nodes, observations.downtime, events, test.new_workload().is_update)
    return None if reason is None else Check(Verdict.UNKNOWN, reason)


def _check_cluster(
    test: Test, observations: RunObservations, events: Sequence[Event], exits: Sequence[Exit]
) -> dict[str, Check]:
    """Return the rows of recovery, exits, logs and the custom checks."""
    policy = observations.exit_policy
    patterns = observations.fatal_log_patterns
    checks = {"recovery": check_recovery(test, observations, events)}
    wanted = test.look_for
    if wanted:  # only the logs of the first few exits are quoted
        exits = sorted(exits, key=lambda node_exit: not is_wanted_exit(wanted, node_exit, policy))
    # In an aborted run, seeing no exit does not show that there was none.
    if observations.exits is not None and (exits or observations.failure is None):
        checks[EXITS] = check_exits(exits, policy, patterns, observations.excuses)
    with_panics = add_panics(checks.get(EXITS, Check(Verdict.VALID, "no exit was seen")), observations)
    if EXITS in checks or with_panics.verdict is not Verdict.VALID:
        checks[EXITS] = with_panics
    if patterns:
        checks["log-patterns"] = check_log_patterns(patterns, observations.logs, observations.excuses)
    return {**checks, **observations.custom_checks}


def count_operations(events: Sequence[Event]) -> dict[str, int]:
    """Return the number of client operations, in total and by completion. Unfinished ones count as `info`."""
    types = Counter(event.type for event in events if event.process != NEMESIS)
    ended = types["ok"] + types["fail"]
    return {"total": types["invoke"], "ok": types["ok"], "fail": types["fail"], "info": types["invoke"] - ended}
