"""The assertion that a history is linearizable, and the files that are saved when a test fails it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from splitbrain.checkers.api import check
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History, HistoryError, Operation
from splitbrain.checkers.isolation import IsolationAnomaly
from splitbrain.checkers.models import Model, claims_linearizability
from splitbrain.checkers.result import Verdict
from splitbrain.checkers.svg.image import render_svg
from splitbrain.checkers.violation import Violation
from splitbrain.harness.safety.escape import ci_log, shell
from splitbrain.harness.testing.recorder import Recorder

VIOLATION_ATTRIBUTE = "splitbrain_violation"
"""The attribute of the AssertionError that holds the violation, which the pytest plugin draws."""


def assert_linearizable(
    history: History | Iterable[Operation], model: Model | str = "register", *, seconds: float | None = None
) -> None:
    """Raise AssertionError unless some order of the operations respects real time and satisfies the model.

    If the history is invalid, the error's message shows a minimal counterexample, marks the operation that cannot be
    linearized, and says why. The error's attribute `splitbrain_violation` holds the violation.

    An unknown verdict also fails the assertion. The verdict is unknown if the check takes longer than `seconds`. It is
    also unknown if no operation completed, so that an empty recording cannot make a test pass.

    Raises HistoryError or ModelError for malformed input.
    """
    __tracebackhide__ = True
    result = check(history, model, budget=Budget(seconds=seconds))
    if result.verdict is not Verdict.VALID:
        name = model if isinstance(model, str) else model.name
        is_about_order = claims_linearizability(result.violation.judge.name if result.violation else name)
        if result.anomaly is not None:
            message = f"{result.reason}\n{result.anomaly.table()}"
        elif result.violation is None:
            promise = "linearizable" if is_about_order else "valid"
            message = f"not known to be {promise} as a {name}: {result.reason}"
        elif not is_about_order:
            message = f"{result.reason}\n{result.violation.table()}"
        else:
            message = f"not linearizable as a {name}: {result.violation.misfit}\n{result.violation.table()}"
        error = AssertionError(ci_log(message))
        vars(error)[VIOLATION_ATTRIBUTE] = result.violation or result.anomaly
        raise error


def save_failure_files(recorder: Recorder, directory: Path, error: BaseException) -> Iterator[str]:
    """Write the history, and a drawing of any violation in `error`, and yield their lines for pytest's report.

    A history that cannot be saved is reported in a line too.
    """
    history = directory / "history.jsonl"
    drawing = directory / "violation.svg"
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
