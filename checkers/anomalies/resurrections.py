"""Find values that are seen after an acknowledged delete, and tell data that came back from a replica's lag.

As in `missed_writes`, this only names a violation. No verdict depends on it.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from splitbrain.checkers.anomalies.missed_writes import call_time, return_time
from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.operation import Process
from splitbrain.checkers.models.hints import as_elements
from splitbrain.checkers.models.register import cell_access
from splitbrain.checkers.models.replies.normalize import DELETES


class MissedDelete(NamedTuple):
    """An `observer` that found `value` after `delete` had completed. Unless it `is_resurrected`, it was only stale."""

    value: Hashable
    delete: Operation
    observer: Operation
    is_resurrected: bool


def find_missed_erases(
    ops: Sequence[Operation], initial: Hashable, fault_times: Sequence[float]
) -> Iterator[MissedDelete]:
    """Yield each operation on one register that found a deleted value, whatever the history calls a delete."""
    erases = [op for op in interruptible(ops) if op.recorded_as in DELETES and op.status == "ok"]
    if not erases:
        return
    writers = defaultdict[Hashable, list[Operation]](list)
    hits = defaultdict[Hashable, list[Operation]](list)
    queries = []
    for op in interruptible(ops):
        updates, observations = cell_access(op)
        for update in updates:
            writers[update.value].append(op)
        for observation in observations:
            hits[observation.value].append(op)
            queries.append(op)
    hits.pop(None, None)
    for value in interruptible(hits):
        if delete := _find_final_delete(writers[value], erases, hits[value], is_initial=value == initial):
            yield from _list_misses(value, delete, hits[value], queries, fault_times)


def find_missed_removes(
    ops: Iterable[Operation], initial: Collection[Hashable], fault_times: Sequence[float]
) -> Iterator[MissedDelete]:
    """Yield each operation on one set that found a removed element, once for each such element."""
    adds = defaultdict[Hashable, list[Operation]](list)
    removes = defaultdict[Hashable, list[Operation]](list)
    queries = []
    for op in interruptible(ops):
        if op.f == "add" and op.status != "fail":
            adds[op.value].append(op)
        elif op.f == "remove" and op.status == "ok":
            removes[op.value].append(op)
        elif op.status == "ok":
            queries.append(op)
    if not removes:
        return
    hits = defaultdict[Hashable, list[Operation]](list)
    for op in interruptible(queries):
        if op.result:
            present = as_elements(op.result) if op.f == "read" else {op.value}
            for element in removes.keys() & present:
                hits[element].append(op)
    for element, deletes in interruptible(removes.items()):
        if delete := _find_final_delete(adds[element], deletes, hits[element], is_initial=element in initial):
            relevant = (op for op in queries if op.f == "read" or op.value == element)
            yield from _list_misses(element, delete, hits[element], relevant, fault_times)


def _find_final_delete(
    writers: Sequence[Operation], deletes: Sequence[Operation], hits: Sequence[Operation], *, is_initial: bool
) -> Operation | None:
    """Return the first of the `deletes`, which are in call order, that follows all writers of a value."""
    if not writers and not is_initial:
        return None
    stored = max((op.return_rank for op in writers), default=-1)
    if len(writers) == 1 and not is_initial:
        # Even an indeterminate write has taken effect once its value is seen.
        stored = min([stored, *(op.return_rank for op in hits if op.return_rank > writers[0].call_rank)])
    later = deletes[bisect_left(deletes, stored, key=attrgetter("call_rank")) :]
    return min(later, key=attrgetter("return_rank"), default=None)


def _list_misses(
    value: Hashable,
    delete: Operation,
    hits: Sequence[Operation],
    queries: Iterable[Operation],
    fault_times: Sequence[float],
) -> list[MissedDelete]:
    """Return the `hits` after the delete. They are those of the `queries` that found the value."""
    late = [op for op in hits if op.call_rank > delete.return_rank]
    if not late:
        return []
    queries = list(interruptible(queries))
    is_built_on = any(op.f == "cas" and op.status == "ok" for op in late)
    is_resurrected = is_built_on or _stays(late[-1], queries, fault_times) or _returns(delete, hits, queries)
    return [MissedDelete(value, delete, op, is_resurrected) for op in late]


def _stays(last_hit: Operation, queries: Sequence[Operation], fault_times: Sequence[float]) -> bool:
    """Return whether the value is there in the end: for one process, after the last fault that any query follows."""
    later = [op.process for op in queries if op.call_rank > last_hit.call_rank]
    if last_hit.process in later:
        return False
    if not fault_times:  # then the end is the last series of queries, in which each process has one
        return len(set(later)) == len(later)
    return bisect_right(fault_times, return_time(last_hit)) >= bisect_right(fault_times, call_time(queries[-1]))


def _returns(delete: Operation, hits: Sequence[Operation], queries: Sequence[Operation]) -> bool:
    """Return whether one process saw the value, saw it gone, and saw it again after the delete.

    The first of these is needed because a replica that lags may not even have had the value yet.
    """
    hit_ranks = {op.call_rank for op in hits}
    has_seen = set[Process]()
    has_seen_gone = set[Process]()
    for op in queries:
        if op.call_rank in hit_ranks:
            if op.process in has_seen_gone and op.call_rank > delete.return_rank:
                return True
            has_seen.add(op.process)
        elif op.process in has_seen and op.return_rank > delete.call_rank:
            has_seen_gone.add(op.process)
    return False
