"""The assertion that a history is linearizable."""

from __future__ import annotations

from collections.abc import Iterable

from splitbrain.checkers.api import check
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.property_models import is_property_model
from splitbrain.checkers.result import Verdict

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
        if result.anomaly is not None:
            error = AssertionError(f"{result.reason}\n{result.anomaly.table()}")
        elif result.violation is None:
            error = AssertionError(f"not known to be linearizable as a {name}: {result.reason}")
        elif is_property_model(result.violation.judge):
            error = AssertionError(f"{result.reason}\n{result.violation.table()}")
        else:
            error = AssertionError(
                f"not linearizable as a {name}: {result.violation.misfit}\n{result.violation.table()}"
            )
        vars(error)[VIOLATION_ATTRIBUTE] = result.violation or result.anomaly
        raise error
