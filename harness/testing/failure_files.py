"""Save the history of a failed test that used a recorder, and a drawing of its violation."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.isolation_result import IsolationAnomaly
from splitbrain.checkers.svg.violation_image import render_svg
from splitbrain.checkers.violation import Violation
from splitbrain.harness.escape import shell
from splitbrain.harness.testing.assertions import VIOLATION_ATTRIBUTE
from splitbrain.harness.testing.history_recorder import Recorder


def save_failure_files(recorder: Recorder, directory: Path, error: BaseException) -> Iterator[str]:
    """Write the history, and a drawing of any violation in `error`, and yield their lines for pytest's report.

    A history that cannot be saved is reported in a line too.
    """
    history, drawing = directory / "history.jsonl", directory / "violation.svg"
    try:
        directory.mkdir(parents=True, exist_ok=True)
        recorder.save(history)
        yield f"history        {history}"
        yield f"to check it    splitbrain check {shell(str(history))}"
    except (HistoryError, OSError) as problem:
        yield f"history        not kept: {problem}"
    violation = getattr(error, VIOLATION_ATTRIBUTE, None)
    if isinstance(violation, Violation | IsolationAnomaly):
        drawing.write_text(render_svg(violation), encoding="utf-8")
        yield f"drawing        {drawing}"
