"""Reports in Markdown: tables, the gate's decision, and the comparison of two campaigns."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence

from splitbrain.harness.campaign.gate.compare import CellSlowdown, Comparison
from splitbrain.harness.campaign.gate.decision import GateDecision
from splitbrain.harness.campaign.gate.failures import FailureGroup, ListedFailure, list_failures
from splitbrain.harness.campaign.warnings import WarningGroup
from splitbrain.harness.report.campaign.text import (
    describe_conditions,
    describe_reservations,
    describe_tested,
    list_findings,
)
from splitbrain.harness.report.campaign.warnings import build_warning_tables, describe_other_warnings
from splitbrain.harness.safety.escape import markdown as escape
from splitbrain.harness.safety.escape import shell, terminal


def render_gate_report(
    name: str,
    decision: GateDecision,
    explanations: Mapping[int, Sequence[str]] = {},
    artefact: str | None = None,
    archive: str | None = None,
) -> str:
    """Render the report of a gate: the decision first, then the failures, the warnings and all findings.

    `explanations` maps the number of a failure, counted from 1, to the lines that explain it. `artefact` is the name of
    the CI artefact that contains the reports, and `archive` that of the file with the failed runs.
    """
    status = "passed" if decision.passed else "not passed"
    counts = ", ".join(f"{count} {kind}" for kind, count in decision.counts.items())
    lines = [f"# {escape(name)}: gate {status} ({decision.verdict})", "", escape(describe_tested(decision)), ""]
    lines += [f"{escape(decision.headline + describe_reservations(decision))}.", "", f"Runs: {counts}.", ""]
    if decision.failures:
        lines += render_section("Failures", render_failure_table(decision.failures))
    for number, failure in enumerate(decision.listed_failures, 1):
        if number in explanations:
            lines += [f"### {number}. {escape(failure.title)}", "", *render_code_block(explanations[number]), ""]
    if decision.unused:
        lines += render_section(
            "Accepted failures that did not occur", [f"- {escape(str(entry))}" for entry in decision.unused]
        )
    lines += [line for notice in decision.notices for line in (f"{escape(notice)}.", "")]
    if artefact:
        lines += [f"The reports are in the artefact {escape(artefact)}.", ""]
    if archive:
        lines += _render_archive_advice(name, decision, archive)
    lines += render_warnings(decision.warnings)
    lines += [
        line for entry in decision.unused_warnings for line in (escape(f"Accepted, but did not occur: {entry}."), "")
    ]
    lines += render_section("Checks", render_table(["check", "verdict", "reason"], list_findings(decision)))
    return "\n".join(lines)


def _render_archive_advice(name: str, decision: GateDecision, archive: str) -> list[str]:
    """Return the commands that unpack the archive and show the first failure, or the campaign if it has none."""
    shown = decision.listed_failures[0].example.run if decision.failures else name
    commands = [f"tar -xzf {shell(f'./{archive}')}", f"splitbrain show {shell(f'store/{shown}')}"]
    text = f"The files of the failed runs are in {escape(archive)}, which can contain secrets. Download it, and run:"
    return [text, "", *render_code_block(commands), ""]


def render_warnings(groups: Sequence[WarningGroup]) -> list[str]:
    """Return the sections with the new warnings, and a line that names the accepted warnings."""
    lines = []
    for table in build_warning_tables(groups):
        lines += render_section(table.title, render_table(table.columns, table.rows))
    return lines + [line for text in describe_other_warnings(groups) for line in (f"{escape(text)}.", "")]


def render_comparison(before: str, after: str, comparison: Comparison) -> str:
    """Return what changed from one campaign to another."""
    kinds = [[kind, str(count), str(comparison.counts_after[kind])] for kind, count in comparison.counts_before.items()]
    lines = [f"# {escape(before)} and {escape(after)}", "", *render_table(["runs", "before", "after"], kinds), ""]
    new = comparison.new
    lines += render_section("New failures", render_failure_table(new)) if new else ["No new failure.", ""]
    if comparison.known:
        lines += render_section("Failures in both", render_failure_table(comparison.known))
    return "\n".join([*lines, *render_changes(comparison)])


def render_changes(comparison: Comparison) -> list[str]:
    """Return the sections on failures that are gone or were not run again, and on cells that became slower."""
    lines = []
    for title, failures in (("Gone", comparison.gone), ("Not run this time", comparison.not_run)):
        if failures:
            lines += render_section(title, render_failure_table(failures))
    return lines + (render_section("Slower", _render_slowdown_table(comparison.slower)) if comparison.slower else [])


def render_section(title: str, lines: Sequence[str]) -> list[str]:
    return [f"## {title}", "", *lines, ""]


def render_failure_table(
    failures: Sequence[FailureGroup], columns: Mapping[str, Callable[[ListedFailure], str]] = {}
) -> list[str]:
    """Render a table with a row for each kind of failure. `columns` are further ones; an empty one is left out."""
    listed = list_failures(failures)
    headers = ["failure", "runs", "known", "seed", "run", "to run again"]
    rows = [
        [
            *(failure.title, str(failure.count), "yes" if failure.known else "no"),
            *(str(failure.example.seed), failure.example.run, failure.example.command),
        ]
        for failure in listed
    ]
    for header, describe in {**columns, "found with": _join_conditions}.items():
        cells = [describe(failure) for failure in listed]
        if any(cells):
            headers.append(header)
            rows = [[*row, cell] for row, cell in zip(rows, cells, strict=True)]
    return render_table(headers, rows)


def _join_conditions(failure: ListedFailure) -> str:
    return "; ".join(describe_conditions(failure.profiles, failure.points))


def render_code_block(lines: Sequence[str]) -> list[str]:
    """Render the lines as a code block, with a fence longer than any run of backticks in them."""
    longest = max((len(run) for line in lines for run in re.findall("`+", line)), default=0)
    fence = "`" * max(3, longest + 1)
    return [f"{fence}text", *map(terminal, lines), fence]


def render_table(headers: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    """Return the lines of a table."""
    lines = [[escape(cell) for cell in row] for row in (headers, *rows)]
    return [_render_row(lines[0]), _render_row(["---"] * len(headers)), *map(_render_row, lines[1:])]


def _render_row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _render_slowdown_table(slower: Sequence[CellSlowdown]) -> list[str]:
    rows = [[slowdown.cell, slowdown.figure, f"{slowdown.before:.3g}", f"{slowdown.after:.3g}"] for slowdown in slower]
    return render_table(["cell", "median of", "before", "after"], rows)
