"""The results of a campaign and of its gate as text for a terminal. Commands add the colours."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.audit import RunSummary, Summary
from splitbrain.harness.campaign.gate import GateDecision, join_first
from splitbrain.harness.catalogue.parse_time import format_time
from splitbrain.harness.escape import terminal

_MOST_MISSING = 10
_MOST_CRASHES = 10


def render(summary: Summary) -> list[str]:
    """Return the lines for each kind of failure, then the numbers. The verdict is apart, in `sentence`."""
    failures = [line for signature, runs in _by_signature(summary.runs) for line in _failure(signature, runs)]
    crashes = [f"{run.ended}: {run.run}" for run in summary.runs if run.verdict == "crash"][:_MOST_CRASHES]
    missing = [f"missing        {line}" for line in summary.missing[:_MOST_MISSING]]
    if len(summary.missing) > _MOST_MISSING:
        missing.append(f"missing        and {len(summary.missing) - _MOST_MISSING} more")
    counts = ", ".join(f"{count} {name}" for name, count in summary.counts.items())
    lines = [*failures, *crashes, *missing, f"runs           {counts}", f"campaign       {summary.campaign}"]
    lines += [f"tested         {', '.join(summary.tested)}"] if summary.tested else []
    return list(map(terminal, lines))


def sentence(summary: Summary) -> str:
    """Return the verdict and its reason in one line."""
    made = len(summary.runs)
    early = (
        f"; {summary.planned - made} of {summary.planned} planned runs were not made" if made < summary.planned else ""
    )
    if not made and not summary.missing:
        return f"{summary.verdict}: no run was made{early}"
    if summary.missing and summary.verdict is Verdict.UNKNOWN:
        return terminal(f"{summary.verdict}: missing: {join_first(summary.missing)}{early}")
    reason = {
        Verdict.VALID: f"all {made} runs are valid",
        Verdict.INVALID: f"{summary.counts['invalid']} of {made} runs are invalid",
        Verdict.UNKNOWN: f"{made - summary.counts['valid']} of {made} runs prove nothing",
    }[summary.verdict]
    return f"{summary.verdict}: {reason}{early}"


def render_gate(name: str, decision: GateDecision, shrunk: Mapping[str, Sequence[str]] = {}) -> list[str]:
    """Return the failures, the findings, and last the decision in one line. `shrunk` has small failures by run."""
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
    gone = [f"accepted, but no run had it: {entry}" for entry in decision.unused]
    width = max(len(finding.check) for finding in decision.findings)
    findings = [f"{finding.check:<{width}}  {finding.verdict}: {finding.reason}" for finding in decision.findings]
    word = "passed" if decision.passed else f"not passed ({decision.verdict})"
    known = decision.counts["invalid"] - decision.new_failures
    also = f"; {known} known failures" if known else ""
    last = f"gate {word}: {name}: {decision.statement}{also}"
    return list(map(terminal, [tested(decision), *failures, *gone, *findings, last]))


def tested(decision: GateDecision) -> str:
    """Return when the campaign ran, what it tested, each with its version, and which shard it was."""
    index, count = decision.shard
    when = "" if decision.began is None else f"{format_time(decision.began)}: "
    names = [" ".join([name, " or ".join(versions)]).strip() for name, versions in decision.versions.items()]
    return when + ", ".join([*names, *([f"shard {index} of {count}"] if count > 1 else [])])


def _by_signature(runs: Sequence[RunSummary]) -> list[tuple[str | None, list[RunSummary]]]:
    """Return the invalid runs grouped by each signature of their first failed check, the most frequent first."""
    groups: dict[str | None, list[RunSummary]] = {}
    for run in runs:
        if run.verdict == "invalid":
            check = (run.signature or "").partition(":")[0]
            others = [signature for signature in run.other_signatures if signature.startswith(f"{check}:")]
            for signature in (run.signature, *others):
                groups.setdefault(signature, []).append(run)
    first = {run.signature for run in runs}
    return sorted(groups.items(), key=lambda group: (-len(group[1]), group[0] not in first, str(group[0])))


def _failure(signature: str | None, runs: Sequence[RunSummary]) -> list[str]:
    first = runs[0]
    title = signature or "invalid, without a signature"
    return [f"{len(runs)} x {title}", f"    first in {first.cell}, seed {first.seed}: {first.run}"]
