"""Shrunk runs as text, for the terminal and for the reports of a campaign."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from statistics import median

from msgspec.structs import replace

from splitbrain.harness.definition.command_lines import replay_command
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.safety.escape import short
from splitbrain.harness.shrink.summary import SHRUNK, SUMMARY, Measurement, Setting, Summary
from splitbrain.harness.stored_runs.row import Outcome, Row
from splitbrain.harness.stored_runs.run import read_json, read_test

_MAX_LINES = 100
_MAX_LINE_LENGTH = 2000


def render_shrink_summary(summary: Summary) -> list[str]:
    """Return the timeline of the shrunk run, how much smaller it is than the original, and how to replay it.

    If the failure was not reproduced, return only the notes.
    """
    notes = [f"note           {note}" for note in summary.notes]
    if summary.after is None:
        return notes

    lines = [str(entry) for entry in summary.timeline]
    lines.append(f"failure        {summary.signature}")
    if summary.recorded_signature != summary.signature:
        lines.append(f"recorded as    {summary.recorded_signature}")
    lines += render_comparison(summary)
    if summary.minimal and summary.after.faults:
        lines.append("minimal        no single fault can be left out")
    lines += _render_scenario(summary)
    lines += notes
    lines.append(f"to replay      {summary.command}")
    return lines


def render_comparison(summary: Summary) -> list[str]:
    """Return what the shrunk run really has, and how it differs from the original. The summary may be untrusted."""
    after = summary.after
    saved = summary.saved
    if after is None or saved is None:  # earlier releases recorded only the size of the test
        return [f"shrunk         {summary.before.format_change(after)}"] if after else []
    contents = f"{_count(saved.operations, 'operation')} with the audit, {_count(saved.faults, 'fault')}"
    if saved.rounds:
        contents += f" in {_count(saved.rounds, 'round')} of a scenario with {_count(after.faults, 'fault')}"
    if saved.counterexample:
        contents += f"; a counterexample of {_count(saved.counterexample, 'operation')}"
    changes = (f"{name} {_format(old)} -> {_format(new)}" for name, (old, new) in summary.changes.items())
    lines = [
        f"shrunk         {summary.before.format_change(replace(after, faults=saved.faults, seconds=saved.seconds))}",
        f"saved run      {contents}",
        f"options        {'; '.join(changes) or 'as in the original run'}",
    ]
    if (size := summary.original_counterexample) and size < (saved.counterexample or 0):
        lines.append(
            f"original run   has a smaller counterexample, of {_count(size, 'operation')}: {summary.original_run}"
        )
    return [short(line, _MAX_LINE_LENGTH) for line in lines]


def _count(number: int, noun: str) -> str:
    return f"1 {noun}" if number == 1 else f"{number} {noun}s"


def _format(value: Setting) -> str:
    if value is None or isinstance(value, bool):
        return "set" if value else "not set"
    return f"{value:g}" if isinstance(value, float) else str(value)


def _render_scenario(summary: Summary) -> list[str]:
    """Return the steps of a run that was shrunk on real nodes, and how often they failed."""
    steps = [f"{'' if index else 'scenario':<15}{step}" for index, step in enumerate(summary.scenario or ())]
    return [*steps, f"measured       {describe_measurement(summary.measurement)}"] if steps else []


def describe_measurement(measurement: Measurement | None) -> str:
    """Return the failure rate of a scenario with its confidence interval, and the time to failure."""
    if measurement is None:
        return "the failure rate was not measured"
    conclusive = measurement.clusters - measurement.unknown - measurement.other
    interval = f"{measurement.low:.0%} to {measurement.high:.0%} with 95 % confidence"
    parts = [f"failed on {measurement.failed} of {conclusive} fresh clusters ({interval})"]
    if seconds := measurement.seconds:
        parts.append(f"time to failure: median {median(seconds):.1f} s, at most {max(seconds):.1f} s")
    if measurement.other:
        parts.append(f"{measurement.other} more failed differently")
    if measurement.unknown:
        parts.append(f"{measurement.unknown} more reached no verdict")
    return "; ".join(parts)


def render_shrunk_run(run: Path, signature: Signature | None = None) -> list[str]:
    """Render the result of shrinking this run. Empty if it was not shrunk, or was shrunk for another signature."""
    shrunk_directory = run / SHRUNK
    summary = None if shrunk_directory.is_symlink() else read_json(shrunk_directory / SUMMARY, Summary)
    if summary is None or signature not in (None, summary.recorded_signature):
        return []
    # The store may have been moved and is untrusted, so paths are rebuilt instead of read from it.
    command = replay_command(str(shrunk_directory), read_test(shrunk_directory))
    summary = replace(summary, command=command, original_run=str(run))
    return [short(line, _MAX_LINE_LENGTH) for line in render_shrink_summary(summary)[-_MAX_LINES:]]


def render_shrunk_runs(store: Path, rows: Iterable[Row]) -> dict[str, list[str]]:
    """Return the result of `render_shrunk_run` by run, for the invalid runs that were shrunk."""
    failed = (row.run for row in rows if row.verdict is Outcome.INVALID)
    return {run: lines for run in failed if (lines := render_shrunk_run(store / run))}
