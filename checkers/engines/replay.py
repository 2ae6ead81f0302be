"""Replay a witness: what every valid verdict has passed. Shares no reasoning with any engine."""

from collections.abc import Iterable, Sequence
from operator import attrgetter

from splitbrain.checkers.budget import Budget, Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.recorded import RecordedOperations
from splitbrain.checkers.loops.compiled import LONG, compiled
from splitbrain.checkers.models import ILLEGAL, Model
from splitbrain.checkers.models.in_place import in_place
from splitbrain.checkers.models.queues import QUEUES

FIRST_RANKS = 1 << 10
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
    placed = bytearray(FIRST_RANKS)
    for number, operation in enumerate(witness):
        call = operation.call_rank
        if operation.return_rank < latest_call:
            return f"{operation} comes after an operation that was called after it had returned"
        if call >= len(placed):
            placed.extend(bytes(call))  # twice as many, or more
        if placed[call]:
            return f"{operation} is placed twice"
        if number % stride == 0 and not meter.spend(stride):
            return UNFINISHED
        after = step(state, operation)
        if after is ILLEGAL:
            return f"{operation} is illegal in state {state!r}"
        state = after
        placed[call] = 1
        if call > latest_call:
            latest_call = call
    missing = _missing(operations, placed)
    return None if missing is None else f"{missing} is missing"


def replays_compiled(order: Sequence[int], history: History, model: Model) -> bool:
    """Return true if this is a long history of a queue or stack, and compiled loops confirm the order of its places."""
    loops = compiled() if model.datatype in QUEUES and len(history) >= LONG else None
    if loops is None:
        return False
    from splitbrain.checkers.engines.put_and_take_rows import rows_of
    from splitbrain.checkers.loops.queue_replay import is_legal, keeps_real_time

    rows, places = rows_of(history.operations, model, loops), loops.array(order)
    position, returned, wanted, held = (loops.filled(len(history) + 1, 0) for _ in range(4))
    return bool(
        rows
        and loops.lean(keeps_real_time)(places, loops.view(history.columns.events), rows.role, position, returned)
        and loops.lean(is_legal)(places, *rows, returned, wanted, held)
    )


def _missing(operations: Sequence[Operation], placed: bytearray) -> Operation | None:
    """Return the first operation that returned and is not placed."""
    ranks: Iterable[tuple[int, int]] = map(attrgetter("call_rank", "return_rank"), operations)
    if isinstance(operations, RecordedOperations):
        ranks = zip(operations.calls, operations.return_ranks, strict=True)
    known = len(placed)
    for place, (call, back) in enumerate(ranks):
        if back != NEVER and (call >= known or not placed[call]):
            return operations[place]
    return None
