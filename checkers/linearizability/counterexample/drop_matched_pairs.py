"""Shorten the history of a lock or a queue, which has no blind write to cut at, by deleting matched pairs.

An owner's nth acquire is undone by its nth release, and the nth enqueue of a value by its nth dequeue. For any k,
delete the k acquires and the k releases (or enqueues and dequeues) of one owner or value that returned first.

Proof that this preserves linearizability: a linearization stays legal without its first k pairs. If an operation that
is kept is among those, then an equal one that is deleted comes later in the order, yet returned sooner. So the kept
operation is still pending at that point, and can take its position. This fails for a stack, whose nth pop may undo any
push.
"""

from collections import defaultdict
from collections.abc import Callable
from itertools import chain

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.lazy_operations import iter_outlines
from splitbrain.checkers.models import Model, State
from splitbrain.checkers.models.hooks import hooks_of

Pair = tuple[int, int]
_GROWTH = 4


def has_pairs(model: Model) -> bool:
    """Return whether matched pairs can be deleted from histories of this model."""
    return bool(model.datatype) and hooks_of(model).has_pairs(model)  # an altered model has no data type


def drop_early_pairs(history: History, model: Model, is_rejected: Callable[[History], bool]) -> History:
    """Return the history with about the fewest of its latest pairs for which it is still rejected."""
    pairs, unpaired = match_pairs(history, model)
    count = 1  # the last pair may contain the operation that cannot be linearized
    while count < len(pairs):
        late = [index for pair in pairs[-count:] for index in pair]
        part = History(list(history.at(sorted({*unpaired, *late}))), history.source)
        if is_rejected(part):
            return part
        count *= _GROWTH
    return history


def match_pairs(history: History, model: Model) -> tuple[list[Pair], list[int]]:
    """Return the indexes of the matched pairs, in the order in which they may be deleted, and all others. O(n).

    A dequeue that found the queue empty changes nothing, and is a pair by itself. If an enqueue of null stays
    unmatched, no pairs are returned.
    """
    returned = [~code for code in interruptible(history.columns.events) if code < 0]
    adds, removals = defaultdict[State, list[int]](list), defaultdict[State, list[int]](list)
    pairs, pair_name = list[Pair](), hooks_of(model).pair_name
    for index, op in zip(returned, iter_outlines(history.at(returned)), strict=True):
        name = pair_name(op)
        if op.status != "ok":
            continue
        if name is None and op.f == "dequeue":
            pairs.append((index, index))
            continue
        same_role, others = (
            (adds[name], removals[name]) if op.f in ("acquire", "enqueue") else (removals[name], adds[name])
        )
        if len(same_role) < len(others):
            pairs.append((others[len(same_role)], index))
        same_role.append(index)
    unpaired = sorted(set(range(len(history))).difference(chain.from_iterable(pairs)))
    if any(op.f == "enqueue" and op.value is None for op in iter_outlines(history.at(unpaired))):
        return [], [*range(len(history))]  # a dequeue of null may have removed an element
    return pairs, unpaired
