"""Find the shortest prefix of a history that is not linearizable. A prefix ends with the return of an operation."""

import dataclasses

from msgspec.structs import replace

from splitbrain.checkers.history import History
from splitbrain.checkers.linearizability.counterexample.minimize import Oracle
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.hooks import hooks_of

MAX_BISECTED_OPERATIONS = 20_000  # above this, the failing prefix need not be the shortest
MAX_SHORT_HISTORY = 1000  # operations; above this, repeated work on the whole history is avoided


def list_by_return(history: History) -> list[int]:
    """Return the indexes of the completed operations, in the order in which they returned."""
    return [~code for code in history.columns.events if code < 0]


def is_prefix_minimal(decision: Decision, model: Model) -> bool:
    """Return whether no prefix that ends before the decision's `blocked` operation returned can be rejected.

    That holds if the engine stopped at the first return that left no configuration. Since it knew the outcomes of the
    operations that were pending then, it may have stopped earlier than necessary, but never later. It does not hold
    if the model's normalizer uses later outcomes, which the one that merges unobserved strings does not.
    """
    uses_later_outcomes = model.normalizer is not None and not model.appends
    return decision.is_exhaustive and not decision.core and decision.blocked >= 0 and not uses_later_outcomes


def is_first_failure(history: History, index: int, decision: Decision, oracle: Oracle) -> bool:
    """Return false if a prefix that ends before the operation at `index` returned is known to be rejected."""
    if is_prefix_minimal(decision, oracle.model) and decision.blocked == index:
        return True
    if len(history) > MAX_BISECTED_OPERATIONS:
        return True
    returned = list_by_return(history)
    position = returned.index(index)
    return position == 0 or not oracle.rejects(history.prefix(returned[position - 1]))


def find_shortest_failing_prefix(
    history: History, blocked: int, decision: Decision, oracle: Oracle
) -> tuple[int, Decision]:
    """Return the operation that ends the shortest rejected prefix, or one soon after it, and the decision on it.

    Takes O(log n) decisions, or two in a long history. If the budget runs out, the prefix may be longer, or end at
    `blocked` without having been rejected again.
    """
    returned = list_by_return(history)
    high = returned.index(blocked)
    low = high if is_prefix_minimal(decision, oracle.model) or len(history) > MAX_BISECTED_OPERATIONS else 0
    if len(history) > MAX_SHORT_HISTORY and oracle.model.datatype and hooks_of(oracle.model).has_slow_rules:
        without_rules = oracle.with_model(dataclasses.replace(oracle.model, find_anomaly=None))
        oracle = without_rules if without_rules.rejects(history.prefix(blocked)) else oracle
    best = oracle.decide(history.prefix(blocked))
    if best.answer is not Answer.NOT_LINEARIZABLE:  # the engine used outcomes that came later
        best = replace(decision, core=())
        low = high + 1
        high = len(returned) - 1
        if oracle.is_out_of_budget or low > high:
            return blocked, best
    # The answer is usually close to where the engine stopped, so gallop away from there before bisecting.
    stride = 1
    is_later = returned[high] != blocked
    while low < high and not oracle.is_out_of_budget:
        half = (low + high) // 2
        middle = min(low + stride - 1, half) if is_later else max(high - stride, half)
        stride = 8 * stride
        attempt = oracle.decide(history.prefix(returned[middle]))
        if attempt.answer is Answer.NOT_LINEARIZABLE:
            high = middle
            best = attempt
        else:
            low = middle + 1
    return returned[high], best
