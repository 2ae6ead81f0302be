"""Run all checks on a finished run, and combine them into its results: the verdict, the reason and the statistics."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.checkers.history.display import ERASE
from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.checks.audit import Audit
from splitbrain.harness.checks.bypass import describe_bypass
from splitbrain.harness.checks.coverage import (
    ErrorShare,
    check_stats,
    error_shares,
    find_last_error,
    is_timeout_error,
)
from splitbrain.harness.checks.doubts import apply_doubts, is_untested
from splitbrain.harness.checks.exercised import PointRow, Request
from splitbrain.harness.checks.exit_policy import find_unexplained_exits
from splitbrain.harness.checks.findings import Findings, add_findings, merge_audits
from splitbrain.harness.checks.history import check_history
from splitbrain.harness.checks.invariants import check_raft_invariants
from splitbrain.harness.checks.logs import check_log_patterns
from splitbrain.harness.checks.node_exits import ExitRow, check_exits, exit_rows
from splitbrain.harness.checks.observations import Round, RunObservations
from splitbrain.harness.checks.outcome import Check, explain_failure
from splitbrain.harness.checks.points import find_last_hit, list_point_rows, name_point, name_unsynced_files
from splitbrain.harness.checks.recovery import check_recovery
from splitbrain.harness.checks.requests import Requests, list_layers
from splitbrain.harness.checks.wanted import is_wanted_exit, put_wanted_first
from splitbrain.harness.clients.deletes import REMOVE
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS, LOGS, NEMESIS_CHECK, RECOVERY, Downtime, Excuse
from splitbrain.harness.definition.builder import format_command
from splitbrain.harness.definition.spellings import Spellings
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.nemesis.impact import FaultRow, fault_rows
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.nodes.warnings import Warnings
from splitbrain.harness.safety.variables import Occurrence
from splitbrain.harness.systems.checks import HasCaveats
from splitbrain.harness.systems.program import Program

SAFETY_CHECKS = ("linearizable", "invariants")
SYSTEM_CHECKS = (*SAFETY_CHECKS, RECOVERY, EXITS, LOGS)
"""The built-in checks that can blame the system. The others are about the test."""


class EarlierCluster(msgspec.Struct, frozen=True):
    """The record of a cluster that passed before the run's last one. Its times count from its own start."""

    operations: Mapping[str, int]
    faults: Sequence[FaultRow]
    exits: Sequence[ExitRow]
    downtime: Sequence[Downtime]
    excuses: Sequence[Excuse]


class Results(msgspec.Struct, frozen=True):
    """The content of `results.json`.

    - `deciding_check` names the check that gave the `reason` and `is_out_of_memory`.
    - `names_dirty_reads` is false in the results of earlier releases, which gave these the signature of a loss.
    - `digest` is equal for two simulated runs that behaved identically, and None on real nodes.
    - `lines` has the line count of each checked file, so that a truncated copy is detected.
    - `began_ns` is the time in the history to which scheduled faults and operations are relative.
    - `exits` lists the exits of nodes that no fault explains.
    - `rounds` are the rounds of a scenario.
    - `ended_early` is the time in the history, in seconds, at which `--fail-fast` saw a violation.
    - `versions` has the versions of Python and of the libraries of a simulated program.
    - `is_repeatable` says whether a second run of a failed simulated program had the same digest.
    - `layers` lists the layers that the faults need and the environment has, even if this machine lacks them.
    - `points` are the crash points of a run with the disk layer, and `last_point` is the last hit before a failure.
    - `profile` is the profile of `explore` that the run really had.
    - `leader_changes` counts the elections in the logs, and `failovers` how often another node was seen to take over.
    - `images` has the id of the image of each Compose service, or of each image that the adapter names.
    - `requests` says what was asked and what happened.
    - `downtime` and `excuses` come from `cluster.ledger`, and `variables` from `stored_runs.occurrences`.
    - `settings` are the settings of the system that were given or drawn.
    - `audit` says what clients looked at after the last fault.
    - `earlier_clusters` are the other clusters of a run that crashes first starts.
    - `omissions` has advice for each of the `exercised.OMISSIONS` that applies.
    - `preloaded` counts the keys that were written before the first fault.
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
    programs: Mapping[str, Program] = {}
    lines: Mapping[str, int] = {}
    tested: str = ""
    errors: Sequence[ErrorShare] = ()
    began_ns: int | None = None
    spellings: Spellings = Spellings()
    is_out_of_memory: bool = False
    exits: Sequence[ExitRow] = ()
    layers: Sequence[str] = ()
    rounds: Sequence[Round] | UnsetType = UNSET
    ended_early: float | UnsetType = UNSET
    versions: Mapping[str, str] | UnsetType = UNSET
    is_repeatable: bool | UnsetType = UNSET
    points: Sequence[PointRow] | UnsetType = UNSET
    profile: str | UnsetType = UNSET
    failovers: int | UnsetType = UNSET
    expects_failover: bool = False
    warnings: Mapping[str, str] = {}
    images: Mapping[str, str] | UnsetType = UNSET
    requests: Sequence[Request] = ()
    downtime: Sequence[Downtime] = ()
    excuses: Sequence[Excuse] = ()
    settings: Mapping[str, str] | UnsetType = UNSET
    variables: Sequence[Occurrence] | UnsetType = UNSET
    deciding_check: str | UnsetType = UNSET
    last_point: str | UnsetType = UNSET
    audit: Audit | UnsetType = UNSET
    earlier_clusters: Sequence[EarlierCluster] | UnsetType = UNSET
    omissions: Mapping[str, str] | UnsetType = UNSET
    preloaded: int | UnsetType = UNSET
    names_dirty_reads: bool = False

    @property
    def failed_checks(self) -> dict[str, Check]:
        return {name: check for name, check in self.checks.items() if check.verdict == Verdict.INVALID}


def _do_nothing() -> None:
    pass


def judge(
    test: Test,
    observations: RunObservations,
    events: Sequence[Event],
    leader_changes: int | None,
    run: str = "RUN",
    on_violation: Callable[[], None] = _do_nothing,
) -> Results:
    """Run all checks and return the results. `run` is the run's directory, for the command that repeats it.

    Calls `on_violation`, possibly several times, once the run is known to be invalid, before any further check that may
    take long.
    """
    is_history_in_doubt = any("linearizable" in excuse.checks for excuse in observations.excuses)
    if observations.layer_failure is not None or is_history_in_doubt:  # a violation would be withdrawn
        on_violation = _do_nothing
    faults = _list_faults(events, observations)
    requests = Requests(test, observations, faults, events)
    exits = find_unexplained_exits(observations.exits or (), observations.excuses)

    checks = _run_checks(test, observations, events, exits, requests, on_violation)
    checks = _amend_checks(checks, test, observations, events, exits)
    last_hit = find_last_hit(faults, observations.rounds)
    if last_hit is not None:
        checks = name_point(checks, last_hit)
        if test.look_for:  # once more, since the point may have become the shape of its signature
            checks = put_wanted_first(test.look_for, checks)
    if test.tests_first_start:
        checks = name_unsynced_files(checks, faults)

    verdict = merge(check.verdict for check in checks.values())
    if verdict is Verdict.INVALID:
        on_violation()
    deciding = _find_deciding_check(checks, verdict, observations, events)
    operations = count_operations(events)
    results = Results(
        verdict=verdict,
        deciding_check=deciding,
        names_dirty_reads=True,
        reason=checks[deciding].reason,
        is_out_of_memory=checks[deciding].is_out_of_memory,
        last_point=last_hit.point.name if last_hit and verdict is Verdict.INVALID else UNSET,
        checks=checks,
        operations=operations,
        errors=error_shares(events, operations["total"]),
        tested=test.tested,
        faults=faults,
        exits=exit_rows(exits, observations.exit_policy),
        requests=requests.rows,
        skipped=requests.skipped,
        profile=requests.profile or UNSET,
        layers=list_layers(test),
        leader_changes=leader_changes,
        seed=test.seed,
        version=test.version,
        command=format_command(test, run),
    )
    return _add_observations(results, observations)


def add_doubts(results: Results, doubts: Sequence[Excuse]) -> Results:
    """Return the results with further doubts in their ledger, and with the verdict that then remains."""
    checks = apply_doubts(results.checks, doubts)
    verdict = merge(check.verdict for check in checks.values())
    preferred = [results.deciding_check] if results.deciding_check else []
    deciding = next(name for name in (*preferred, *checks) if checks[name].verdict is verdict)
    return msgspec.structs.replace(
        results,
        checks=checks,
        verdict=verdict,
        deciding_check=deciding,
        reason=checks[deciding].reason,
        last_point=results.last_point if verdict is Verdict.INVALID else UNSET,
        excuses=[*results.excuses, *doubts],
    )


def add_warnings(results: Results, added: Mapping[str, str]) -> Results:
    """Return the results with these warnings too. None replaces an earlier one on the same topic."""
    warnings = Warnings()
    for topic, text in (*results.warnings.items(), *added.items()):
        warnings.add(topic, text)
    return msgspec.structs.replace(results, warnings=warnings.by_topic)


def _add_observations(results: Results, observations: RunObservations) -> Results:
    """Return the results with the observations that are stored whatever the checks have found."""
    return msgspec.structs.replace(
        results,
        downtime=observations.downtime,
        excuses=observations.excuses,
        digest=observations.digest,
        origin=observations.origin,
        began_ns=observations.began_ns,
        system_version=observations.system_version,
        programs=observations.programs,
        images=observations.images or UNSET,
        audit=merge_audits(observations.after_healing) or UNSET,
        preloaded=UNSET if observations.preloaded is None else len(observations.preloaded.keys),
        rounds=observations.rounds or UNSET,
        points=UNSET if observations.points is None else list_point_rows(observations.points, results.faults),
        ended_early=UNSET if observations.ended_early_ns is None else observations.ended_early_ns / 1e9,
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
    return {
        "linearizable": check_history(test, events, _list_phase_ends(test, observations), on_violation, is_cut_short),
        **_check_traces(test, observations),
        **cluster_checks,
        "nemesis": requests.check,
        "stats": bypass or check_stats(test, _select_for_stats(events, observations), observations.blocking),
    }


def _select_for_stats(events: Sequence[Event], observations: RunObservations) -> Sequence[Event]:
    """Return the events that must show an answer to each of their kinds of operation.

    A short run has so few deletes that each may meet a fault. So for those, the success of a probe is enough.
    """
    own = _omit_probes(events, observations)
    if observations.successes is None:
        return own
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


def _amend_checks(
    checks: dict[str, Check], test: Test, observations: RunObservations, events: Sequence[Event], exits: Sequence[Exit]
) -> dict[str, Check]:
    """Return the checks in the order of their importance, with what else is known about the run."""
    if any(map(observations.exit_policy.is_fatal, exits)):
        checks = {"exits": checks["exits"], **checks}  # a crash is the likely cause of any other failure
    if test.look_for:
        checks = put_wanted_first(test.look_for, checks)
    last_round = _add_findings_of_last_round(observations)
    if last_round.replica_difference is not None:
        has_only_lag = last_round.lag is not None and checks["linearizable"].verdict is not Verdict.INVALID
        name = "recovery" if has_only_lag else "linearizable"
        checks[name] = explain_failure(checks[name], last_round.replica_difference)
    if caveat := _find_caveat(test, events):
        checks |= {name: explain_failure(checks[name], caveat) for name in SAFETY_CHECKS if name in checks}
    checks = apply_doubts(checks, observations.excuses)
    return checks | _check_completeness(test, observations, checks)


def _add_findings_of_last_round(observations: RunObservations) -> Findings:
    """Earlier rounds have passed, so an update that landed late explains any difference between their replicas."""
    recoveries = observations.after_healing
    return add_findings([each for each in recoveries if each.round_number == recoveries[-1].round_number])


def _check_traces(test: Test, observations: RunObservations) -> dict[str, Check]:
    if observations.traces is None:
        return {}
    return {"invariants": check_raft_invariants(observations.traces, test.nodes, observations.origin)}


def _find_caveat(test: Test, events: Sequence[Event]) -> str | None:
    """Return the adapter's warning about the first fault that its system is not meant to tolerate, if any."""
    system = test.system_class
    if not issubclass(system, HasCaveats):
        return None
    tuning = test.settings()
    caveats = (system.find_caveat(tuning, fault.name, fault.asked) for fault in recorded_faults(events))
    return next(filter(None, caveats), None)


def _is_cut_short(observations: RunObservations, recovery: Check) -> bool:
    """Return whether the final operations lacked a healed cluster, through no fault of the system."""
    failure = observations.failure or add_findings(observations.after_healing).main_failure
    return recovery.verdict is Verdict.UNKNOWN and bool(failure)


def _list_phase_ends(test: Test, observations: RunObservations) -> Sequence[int]:
    """Return when each main phase ended. Unless the run has noted that, its only phase ended at the time limit."""
    if observations.main_phase_ends_ns:
        return observations.main_phase_ends_ns
    began_ns = observations.began_ns or 0
    return [began_ns + int(test.time_limit_s * 1e9)]


def _check_completeness(test: Test, observations: RunObservations, checks: Mapping[str, Check]) -> dict[str, Check]:
    """Return unknown rows for a run that tested less than it was meant to, so that it cannot be valid."""
    rows = {}
    rounds = observations.rounds
    lag = add_findings(observations.after_healing).lag
    is_invalid = any(check.verdict is Verdict.INVALID for check in checks.values())
    if observations.ended_early_ns is not None and not is_invalid:
        cause = "the run ended early because of a violation that the complete history does not confirm"
        rows["stats"] = Check(Verdict.UNKNOWN, f"{cause}; run it again without --fail-fast")
    elif observations.ended_early_ns is not None:
        seconds = (observations.ended_early_ns - (observations.began_ns or 0)) / 1e9
        rows["stats"] = Check(Verdict.UNKNOWN, f"--fail-fast ended the main phase after {seconds:.1f} s")
    elif lag is not None and not is_invalid and checks["recovery"].verdict is Verdict.VALID:
        rows["recovery"] = Check(Verdict.UNKNOWN, f"inconclusive: at the recovery timeout, {lag.message}")
    elif observations.missing_update and checks["stats"].verdict is Verdict.VALID:
        rows["stats"] = Check(Verdict.UNKNOWN, f"inconclusive: {observations.missing_update}; see the nodes' logs")
    elif test.scenario and rounds and all(played.problem for played in rounds) and observations.layer_failure is None:
        cause = f"no round carried out the whole scenario; in the last, {rounds[-1].problem}"
        rows["nemesis"] = Check(Verdict.UNKNOWN, f"inconclusive: {cause}")

    unread = _describe_unread(observations)
    if unread and not rows and not is_invalid and checks["recovery"].verdict is Verdict.VALID:
        rows["recovery"] = Check(Verdict.UNKNOWN, f"inconclusive: {unread}")
    return rows


def _describe_unread(observations: RunObservations) -> str | None:
    """Return what the last final phase had to read, but did not."""
    if not observations.after_healing:
        return None
    last = observations.after_healing[-1]
    preload = observations.preloaded
    if preload is not None and last.read_preloaded < len(preload.keys):
        return f"only {last.read_preloaded} of {len(preload.keys)} preloaded keys were read at the end"
    if last.findings.without_final_reads:
        return f"final reads failed at {', '.join(last.findings.without_final_reads)}, so the replicas may differ"
    return None


def _find_deciding_check(
    checks: Mapping[str, Check], verdict: Verdict, observations: RunObservations, events: Sequence[Event]
) -> str:
    """Return the name of the first check with the merged verdict, unless another says why the run tested nothing."""
    preferred = []
    if is_untested(NEMESIS_CHECK, observations.excuses):
        preferred.append("nemesis")
    if observations.failure is not None:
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
        checks["exits"] = check_exits(exits, policy, patterns, observations.excuses)
    if patterns:
        checks["log-patterns"] = check_log_patterns(patterns, observations.logs, observations.excuses)
    return {**checks, **observations.custom_checks}


def count_operations(events: Sequence[Event]) -> dict[str, int]:
    """Return the number of client operations, in total and by completion. Unfinished ones count as `info`."""
    types = Counter(event.type for event in events if event.process != NEMESIS)
    ended = types["ok"] + types["fail"]
    return {"total": types["invoke"], "ok": types["ok"], "fail": types["fail"], "info": types["invoke"] - ended}
