"""Replay a witness against the model. Every valid verdict passes this check, which trusts no engine."""

from array import array
from collections.abc import Sequence

from splitbrain.checkers.budget import Budget, Meter, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.bulk_array_helpers import gather
from splitbrain.checkers.history.columnar.columns import select_operations
from splitbrain.checkers.history.columnar.lazy_operations import iter_outlines
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.linearizability.engine_result import Decision
from splitbrain.checkers.linearizability.search.backends import select_backend
from splitbrain.checkers.linearizability.witness_replay_kernel import is_legal_queue_order, respects_real_time
from splitbrain.checkers.models import ILLEGAL, Model
from splitbrain.checkers.models.in_place_steps import make_in_place_step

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
    stride, latest_call = BUILT_IN_STEPS_PER_CHARGE if model.datatype else 1, -1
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
    backend, columns = select_backend(len(history)), history.columns
    order = backend.array(decision.order)
    position, returned = backend.filled(len(history), 0), backend.filled(len(history), 0)
    events = backend.view(columns.events) if backend.compiled else interruptible(columns.events)
    key, keys = (columns.key, len(columns.keys)) if by_key else (array("q", [0]) * len(history), 1)
    scratch = position, returned, backend.filled(keys, 0)
    if not backend.compile_inline(respects_real_time)(
        order, backend.array(relevant), events, backend.view(key), *scratch
    ):
        return False
    if decision.rows and backend.compiled:
        wanted, held = (backend.filled(len(history) + 1, 0) for _ in range(2))
        return backend.compile_inline(is_legal_queue_order)(order, *decision.rows, returned, wanted, held)
    initial, step = make_in_place_step(model)
    assert keys == 1 or initial is model.initial, "keys can share only a state that does not change in place"
    states, indexes = [initial] * keys, backend.to_words(order)
    witness = (
        select_operations(columns.kinds, gather(columns.kind, indexes)) if columns.has_kinds else history.at(indexes)
    )
    for key_index, operation in zip(gather(key, indexes), iter_outlines(witness), strict=True):
        states[key_index] = state = step(states[key_index], operation)
        if state is ILLEGAL:
            return False
    return True
