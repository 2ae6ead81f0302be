"""The simplest engine: try the operations in order of completion, which always respects real time."""

from itertools import pairwise, takewhile

from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.models import Illegal, Model
from splitbrain.checkers.models.in_place_steps import in_place
from splitbrain.checkers.models.queues import QUEUES

NAME = "walk"


def decide(history: History, model: Model, meter: Meter) -> Decision | None:
    """Return a linearization, or a refutation if no two operations overlap; None if another order may be legal. O(n)"""
    operations, observes = history.operations, model.observes
    state, step = in_place(model)
    order: list[int] = []
    for code in history.columns.events:
        if code >= 0 or not observes(operation := operations[~code]):
            continue
        if not meter.spend():
            return Decision(Answer.EXHAUSTED, NAME, progress=f"{len(order)} operations in order of completion")
        after = step(state, operation)
        if isinstance(after, Illegal):
            if model.datatype in QUEUES or not _is_sequential(history, model, ~code):  # their engine says why
                return None
            return Decision(Answer.REFUTED, NAME, blocked=~code)
        state = after
        order.append(~code)
    return Decision(Answer.LINEARIZED, NAME, order=order)


def _is_sequential(history: History, model: Model, last: int) -> bool:
    """Return whether, until the operation at place `last` returned, no two operations overlapped."""
    end = history.operations[last].return_rank
    begun = filter(model.is_relevant, takewhile(lambda one: one.call_rank < end, history))
    return all(first.return_rank < second.call_rank for first, second in pairwise(begun))
