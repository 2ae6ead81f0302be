"""Render the results of a campaign and of its gate as plain text for a terminal. The commands add colours."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate.decision import GateDecision, join_truncated
from splitbrain.harness.campaign.summary import RunSummary, Summary
from splitbrain.harness.escape import terminal
from splitbrain.harness.report.coverage import describe_campaign_coverage, format_lines
from splitbrain.harness.stored_runs.times import format_time

_MAX_MISSING_SHOWN = 10
_MAX_CRASHES_SHOWN = 10


def render_summary(summary: Summary) -> list[str]:
    """Return the lines for each kind of failure, crashes, missing runs, the coverage and the counts.

    `format_verdict_line` renders the verdict.
    """
    failures = [
        line for signature, runs in _group_by_signature(summary.runs) for line in _render_failure(signature, runs)
    ]
    crashes = [f"{run.ended}: {run.run}" for run in summary.runs if run.verdict == "crash"][:_MAX_CRASHES_SHOWN]
    missing = [f"missing        {line}" for line in summary.missing[:_MAX_MISSING_SHOWN]]
    if len(summary.missing) > _MAX_MISSING_SHOWN:
        missing.append(f"missing        and {len(summary.missing) - _MAX_MISSING_SHOWN} more")
    counts = ", ".join(f"{count} {name}" for name, count in summary.counts.items())
    coverage = format_lines(describe_campaign_coverage(summary.coverage))
    lines = [*failures, *crashes, *missing, *coverage, f"runs           {counts}", f"campaign       {summary.campaign}"]
    lines += [f"tested         {', '.join(summary.tested)}"] if summary.tested else []
    return list(map(terminal, lines))


def format_verdict_line(summary: Summary) -> str:
    """Return the verdict and its reason in one line."""
    return f"{summary.verdict}: {explain_verdict(summary)}"


def explain_verdict(summary: Summary) -> str:
    """Return the reason for the campaign's verdict, and the number of planned runs that it did not execute."""
    finished = len(summary.runs)
    skipped = summary.planned - finished
    suffix = f"; {skipped} of {summary.planned} planned runs were not made" if skipped > 0 else ""
    if not finished and not summary.missing:
        return f"no run was made{suffix}"
    if summary.missing and summary.verdict is Verdict.UNKNOWN:
        return terminal(f"missing: {join_truncated(summary.missing)}{suffix}")
    reason = {
        Verdict.VALID: f"all {finished} runs are valid",
        Verdict.INVALID: f"{summary.counts['invalid']} of {finished} runs are invalid",
        Verdict.UNKNOWN: f"{finished - summary.counts['valid']} of {finished} runs have no verdict",
    }[summary.verdict]
    return f"{reason}{suffix}"


def render_gate(name: str, decision: GateDecision, shrunk: Mapping[str, Sequence[str]] = {}) -> list[str]:
    """Render the failures, the findings and the decision. `shrunk` maps runs to their shrunk timelines."""
    failures = [
        line
        for failure in decision.failures
        for line in (
            f"{failure.count} x {failure.title}{' (known)' if failure.known else ''}",
            *(f"    also in these runs: {signature}" for signature in failure.also),
            f"    first in {failure.example.run}; to run again: {failure.example.command}",
            *(f"    {line}" for line in shrunk.get(failure.example.run, ()) if not failure.known),
        )
    ]
    unused = [f"accepted, but did not occur: {entry}" for entry in decision.unused]
    width = max(len(finding.check) for finding in decision.findings)
    findings = [f"{finding.check:<{width}}  {finding.verdict}: {finding.reason}" for finding in decision.findings]
    status = "passed" if decision.passed else f"not passed ({decision.verdict})"
    known = decision.counts["invalid"] - decision.new_failures
    known_note = f"; {known} known failures" if known else ""
    unmet = [finding.check for finding in decision.findings if finding.verdict is not Verdict.VALID]
    unmet_note = f"; not met: {', '.join(unmet)}" if unmet else ""
    last = f"gate {status}: {name}: {decision.statement}{known_note}{unmet_note}"
    return list(map(terminal, [describe_tested(decision), *failures, *unused, *findings, last]))


def describe_tested(decision: GateDecision) -> str:
    """Return one line with the campaign's start time, the tested systems and their versions, and its shard."""
    index, count = decision.shard
    when = "" if decision.began is None else f"{format_time(decision.began)}: "
    names = [" ".join([name, " or ".join(versions)]).strip() for name, versions in decision.versions.items()]
    return when + ", ".join([*names, *([f"shard {index} of {count}"] if count > 1 else [])])


def _group_by_signature(runs: Sequence[RunSummary]) -> list[tuple[str | None, list[RunSummary]]]:
    """Return the invalid runs grouped by each signature of their first failed check, the most frequent first."""
    groups: dict[str | None, list[RunSummary]] = {}
    for run in runs:
        if run.verdict == "invalid":
            for signature in (run.signature, *run.same_check_signatures):
                groups.setdefault(signature, []).append(run)
    primary_signatures = {run.signature for run in runs}
    return sorted(groups.items(), key=lambda group: (-len(group[1]), group[0] not in primary_signatures, str(group[0])))


def _render_failure(signature: str | None, runs: Sequence[RunSummary]) -> list[str]:
    first = runs[0]
    title = signature or "invalid, without a signature"
    return [f"{len(runs)} x {title}", f"    first in {first.cell}, seed {first.seed}: {first.run}"]
