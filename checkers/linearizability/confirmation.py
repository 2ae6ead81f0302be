"""Verify an engine's decision, by replaying its witness or confirming its counterexample.

A valid verdict requires a witness that was replayed against the model. An invalid verdict requires a counterexample
that the Wing-Gong search has rejected. That does not verify the choice of the counterexample's operations: each engine
and each deletion rule has its own proof that omitting the other operations is sound, and the fuzzers test the engines
and the rules against brute force.
"""

from bisect import bisect_left
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import msgspec

from splitbrain.checkers.budget import Budget, BudgetExceededError, Meter, interruptible, interruptible_by
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.columns import LazyOperations, materialize_if_short
from splitbrain.checkers.history.display import format_values
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.history.times import TimeSpan
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.dispatch import SEARCH, decide, is_automatic
from splitbrain.checkers.linearizability.relevance import find_relevant_indexes
from splitbrain.checkers.linearizability.results import format_invalid_reason
from splitbrain.checkers.linearizability.witness import REPLAY_OUT_OF_BUDGET, is_valid_columnar_witness, replay
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.validation import BuiltInStep, is_built_in
from splitbrain.checkers.result import Result, Verdict, valid_reason
from splitbrain.checkers.violation import Violation

COLUMNAR_REPLAY_MIN_OPERATIONS = 5_000
IMPURE_STEP_HINT = "is its step pure, and does it read only the fields that `checkers.models.model` allows?"


def verify_decision(
    history: History, decision: Decision, model: Model, engine: str, meter: Meter, steps: int, span: TimeSpan
) -> Result:
    """Return the result for one key, after replaying the decision's witness or confirming its counterexample.

    If the automatic choice of engine gave a rejection that is neither exhaustive nor confirmed, the search decides
    again. A decision that cannot be verified yields unknown, or raises ModelError if the model's step seems to be
    impure.
    """
    indexes = find_relevant_indexes(history, model)
    key = history.columns.keys[0] if model.splits_keys else None
    result = partial(
        Result,
        engine=decision.engine,
        why=decision.why,
        operations=len(history),
        key=key,
        steps=steps,
        relevant=history.at(indexes),
    )
    if decision.answer is Answer.LINEARIZABLE:
        if (witness := _replay_witness(history, indexes, decision, model, meter)) is None:
            reason = f"the {decision.engine} found a linearization, but {REPLAY_OUT_OF_BUDGET}"
            return result(verdict=Verdict.UNKNOWN, reason=reason)
        return result(verdict=Verdict.VALID, reason=valid_reason(len(history)), witness=witness)
    if decision.answer is Answer.OUT_OF_BUDGET:
        return result(verdict=Verdict.UNKNOWN, reason=_describe_progress(decision, meter))
    if (violation := _confirm_violation(history, indexes, key, model, decision, meter, span)) is not None:
        return result(verdict=Verdict.INVALID, reason=format_invalid_reason(violation), violation=violation)
    if (
        not decision.is_exhaustive and is_automatic(engine) and meter.read_clock()
    ):  # ask an engine that tries every order
        second_opinion = decide(history, model, SEARCH.name, meter)
        return verify_decision(history, second_opinion, model, SEARCH.name, meter, steps, span)
    is_limited = meter.budget != Budget()
    if not is_limited and not is_built_in(model.step):
        raise ModelError(
            f"model {model.name} accepts what it rejected when the {decision.engine} asked; {IMPURE_STEP_HINT}"
        )
    problem = (
        ", but the budget ran out before it was confirmed"
        if is_limited
        else ", but the Wing-Gong search did not confirm it"
    )
    return result(verdict=Verdict.UNKNOWN, reason=f"the {decision.engine} found a contradiction{problem}")


def _confirm_violation(
    history: History, indexes: Sequence[int], key: Key, model: Model, decision: Decision, meter: Meter, span: TimeSpan
) -> Violation | None:
    """Return a confirmed violation: minimized if there is time, else the engine's core, else None."""
    # These are slow to import, and a valid history does not need them.
    from splitbrain.checkers.linearizability.counterexample.prefix import MAX_BISECTED_OPERATIONS
    from splitbrain.checkers.linearizability.counterexample.search import confirm_core

    core = partial(confirm_core, history, history.at(indexes), key, model, decision, meter, span)
    minimized = partial(_find_minimal_violation, history, indexes, key, model, decision, meter, span)
    # Minimizing takes a few passes over the history, about as long as deciding it did.
    if len(history) > MAX_BISECTED_OPERATIONS and (meter.is_late or decision.core_holds_in_prefix):
        return core() or minimized()
    return minimized() or core()


def _find_minimal_violation(
    history: History, indexes: Sequence[int], key: Key, model: Model, decision: Decision, meter: Meter, span: TimeSpan
) -> Violation | None:
    """Return a minimized violation among the operations at these indexes, or None if none is confirmed in time."""
    from splitbrain.checkers.linearizability.counterexample.search import find_counterexample

    if meter.seconds_left == 0:
        return None
    with suppress(BudgetExceededError), interruptible_by(meter):
        whole = History(materialize_if_short(history.operations), history.source, history.columns)
        part = whole if len(indexes) == len(whole) else whole.part(indexes)
        core = [bisect_left(indexes, index) for index in interruptible(decision.core)]
        blocked = bisect_left(indexes, decision.blocked) if decision.blocked >= 0 else -1
        return find_counterexample(
            part, key, model, msgspec.structs.replace(decision, core=core, blocked=blocked), meter, span
        )
    return None


def _replay_witness(
    history: History, indexes: Sequence[int], decision: Decision, model: Model, meter: Meter
) -> Sequence[Operation] | None:
    """Replay the decision's order and return its operations, or None if time runs out. Raises ModelError."""
    order = history.at(decision.order)
    error = None
    can_use_columns = isinstance(model.step, BuiltInStep) and (
        isinstance(order, LazyOperations) or len(order) >= COLUMNAR_REPLAY_MIN_OPERATIONS
    )
    in_columns = can_use_columns and meter.seconds_left != 0  # if that fails, the plain replay says why
    if not (decision.replayed or (in_columns and is_valid_columnar_witness(decision, history, indexes, model))):
        error = replay(order, history.at(indexes), model, meter.part())
    if error is REPLAY_OUT_OF_BUDGET:
        return None
    if error is not None:  # with a pure step no engine makes this mistake
        raise ModelError(
            f"model {model.name} rejects what it accepted when the {decision.engine} asked: {error}; {IMPURE_STEP_HINT}"
        )
    return order if isinstance(order, LazyOperations) else tuple(order)


def _describe_progress(decision: Decision, meter: Meter) -> str:
    """Return how far a search got before the budget ran out, and which states were possible there."""
    possible = ""
    if decision.states:
        possible = f"; states possible there: {format_values(decision.states)}"
    return f"{meter.exhausted or 'the budget is spent'} after {decision.progress}{possible}"
