"""The example run of each kind of failure, for readers without a browser: its window as text, and its image."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from pathlib import Path

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate import FailureGroup
from splitbrain.harness.catalogue.saved_run import read_results
from splitbrain.harness.report.run_text import timeline_lines
from splitbrain.harness.report.shrink_text import shrunk_lines
from splitbrain.harness.shrink.summary import SHRUNK
from splitbrain.harness.signature import Signature

MOST = 5
"""The most kinds of failure that are shown in detail."""

_MOST_LINES = 40


def windows(store: Path, failures: Iterable[FailureGroup]) -> dict[int, list[str]]:
    """Return the lines that explain each failure, numbered from 1: its shrunk run, or else its timeline and details."""
    explanations = (_explanation(store / failure.example.run, failure.signature) for failure in islice(failures, MOST))
    return {number: lines for number, lines in enumerate(explanations, 1) if lines}


def _explanation(run: Path, signature: Signature | None) -> list[str]:
    if shrunk := shrunk_lines(run, signature):
        return [*_details(run / SHRUNK, signature), *shrunk]
    return [*_details(run, signature), *timeline_lines(run, signature)]


def _details(run: Path, signature: Signature | None) -> list[str]:
    """Return the operations that contradict each other, and why."""
    results = read_results(run)
    broken = results.with_failure_first(signature).checks.values() if results else ()
    check = next((check for check in broken if check.verdict is Verdict.INVALID and check.detail), None)
    return [] if check is None else [*check.detail.splitlines()[:_MOST_LINES], check.reason]


def save_images(store: Path, failures: Sequence[FailureGroup], directory: Path) -> list[Path]:
    """Write an image of each example as `failure-1.png`, and so on, and return the files.

    Raises `UsageError` without matplotlib, `HistoryError` if a run cannot be read.
    """
    from splitbrain.harness.report.image import save_image
    from splitbrain.harness.report.page.collect import report

    files = []
    for number, failure in enumerate(failures[:MOST], 1):
        made = report(store / failure.example.run, signature=failure.signature)
        files.append(directory / f"failure-{number}.png")
        save_image(made.data, f"{failure.title}, seed {failure.example.seed}", files[-1])
    return files
