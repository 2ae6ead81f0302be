"""Shrunk runs as text, for the terminal and for the reports of a campaign."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from statistics import median

from msgspec.structs import replace

from splitbrain.harness.escape import short
from splitbrain.harness.replay.command import replay_command
from splitbrain.harness.shrink.summary import SHRUNK, SUMMARY, Measurement, Summary
from splitbrain.harness.signature import Signature
from splitbrain.harness.stored_runs.row import Outcome, Row
from splitbrain.harness.stored_runs.run import read_json, read_test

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
        *_render_scenario(summary),
        *notes,
        f"to replay      {summary.command}",
    ]


def _render_scenario(summary: Summary) -> list[str]:
    """Return the steps of a run that was shrunk on real nodes, and how often they failed."""
    steps = [f"{'' if index else 'scenario':<15}{step}" for index, step in enumerate(summary.scenario or ())]
    return [*steps, f"measured       {describe_measurement(summary.measurement)}"] if steps else []


def describe_measurement(measurement: Measurement | None) -> str:
    """Return the failure rate of a scenario with its confidence interval, and the time to failure."""
    if measurement is None:
        return "the failure rate was not measured"
    conclusive = measurement.clusters - measurement.unknown
    interval = f"{measurement.low:.0%} to {measurement.high:.0%} with 95 % confidence"
    parts = [f"failed on {measurement.failed} of {conclusive} fresh clusters ({interval})"]
    if seconds := measurement.seconds:
        parts.append(f"time to failure: median {median(seconds):.1f} s, at most {max(seconds):.1f} s")
    if measurement.other:
        parts.append(f"{measurement.other} failed differently")
    if measurement.unknown:
        parts.append(f"{measurement.unknown} more reached no verdict")
    return "; ".join(parts)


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
