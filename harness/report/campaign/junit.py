"""Render a campaign as JUnit XML, which every CI system reads.

Each run is a test case whose class name is its cell. An invalid run is a failure, and a crash is an error. JUnit has no
status for a run without a verdict or for an accepted failure, so both are reported as skipped, with their reason. The
gate's findings are the test cases of a second suite. Its notices and the new warnings are skipped cases of a third.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from xml.etree import ElementTree

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate.baseline import EMPTY_BASELINE, Baseline
from splitbrain.harness.campaign.gate.decision import Finding, GateDecision
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.report.campaign.warnings import describe_other_warnings, list_new_warnings
from splitbrain.harness.safety.escape import xml as _text
from splitbrain.harness.stored_runs.row import Outcome, Row


def render_junit(
    name: str,
    rows: Sequence[Row],
    decision: GateDecision,
    shrunk: Mapping[str, Sequence[str]] = {},
    baseline: Baseline = EMPTY_BASELINE,
) -> str:
    """Return the XML document. `shrunk` maps runs to their shrunk timelines."""
    root = ElementTree.Element("testsuites", name=_text(name))
    runs = _add_suite(root, name, len(rows), sum(row.seconds for row in rows))
    for row in rows:
        new = [failure for failure in row.failures if not baseline.accepts(row, failure)]
        _add_run(runs, row, new, shrunk.get(row.run, ()))
    _set_counts(runs)
    gate = _add_suite(root, f"{name} gate", len(decision.findings), 0.0)
    for finding in decision.findings:
        _add_finding(gate, finding)
    _set_counts(gate)
    if decision.warnings or decision.notices:
        _add_warnings(root, f"{name} warnings", decision)
    ElementTree.indent(root)
    return '<?xml version="1.0" encoding="utf-8"?>\n' + ElementTree.tostring(root, encoding="unicode") + "\n"


def _add_suite(root: ElementTree.Element, name: str, tests: int, seconds: float) -> ElementTree.Element:
    return ElementTree.SubElement(root, "testsuite", name=_text(name), tests=str(tests), time=f"{seconds:.3f}")


def _set_counts(suite: ElementTree.Element) -> None:
    """Set the suite's `failures`, `errors` and `skipped` attributes from its test cases."""
    for tag, attribute in (("failure", "failures"), ("error", "errors"), ("skipped", "skipped")):
        suite.set(attribute, str(len(suite.findall(f"testcase/{tag}"))))


def _add_run(suite: ElementTree.Element, row: Row, new: Sequence[Signature | None], shrunk: Sequence[str]) -> None:
    """Add the test case for a run. `new` lists the run's failures that the baseline does not accept.

    An invalid run without new failures is marked as skipped, as is an unknown or inconclusive run.
    """
    name = f"seed {row.seed}" if row.job is None else f"{row.job} seed {row.seed}"
    case = ElementTree.SubElement(
        suite, "testcase", classname=_text(str(row.cell)), name=_text(name), time=f"{row.seconds:.3f}"
    )
    if row.verdict is Outcome.INVALID and not new:
        _add_outcome(case, "skipped", f"known: {row.signature}", "")
    elif row.verdict is Outcome.INVALID:
        title = str(new[0] or "invalid, without a signature")
        lines = [row.reason, *(f"also: {failure}" for failure in new[1:]), row.run, row.command, *shrunk]
        _add_outcome(case, "failure", title, title).text = _text("\n".join(lines))
    elif row.verdict is Outcome.CRASH:
        _add_outcome(case, "error", row.ended, "crash").text = _text(f"{row.reason}\n{row.run}")
    elif row.verdict is not Outcome.VALID:
        _add_outcome(case, "skipped", f"{row.verdict}: {row.bare_reason}", "")


def _add_finding(suite: ElementTree.Element, finding: Finding) -> None:
    """Add a test case for a finding of the gate, which fails unless the finding is valid."""
    case = ElementTree.SubElement(suite, "testcase", classname="gate", name=_text(finding.check), time="0.000")
    if finding.verdict is not Verdict.VALID:
        _add_outcome(case, "failure", finding.reason, finding.verdict.value)


def _add_warnings(root: ElementTree.Element, name: str, decision: GateDecision) -> None:
    """Add a suite with a skipped case for each notice and each new warning. Its output names the other warnings."""
    skipped = [("notice", f"notice {number}", notice) for number, notice in enumerate(decision.notices, 1)]
    for warning in list_new_warnings(decision.warnings):
        group = warning.group
        skipped.append((warning.label, f"{group.system}: {group.name}", "; ".join([warning.title, *warning.details])))

    suite = _add_suite(root, name, len(skipped), 0.0)
    for label, title, message in skipped:
        case = ElementTree.SubElement(suite, "testcase", classname=label, name=_text(title), time="0.000")
        _add_outcome(case, "skipped", message, "")
    if others := describe_other_warnings(decision.warnings):
        ElementTree.SubElement(suite, "system-out").text = _text("\n".join(others))
    _set_counts(suite)


def _add_outcome(case: ElementTree.Element, tag: str, message: str, kind: str) -> ElementTree.Element:
    """Add and return a child element `tag`, such as `failure`, with a message and, if given, the type `kind`."""
    element = ElementTree.SubElement(case, tag, message=_text(message))
    if kind:
        element.set("type", _text(kind))
    return element
