"""Replay a witness: what every valid verdict has passed. Shares no reasoning with any engine."""

from array import array
from collections.abc import Sequence

from splitbrain.checkers.budget import Budget, Meter, paced
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import gathered
from splitbrain.checkers.history.columnar.columns import taken
from splitbrain.checkers.history.columnar.operations import outlined
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.jit.loader import loops_for
from splitbrain.checkers.linearizability.decision import Decision
from splitbrain.checkers.linearizability.witness_kernel import keeps_real_time, takes_in_turn
from splitbrain.checkers.models import ILLEGAL, Model
from splitbrain.checkers.models.in_place_steps import in_place

QUICK_STEPS = 32  # of a built-in model, which are counted together
UNFINISHED = "the budget ran out before it was replayed"


def replay(
    witness: Sequence[Operation], operations: Sequence[Operation], model: Model, meter: Meter | None = None
) -> str | None:
    """Return what is wrong with the witness, or None if it is a linearization of the operations. O(n).

    Returns UNFINISHED if the budget runs out.
    """
    meter = meter or Meter(Budget())
    state, step = in_place(model)
    stride, latest_call = QUICK_STEPS if model.datatype else 1, -1
    placed = set[int]()
    for number, operation in enumerate(paced(witness)):
        call = operation.call_rank
        if operation.return_rank < latest_call:
            return f"{operation} comes after an operation that was called after it had returned"
        if call in placed:
            return f"{operation} is placed twice"
        if number % stride == 0 and not meter.spend(stride):
            return UNFINISHED
        after = step(state, operation)
        if after is ILLEGAL:
            return f"{operation} is illegal in state {state!r}"
        state = after
        placed.add(call)
        if call > latest_call:
            latest_call = call
    for one in paced(operations):
        if one.return_rank != NEVER and one.call_rank not in placed:
            return f"{one} is missing"
    return None


def replays_in_columns(
    decision: Decision, history: History, relevant: Sequence[int], model: Model, *, by_key: bool = False
) -> bool:
    """Return whether the order of a decision is a linearization, without building the operations of a long history.

    If `by_key`, each key has a state and a time of its own.
    """
    loops, columns = loops_for(len(history)), history.columns
    order = loops.array(decision.order)
    position, returned = loops.filled(len(history), 0), loops.filled(len(history), 0)
    events = loops.view(columns.events) if loops.compiled else paced(columns.events)
    key, keys = (columns.key, len(columns.keys)) if by_key else (array("q", [0]) * len(history), 1)
    room = position, returned, loops.filled(keys, 0)
    if not loops.lean(keeps_real_time)(order, loops.array(relevant), events, loops.view(key), *room):
        return False
    if decision.rows and loops.compiled:
        wanted, held = (loops.filled(len(history) + 1, 0) for _ in range(2))
        return loops.lean(takes_in_turn)(order, *decision.rows, returned, wanted, held)
    initial, step = in_place(model)
    assert keys == 1 or initial is model.initial, "keys can share only a state that does not change in place"
    states, places = [initial] * keys, loops.words(order)
    witness = taken(columns.kinds, gathered(columns.kind, places)) if columns.counted else history.at(places)
    for its, operation in zip(gathered(key, places), outlined(witness), strict=True):
        states[its] = state = step(states[its], operation)
        if state is ILLEGAL:
            return False
    return True
