"""Choose the operations and the model that an exported test of a recorded violation checks.

The model that rejects a counterexample is often an internal one, such as the projection of a set to one element, which
a test cannot name. So each candidate is checked here exactly as the test would check it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers import check, models
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.values import thaw
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.validation import BuiltInStep
from splitbrain.checkers.result import Verdict, Violation


class ExportedHistory(NamedTuple):
    """Operations that a model rejects. `expression` is the model as Python."""

    operations: Sequence[Operation]
    model: Model
    expression: str


def choose_history(violation: Violation, budget: Budget) -> ExportedHistory | None:
    """Return the shortest candidate that shows the violation; None if its model is not a built-in one."""
    for candidate in _candidates(violation):
        history = History(sorted(candidate.operations, key=lambda op: op.call_rank), "history")
        if check(history, candidate.model, budget=budget).verdict is Verdict.INVALID:
            return candidate
    return None


def _candidates(violation: Violation) -> Iterator[ExportedHistory]:
    if violation.source is None or not isinstance(violation.source.model.step, BuiltInStep):
        return
    judge = violation.judge
    for model, expression in _public_models(violation.source.model):
        if model.with_gaps is not None and judge.name == model.with_gaps.name:
            yield ExportedHistory(violation.window, model.with_gaps, f"{expression}.with_gaps")
        elif (judge.name, judge.initial) == (model.name, model.initial):
            yield ExportedHistory(violation.window, model, expression)
        elif model.datatype == "set" and (projected := _project_to_added(violation)):
            yield ExportedHistory(projected, model, expression)
        yield ExportedHistory(violation.prefix, model, expression)


def _public_models(checked: Model) -> Iterator[tuple[Model, str]]:
    """Yield models that a test can name, and that reject no more than the one that was checked."""
    name, state = checked.name, checked.initial
    if name == "bank":
        yield models.bank(state, overdrafts=True), f"models.bank({state!r}, overdrafts=True)"
    # The state of most models is their initial value, or begins with it.
    for initial in (None, thaw(state), *(map(thaw, state[:1]) if isinstance(state, tuple) else ())):
        try:
            model = models.get(name, initial)
        except ModelError:
            continue
        if model.initial == state:
            yield model, f'models.get("{name}")' if initial is None else f'models.get("{name}", {initial!r})'
            return


def _project_to_added(violation: Violation) -> list[Operation]:
    """Return the counterexample of a set without the elements that it does not add; nothing if that is unsound."""
    added = {op.value for op in violation.window if op.f == "add"}
    ranks = {op.call_rank for op in violation.window}
    if any(op.f != "read" and op.value in added and op.call_rank not in ranks for op in violation.prefix):
        return []
    return [
        replace(op, result=tuple(element for element in op.result if element in added))
        if op.f == "read" and isinstance(op.result, tuple | frozenset)
        else op
        for op in violation.window
        if op.f == "read" or op.value in added
    ]
