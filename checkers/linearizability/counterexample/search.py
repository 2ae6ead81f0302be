"""Turn an engine's rejection into a confirmed violation with a small counterexample.

The strategies look for a candidate within a share of the remaining time. The rest of the time is for the Wing-Gong
search, which must reject the candidate as well. In a long history, or without time for that, the engine's core is
confirmed as it is.
"""

from collections.abc import Sequence
from contextlib import suppress

from splitbrain.checkers.budget import GRACE_S, Budget, BudgetExceededError, Meter, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.history import prefix_operations
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.history.times import UNKNOWN_SPAN, TimeSpan
from splitbrain.checkers.linearizability import wing_gong
from splitbrain.checkers.linearizability.counterexample import selection
from splitbrain.checkers.linearizability.counterexample.counters import can_summarize, summarize_additions
from splitbrain.checkers.linearizability.counterexample.minimize import (
    MAX_EXHAUSTIVE_CUTS,
    Oracle,
    Subhistory,
    drop_early_pairs,
    has_pairs,
)
from splitbrain.checkers.linearizability.counterexample.prefix import list_by_return
from splitbrain.checkers.linearizability.counterexample.selection import format_sentence
from splitbrain.checkers.linearizability.counterexample.states import MAX_STEPS, find_possible_states
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.models import Model, State
from splitbrain.checkers.models.anomaly_names import get_label
from splitbrain.checkers.models.queue import merge_unobserved_values
from splitbrain.checkers.models.validation import BuiltInStep
from splitbrain.checkers.violation import Violation

MINIMIZATION_SHARE = 0.6  # of the seconds left; the rest is for the confirmation

# The budget for deciding one candidate, besides twice what the engine took.
STEPS_PER_TEST = 20_000
STEPS_PER_OPERATION = 4
MAX_FULL_TESTS = 15  # that use all their steps; most take far fewer

# The limits of a confirmation after the budget has run out.
CORE_STEPS = 5_000
SMALL_CORE = 100  # operations


def find_counterexample(
    history: History, key: Key, model: Model, decision: Decision, meter: Meter, span: TimeSpan = UNKNOWN_SPAN
) -> Violation | None:
    """Return the violation in a rejected history, or None if the Wing-Gong search does not confirm it in the budget.

    The history has only relevant operations. `span` is when the whole run began and ended. If the minimized candidate
    turns out to be linearizable, the whole history is confirmed instead.
    """
    steps_per_test = STEPS_PER_TEST + STEPS_PER_OPERATION * len(history) + 2 * meter.steps
    oracle = Oracle(model, meter.part(steps=MAX_FULL_TESTS * steps_per_test, share=MINIMIZATION_SHARE), steps_per_test)
    end = decision.blocked if decision.blocked >= 0 else list_by_return(history)[-1]
    known_at, example, explanation = (
        selection.choose_queue_core(history, decision, oracle)
        or selection.minimize_register_core(history, end, decision, oracle)
        or selection.choose_by_rules(history, end, decision, oracle)
        or selection.minimize_prefix(history, end, decision, oracle)
    )
    example, explanation = _shorten(example, explanation, model, meter)

    answer = _run_wing_gong(example, meter.part(steps=meter.budget.steps))
    if answer is Answer.OUT_OF_BUDGET and len(example.operations) <= SMALL_CORE and meter.seconds_left == 0:
        answer = _run_wing_gong(example, _create_grace_meter(example.operations, model, meter))
    if answer is Answer.LINEARIZABLE and len(example.operations) < len(history):  # fall back to the whole history
        known_at = list_by_return(history)[-1]
        example = Subhistory(history.operations, model)
        explanation = ""
        answer = wing_gong.search(history.operations, model, meter.part(steps=meter.budget.steps)).answer
    if answer is not Answer.NOT_LINEARIZABLE:
        meter.read_clock()
        return None

    end_rank = history.operations[known_at].return_rank
    blocked = example.blocked
    prefix = prefix_operations(history.operations, end_rank)
    states: tuple[State, ...] = ()
    if not decision.core_conflicts_by_version and blocked.return_rank == end_rank and len(prefix) <= 2 * MAX_STEPS:
        with suppress(BudgetExceededError):
            states = find_possible_states(
                _drop_later_failures(history.prefix(known_at), history), blocked, model, meter
            )
    return Violation(
        key=key,
        blocked=blocked,
        states=states,
        prefix=prefix,
        window=tuple(example.operations),
        judge=example.model,
        sentence=format_sentence(blocked, key, explanation, history.source),
        label=get_label(explanation),
        shortest=example.is_minimal,
        span=span,
    )


def confirm_core(
    history: History,
    relevant: Sequence[Operation],
    key: Key,
    model: Model,
    decision: Decision,
    meter: Meter,
    span: TimeSpan,
) -> Violation | None:
    """Return the decision's core as a violation if the Wing-Gong search rejects it, even after the budget ran out.

    Returns None if it does not, or if the decision has no core. The violation's prefix is taken from `relevant`.
    """
    if not decision.core or decision.blocked < 0:
        return None
    blocked = history.operations[decision.blocked]
    core = [history.operations[index] for index in interruptible(sorted(decision.core))]
    if decision.core_holds_in_prefix and isinstance(model.step, BuiltInStep):
        core = list(prefix_operations(core, blocked.return_rank))
    grace = _create_grace_meter(core, model, meter)
    example, explanation = _shorten(Subhistory(core, decision.core_model or model), decision.sentence, model, grace)
    if _run_wing_gong(example, grace) is not Answer.NOT_LINEARIZABLE:
        return None
    end_rank = max(blocked.return_rank, example.blocked.return_rank)
    if decision.core_must_not_shrink:  # the prefix may end with an operation that is not in the core
        blocked = example.blocked
    return Violation(
        key=key,
        blocked=blocked,
        states=(),
        prefix=prefix_operations(relevant, end_rank),
        window=tuple(example.operations),
        judge=example.model,
        sentence=format_sentence(blocked, key, explanation, history.source),
        label=get_label(explanation),
        shortest=len(example.operations) == 1,
        span=span,
    )


def is_confirmed(history: History, model: Model, decision: Decision, meter: Meter) -> bool:
    """Return whether the Wing-Gong search confirms an engine's rejection of the history."""
    return find_counterexample(history, None, model, decision, meter) is not None


def _create_grace_meter(core: Sequence[Operation], model: Model, meter: Meter) -> Meter:
    """Return a meter for confirming a core, which has a little budget even if `meter` has none left."""
    is_quick = isinstance(model.step, BuiltInStep) and len(core) <= SMALL_CORE
    seconds = None if is_quick or meter.seconds_left is None else max(meter.seconds_left, GRACE_S)
    steps = CORE_STEPS + STEPS_PER_OPERATION * len(core)
    return Meter(Budget(seconds=seconds, steps=steps, bytes=meter.budget.bytes), meter.clock)


def _run_wing_gong(example: Subhistory, meter: Meter) -> Answer:
    """Return the answer of the Wing-Gong search for a candidate counterexample."""
    return wing_gong.search(
        example.operations, merge_unobserved_values(example.model, example.operations), meter
    ).answer


def _shorten(example: Subhistory, explanation: str, model: Model, meter: Meter) -> tuple[Subhistory, str]:
    """Shorten the counterexample of a counter, lock or queue in the way that is specific to its data type."""
    if can_summarize(model) and isinstance(model.initial, int):
        return summarize_additions(example, explanation, model.initial, meter)
    if len(example.operations) > MAX_EXHAUSTIVE_CUTS and has_pairs(example.model):
        oracle = Oracle(example.model, meter.part(share=MINIMIZATION_SHARE), STEPS_PER_TEST)
        with suppress(BudgetExceededError):
            part = drop_early_pairs(History(example.operations, ""), example.model, oracle.rejects)
            return example._replace(operations=part.operations), explanation
    return example, explanation


def _drop_later_failures(prefix: History, history: History) -> History:
    """Return the prefix without the pending operations that failed later, and so cannot have had an effect."""
    pairs = enumerate(zip(prefix, history, strict=False))
    return prefix.part([index for index, (early, final) in pairs if early.returned or final.status != "fail"])
