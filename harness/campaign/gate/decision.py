"""The gate: decide from a campaign's rows whether it passes, and compute an upper bound on its failure rate.

A check is `invalid` if a measurement violates a requirement, and `unknown` if there is too little evidence. The gate
passes only if every check is `valid`. This module does no I/O.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice

import msgspec

from splitbrain.checkers.history.display import pluralize
from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.campaign.coverage import measure_coverage
from splitbrain.harness.campaign.gate.baseline import EMPTY_BASELINE, AcceptedFailure, AcceptedWarning, Baseline
from splitbrain.harness.campaign.gate.failures import FailureGroup, ListedFailure, group_failures, list_failures
from splitbrain.harness.campaign.gate.legacy import count_required_faults
from splitbrain.harness.campaign.gate.resemblance import describe_resemblances
from splitbrain.harness.campaign.plan.schema import Coverage, Gate
from splitbrain.harness.campaign.plan.thresholds import Threshold, parse_threshold
from splitbrain.harness.campaign.warnings import WarningGroup, group_warnings
from splitbrain.harness.checks.exercised import FAULT, PAIR, POINT, PROFILE, Request, is_rename_or_deletion
from splitbrain.harness.definition.profiles import LOAD
from splitbrain.harness.failures.rate import runs_needed, upper_bound
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.safety.escape import short
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import FINISHED_OUTCOMES, Outcome, Row, count_outcomes

_MAX_RESEMBLANCES = 5


class PlannedRuns(msgspec.Struct, frozen=True):
    """The plan that the rows are compared with. `missing` lists runs that are absent, unreadable or contradictory.

    `finished` is true if the campaign ran all its jobs or used up its budget. `began` is in seconds since the epoch,
    and `shard` is (index, count).
    """

    cells: Sequence[Cell]
    runs: int
    finished: bool = True
    missing: Sequence[str] = ()
    began: float | None = None
    shard: tuple[int, int] = (1, 1)

    @property
    def gaps(self) -> Sequence[str]:
        """Every reason why the rows are not all that the campaign has to say."""
        return self.missing if self.finished else [*self.missing, "the campaign has not ended"]


class Finding(msgspec.Struct, frozen=True):
    """The result of one check of the gate."""

    check: str
    """What was checked, such as `failures`, `failure rate` or one of the plan's thresholds."""
    verdict: Verdict
    """The verdict of this check."""
    reason: str
    """Why the check has that verdict."""


class GateDecision(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a gate.

    `splitbrain gate --json` prints this object, and the report `gate.json` contains it. Both add the field `campaign`:
    the output has the path of the campaign's directory, and the report has its name.
    """

    verdict: Verdict
    """The worst verdict of all findings. The gate passes only if it is valid."""
    statement: str
    """A sentence that states the bound on the failure rate, or says why there is no bound."""
    bound: float
    """An upper bound on the share of runs that have a new failure."""
    confidence: float
    """The confidence with which the bound holds, such as 0.95."""
    planned: int | None
    """The number of runs that were planned, if that is known."""
    conclusive: int
    """The number of runs that are valid or invalid."""
    new_failures: int
    """The number of invalid runs with a failure that the baseline does not accept."""
    counts: Mapping[str, int]
    """The number of runs with each outcome."""
    failures: Sequence[FailureGroup]
    """The invalid runs, grouped by their signatures."""
    findings: Sequence[Finding]
    """The result of each check of the gate."""
    began: float | None = None
    """When the campaign began, in seconds since 1970."""
    shard: tuple[int, int] = (1, 1)
    """The number of the campaign's shard, and the number of all shards."""
    versions: Mapping[str, Mapping[str, int]] = {}
    """The number of runs with each version, for each system and for `splitbrain`."""
    gone: Sequence[Signature] = ()
    """The signatures of the entries in `unused`."""
    unused: Sequence[AcceptedFailure] = ()
    """The failures in the baseline whose scope was tested, but that no run had."""
    notices: Sequence[str] = ()
    """Remarks that do not affect the verdict."""
    warnings: Sequence[WarningGroup] = ()
    """The warnings of all runs. By default, a new warning that may mean damage makes the verdict unknown."""
    unused_warnings: Sequence[AcceptedWarning] = ()
    """The warnings in the baseline that may mean damage, and whose scope was tested, but that no run had."""
    unchecked_runs: int = 0
    """The number of runs whose failures the baseline accepts, but that were not fully checked."""

    @property
    def passed(self) -> bool:
        return self.verdict is Verdict.VALID

    @property
    def listed_failures(self) -> list[ListedFailure]:
        return list_failures(self.failures)

    @property
    def headline(self) -> str:
        """`statement`, unless runs failed: a bound on their rate would then read like good news."""
        if not (invalid := self.counts["invalid"]):
            return self.statement
        kinds = len({failure.title for failure in self.listed_failures})
        return f"{invalid} of {sum(self.counts.values())} runs failed" + (f", in {kinds} ways" if kinds > 1 else "")


def evaluate_gate(
    rows: Sequence[Row],
    gate: Gate,
    baseline: Baseline = EMPTY_BASELINE,
    planned: PlannedRuns | None = None,
) -> GateDecision:
    """Apply all checks of the gate to the finished runs in `rows`.

    Without `planned`, only the cells that occur in `rows` are required to have a conclusive run.
    """
    counted = [row for row in rows if row.verdict in FINISHED_OUTCOMES]
    failures = group_failures(counted, baseline.accepts)
    conclusive = [row for row in counted if row.verdict.conclusive]
    invalid = [row for row in counted if row.verdict is Outcome.INVALID]
    known = [row for row in invalid if all(baseline.accepts(row, failure) for failure in row.failures)]
    new_failures = len(invalid) - len(known)
    partial = [row for row in known if not row.is_fully_checked]
    # A run with known failures counts as a trial only if no new failure can be hidden behind the known ones.
    trials = len(conclusive) - len(partial)
    trials = max(trials - _count_copies(conclusive), new_failures)
    warnings = group_warnings(counted, baseline.accepts_warning)
    unused = baseline.find_unused(counted)
    bound = upper_bound(new_failures, trials, gate.confidence)
    versions = _count_versions(counted)
    resemblances = islice(describe_resemblances(failures, baseline), _MAX_RESEMBLANCES)
    findings = [
        *_check_runs(sum(row.completes_job for row in counted), planned),
        *_check_versions(versions),
        *_check_cells(conclusive, planned.cells if planned else [row.cell for row in counted]),
        _check_failures(failures, len(known), trials),
        *_check_evidence(conclusive, partial),
        *_check_warnings(warnings, gate),
        *_check_lost_violations(counted),
        *_check_rate(new_failures, trials, bound, gate),
        *_check_inconclusive_rates(counted, gate),
        *_check_coverage(counted, gate.coverage),
        *(_check_threshold(parse_threshold(text), conclusive) for text in gate.thresholds),
    ]
    return GateDecision(
        verdict=merge(finding.verdict for finding in findings),
        statement=_describe_failure_rate(new_failures, trials, bound, gate.confidence),
        bound=bound,
        confidence=gate.confidence,
        planned=planned.runs if planned else None,
        conclusive=len(conclusive),
        new_failures=new_failures,
        counts=count_outcomes(counted),
        failures=failures,
        findings=findings,
        began=planned.began if planned else None,
        shard=planned.shard if planned else (1, 1),
        versions=versions,
        gone=sorted({entry.signature for entry in unused}),
        unused=unused,
        notices=[*resemblances, *([_describe_partial_runs(partial)] if partial else [])],
        warnings=warnings,
        unused_warnings=baseline.find_unused_warnings(counted),
        unchecked_runs=len(partial),
    )


def _describe_partial_runs(rows: Sequence[Row]) -> str:
    runs = join_truncated([f"{row.run} ({row.unchecked})" if row.unchecked else row.run for row in rows], limit=3)
    return f"runs with accepted failures were not fully checked, and may hide new ones: {runs}"


def join_truncated(messages: Sequence[str], limit: int = 5) -> str:
    """Join the first `limit` messages into one line, followed by the number of omitted messages."""
    more = f"; and {len(messages) - limit} more" if len(messages) > limit else ""
    return "; ".join(short(sentence) for sentence in messages[:limit]) + more


def format_percent(rate: float) -> str:
    """Return a share as a percentage, such as `0.99 %`."""
    return f"{100 * rate:.3g} %" if rate < 0.001 else f"{100 * rate:.2f} %"


def _describe_failure_rate(new_failures: int, trials: int, bound: float, confidence: float) -> str:
    """Return a sentence that states the upper bound on the failure rate, or why there is none."""
    if trials == 0:
        return "the failure rate is unknown: apart from known failures, no run was valid or invalid"
    if new_failures == trials:
        return "there is no upper bound on the failure rate: every run that counts as evidence has failed"
    limit = format_percent(bound)
    return f"the failure rate is below {limit} with {100 * confidence:g} % confidence ({new_failures} of {trials})"


def _check_runs(finished_runs: int, planned: PlannedRuns | None) -> list[Finding]:
    """Return a finding on the number of runs: unknown if runs are missing or surplus, or the campaign is unfinished.

    The finding is valid if a budget ended the campaign early. There is none if all planned runs were made, or if
    `planned` is None.
    """
    if planned is None or (finished_runs == planned.runs and planned.finished and not planned.missing):
        return []
    progress = f"{finished_runs} of {planned.runs} planned runs were made"
    if planned.missing:
        reason = (
            f"{finished_runs} of {planned.runs} planned runs are readable; missing: {join_truncated(planned.missing)}"
        )
    elif finished_runs > planned.runs:
        reason = f"{finished_runs} runs were made, but only {planned.runs} were planned"
    elif not planned.finished:
        reason = f"{progress}; the campaign has not ended: wait, or continue it with --resume"
    else:
        return [Finding("runs", Verdict.VALID, progress)]
    return [Finding("runs", Verdict.UNKNOWN, reason)]


def _count_copies(rows: Sequence[Row]) -> int:
    """Return how many runs repeat another run, from which they differ only in the axis `revision`."""
    planned = {(row.cell, row.seed) for row in rows}
    distinct = {(msgspec.structs.replace(cell, revision=msgspec.UNSET), seed) for cell, seed in planned}
    return len(planned) - len(distinct)


def _count_versions(rows: Sequence[Row]) -> dict[str, dict[str, int]]:
    """Return the number of runs by version, for each system and for splitbrain."""
    counters: dict[str, Counter[str]] = {}
    for row in rows:
        counters.setdefault(row.cell.system, Counter())[row.system_version] += 1
    counters["splitbrain"] = Counter(row.version for row in rows)
    return {name: {version: count for version, count in counts.items() if version} for name, counts in counters.items()}


def _check_versions(versions: Mapping[str, Mapping[str, int]]) -> list[Finding]:
    """Return an unknown finding for each system, or splitbrain itself, that was run in several versions.

    Evidence that is split across versions proves none of them.
    """
    mixed = {name: counts for name, counts in versions.items() if len(counts) > 1}
    return [
        Finding("versions", Verdict.UNKNOWN, f"runs of several versions of {name}: {_format_version_counts(counts)}")
        for name, counts in mixed.items()
    ]


def _format_version_counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{version} ({count} {'run' if count == 1 else 'runs'})" for version, count in counts.items())


def _check_cells(conclusive: Iterable[Row], cells: Iterable[Cell]) -> list[Finding]:
    """Return one unknown finding if any cell has no conclusive run, else an empty list."""
    planned = dict.fromkeys(cells)
    covered = {row.cell for row in conclusive}
    if absent := [cell for cell in planned if cell not in covered]:
        reason = f"no run was valid or invalid in {len(absent)} of {len(planned)} cells, such as {absent[0]}"
        return [Finding("cells", Verdict.UNKNOWN, reason)]
    return []


def _check_failures(failures: Sequence[FailureGroup], known_runs: int, trials: int) -> Finding:
    """Return an invalid finding if any failure is not in the baseline, unknown if `trials` is 0, else valid."""
    new = [failure for failure in failures if not failure.known]
    known = [failure for failure in failures if failure.known]
    kinds = f"{len(known)} {pluralize('kind', len(known))}"
    accepted = f"{known_runs} known {pluralize('failure', known_runs)} of {kinds}" if known else ""
    if new:
        groups = "; ".join(f"{failure.count} x {failure.title}" for failure in new[:5])
        more = f" and {len(new) - 5} more kinds" if len(new) > 5 else ""
        return Finding("failures", Verdict.INVALID, f"{groups}{more}" + (f"; also {accepted}" if accepted else ""))
    if trials == 0:
        reason = f"no run rules out a new failure; {accepted}" if accepted else "no run was valid or invalid"
        return Finding("failures", Verdict.UNKNOWN, reason)
    return Finding("failures", Verdict.VALID, f"no new failure; {accepted}" if accepted else "no failure")


def _check_evidence(conclusive: Sequence[Row], partial: Sequence[Row]) -> list[Finding]:
    """Return an unknown finding if the accepted failures have kept all runs of a cell from being fully checked.

    The other cells have other faults or nodes, so they do not make up for it.
    """
    unchecked = {row.run: row for row in partial if row.unchecked}
    checked = {row.cell for row in conclusive if row.run not in unchecked}
    examples = {row.cell: row for row in unchecked.values() if row.cell not in checked}
    if not examples:
        return []
    first, *others = examples.values()
    cells = f"{first.cell}" + (f" and {len(others)} more" if others else "")
    advice = "fix the accepted failure, or leave its cause out of the plan"
    return [Finding("evidence", Verdict.UNKNOWN, f"no run of {cells} was fully checked: {first.unchecked}; {advice}")]


def _check_warnings(warnings: Sequence[WarningGroup], gate: Gate) -> list[Finding]:
    """Return a finding on the warnings that the baseline lacks.

    By default, a warning that may mean damage is unknown: it does not prove a defect, but the user must look at it.
    """
    if gate.fail_on_warnings == "none":
        return []
    is_default = gate.fail_on_warnings is None
    includes_notes = gate.fail_on_warnings == "all"
    new = [group for group in warnings if not group.known and (group.may_be_damage or includes_notes)]
    if new:
        names = join_truncated([f"{group.count} x {group.name}" for group in new])
        advice = "act on them, or accept them with --write-baseline FILE, and then give the gate --baseline FILE"
        return [Finding("warnings", Verdict.UNKNOWN if is_default else Verdict.INVALID, f"{names}; {advice}")]
    if is_default:
        return []
    return [Finding("warnings", Verdict.VALID, "no new warning" + ("" if includes_notes else " that may mean damage"))]


def _check_lost_violations(rows: Iterable[Row]) -> list[Finding]:
    """Return one unknown finding if any run crashed and may have lost a violation, else an empty list.

    No share of such crashes is tolerable.
    """
    lost = [f"{row.run}: {row.reason}" for row in rows if row.may_hide_failure]
    return [Finding("results", Verdict.UNKNOWN, join_truncated(lost))] if lost else []


def _check_rate(new_failures: int, trials: int, bound: float, gate: Gate) -> list[Finding]:
    """Return one finding: valid if `bound`, the upper bound on the failure rate, is at most `gate.max_rate`.

    Otherwise the finding is unknown, and says how many more runs are needed. Without `max_rate`, the list is empty.
    """
    if gate.max_rate is None:
        return []
    limit = format_percent(gate.max_rate)
    if bound <= gate.max_rate:
        return [Finding("failure rate", Verdict.VALID, f"at most {format_percent(bound)}; the limit is {limit}")]
    extra_runs = runs_needed(new_failures, gate.max_rate, gate.confidence) - trials
    reason = (
        f"may be up to {format_percent(bound)}; the limit is {limit}, "
        f"which takes {extra_runs} more runs without a failure"
    )
    return [Finding("failure rate", Verdict.UNKNOWN, reason)]


def _check_inconclusive_rates(rows: Sequence[Row], gate: Gate) -> list[Finding]:
    """Return a finding each for the shares of unknown (including crashed) and of inconclusive runs.

    A finding is valid if the share is within the gate's limit, else unknown.
    """
    counts = count_outcomes(rows)
    kinds = {
        "unknown": (counts["unknown"] + counts["crash"], gate.max_unknown),
        "inconclusive": (counts["inconclusive"], gate.max_inconclusive),
    }
    findings = []
    for kind, (count, limit) in kinds.items():
        share = count / len(rows) if rows else 0.0
        verdict = Verdict.VALID if share <= limit else Verdict.UNKNOWN
        findings.append(Finding(kind, verdict, f"{count} of {len(rows)} runs; the limit is {format_percent(limit)}"))
    return findings


def _count_answered_operations(row: Row) -> int:
    """Return the number of operations that the system answered. Unanswered calls do not count as coverage."""
    share = row.statistics.availability if row.statistics is not None else None
    return row.operations.get("ok", 0) if share is None else round(share * row.operations.get("total", 0))


def _check_coverage(rows: Sequence[Row], required: Coverage) -> list[Finding]:
    """Return a finding for each coverage requirement that is set: valid if it is met, else unknown.

    Faults are counted per cell, and everything else over the whole campaign.
    """
    findings = []
    if required.faults:
        findings.append(_check_faults(rows, required.faults))
    findings += _check_requests(rows)
    elections = sum((row.failovers or 0) if row.leader_changes is None else row.leader_changes for row in rows)
    points = [point for system in measure_coverage(rows).values() for point in system.points or ()]
    renames = sum(is_rename_or_deletion(row.point) for row in points)
    totals = {
        "operations": (sum(map(_count_answered_operations, rows)), required.operations),
        "leader changes": (elections, required.leader_changes),
        "minority leader cuts": (sum(row.minority_leader_cuts for row in rows), required.minority_leader_cuts),
        "majority leader cuts": (sum(row.majority_leader_cuts for row in rows), required.majority_leader_cuts),
        "failovers": (sum(row.failovers or 0 for row in rows), required.failovers),
        "points hit": (sum(row.hit > 0 for row in points), required.points_hit),
        "renames and deletions": (renames, required.renames_and_deletions),
    }
    for name, (count, minimum) in totals.items():
        if minimum:
            verdict = Verdict.VALID if count >= minimum else Verdict.UNKNOWN
            findings.append(Finding(f"coverage of {name}", verdict, f"{count}; at least {minimum} required"))
    return findings


def _check_faults(rows: Sequence[Row], minimum: int) -> Finding:
    """Return a valid finding if every cell has `minimum` proven faults of each required kind, else an unknown one."""
    by_cell: dict[Cell, list[Row]] = {}
    for row in rows:
        by_cell.setdefault(row.cell, []).append(row)
    missing = [
        f"{kind} {count} times in {cell}"
        for cell, group in by_cell.items()
        for kind, count in _count_required_faults(cell, group).items()
        if count < minimum
    ]
    if missing:
        reason = f"fewer than {minimum} proven faults: {'; '.join(missing[:5])}"
        return Finding("coverage of faults", Verdict.UNKNOWN, reason)
    explores = any(row.profile for row in rows)
    scope = "in every cell whose profiles had faults" if explores else "of each kind in every cell"
    return Finding("coverage of faults", Verdict.VALID, f"at least {minimum} {scope}")


def _count_required_faults(cell: Cell, rows: Sequence[Row]) -> dict[str, int]:
    """Return the number of proven faults of each type that the runs of a cell require.

    With `explore`, the seed decides which types a run has, so they are also counted together.
    """
    if all(row.requests is None for row in rows):
        return count_required_faults(cell, rows)
    faults = [request for row in rows for request in row.requests or () if request.kind == FAULT]
    types = dict.fromkeys(request.name.partition(":")[0] for request in faults if request.is_required)
    counts = {name: sum(row.faults.get(name, 0) for row in rows) for name in types}
    counts |= {request.name: 0 for request in _list_unmet(faults)}  # the type does not stand in for one of its items
    has_explored = any(row.profile not in (None, LOAD) for row in rows)
    return counts | ({"any fault": sum(request.count for request in faults)} if has_explored else {})


def _check_requests(rows: Sequence[Row]) -> list[Finding]:
    """Return an unknown finding each if a named profile never ran, and if a failed point or action was not retried.

    The cells of a system share their sweep, so one retry will do for all.
    """
    groups: dict[tuple[str, object], list[Request]] = {}
    for row in rows:
        for request in row.requests or ():
            scope = row.cell.system if request.kind in (POINT, PAIR) else row.cell
            groups.setdefault((request.kind, scope), []).append(request)
    findings = []
    for kind, verb in ((PROFILE, "no run tested"), (POINT, "no run retried"), (PAIR, "no run retried")):
        unmet = [
            f"{verb} {request.name} in {scope} ({request.skipped})"
            for (group_kind, scope), requests in groups.items()
            if group_kind == kind
            for request in _list_unmet(requests)
        ]
        if unmet:
            findings.append(
                Finding(f"coverage of {kind}s", Verdict.UNKNOWN, "; ".join(short(text, 500) for text in unmet[:5]))
            )
    return findings


def _list_unmet(requests: Sequence[Request]) -> list[Request]:
    """Return one request for each name that is required, but that never happened."""
    met = {request.name for request in requests if request.count}
    return [
        *{request.name: request for request in requests if request.is_required and request.name not in met}.values()
    ]


def _check_threshold(threshold: Threshold, rows: Sequence[Row]) -> Finding:
    """Return an invalid finding if any run exceeds the threshold, and a valid one if all runs meet it.

    The finding is unknown instead if the threshold applies to no run, or if one of its runs lacks the measurement.
    """
    rows = [row for row in rows if threshold.applies_to(row)]
    measured = [row for row in rows if threshold.measure(row) is not None]
    if not rows:
        return Finding(threshold.text, Verdict.UNKNOWN, "applies to no run that was valid or invalid")
    if len(measured) < len(rows):
        example = next(row.run for row in rows if threshold.measure(row) is None)
        reason = f"not measured in {len(rows) - len(measured)} of {len(rows)} runs, such as {example}"
        return Finding(threshold.text, Verdict.UNKNOWN, reason)
    worst = threshold.find_worst(measured)
    violations = sum(not threshold.is_met_by(row) for row in measured)
    reason = f"the worst is {threshold.format(worst)}, in {worst.run}"
    if violations:
        return Finding(threshold.text, Verdict.INVALID, f"exceeded in {violations} of {len(rows)} runs; {reason}")
    return Finding(threshold.text, Verdict.VALID, reason)
