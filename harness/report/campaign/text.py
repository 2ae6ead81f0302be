"""Render the results of a campaign and of its gate as plain text for a terminal. The commands add colours."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from splitbrain.checkers.history.display import pluralize
from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate.decision import GateDecision, join_truncated
from splitbrain.harness.campaign.summary import RunSummary, Summary
from splitbrain.harness.report.campaign.warnings import render_warning_lines
from splitbrain.harness.report.coverage import describe_campaign_coverage, format_lines
from splitbrain.harness.safety.escape import short, terminal
from splitbrain.harness.stored_runs.row import MAX_POINT_LENGTH, Row
from splitbrain.harness.stored_runs.times import format_time

_MAX_MISSING_SHOWN = 10
_MAX_CRASHES_SHOWN = 10
_MAX_NAMES_SHOWN = 20


def render_summary(summary: Summary, with_failures: bool = True) -> list[str]:
    """Return the lines for each kind of failure and of warning, crashes, missing runs, the coverage and the counts.

    Without `with_failures`, the warnings are left to the gate too. `format_verdict_line` renders the verdict.
    """
    groups = _group_by_signature(summary.runs) if with_failures else []
    failures = [line for signature, runs in groups for line in _render_failure(signature, runs)]
    failures += render_warning_lines(summary.warnings) if with_failures else []
    crashes = [f"{run.ended}: {run.run}" for run in summary.runs if run.verdict == "crash"][:_MAX_CRASHES_SHOWN]
    missing = [f"missing        {line}" for line in summary.missing[:_MAX_MISSING_SHOWN]]
    if len(summary.missing) > _MAX_MISSING_SHOWN:
        missing.append(f"missing        and {len(summary.missing) - _MAX_MISSING_SHOWN} more")
    counts = ", ".join(f"{count} {name}" for name, count in summary.counts.items())
    coverage = format_lines(describe_campaign_coverage(summary.coverage))
    lines = [*failures, *crashes, *missing, *coverage, f"runs           {counts}", f"campaign       {summary.campaign}"]
    if summary.tested:
        lines.append(f"tested         {', '.join(summary.tested)}")
    return list(map(terminal, lines))


def format_verdict_line(summary: Summary) -> str:
    """Return the verdict and its reason in one line."""
    return f"{summary.verdict}: {explain_verdict(summary)}"


def explain_verdict(summary: Summary) -> str:
    """Return the reason for the campaign's verdict, and the number of planned runs that it did not execute."""
    finished = len(summary.runs)
    skipped = summary.planned - sum(run.ended != "interrupted" for run in summary.runs)
    suffix = f"; {skipped} of {summary.planned} planned runs were not made" if skipped > 0 else ""
    if not finished and not summary.missing:
        return f"no run was made{suffix}"
    if summary.missing and summary.verdict is Verdict.UNKNOWN:
        return terminal(f"missing: {join_truncated(summary.missing)}{suffix}")
    reason = {
        Verdict.VALID: "the only run is valid" if finished == 1 else f"all {finished} runs are valid",
        Verdict.INVALID: f"{summary.counts['invalid']} of {finished} runs are invalid",
        Verdict.UNKNOWN: f"{finished - summary.counts['valid']} of {finished} runs have no verdict",
    }[summary.verdict]
    return f"{reason}{suffix}"


def render_gate(name: str, decision: GateDecision, shrunk: Mapping[str, Sequence[str]] = {}) -> list[str]:
    """Render the failures, warnings, findings and decision. `shrunk` maps runs to their shrunk timelines."""
    failures = [
        line
        for failure in decision.listed_failures
        for line in (
            f"{failure.count} x {failure.title}{' (known)' if failure.known else ''}",
            *(f"    {line}" for line in describe_conditions(failure.profiles, failure.points)),
            *(f"    also in these runs: {signature}" for signature in failure.also),
            f"    first in {failure.example.run}; to run again: {failure.example.command}",
            *(f"    {line}" for line in shrunk.get(failure.example.run, ()) if not failure.known),
        )
    ]
    unused = [f"accepted, but did not occur: {entry}" for entry in (*decision.unused, *decision.unused_warnings)]
    width = max(len(finding.check) for finding in decision.findings)
    findings = [f"{check:<{width}}  {verdict}: {reason}" for check, verdict, reason in list_findings(decision)]
    status = "passed" if decision.passed else f"not passed ({decision.verdict})"
    known = decision.counts["invalid"] - decision.new_failures
    known_note = f"; {known} known {pluralize('failure', known)}" if known else ""
    unmet = [finding.check for finding in decision.findings if finding.verdict is not Verdict.VALID]
    unmet_note = f"; not met: {', '.join(unmet)}" if unmet else ""
    last = f"gate {status}: {name}: {decision.headline}{known_note}{describe_reservations(decision)}{unmet_note}"
    warnings = render_warning_lines(decision.warnings)
    return list(map(terminal, [describe_tested(decision), *failures, *unused, *warnings, *findings, last]))


def describe_reservations(decision: GateDecision) -> str:
    """Return clauses for the headline on unchecked runs and on possible damage, since many read no other line."""
    clauses = f"; {decision.unchecked_runs} not fully checked" if decision.unchecked_runs else ""
    if count := sum(group.may_be_damage and not group.known for group in decision.warnings):
        clauses += f"; {count} new {pluralize('warning', count)} may mean damage"
    return clauses


def list_findings(decision: GateDecision) -> list[tuple[str, str, str]]:
    """Return the check, verdict and reason of each finding, for a report that has already listed the failures."""
    new = {("failures", Verdict.INVALID): f"runs with a failure that no baseline accepts: {decision.new_failures}"}
    return [(one.check, one.verdict.value, new.get((one.check, one.verdict), one.reason)) for one in decision.findings]


def describe_conditions(profiles: Iterable[str | None], points: Iterable[str | None]) -> list[str]:
    """Return a line each for the profiles and the crash points with which a failure occurred, if there are any."""
    lines = []
    for label, separator, values in (("profile", ", ", profiles), ("crash point", "; ", points)):
        if names := sorted(set(filter(None, values))):
            shown = [short(name, MAX_POINT_LENGTH) for name in names[:_MAX_NAMES_SHOWN]]
            if len(names) > len(shown):
                shown.append(f"and {len(names) - len(shown)} more")
            heading = label if len(names) == 1 else f"{label}s"
            lines.append(f"{heading}: {separator.join(shown)}")
    return lines


def describe_versions(rows: Sequence[Row]) -> str:
    """Return a sentence on the versions of each tested system, and one on those of splitbrain."""
    versions: dict[str, set[str]] = {}
    for name, version in [(r.cell.tested, r.tested_version) for r in rows] + [("splitbrain", r.version) for r in rows]:
        versions.setdefault(name, set()).add(version)
    return " ".join(
        f"Version of {name}: {', '.join(sorted(found - {''})) or 'unknown'}." for name, found in versions.items()
    )


def describe_tested(decision: GateDecision) -> str:
    """Return one line with the campaign's start time, the tested systems and their versions, and its shard."""
    index, count = decision.shard
    when = "" if decision.began is None else f"{format_time(decision.began)}: "
    names = [" ".join([name, " or ".join(versions)]).strip() for name, versions in decision.versions.items()]
    if count > 1:
        names.append(f"shard {index} of {count}")
    return when + ", ".join(names)


def _group_by_signature(runs: Sequence[RunSummary]) -> list[tuple[str | None, list[RunSummary]]]:
    """Return the invalid runs grouped by each signature of their first failed check, the most frequent first.

    The crash point is removed from the signatures.
    """
    groups: dict[str | None, list[RunSummary]] = {}
    for run in runs:
        if run.verdict == "invalid":
            for signature in (run.signature, *run.same_check_signatures):
                groups.setdefault(_remove_point(signature, run), []).append(run)
    primary_signatures = {_remove_point(run.signature, run) for run in runs}
    return sorted(groups.items(), key=lambda group: (-len(group[1]), group[0] not in primary_signatures, str(group[0])))


def _remove_point(signature: str | None, run: RunSummary) -> str | None:
    return signature and signature.removesuffix(f" ({run.point})")


def _render_failure(signature: str | None, runs: Sequence[RunSummary]) -> list[str]:
    first = runs[0]
    title = signature or "invalid, without a signature"
    conditions = describe_conditions((run.profile for run in runs), (run.point for run in runs))
    details = [*conditions, f"first in {first.cell}, seed {first.seed}: {first.run}"]
    return [f"{len(runs)} x {title}", *(f"    {line}" for line in details)]
