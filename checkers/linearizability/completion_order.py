"""The simplest engine: try the operations in completion order, which always respects real time."""

from itertools import pairwise, takewhile

from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.models import Illegal, Model
from splitbrain.checkers.models.in_place import make_in_place_step
from splitbrain.checkers.models.queue import QUEUES

NAME = "walk"


def decide(history: History, model: Model, meter: Meter) -> Decision | None:
    """Return the decision if completion order is legal or the only order; None if another may be legal. O(n).

    A queue or stack is never rejected here, but left to the queue engine. The answer is OUT_OF_BUDGET if the meter runs
    out.
    """
    operations = history.operations
    observes = model.observes
    state, step = make_in_place_step(model)
    order: list[int] = []
    for code in history.columns.events:
        if code >= 0:
            continue
        operation = operations[~code]
        if not observes(operation):
            continue
        if not meter.spend():
            return Decision(Answer.OUT_OF_BUDGET, NAME, progress=f"{len(order)} operations in order of completion")
        after = step(state, operation)
        if isinstance(after, Illegal):
            if model.datatype in QUEUES or not _is_sequential(history, model, ~code):  # that engine explains better
                return None
            return Decision(Answer.NOT_LINEARIZABLE, NAME, blocked=~code, is_exhaustive=True)
        state = after
        order.append(~code)
    return Decision(Answer.LINEARIZABLE, NAME, order=order)


def _is_sequential(history: History, model: Model, last: int) -> bool:
    """Return whether no two operations overlapped before the operation at index `last` returned."""
    end = history.operations[last].return_rank
    started = filter(model.is_relevant, takewhile(lambda op: op.call_rank < end, history))
    return all(first.return_rank < second.call_rank for first, second in pairwise(started))
