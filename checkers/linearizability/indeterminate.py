"""What a valid history says of its unfinished operations: each must, may or cannot have happened.

If the history is not linearizable without an operation, it must have happened. If it is not linearizable once the
operation is required to take place, it cannot have happened. The witness answers one of these questions and often,
slightly changed, the other. Engines answer the rest, and their refutations count only once the reference search has
confirmed them. What the budget does not cover is undecided.
"""

from collections.abc import Iterator, Sequence
from typing import Literal

from msgspec.structs import replace

from splitbrain.checkers.budget import Budget, Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.linearizability.counterexample.find import confirmed
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.dispatch import decide
from splitbrain.checkers.models import Illegal, Model, State, get
from splitbrain.checkers.models.validation import guarded
from splitbrain.checkers.result import Result

Fate = Literal["must", "may", "cannot", "undecided"]
STEPS_EACH = 100_000
END = NEVER - 1


def unfinished(result: Result, model: Model | str, meter: Meter | None = None) -> Iterator[tuple[Operation, Fate]]:
    """Yield each unfinished operation of a valid result and its fate, key by key and in order of calls."""
    model, meter = guarded(get(model) if isinstance(model, str) else model), meter or Meter(Budget())
    for part in result.keys or (result,):
        yield from _unfinished(part, model, meter)


def _unfinished(result: Result, model: Model, meter: Meter) -> Iterator[tuple[Operation, Fate]]:
    """Yield the same for the result of one key."""
    if result.witness is None:
        return
    states: list[State] = [model.initial]  # before each operation of the witness, and at the end
    for one in result.witness:
        after = model.step(states[-1], one)
        assert not isinstance(after, Illegal), "the witness was replayed"
        states.append(after)
        if not meter.spend():
            break
    place_of = {one.call_rank: place for place, one in enumerate(result.witness)}
    for operation in result.unfinished:
        if not meter.read_clock():
            yield operation, "undecided"
        elif operation.call_rank in place_of:
            spared = _spared(result.witness, place_of[operation.call_rank], states, model, meter)
            without = [one for one in result.relevant if one.call_rank != operation.call_rank]
            yield operation, "may" if spared else _fate(without, model, meter, "must")
        elif not isinstance(model.step(states[-1], operation), Illegal):
            yield operation, "may"
        else:
            forced = replace(operation, return_rank=END)
            with_it = [forced if one.call_rank == operation.call_rank else one for one in result.relevant]
            yield operation, _fate(with_it, model, meter, "cannot")


def _spared(witness: Sequence[Operation], place: int, states: Sequence[State], model: Model, meter: Meter) -> bool:
    """Return whether the witness stays legal without the operation at that place.

    True once both reach the same state; false, without further proof, once an operation is illegal.
    """
    state = states[place]
    for later in range(place + 1, len(witness)):
        if exact_key(state) == exact_key(states[later]):
            return True
        after = model.step(state, witness[later])
        if isinstance(after, Illegal) or not meter.spend():
            return False
        state = after
    return True


def _fate(operations: list[Operation], model: Model, meter: Meter, if_refuted: Fate) -> Fate:
    """Return `if_refuted` if the operations have no linearization, and "may" if they have one."""
    allowance = meter.part(steps=meter.at_most(STEPS_EACH))
    history = History(operations, "part")
    decision = decide(history, model, "auto", allowance)
    meter.spend(allowance.steps)
    if decision.answer is Answer.LINEARIZED:
        return "may"
    if decision.answer is Answer.EXHAUSTED or not confirmed(history, model, decision, meter):
        return "undecided"
    return if_refuted
