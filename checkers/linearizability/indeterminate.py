"""Decide whether each indeterminate (`info`) operation of a valid history must, may or cannot have taken effect.

If the history is not linearizable without an operation, it must have taken effect. If the history is not linearizable
once the operation is required, it cannot have. The witness answers one of these questions and often, with a small
change, the other. The engines answer the rest, and a rejection counts only once the Wing-Gong search has confirmed it.
Whatever the budget does not cover is undecided.
"""

from collections.abc import Iterator, Sequence
from typing import Literal

from msgspec.structs import replace

from splitbrain.checkers.budget import Budget, Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.linearizability.counterexample.search import is_confirmed
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.dispatch import decide
from splitbrain.checkers.linearizability.register.erases import adapt_to_erases
from splitbrain.checkers.models import Illegal, Model, State, get
from splitbrain.checkers.models.validation import wrap_model
from splitbrain.checkers.result import Result

Effect = Literal["must", "may", "cannot", "undecided"]
MAX_STEPS_PER_OPERATION = 100_000
END = NEVER - 1


def unfinished(result: Result, model: Model | str, meter: Meter | None = None) -> Iterator[tuple[Operation, Effect]]:
    """Yield each indeterminate operation of a valid result, and whether it must, may or cannot have taken effect.

    `result` is what `check` returned for `model`. The operations are grouped by key, in call order.

    Finding out whether an operation took effect can require a search. If the search exceeds its budget, the answer for
    that operation is "undecided". splitbrain uses `meter` to pass in its remaining budget; you can omit this argument.
    """
    model = wrap_model(get(model) if isinstance(model, str) else model)
    meter = meter or Meter(Budget())
    for part in result.keys or (result,):
        yield from _classify_key(part, model, meter)


def _classify_key(result: Result, model: Model, meter: Meter) -> Iterator[tuple[Operation, Effect]]:
    """Yield each indeterminate operation in the result of one key, and whether it took effect."""
    if result.witness is None:
        return
    states: list[State] = [model.initial]  # before each operation of the witness, and at the end
    for op in result.witness:
        after = model.step(states[-1], op)
        assert not isinstance(after, Illegal), "the witness was replayed"
        states.append(after)
        if not meter.spend():
            break
    index_of = {op.call_rank: index for index, op in enumerate(result.witness)}
    for operation in result.unfinished:
        if not meter.read_clock():
            yield operation, "undecided"
        elif operation.call_rank in index_of:
            is_optional = _is_legal_without(result.witness, index_of[operation.call_rank], states, model, meter)
            without = [op for op in result.relevant if op.call_rank != operation.call_rank]
            yield operation, "may" if is_optional else _decide_effect(without, model, meter, "must")
        elif not isinstance(model.step(states[-1], operation), Illegal):
            yield operation, "may"
        else:
            forced = replace(operation, return_rank=END)
            with_forced = [forced if op.call_rank == operation.call_rank else op for op in result.relevant]
            yield operation, _decide_effect(with_forced, model, meter, "cannot")


def _is_legal_without(
    witness: Sequence[Operation], index: int, states: Sequence[State], model: Model, meter: Meter
) -> bool:
    """Return whether the witness stays legal without the operation at that index.

    True as soon as both orders reach the same state. False, which proves nothing, as soon as an operation is illegal.
    """
    state = states[index]
    for later in range(index + 1, len(witness)):
        if exact_key(state) == exact_key(states[later]):
            return True
        after = model.step(state, witness[later])
        if isinstance(after, Illegal) or not meter.spend():
            return False
        state = after
    return True


def _decide_effect(operations: list[Operation], model: Model, meter: Meter, if_rejected: Effect) -> Effect:
    """Return "may" if the operations are linearizable, `if_rejected` if they are not, and otherwise "undecided"."""
    limited_meter = meter.part(steps=meter.at_most(MAX_STEPS_PER_OPERATION))
    history = History(operations, "part")
    model = adapt_to_erases(model, operations)
    decision = decide(history, model, "auto", limited_meter)
    meter.spend(limited_meter.steps)
    if decision.answer is Answer.LINEARIZABLE:
        return "may"
    if decision.answer is Answer.OUT_OF_BUDGET or not is_confirmed(history, model, decision, meter):
        return "undecided"
    return if_rejected
