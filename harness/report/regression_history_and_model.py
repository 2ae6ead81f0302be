"""Choose the operations and the model for a regression test that is exported from a recorded violation.

The model that rejects a counterexample is often internal, such as the projection of a set to one element, and a test
cannot refer to it. Each candidate is therefore checked here exactly as the exported test would check it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers import check, models
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.hashable_values import thaw
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.validating_wrapper import BuiltInStep
from splitbrain.checkers.result import Verdict
from splitbrain.checkers.violation import Violation


class ExportedHistory(NamedTuple):
    """Operations that `model` rejects. `expression` is Python source that evaluates to the model."""

    operations: Sequence[Operation]
    model: Model
    expression: str


def choose_history(violation: Violation, budget: Budget) -> ExportedHistory | None:
    """Return the first candidate that its model rejects within the budget, trying the counterexample first.

    Return None if there is none, as when the violation's model is not a built-in one.
    """
    for candidate in _generate_candidates(violation):
        history = History(sorted(candidate.operations, key=lambda op: op.call_rank), "history")
        if check(history, candidate.model, budget=budget).verdict is Verdict.INVALID:
            return candidate
    return None


def _generate_candidates(violation: Violation) -> Iterator[ExportedHistory]:
    """Yield histories that may show the violation under a public model: the counterexample, then the whole prefix."""
    if violation.source is None or not isinstance(violation.source.model.step, BuiltInStep):
        return
    rejecting_model = violation.judge
    for model, expression in _find_public_models(violation.source.model):
        if model.with_gaps is not None and rejecting_model.name == model.with_gaps.name:
            yield ExportedHistory(violation.window, model.with_gaps, f"{expression}.with_gaps")
        elif (rejecting_model.name, rejecting_model.initial) == (model.name, model.initial):
            yield ExportedHistory(violation.window, model, expression)
        elif model.datatype == "set" and (projected := _project_to_added_elements(violation)):
            yield ExportedHistory(projected, model, expression)
        yield ExportedHistory(violation.prefix, model, expression)


def _find_public_models(checked: Model) -> Iterator[tuple[Model, str]]:
    """Yield public models, with their Python expressions, that accept every history that `checked` accepts.

    These are a bank with overdrafts if `checked` is a bank, and the built-in model with its name and initial state.
    """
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


def _project_to_added_elements(violation: Violation) -> list[Operation]:
    """Restrict a set's counterexample to the elements that it adds. Return an empty list if that would be unsound."""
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
