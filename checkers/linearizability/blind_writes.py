"""Cut a history at a blind write, so that nothing before it matters.

This applies to models with `overwrites`. Take a completed overwrite w such that everything concurrent with it is an
overwrite or a read. Delete everything that returned before w was called, and all reads called before w returned.

Proof that this preserves linearizability: take a linearization of the whole history. Omit the deleted operations, and
the indeterminate operations that come before w, which need not have happened. Only overwrites remain before w, and
overwrites are legal in every state. w leads to the same state as before, and nothing after it has changed.
"""

from bisect import bisect_left
from collections.abc import Callable

from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models import Model

REFINEMENTS = 4


def find_latest_failing_cut(
    history: History, blocked: Operation, model: Model, is_rejected: Callable[[History], bool]
) -> tuple[History, Operation | None]:
    """Return the history from about the latest cut after which it is still rejected, and the write at that cut.

    Returns the whole history and None if there is no such cut. The distance doubles with each try, so the work depends
    on how far back the cause is.
    """
    cut_points = find_cut_points(history, blocked, model) if model.overwrites else []
    near = 0
    far = 1
    smallest = history
    while near < len(cut_points):
        far = min(far, len(cut_points))
        part = cut_at(history, cut_points[-far], model)
        if is_rejected(part):
            smallest = part
            break
        near = far
        far = 2 * far
    if smallest is history:
        return history, None
    for _ in range(REFINEMENTS):
        middle = (near + far) // 2
        if middle == near:
            break
        part = cut_at(history, cut_points[-middle], model)
        if is_rejected(part):
            smallest = part
            far = middle
        else:
            near = middle
    return smallest, history.operations[cut_points[-far]]


def cut_at(history: History, start: int, model: Model) -> History:
    """Return what remains of the history after a cut at the overwrite at index `start`. O(n)."""
    first = history.operations[start]
    before = [
        op
        for op in history.operations[:start]
        if not op.returned or (op.return_rank > first.call_rank and not model.is_read_only(op))
    ]
    after = [
        op
        for op in history.operations[start:]
        if op.call_rank > first.return_rank or not (op.returned and model.is_read_only(op))
    ]
    return History([*before, *after], history.source)


def find_cut_points(history: History, blocked: Operation, model: Model) -> list[int]:
    """Return the indexes of the overwrites at which the history can be cut, up to the return of `blocked`."""
    others = [
        op for op in history if op.returned and not (model.is_read_only(op) or op.f in model.overwrites)
    ]  # in order of calls
    calls = [op.call_rank for op in others]
    latest = -1
    returns = []
    for op in others:
        latest = max(latest, op.return_rank)
        returns.append(latest)
    cut_points = []
    for index, op in enumerate(history):
        if op.returned and op.f in model.overwrites and op.call_rank < blocked.return_rank:
            before = bisect_left(calls, op.call_rank)
            if bisect_left(calls, op.return_rank) == before and (before == 0 or returns[before - 1] < op.call_rank):
                cut_points.append(index)
    return cut_points
