"""The report page as HTML: texts, the picture of the counterexample, and the data and script that draw the charts.

Whatever comes from a run is untrusted. Texts are escaped by `text`, data by `_json`, and the script only writes text
nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from string import Template
from typing import NamedTuple

import msgspec

from splitbrain.harness.report import html
from splitbrain.harness.report.html import Table, asset, section, table, text
from splitbrain.harness.report.page.data import PageData


class Chart(NamedTuple):
    """A chart of the page, drawn by the script of the same name; left out if `is_shown` says so."""

    name: str
    title: str
    description: str
    is_shown: Callable[[PageData], bool] = lambda _: True
    scrolls: bool = False


CHARTS = (
    Chart("faults", "Faults", "When each fault was in force, shaded in every chart", lambda data: bool(data.faults)),
    Chart("timeline", "Operations", "Every operation as a bar", scrolls=True),
    Chart("latency", "Latency", "How long each operation took, with the median and the slowest 5 % and 1 %"),
    Chart("rate", "Rate", "Operations per second: ok above the line, fail and info below it"),
    Chart(
        "cluster",
        "Nodes",
        "Leaders with terms, restarts, committed (line) and applied (dots) entries, clock faults",
        lambda data: bool(data.nodes),
    ),
)
_SCRIPTS = ("copy", "data", "axis", "pixels", "chart", "search", *(chart.name for chart in CHARTS), "main")


class LogExcerpt(NamedTuple):
    """An excerpt from a node's log."""

    title: str
    lines: Sequence[str]


class PageText(NamedTuple):
    """The texts of the page. `evidence` and `timeline`, which explain the verdict, are HTML made from escaped texts."""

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


def document(story: PageText, data: PageData) -> str:
    """Return the whole page."""
    jump = '<button type="button" id="jump" title="Show the counterexample (c)">counterexample</button>'
    return html.document(
        title=story.title,
        verdict=story.verdict,
        heading=story.heading,
        sentence=story.sentence,
        notes=story.notes,
        known=story.commands,
        main=Template(asset("page/charts.html")).substitute(
            evidence=story.evidence + story.timeline,
            jump=jump if data.window else "",
            charts="".join(_chart(chart) for chart in CHARTS if chart.is_shown(data)),
            tables="".join([*map(table, story.tables), *map(_log, story.logs)]),
            data=_json(data),
        ),
        scripts=_SCRIPTS,
    )


def _json(data: PageData) -> str:
    """Return the data as JSON that cannot close the element around it."""
    return msgspec.json.encode(data).decode().replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")


def _chart(chart: Chart) -> str:
    canvas = f'<canvas id="{chart.name}" tabindex="0" role="img" aria-label="{chart.description}"></canvas>'
    inner = f'<div class="scroll"><div>{canvas}</div></div>' if chart.scrolls else canvas
    return f"<h3>{chart.title} <small>{chart.description}</small></h3>{inner}"


def _log(log: LogExcerpt) -> str:
    lines = "\n".join(map(text, log.lines))
    return section(log.title, f'<pre tabindex="0">{lines}</pre>')
