"""Replay a witness against the model. Every valid verdict passes this check, which trusts no engine."""

from collections.abc import Sequence

from splitbrain.checkers.budget import Budget, Meter, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import as_words, gather
from splitbrain.checkers.history.columnar.columns import select_operations
from splitbrain.checkers.history.columnar.operations import iter_outlines
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.kernels.c_types import make_array
from splitbrain.checkers.kernels.loader import is_compiled
from splitbrain.checkers.linearizability.decision import Decision
from splitbrain.checkers.linearizability.witness_kernel import is_legal_queue_order, respects_real_time
from splitbrain.checkers.models import ILLEGAL, Model
from splitbrain.checkers.models.in_place import make_in_place_step

BUILT_IN_STEPS_PER_CHARGE = 32
REPLAY_OUT_OF_BUDGET = "the budget ran out before it was replayed"


def replay(
    witness: Sequence[Operation], operations: Sequence[Operation], model: Model, meter: Meter | None = None
) -> str | None:
    """Return what is wrong with the witness, or None if it is a linearization of the operations. O(n).

    Returns REPLAY_OUT_OF_BUDGET if the budget runs out.
    """
    meter = meter or Meter(Budget())
    state, step = make_in_place_step(model)
    stride = BUILT_IN_STEPS_PER_CHARGE if model.datatype else 1
    latest_call = -1
    linearized = set[int]()
    for number, operation in enumerate(interruptible(witness)):
        call = operation.call_rank
        if operation.return_rank < latest_call:
            return f"{operation} comes after an operation that was called after it had returned"
        if call in linearized:
            return f"{operation} occurs twice"
        if number % stride == 0 and not meter.spend(stride):
            return REPLAY_OUT_OF_BUDGET
        after = step(state, operation)
        if after is ILLEGAL:
            return f"{operation} is illegal in state {state!r}"
        state = after
        linearized.add(call)
        if call > latest_call:
            latest_call = call
    for op in interruptible(operations):
        if op.return_rank != NEVER and op.call_rank not in linearized:
            return f"{op} is missing"
    return None


def is_valid_columnar_witness(
    decision: Decision, history: History, relevant: Sequence[int], model: Model, *, by_key: bool = False
) -> bool:
    """Return whether the order of a decision is a linearization, without building the operations of a long history.

    If `by_key`, each key has a separate state, and real time is compared only within a key.
    """
    columns = history.columns
    order = as_words(decision.order)
    returned = make_array(len(history))
    key = columns.key if by_key else make_array(len(history))
    keys = len(columns.keys) if by_key else 1
    if not respects_real_time(order, as_words(relevant), columns.events, key, keys, returned):
        return False
    if decision.rows and is_compiled("replay"):  # in plain Python, the model's step is faster
        return is_legal_queue_order(order, *decision.rows, returned)
    initial, step = make_in_place_step(model)
    assert keys == 1 or initial is model.initial, "keys can share only a state that does not change in place"
    states = [initial] * keys
    witness = select_operations(columns.kinds, gather(columns.kind, order)) if columns.has_kinds else history.at(order)
    for key_index, operation in zip(gather(key, order), iter_outlines(witness), strict=True):
        states[key_index] = state = step(states[key_index], operation)
        if state is ILLEGAL:
            return False
    return True
