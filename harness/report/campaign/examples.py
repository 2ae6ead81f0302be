"""Explain the example run of each kind of failure as text and as an image, for readers without a browser."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from pathlib import Path

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate.failures import FailureGroup
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.outputs import require_replaceable
from splitbrain.harness.report.shrink import render_shrunk_run
from splitbrain.harness.report.text import timeline_lines
from splitbrain.harness.shrink.summary import SHRUNK
from splitbrain.harness.store import INTERRUPTED
from splitbrain.harness.stored_runs.run import read_results

MAX_EXAMPLES = 5
"""The maximum number of kinds of failure that are shown in detail."""

_MAX_DETAIL_LINES = 40


def explain_failures(store: Path, failures: Iterable[FailureGroup]) -> dict[int, list[str]]:
    """Return the lines that explain each of the first `MAX_EXAMPLES` failures, by its number, counted from 1.

    The lines are the details and the timeline, from the shrunk run if there is one. A failure with neither is omitted.
    """
    explanations = (
        _explain_run(store / failure.example.run, failure.signature) for failure in islice(failures, MAX_EXAMPLES)
    )
    return {number: lines for number, lines in enumerate(explanations, 1) if lines}


def _explain_run(run: Path, signature: Signature | None) -> list[str]:
    """Return the details and the timeline of a failure, from its shrunk run if there is one."""
    if shrunk := render_shrunk_run(run, signature):
        return [*_read_check_details(run / SHRUNK, signature), *shrunk]
    results = read_results(run)
    # A timeline quotes logs, whose secrets a killed run could not note.
    was_killed = results is not None and results.stopped and not (run / INTERRUPTED).exists()
    return [*_read_check_details(run, signature), *([] if was_killed else timeline_lines(run, signature))]


def _read_check_details(run: Path, signature: Signature | None) -> list[str]:
    """Return the lines of the failed check's counterexample, followed by its reason."""
    results = read_results(run)
    checks = results.with_failure_first(signature).checks.values() if results else ()
    check = next((check for check in checks if check.verdict is Verdict.INVALID and check.detail), None)
    return [] if check is None else [*check.detail.splitlines()[:_MAX_DETAIL_LINES], check.reason]


def name_image(number: int) -> str:
    return f"failure-{number}.png"


def save_images(store: Path, failures: Sequence[FailureGroup], directory: Path) -> list[Path]:
    """Write an image of each of the first `MAX_EXAMPLES` failures as `failure-1.png` and so on, and return the files.

    Raises `UsageError` without matplotlib, `HistoryError` if a run cannot be read.
    """
    from splitbrain.harness.report.page.content import build_report
    from splitbrain.harness.report.plot import save_image

    files = []
    for number, failure in enumerate(failures[:MAX_EXAMPLES], 1):
        run_report = build_report(store / failure.example.run, signature=failure.signature)
        files.append(directory / name_image(number))
        require_replaceable(files[-1], ".png", "--report images")
        save_image(run_report.data, f"{failure.title}, seed {failure.example.seed}", files[-1])
    return files
