"""Render the page's sections on what led to a failure: the merged timeline, and the disk at each crash."""

from __future__ import annotations

import math
from pathlib import Path

from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.report.crash_text import ORDER_OF_SUSPECTS, describe_crash, describe_limits, format_operations
from splitbrain.harness.report.html import escape_html
from splitbrain.harness.report.page.document import encode_json
from splitbrain.harness.safety.archives import find_archive_problem
from splitbrain.harness.safety.escape import shell
from splitbrain.harness.stored_runs.crash_files import (
    list_damaged_records,
    locate_archive,
    read_crashes,
)
from splitbrain.harness.stored_runs.run import SavedResults
from splitbrain.harness.timeline.crash_choice import choose_reported_crashes
from splitbrain.harness.timeline.entry import TimelineEntry
from splitbrain.harness.timeline.excerpt import Excerpt

_TOOLS = (
    '<div class="tools"><label>Node <select id="event-node"><option value="">all</option>{}</select></label>'
    '<label>Text <input id="event-text" type="search" autocomplete="off"></label>'
    '<label><input id="event-all" type="checkbox"> all log lines</label>'
)


def render_timeline(excerpt: Excerpt, run: Path) -> str:
    """Return the section with the timeline. Only its highlights are visible, until a filter of `events.js` is set."""
    if not excerpt.entries:
        return ""
    nodes = sorted({entry.node for entry in excerpt.entries} - {""})
    rows = list(map(_build_row, excerpt.entries))
    highlights = "".join(_render_row(*rows[index]) for index in sorted(excerpt.highlights))
    note = f"{excerpt.describe_omissions()} To print everything: splitbrain show {shell(str(run))} --timeline"
    return (
        '<section class="evidence"><h2>Timeline</h2>'
        + _TOOLS.format("".join(f"<option>{escape_html(node)}</option>" for node in nodes))
        + f'<output id="event-count">{len(excerpt.highlights)} of {len(rows)} rows</output></div>'
        + f'<div id="events" tabindex="0">{highlights}</div><p class="note">{escape_html(note)}</p>'
        + f'<script type="application/json" id="event-rows">{encode_json(rows)}</script></section>'
    )


def _build_row(entry: TimelineEntry) -> tuple[str, ...]:
    """Return the entry's classes, its node, and its three cells."""
    time = f"{entry.time_s:.3f} s" if math.isfinite(entry.time_s) else ""
    classes = f"{entry.kind} marked" if entry.is_evidence else entry.kind
    return classes, entry.node, time, entry.kind, entry.text


def _render_row(classes: str, _node: str, *cells: str) -> str:
    return f'<div class="{classes}">{" ".join(f"<span>{escape_html(cell)}</span>" for cell in cells)}</div>'


def render_crashes(run: Path, results: SavedResults, signature: Signature | None = None) -> str:
    """Return the section with the file operations before each crash.

    The suspects of the failure with that signature, by default of the first, come before the other crashes.
    """
    crashes = read_crashes(run)
    suspects = []
    if results.signatures:
        signature = signature or results.signatures[0]
        suspects = choose_reported_crashes(crashes, results.with_failure_first(signature), signature.checker)
    others = [crash for crash in reversed(crashes) if crash not in suspects]

    parts = [f'<p class="note">{ORDER_OF_SUSPECTS}</p>'] if len(suspects) > 1 else []
    parts += [_render_crash(run, results, crash, is_open=crash is suspects[0]) for crash in suspects]
    if suspects and others:
        parts.append("<h3>Other crashes</h3>")
    parts += [_render_crash(run, results, crash, is_open=False) for crash in others]
    parts += [f'<p class="note">{escape_html(sentence)}</p>' for sentence in list_damaged_records(run)]
    return f'<section class="evidence"><h2>The disk at the crashes</h2>{"".join(parts)}</section>' if parts else ""


def _render_crash(run: Path, results: SavedResults, crash: Crash, is_open: bool) -> str:
    notes = [] if crash.no_data else [_describe_archive(run, crash)]
    lines = "\n".join(
        f"<mark>{escape_html(line)}</mark>" if is_marked else escape_html(line)
        for line, is_marked in format_operations(crash)
    )
    return (
        f"<details{' open' if is_open else ''}><summary>{escape_html(describe_crash(crash, results))}</summary>"
        + f'<p class="note">{escape_html(" ".join([*notes, *describe_limits(crash)]))}</p>'
        + (f'<pre class="operations" tabindex="0">{lines}</pre>' if lines else "")
        + "</details>"
    )


def _describe_archive(run: Path, crash: Crash) -> str:
    sentence = f"Its data before recovery is in {locate_archive(Path(), crash)}."
    if problem := find_archive_problem(locate_archive(run, crash)):
        sentence += f" That archive is not safe to use: {problem}."
    return sentence
