"""GitHub Actions: annotations on a pull request, and the summary of a step, within GitHub's limits."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate.decision import GateDecision
from splitbrain.harness.report.campaign.warnings import list_new_warnings
from splitbrain.harness.safety.escape import github, github_property

MAX_ANNOTATIONS = 10
"""GitHub shows at most ten errors per step, and as many warnings and notices."""

MAX_SUMMARY_BYTES = 1 << 20
"""GitHub rejects a larger summary altogether."""

_TRUNCATION_NOTICE = "\n\nThe report was cut to fit into a step summary; its file has the rest.\n"
_SEVERITY_RANK = {Verdict.INVALID: 0, Verdict.UNKNOWN: 1}


def render_annotations(decision: GateDecision) -> list[str]:
    """Return workflow commands for the worst errors, for the warnings that may mean damage, and for the notes."""
    warnings = [("splitbrain", notice) for notice in decision.notices]
    notes: list[tuple[str, str]] = []
    for warning in list_new_warnings(decision.warnings):
        annotation = f"{warning.group.count} x {warning.label}", "\n".join([warning.message, *warning.details])
        (warnings if warning.group.may_be_damage else notes).append(annotation)
    return [
        f"::{level} title={github_property(title)}::{github(text)}"
        for level, annotations in (("error", _list_errors(decision)), ("warning", warnings), ("notice", notes))
        for title, text in annotations[:MAX_ANNOTATIONS]
    ]


def _list_errors(decision: GateDecision) -> list[tuple[str, str]]:
    """Return the title and the text of each error: new failures by frequency, then other findings."""
    errors = [
        (f"{failure.count} x {failure.title}", f"{failure.example.reason}\n{failure.example.command}")
        for failure in decision.listed_failures
        if not failure.known
    ]
    findings = [
        finding for finding in decision.findings if finding.verdict is not Verdict.VALID and finding.check != "failures"
    ]
    errors += [
        (finding.check, finding.reason)
        for finding in sorted(findings, key=lambda finding: _SEVERITY_RANK[finding.verdict])
    ]
    return errors


def truncate_step_summary(markdown: str) -> str:
    """Return the report, cut after a whole line if it is too large for a step summary."""
    encoded = markdown.encode()
    if len(encoded) < MAX_SUMMARY_BYTES:
        return markdown
    part = encoded[: MAX_SUMMARY_BYTES - len(_TRUNCATION_NOTICE) - 1].decode(errors="ignore")
    return part[: part.rfind("\n") + 1] + _TRUNCATION_NOTICE


def find_summary_file(environment: Mapping[str, str]) -> Path | None:
    """Return the file for the summary of the current step; None outside GitHub Actions."""
    path = environment.get("GITHUB_STEP_SUMMARY")
    return Path(path) if path and environment.get("GITHUB_ACTIONS") == "true" else None
