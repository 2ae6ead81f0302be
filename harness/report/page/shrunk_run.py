"""What the page of a shrunk run has besides that of any run: a link to the original run, and the diagram."""

from __future__ import annotations

import os
from pathlib import Path
from urllib.parse import quote

import msgspec

from splitbrain.harness.escape import short
from splitbrain.harness.failure_signature import Signature
from splitbrain.harness.report.diagram.stored_format import read_diagram
from splitbrain.harness.report.html_helpers import ORIGINAL_LINK, escape_html
from splitbrain.harness.report.page.space_time import render_diagram
from splitbrain.harness.shrink.summary_record import SHRUNK, SUMMARY
from splitbrain.harness.store import ARTEFACT, PAGE, RESULTS
from splitbrain.harness.stored_runs.saved_run import read_json
from splitbrain.harness.untrusted_files import BadRecord


class SavedSummary(msgspec.Struct, frozen=True):
    """The fields of `shrink.json` that a page needs. Earlier releases did not record the `original`."""

    signature: Signature | None = None
    original: str | None = None


def read_summary(run: Path) -> SavedSummary | None:
    """Return the summary of a shrunk run, or None for any other run."""
    return read_json(run / SUMMARY, SavedSummary)


def render_original(run: Path, summary: SavedSummary) -> str:
    """Return a paragraph that names the original run, with a link if it can be found.

    The link is relative, so that it works from the file, in `serve`, and after the store has been moved.
    """
    run = run.resolve()
    original = _find_original(run, summary.original)
    if original is None:
        name = escape_html(short(summary.original or "", 500))
        return f'<p class="note">Shrunk from {name}, where there is no run now.</p>' if name else ""
    page = PAGE if os.path.isfile(original / PAGE) else ""  # without a page, browsers and `serve` list the files
    address = quote(os.fsencode(f"{Path(os.path.relpath(original, run)).as_posix()}/{page}"))
    name = escape_html(f"{original.parent.name}/{original.name}")
    return f'<p>Shrunk from {ORIGINAL_LINK}{address}">the original run {name}</a>.</p>'


def _find_original(run: Path, recorded: str | None) -> Path | None:
    """Return the original's directory: around the shrunk run, in the same store, or else where it was recorded."""
    candidates = [run.parent] if run.name == SHRUNK else []
    if recorded and os.path.isabs(recorded):
        path = Path(os.path.normpath(recorded))
        path = path.parent if path.name == ARTEFACT else path
        candidates += [run.parent.parent / path.parent.name / path.name, path]
    return next((path for path in candidates if path != run and os.path.isfile(path / RESULTS)), None)


def render_stored_diagram(run: Path) -> str:
    """Return the sections of the run's diagram: nothing if it has none, and a note if its file is damaged."""
    try:
        diagram = read_diagram(run)
    except BadRecord as error:
        return f'<p class="note">The diagram cannot be shown: {escape_html(error)}</p>'
    return render_diagram(diagram) if diagram else ""
