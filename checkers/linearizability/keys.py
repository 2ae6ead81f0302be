"""Check linearizability key by key: run an engine, verify its decision, and combine the results."""

from collections.abc import Iterable, Iterator

from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible_by
from splitbrain.checkers.history import History
from splitbrain.checkers.history.times import TimeSpan
from splitbrain.checkers.linearizability.batch import KeyDecisions, verify_batch
from splitbrain.checkers.linearizability.confirmation import verify_decision
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.register.erases import adapt_to_erases
from splitbrain.checkers.linearizability.results import combine_results
from splitbrain.checkers.models import Model
from splitbrain.checkers.result import Result, Verdict, build_empty_result


def check_keys(history: History, model: Model, engine: str, all_keys: bool, meter: Meter) -> Result:
    """Check the keys one by one, and combine their results. The arguments have been validated.

    Stops at the first invalid key unless `all_keys`. The verdict is unknown if no relevant operation completed. It is
    also unknown if time runs out before an invalid key is found.
    """
    if not has_completed_operation(history, model):
        return build_empty_result(len(history))
    results: list[Result] = []
    try:
        decisions = KeyDecisions(history, model, engine, meter)
        batch = verify_batch(decisions, model)
        for result in _verify_each_key(
            decisions.iterate_from(batch.count if batch else 0), history, model, engine, meter
        ):
            results.append(result)
            if result.verdict is Verdict.INVALID and not all_keys:
                break
            if result.verdict is Verdict.UNKNOWN and meter.seconds_left == 0:
                break
    except BudgetExceededError as error:
        if not any(key_result.verdict is Verdict.INVALID for key_result in results):
            return build_timeout_result(error, len(history))
    keys = len(history.columns.keys) if model.splits_keys else 1
    return results[0] if keys < 2 else combine_results(results, keys, history, batch)


def _verify_each_key(
    decisions: Iterable[tuple[History, Decision]], history: History, model: Model, engine: str, meter: Meter
) -> Iterator[Result]:
    """Yield the verified result for each key's decision.

    Under a time limit, a rejection gets a grace period for its confirmation.
    """
    steps_before = 0
    span = TimeSpan(history.operations[0].call_time or 0, history.operations[-1].call_time or 0)
    for part, decision in decisions:
        may_time_out = decision.answer is Answer.NOT_LINEARIZABLE and meter.budget.seconds is not None
        with interruptible_by(meter.with_grace() if may_time_out else meter):
            adapted = adapt_to_erases(model, part.operations)
            result = verify_decision(part, decision, adapted, engine, meter, meter.steps - steps_before, span)
        yield result
        steps_before = meter.steps


def has_completed_operation(history: History, model: Model) -> bool:
    """Return whether any relevant operation returned."""
    returned = (~code for code in history.columns.events if code < 0)
    return any(model.is_relevant(history.operations[index]) for index in returned)


def build_timeout_result(error: BudgetExceededError, operations: int) -> Result:
    """Return the unknown result of a check whose time ran out during a pass over the history."""
    return Result(
        verdict=Verdict.UNKNOWN, reason=f"{error} in a pass over the history", engine="none", operations=operations
    )
