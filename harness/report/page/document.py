"""Render the page of a run: its text, the diagram of the counterexample, and the data and scripts for its charts.

The content of a run is untrusted. Strings are escaped by `escape_html` and data by `encode_json`, and the scripts only
create text nodes.

Charts are drawn on a canvas, with no third-party scripts. For a long history, a page made with a plotting library such
as Bokeh is larger, and too slow to zoom.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from string import Template
from typing import NamedTuple

import msgspec

from splitbrain.harness.report import html
from splitbrain.harness.report.html import Table, escape_html, read_asset, render_section, render_table_section
from splitbrain.harness.report.page.charts import PageData


class Chart(NamedTuple):
    """A chart of the page, drawn by the script of the same name. It is omitted if `is_shown` returns False.

    A statistical chart says nothing about the few operations of a shrunk run.
    """

    name: str
    title: str
    description: str
    is_shown: Callable[[PageData], bool] = lambda _: True
    scrolls: bool = False
    is_statistical: bool = False


CHARTS = (
    Chart("faults", "Faults", "When each fault was active, shaded in every chart", lambda data: bool(data.faults)),
    Chart("timeline", "Operations", "Every operation as a bar", scrolls=True),
    Chart(
        "latency",
        "Latency",
        "How long each operation took, with the median and the slowest 5 % and 1 %",
        is_statistical=True,
    ),
    Chart("rate", "Rate", "Operations per second: ok above the line, fail and info below it", is_statistical=True),
    Chart(
        "cluster",
        "Nodes",
        "Leaders, outages and clock faults; for Raft traces, also committed (line) and applied (dots) entries",
        lambda data: bool(data.nodes),
    ),
)
_SCRIPTS = ("copy", "data", "axis", "pixels", "chart", "search", "events", *(chart.name for chart in CHARTS), "main")


class LogLine(NamedTuple):
    """A line of an excerpt. It is marked if it belongs to the violation."""

    text: str
    is_marked: bool = False


class LogExcerpt(NamedTuple):
    """An excerpt from a node's log."""

    title: str
    lines: Sequence[LogLine]


class PageText(NamedTuple):
    """The texts of the page. `evidence`, `timeline`, `original` and `diagram` are HTML made from escaped texts."""

    title: str
    verdict: str
    heading: str
    sentence: str
    notes: Sequence[str]
    commands: Sequence[tuple[str, str]]
    evidence: str
    tables: Sequence[Table]
    logs: Sequence[LogExcerpt]
    timeline: str = ""
    original: str = ""
    diagram: str = ""
    has_statistics: bool = True


def render_run_page(content: PageText, data: PageData) -> str:
    """Return the whole page."""
    jump = '<button type="button" id="jump" title="Show the counterexample (c)">counterexample</button>'
    legend = ' <span class="counterexample">red band: the time of the counterexample</span>'
    charts = [
        chart for chart in CHARTS if chart.is_shown(data) and (content.has_statistics or not chart.is_statistical)
    ]
    return html.render_document(
        title=content.title,
        verdict=content.verdict,
        heading=content.heading,
        sentence=content.sentence,
        notes=content.notes,
        commands=content.commands,
        main=Template(read_asset("page/charts.html")).substitute(
            evidence=content.original + content.evidence + content.timeline + content.diagram,
            client="worker" if data.workers else "process",  # as timeline.js labels the rows
            jump=jump if data.window else "",
            counterexample_legend=legend if data.window else "",
            charts="".join(map(_render_chart, charts)),
            tables="".join([*map(render_table_section, content.tables), *map(_render_log, content.logs)]),
            data=encode_json(data),
        ),
        scripts=_SCRIPTS,
    )


def encode_json(data: object) -> str:
    """Encode the data as JSON that cannot close the enclosing script element."""
    return msgspec.json.encode(data).decode().replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")


def _render_chart(chart: Chart) -> str:
    canvas = f'<canvas id="{chart.name}" tabindex="0" role="img" aria-label="{chart.description}"></canvas>'
    inner = f'<div class="scroll"><div>{canvas}</div></div>' if chart.scrolls else canvas
    return f"<h3>{chart.title} <small>{chart.description}</small></h3>{inner}"


def _render_log(log: LogExcerpt) -> str:
    lines = "\n".join(
        f"<mark>{escape_html(line.text)}</mark>" if line.is_marked else escape_html(line.text) for line in log.lines
    )
    return render_section(log.title, f'<pre tabindex="0">{lines}</pre>')
