"""Hints for a register that is erased.

Erases divide the history of a register into lives. Null is then no unique value, and versions may repeat, so neither
the zones nor the versions give the order. Registers that are never erased keep the engines `register` and `versions`.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import NEVER, Operation
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import ERASE
from splitbrain.checkers.linearizability.register.lazy_order import find_lazy_order
from splitbrain.checkers.linearizability.register.versions import find_conflict
from splitbrain.checkers.models.model import Anomaly, Model, State
from splitbrain.checkers.models.register import (
    ERASED_VERSIONED_REGISTER,
    cas_register,
    erasable_gapped_register,
    is_erase,
    is_update,
    value_after,
)


def adapt_to_erases(model: Model, operations: Sequence[Operation]) -> Model:
    """Return the model with hints that hold for these operations on one key. Its step stays the same."""
    # A recording that is still columnar has not been normalized, so it has no erases.
    if "write" not in model.operations or isinstance(operations, RecordedOperations):
        return model
    if not any(map(is_erase, interruptible(operations))):
        return model
    # With one more name, the model shares no cached transitions with one in which a write of null is no erase.
    adapted = replace(model, operations=model.operations | {ERASE}, likely_order=partial(find_lazy_order, model=model))
    if model.single_value or model.reads_change_state:
        return adapted

    # The versions count updates. After an erase, a read may be the first to show where the count resumed.
    adapted = replace(adapted, versioned=False, reads_change_state=True, normalizer=None, with_gaps=None)
    if not model.datatype:  # a user has altered the model
        return adapted
    assert isinstance(model.initial, tuple), "the state is a value and its version"
    initial = model.initial[0]
    return replace(
        adapted,
        datatype=ERASED_VERSIONED_REGISTER,
        find_anomaly=partial(_find_anomaly, initial=initial),
        relaxed=erasable_gapped_register(initial),
    )


def _find_anomaly(operations: Sequence[Operation], initial: State) -> Anomaly | None:
    """Return the first stale read or conflict between the versions of one life, or None."""
    anomalies = []
    for replies in _group_by_life(operations, initial):
        if conflict := find_conflict(replies):
            core = sorted([conflict.first, conflict.second], key=lambda op: op.call_rank)
            anomalies.append(Anomaly(tuple(core), conflict.second, conflict.sentence, relaxed=True))

    find_stale_read = cas_register(initial).find_anomaly
    assert find_stale_read is not None
    if stale := find_stale_read(operations):
        # Of two explanations for one reply, an erase says more than versions, and versions more than a write.
        position = 0 if is_erase(stale.core[0]) else len(anomalies)
        anomalies.insert(position, stale._replace(relaxed=len(stale.core) > 1))
    return min(anomalies, key=lambda anomaly: anomaly.blocked.return_rank, default=None)


def _group_by_life(operations: Sequence[Operation], initial: State) -> Iterable[list[Operation]]:
    """Return groups of operations between which no linearization has an erase. Doubtful operations are left out.

    No erase lies between the only write of a value and a reply with that value. The write takes effect between its call
    and the first such reply. If no erase overlaps that interval, the number of earlier erases identifies the life.
    """
    updates = [op for op in interruptible(operations) if is_update(op)]
    erase_calls = sorted(op.call_rank for op in updates if is_erase(op))
    erase_returns = sorted(op.return_rank for op in updates if is_erase(op))
    write_counts = Counter([None, initial, *map(value_after, updates)])
    replies = defaultdict[State, list[Operation]](list)
    for op in interruptible(operations):
        if op.returned:
            replies[value_after(op)].append(op)

    lives = defaultdict[int, list[Operation]](list)
    for update in interruptible(updates):
        value = value_after(update)
        if write_counts[value] > 1:
            continue
        first_reply = min((op.return_rank for op in replies[value]), default=NEVER)
        life = bisect_left(erase_returns, update.call_rank)
        if life == bisect_left(erase_calls, first_reply):
            lives[life] += replies[value]
    return lives.values()
