"""Shrunk runs as text, for the terminal and for the reports of a campaign."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.escape import short
from splitbrain.harness.failure_signature import Signature
from splitbrain.harness.replay_command_line import replay_command
from splitbrain.harness.shrink.summary import SHRUNK, SUMMARY, Summary
from splitbrain.harness.stored_runs.row import Outcome, Row
from splitbrain.harness.stored_runs.saved_run import read_json, read_test

_MAX_LINES = 100


def render_shrink_summary(summary: Summary) -> list[str]:
    """Return the timeline of the shrunk run, how much smaller it is than the original, and how to replay it.

    If the failure was not reproduced, return only the notes.
    """
    notes = [f"note           {note}" for note in summary.notes]
    if summary.after is None:
        return notes
    recorded = summary.recorded_signature
    return [
        *map(str, summary.timeline),
        f"failure        {summary.signature}",
        *([f"recorded as    {recorded}"] if recorded != summary.signature else []),
        f"shrunk         {summary.before.format_change(summary.after)}",
        *(["minimal        no single fault can be left out"] if summary.minimal and summary.after.faults else []),
        *notes,
        f"to replay      {summary.command}",
    ]


def render_shrunk_run(run: Path, signature: Signature | None = None) -> list[str]:
    """Render the result of shrinking this run. Empty if it was not shrunk, or was shrunk for another signature."""
    shrunk_directory = run / SHRUNK
    summary = None if shrunk_directory.is_symlink() else read_json(shrunk_directory / SUMMARY, Summary)
    if summary is None or signature not in (None, summary.recorded_signature):
        return []
    # The store may have been moved and is untrusted, so the command is rebuilt instead of read from it.
    summary = replace(summary, command=replay_command(str(shrunk_directory), read_test(shrunk_directory)))
    return [short(line, 2000) for line in render_shrink_summary(summary)[-_MAX_LINES:]]


def render_shrunk_runs(store: Path, rows: Iterable[Row]) -> dict[str, list[str]]:
    """Return the result of `render_shrunk_run` by run, for the invalid runs that were shrunk."""
    failed = (row.run for row in rows if row.verdict is Outcome.INVALID)
    return {run: lines for run in failed if (lines := render_shrunk_run(store / run))}
