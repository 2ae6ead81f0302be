"""Cut a history at a blind write, so that nothing before it matters.

This applies to models with `overwrites`. Take an overwrite w that returned, such that everything concurrent with it is
an overwrite or a read. Delete everything that returned before w was called, and all reads called before w returned.

Proof that this keeps a linearizable history linearizable: take a linearization of the whole, and leave out what was
deleted and whatever never returned and came before w, which need not have happened. What remains before w are
overwrites, which are legal in every state. w leads to the same state as before, and nothing after it has changed.
"""

from bisect import bisect_left
from collections.abc import Callable

from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models import Model

REFINEMENTS = 4


def latest_start(
    history: History, blocked: Operation, model: Model, refuted: Callable[[History], bool]
) -> tuple[History, Operation | None]:
    """Return the history from about the latest cut that is still refuted, and the write there; else all of it and None.

    Looks back twice as far each time, so that the work depends on how far back the cause is.
    """
    places = starts(history, blocked, model) if model.overwrites else []
    near, far, found = 0, 1, history
    while near < len(places):
        far = min(far, len(places))
        part = beginning_at(history, places[-far], model)
        if refuted(part):
            found = part
            break
        near, far = far, 2 * far
    if found is history:
        return history, None
    for _ in range(REFINEMENTS):
        middle = (near + far) // 2
        if middle == near:
            break
        part = beginning_at(history, places[-middle], model)
        if refuted(part):
            found, far = part, middle
        else:
            near = middle
    return found, history.operations[places[-far]]


def beginning_at(history: History, start: int, model: Model) -> History:
    """Return what is left after a cut at the overwrite at place `start`. O(n)."""
    first = history.operations[start]
    kept = [
        one
        for one in history.operations[:start]
        if not one.returned or (one.return_rank > first.call_rank and not model.is_read_only(one))
    ]
    after = [
        one
        for one in history.operations[start:]
        if one.call_rank > first.return_rank or not (one.returned and model.is_read_only(one))
    ]
    return History([*kept, *after], history.source)


def starts(history: History, blocked: Operation, model: Model) -> list[int]:
    """Return the places of the overwrites at which the history can be cut, before the blocked operation returned."""
    others = [
        one for one in history if one.returned and not (model.is_read_only(one) or one.f in model.overwrites)
    ]  # in order of calls
    calls = [one.call_rank for one in others]
    latest, returns = -1, []
    for one in others:
        latest = max(latest, one.return_rank)
        returns.append(latest)
    found = []
    for place, one in enumerate(history):
        if one.returned and one.f in model.overwrites and one.call_rank < blocked.return_rank:
            before = bisect_left(calls, one.call_rank)
            if bisect_left(calls, one.return_rank) == before and (before == 0 or returns[before - 1] < one.call_rank):
                found.append(place)
    return found
