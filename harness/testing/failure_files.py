"""What is kept of a failed test with a recorder: its history, and a drawing of the violation that it found."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.result import IsolationAnomaly, Violation
from splitbrain.checkers.svg.document import svg
from splitbrain.harness.escape import shell
from splitbrain.harness.testing.assertions import VIOLATION
from splitbrain.harness.testing.recorder import Recorder


def kept(recorder: Recorder, directory: Path, error: BaseException) -> Iterator[str]:
    """Write the files, and yield what to say about each."""
    history, picture = directory / "history.jsonl", directory / "violation.svg"
    try:
        directory.mkdir(parents=True, exist_ok=True)
        recorder.save(history)
        yield f"history        {history}"
        yield f"to check it    splitbrain check {shell(str(history))}"
    except (HistoryError, OSError) as problem:
        yield f"history        not kept: {problem}"
    violation = getattr(error, VIOLATION, None)
    if isinstance(violation, Violation | IsolationAnomaly):
        picture.write_text(svg(violation), encoding="utf-8")
        yield f"drawing        {picture}"
