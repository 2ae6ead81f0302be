"""The page of a campaign: its failures, the plan as a matrix of verdicts, and how it compares with earlier nights.

One file without requests, in the style of a run's page, to which it links. Its only script copies commands.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from urllib.parse import quote

from splitbrain.harness.campaign.audit import summarise
from splitbrain.harness.campaign.compare import compare, repeated_tests
from splitbrain.harness.campaign.gate import FailureGroup, GateDecision, decide
from splitbrain.harness.catalogue.row import Outcome, Row
from splitbrain.harness.escape import shell
from splitbrain.harness.report.campaign_history import Night, since
from splitbrain.harness.report.campaign_text import sentence
from splitbrain.harness.report.html import Table, commands, document, rows_of, section, table, text
from splitbrain.harness.report.matrix import label, marks, matrix, trend, varied_axes
from splitbrain.harness.report.shrink_text import shrunk_lines
from splitbrain.harness.shrink.summary import SHRUNK
from splitbrain.harness.store import PAGE

_SLOWEST = 5
_MOST_FLAKY = 10
_NOT_FIRST = "This is not the first violation of the run. Its page shows all of them."
_MOST_LINKS = 200

Link = Callable[[str], str]
"""Returns the address of the page of a run or a campaign, given by its path in the store."""


def campaign_page(night: Night, link: Link | None = None) -> str:
    """Return the page. By default its links lead to the files of the store, from the campaign's directory."""
    to = link or (lambda path: _file(night, path))
    found = night.found
    plan = found.definition.load_plan()
    decision = decide(found.rows, plan.gate, planned=found.planned)
    summary = summarise(night.campaign, found.planned.runs, found.rows, found.planned.missing)
    return document(
        title=f"{night.campaign.name}: {summary.verdict}",
        verdict=summary.verdict,
        heading=sentence(summary).partition(": ")[2],
        sentence=f"{decision.statement[:1].upper()}{decision.statement[1:]}.",
        notes=[_facts(night, plan.name)],
        known=_commands(night),
        main="".join(_sections(night, decision, to)),
        scripts=["copy"],
    )


def _facts(night: Night, plan: str) -> str:
    rows = night.found.rows
    versions = ", ".join(dict.fromkeys(row.version for row in rows if row.version)) or "unknown"
    began = datetime.fromtimestamp(night.found.definition.began).strftime("%Y-%m-%d %H:%M")
    state = "" if night.found.planned.finished else " It has not ended yet."
    tested = ", ".join(dict.fromkeys(cell.tested for cell in night.found.definition.cells))
    runs = f"{len(rows)} of {night.found.planned.runs} runs, version {versions}"
    return f"Tested: {tested}. Plan {plan}, begun {began}, {runs}.{state}"


def _commands(night: Night) -> list[tuple[str, str]]:
    if not night.found.planned.finished:
        return [("continue", night.found.definition.resume_command(night.campaign.path))]
    return [("decide", f"splitbrain gate {shell(str(night.campaign.path))}")]


def _sections(night: Night, decision: GateDecision, to: Link) -> Iterable[str]:
    rows, began = night.found.rows, min((row.began for row in night.found.rows), default=0.0)
    ever = compare([row for row in night.history if row.began < began], rows)
    yield section("New failures", *(_failure(one, night, to) for one in ever.new))
    yield section("Known failures", *(_failure(one, night, to) for one in ever.known))
    yield section("Missing", _list(night.found.planned.missing))
    yield section("Every run", matrix(night.found.definition.cells, rows, to))
    yield _changes(night, to)
    yield section("Every night", trend(night.nights, night.campaign.name, to)) if len(night.nights) > 1 else ""
    axes = varied_axes(night.found.definition.cells)
    yield section("The slowest runs", _slowest(rows, axes, to))
    yield section("Seeds with changing verdicts", _flaky(night, to))
    checks = [(one.check, one.verdict.value, one.reason) for one in decision.findings]
    yield table(Table("Checks of the gate", ("check", "verdict", "reason"), checks))


def _failure(failure: FailureGroup, night: Night, to: Link) -> str:
    """Return a kind of failure with its earliest run as the example, and links to the others."""
    example = failure.example
    others = [
        row
        for row in night.found.rows
        if row.verdict is Outcome.INVALID and failure.signature in row.failures and row.run != example.run
    ]
    return (
        f'<section class="evidence"><h3><span class="count">{failure.count} &times;</span> {text(failure.title)}</h3>'
        f"<p>{text(example.reason if failure.signature == example.signature else _NOT_FIRST)}</p>"
        f'<p><a href="{text(to(example.run))}">See seed {text(example.seed)}</a> of {text(example.cell)}. '
        f'<span class="note">First bad version: {text(since(failure, night.history))}.</span></p>'
        + _shrunk(failure, night, to)
        + (f"<p>The other runs:</p>{marks(others[:_MOST_LINKS], to)}" if others else "")
        + commands([("run again", example.command)] if example.command else [])
        + "</section>"
    )


def _shrunk(failure: FailureGroup, night: Night, to: Link) -> str:
    example = failure.example
    lines = "\n".join(map(text, shrunk_lines(night.campaign.store / example.run, failure.signature)))
    address = text(to(f"{example.run}/{SHRUNK}"))
    return f'<p>Shrunk to <a href="{address}">this run</a>:</p><pre tabindex="0">{lines}</pre>' if lines else ""


def _changes(night: Night, to: Link) -> str:
    """Return what is new, gone and slower since the last campaign of the same plan."""
    if night.before is None:
        return ""
    changed = compare(night.previous, night.found.rows)
    kinds = {"new": changed.new, "gone": changed.gone, "not run this time": changed.not_run}
    rows = [[word, text(one.title), str(one.count)] for word, failures in kinds.items() for one in failures]
    rows += [
        ["slower", text(one.cell), text(f"{one.figure} {one.before:.3g} → {one.after:.3g}")] for one in changed.slower
    ]
    last = f'<p>Compared with <a href="{text(to(night.before))}">{text(night.before)}</a>'
    if not rows:
        return section("Since the last campaign", f"{last}: the same failures, and no cell is slower.</p>")
    return section("Since the last campaign", f"{last}:</p>", rows_of(("change", "what", "runs or figure"), rows))


def _slowest(rows: Sequence[Row], axes: Sequence[str], to: Link) -> str:
    slowest = sorted(rows, key=lambda row: -row.seconds)[:_SLOWEST]
    cells = [
        [
            f'<a href="{text(to(row.run))}">{text(row.seed)}</a>',
            f"{row.seconds:.1f} s",
            _p99(row),
            text(label(row.cell, axes)),
        ]
        for row in slowest
    ]
    columns = ("seed", "took", "latency, 99 %", "test")
    return rows_of(columns[: None if axes else -1], [row[: len(columns) if axes else -1] for row in cells])


def _p99(row: Row) -> str:
    figure = row.statistics.p99_ms if row.statistics else None
    return "" if figure is None else f"{figure:.1f} ms"


def _flaky(night: Night, to: Link) -> str:
    flaky = sorted((test for test in repeated_tests(night.history) if test.flaky), key=lambda test: -test.runs)
    cells = [
        [
            f'<a href="{text(to(test.example.run))}">{text(test.seed)}</a>',
            f"{test.invalid} of {test.runs}",
            text(test.version),
            text(test.cell),
        ]
        for test in flaky[:_MOST_FLAKY]
    ]
    return rows_of(("seed", "invalid", "version", "test"), cells) if cells else ""


def _list(sentences: Sequence[str]) -> str:
    return f"<ul>{''.join(f'<li>{text(one)}</li>' for one in sentences)}</ul>" if sentences else ""


def _file(night: Night, path: str) -> str:
    """Return the address of a run or campaign from the campaign's directory: its page if it has one, or its files."""
    page = PAGE if (night.campaign.store / path / PAGE).exists() else ""
    return f"../{quote(path)}/{page}"
