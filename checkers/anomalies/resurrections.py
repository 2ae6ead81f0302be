"""Find deleted data that came back: a value that is seen after an acknowledged delete, and was not stored again.

As in `missed_writes`, this only names a violation. No verdict depends on it.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import Operation
from splitbrain.checkers.models.hints import as_elements
from splitbrain.checkers.models.register import cell_access, is_erase


class Resurrection(NamedTuple):
    """An `observer` that found `value`, although `delete` had completed before."""

    value: Hashable
    delete: Operation
    observer: Operation


def find_register_resurrections(ops: Sequence[Operation], initial: Hashable) -> Iterator[Resurrection]:
    """Yield a resurrection for each operation on one register that found an erased value."""
    erases = [op for op in interruptible(ops) if is_erase(op) and op.status == "ok"]
    if not erases:
        return
    writers = defaultdict[Hashable, list[Operation]](list)
    observers = defaultdict[Hashable, list[Operation]](list)
    for op in interruptible(ops):
        updates, observations = cell_access(op)
        for update in updates:
            writers[update.value].append(op)
        for observation in observations:
            observers[observation.value].append(op)
    observers.pop(None, None)
    for value in interruptible(observers):
        yield from _find_for_value(value, writers[value], erases, observers[value], is_initial=value == initial)


def find_set_resurrections(ops: Iterable[Operation], initial: Collection[Hashable]) -> Iterator[Resurrection]:
    """Yield a resurrection for each removed element and each operation on one set that found it."""
    adds = defaultdict[Hashable, list[Operation]](list)
    removes = defaultdict[Hashable, list[Operation]](list)
    queries = []
    for op in interruptible(ops):
        if op.f == "add" and op.status != "fail":
            adds[op.value].append(op)
        elif op.f == "remove" and op.status == "ok":
            removes[op.value].append(op)
        elif op.status == "ok" and op.result:
            queries.append(op)
    if not removes:
        return
    observers = defaultdict[Hashable, list[Operation]](list)
    for op in interruptible(queries):
        found = as_elements(op.result) if op.f == "read" else {op.value}
        for element in removes.keys() & found:
            observers[element].append(op)
    for element, deletes in interruptible(removes.items()):
        yield from _find_for_value(element, adds[element], deletes, observers[element], is_initial=element in initial)


def _find_for_value(
    value: Hashable,
    writers: Sequence[Operation],
    deletes: Sequence[Operation],
    observers: Sequence[Operation],
    *,
    is_initial: bool,
) -> Iterator[Resurrection]:
    """Yield the observers that follow the first delete which follows all writers. `deletes` are in call order."""
    if not writers and not is_initial:
        return
    stored = max((op.return_rank for op in writers), default=-1)
    if len(writers) == 1 and not is_initial:
        # Even an indeterminate write has taken effect once its value is seen.
        stored = min([stored, *(op.return_rank for op in observers if op.return_rank > writers[0].call_rank)])
    later = deletes[bisect_left(deletes, stored, key=attrgetter("call_rank")) :]
    if not later:
        return
    delete = min(later, key=attrgetter("return_rank"))
    yield from (Resurrection(value, delete, op) for op in observers if op.call_rank > delete.return_rank)
