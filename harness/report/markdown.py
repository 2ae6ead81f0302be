"""Reports in Markdown: tables, the gate's decision, and the comparison of two campaigns."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence

from splitbrain.harness.campaign.compare import CellSlowdown, Comparison
from splitbrain.harness.campaign.gate import FailureGroup, GateDecision
from splitbrain.harness.escape import markdown as escape
from splitbrain.harness.escape import terminal
from splitbrain.harness.report.campaign_text import tested


def gate_report(
    name: str, decision: GateDecision, windows: Mapping[int, Sequence[str]] = {}, artefact: str | None = None
) -> str:
    """Return the report of a gate: the decision first, then the failures and all findings.

    `windows` has the lines that explain each failure, by its number.
    `artefact` is the name under which CI keeps the images.
    """
    word = "passed" if decision.passed else "not passed"
    counts = ", ".join(f"{count} {kind}" for kind, count in decision.counts.items())
    lines = [f"# {escape(name)}: gate {word} ({decision.verdict})", "", escape(tested(decision)), ""]
    lines += [f"{escape(decision.statement)}.", "", f"Runs: {counts}.", ""]
    lines += section("Failures", failure_table(decision.failures)) if decision.failures else []
    for number, failure in enumerate(decision.failures, 1):
        if number in windows:
            lines += [f"### {number}. {escape(failure.title)}", "", *fenced(windows[number]), ""]
    if decision.unused:
        lines += section("Accepted failures that no run had", [f"- {escape(str(entry))}" for entry in decision.unused])
    lines += [line for notice in decision.notices for line in (f"{escape(notice)}.", "")]
    if artefact and decision.failures:
        lines += [f"The artefact {escape(artefact)} has an image of each, and the pages of all runs.", ""]
    checks = [[finding.check, finding.verdict.value, finding.reason] for finding in decision.findings]
    lines += section("Checks", table(["check", "verdict", "reason"], checks))
    return "\n".join(lines)


def comparison_report(before: str, after: str, comparison: Comparison) -> str:
    """Return what changed from one campaign to another."""
    kinds = [[kind, str(count), str(comparison.counts_after[kind])] for kind, count in comparison.counts_before.items()]
    lines = [f"# {escape(before)} and {escape(after)}", "", *table(["runs", "before", "after"], kinds), ""]
    new = comparison.new
    lines += section("New failures", failure_table(new)) if new else ["No new failure.", ""]
    lines += section("Failures in both", failure_table(comparison.known)) if comparison.known else []
    return "\n".join([*lines, *changes(comparison)])


def changes(comparison: Comparison) -> list[str]:
    """Return the sections on failures that no longer occur and on cells that became slower."""
    lines = []
    for title, failures in (("Gone", comparison.gone), ("Not run this time", comparison.not_run)):
        lines += section(title, failure_table(failures)) if failures else []
    return lines + (section("Slower", _slowdown_table(comparison.slower)) if comparison.slower else [])


def section(title: str, lines: Sequence[str]) -> list[str]:
    return [f"## {title}", "", *lines, ""]


def failure_table(failures: Sequence[FailureGroup], versions: Sequence[str] | None = None) -> list[str]:
    """Return a table with a row for each kind of failure; `versions` says since when each exists."""
    heads = ["failure", "runs", "known", "seed", "run", "to run again"]
    rows = [
        [
            *(failure.title, str(failure.count), "yes" if failure.known else "no"),
            *(str(failure.example.seed), failure.example.run, failure.example.command),
        ]
        for failure in failures
    ]
    if versions is not None:
        heads.append("first bad version")
        rows = [[*row, version] for row, version in zip(rows, versions, strict=True)]
    return table(heads, rows)


def fenced(lines: Sequence[str]) -> list[str]:
    """Return the lines as a block of code, in a fence that none of them can close."""
    longest = max((len(run) for line in lines for run in re.findall("`+", line)), default=0)
    fence = "`" * max(3, longest + 1)
    return [f"{fence}text", *map(terminal, lines), fence]


def table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    """Return the lines of a table."""
    lines = [[escape(cell) for cell in row] for row in (heads, *rows)]
    return [_row(lines[0]), _row(["---"] * len(heads)), *map(_row, lines[1:])]


def _row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _slowdown_table(slower: Sequence[CellSlowdown]) -> list[str]:
    rows = [[one.cell, one.figure, f"{one.before:.3g}", f"{one.after:.3g}"] for one in slower]
    return table(["cell", "median of", "before", "after"], rows)
