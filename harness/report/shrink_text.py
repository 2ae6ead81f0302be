"""Shrunk runs as text, for the terminal and for the reports of a campaign."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.catalogue.row import Outcome, Row
from splitbrain.harness.catalogue.saved_run import read_json, read_test
from splitbrain.harness.escape import short
from splitbrain.harness.shrink.summary import SHRUNK, SUMMARY, Summary
from splitbrain.harness.signature import Signature
from splitbrain.harness.test import replay_command

_MOST_LINES = 100


def summary_lines(summary: Summary) -> list[str]:
    """Return the timeline of the small run, how much smaller it is, and how to replay it."""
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


def shrunk_lines(run: Path, signature: Signature | None = None) -> list[str]:
    """Return the lines about what a campaign has shrunk this run to; none if it has not, or for another signature."""
    small = run / SHRUNK
    summary = None if small.is_symlink() else read_json(small / SUMMARY, Summary)
    if summary is None or signature not in (None, summary.recorded_signature):
        return []
    # The store may have moved, or come from anybody: no command is taken from it.
    summary = replace(summary, command=replay_command(str(small), read_test(small)))
    return [short(line, 2000) for line in summary_lines(summary)[-_MOST_LINES:]]


def shrunk_by_run(store: Path, rows: Iterable[Row]) -> dict[str, list[str]]:
    failed = (row.run for row in rows if row.verdict is Outcome.INVALID)
    return {run: lines for run in failed if (lines := shrunk_lines(store / run))}
