"""Cut off the beginning of a history of a lock or a queue, which has no blind write at which to cut.

An owner's n-th acquisition is undone by its n-th release, and the n-th enqueue of a value by its n-th dequeue. For any
k, delete the k puts and the k takes of one owner or value that returned first.

Proof that this keeps a linearizable history linearizable: a linearization stays legal without its first k pairs. If an
operation that stays is among those, an equal one that is deleted comes later, and returned sooner. So the one that
stays is still open then, and can have that place instead. This fails for a stack, whose n-th pop may undo any push.
"""

from collections import defaultdict
from collections.abc import Callable
from itertools import chain

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.operations import outlined
from splitbrain.checkers.models import Model, State
from splitbrain.checkers.models.queues import starts_empty

Pair = tuple[int, int]
_GROWTH = 4


def has_pairs(model: Model) -> bool:
    if model.datatype in ("queue", "priority-queue", "unordered-queue"):
        return starts_empty(model)
    return model.datatype == "mutex" or (model.datatype == "lock" and model.initial is None)


def without_early_pairs(history: History, model: Model, refuted: Callable[[History], bool]) -> History:
    """Return the history with about as few of its latest pairs as leave it refuted."""
    pairs, unpaired = paired(history, model)
    count = 1  # the last pair may have the operation that cannot be placed
    while count < len(pairs):
        late = [place for pair in pairs[-count:] for place in pair]
        part = History(list(history.at(sorted({*unpaired, *late}))), history.source)
        if refuted(part):
            return part
        count *= _GROWTH
    return history


def paired(history: History, model: Model) -> tuple[list[Pair], list[int]]:
    """Return the places of each put and its take, in the order in which they may be deleted, and all others. O(n).

    A dequeue that found nothing changes nothing, and is a pair by itself.
    """
    returned = [~code for code in paced(history.columns.events) if code < 0]
    puts, takes = defaultdict[State, list[int]](list), defaultdict[State, list[int]](list)
    pairs, is_mutex = list[Pair](), model.datatype == "mutex"
    for place, one in zip(returned, outlined(history.at(returned)), strict=True):
        name = None if is_mutex else one.result if one.f == "dequeue" else one.value
        if one.status != "ok":
            continue
        if name is None and one.f == "dequeue":
            pairs.append((place, place))
            continue
        alike, others = (puts[name], takes[name]) if one.f in ("acquire", "enqueue") else (takes[name], puts[name])
        if len(alike) < len(others):
            pairs.append((others[len(alike)], place))
        alike.append(place)
    unpaired = sorted(set(range(len(history))).difference(chain.from_iterable(pairs)))
    if any(one.f == "enqueue" and one.value is None for one in outlined(history.at(unpaired))):
        return [], [*range(len(history))]  # a dequeue of null may have taken something
    return pairs, unpaired
