"""Pure functions that yield smaller variants of a test with explicit faults and operations, largest reduction first."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from splitbrain.harness.definition.builder import node_names, with_schedule
from splitbrain.harness.definition.test import Test
from splitbrain.harness.generator.explicit import Operations, ScheduledOperation
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.nemesis.faults.data import DataFault

T = TypeVar("T")

MS = 1_000_000
_MAX_CHUNKS = 32
_MAX_GAPS = 4


def limit_ns(test: Test) -> int:
    """Return the test's time limit in nanoseconds."""
    return round(test.time_limit_s * 1e9)


def is_closing(window: FaultWindow, end_ns: int) -> bool:
    """Return whether this is a closing fault, which is injected once more after the cluster has recovered."""
    return window.begin_ns >= end_ns and window.asked == fault_type(window.fault).closing


def with_faults(test: Test, windows: Iterable[FaultWindow], end_ns: int | None = None) -> Test:
    """Return the test with these faults and the time limit `end_ns`. Faults that last longer end with the run.

    Lasting and closing faults move to the new limit. Other faults and operations that begin at or after it are dropped.
    """
    end_ns = limit_ns(test) if end_ns is None else max(end_ns, MS)
    schedule: list[FaultWindow] = []
    closing: set[str] = set()
    # Only the test says which settings apply, or an exported test would get back those that were removed from it.
    for window in sorted((replace(window, tuning=None) for window in windows), key=attrgetter("begin_ns"))[::-1]:
        if window.lasting:
            schedule.insert(0, replace(window, begin_ns=end_ns, end_ns=None, overtime_ns=0))
        elif is_closing(window, max(end_ns, limit_ns(test))):
            closing.add(window.fault)
            schedule.insert(0, replace(window, begin_ns=end_ns + MS, end_ns=None, overtime_ns=0))
        elif window.begin_ns < end_ns:
            until_ns = end_ns if window.end_ns is None else min(max(window.end_ns, window.begin_ns + 1), end_ns)
            is_open = until_ns == end_ns and window.fault not in closing  # faults of one kind must not overlap
            schedule.insert(0, replace(window, end_ns=None if is_open else until_ns, overtime_ns=0))
    operations = test.operations and tuple(op for op in test.operations if op.time_ns < end_ns)
    without_faults = replace(test, nemesis=(), operations=operations, time_limit_s=end_ns / 1e9)
    return with_schedule(without_faults, tuple(sorted(schedule, key=attrgetter("begin_ns"))))


def make_explicit(test: Test, faults: Sequence[FaultWindow], issued: Sequence[ScheduledOperation]) -> Test:
    """Return the test with its random choices replaced by the faults and operations of one of its runs.

    The time limit is extended to include them all.
    """
    if test.operations is None:
        test = replace(test, operations=msgspec.json.decode(msgspec.json.encode(issued), type=Operations))
    if test.schedule is not None and all(window.resolved for window in test.schedule):
        faults = test.schedule
    times_ns = [
        window.begin_ns for window in faults if not window.lasting and window.asked != fault_type(window.fault).closing
    ]
    times_ns += [op.time_ns for op in test.operations or ()]
    return with_faults(test, faults, max(limit_ns(test), max(times_ns, default=0) + 1))


def clear_targets(windows: Iterable[FaultWindow]) -> list[FaultWindow]:
    """Return the faults without their resolved targets, so that the next run chooses the targets again."""
    return [replace(window, resolved=None) for window in windows]


def _remove_chunks(items: Sequence[T]) -> Iterator[tuple[T, ...]]:
    """Yield the items without each half, then each quarter, and so on, up to about `_MAX_CHUNKS` parts.

    This is ddmin (Zeller and Hildebrandt 2002).
    """
    size = len(items)
    while size > max(1, len(items) // _MAX_CHUNKS):
        size = math.ceil(size / 2)
        for start in range(0, len(items), size):
            yield (*items[:start], *items[start + size :])


def _remove_groups(items: Sequence[T], field: str) -> Iterator[tuple[T, ...]]:
    """Group the items by `field`, and yield them with chunks of whole groups removed."""
    group = attrgetter(field)
    for remaining in _remove_chunks(list(dict.fromkeys(map(group, items)))):
        yield tuple(item for item in items if group(item) in remaining)


# -- faults and nodes --------------------------------------------------------------------------------------------------


def fewer_faults(test: Test) -> Iterator[Test]:
    """Yield the test with faults removed, and then with consecutive faults of the same kind merged."""
    windows = test.schedule or ()
    for rest in ((), *_remove_groups(windows, "fault"), *_remove_chunks(windows)):
        yield with_faults(test, rest)
    for first, second in pairwise(sorted(windows, key=attrgetter("fault"))):
        if first.fault == second.fault:
            others = [window for window in windows if window not in (first, second)]
            yield with_faults(test, [*others, replace(first, end_ns=second.end_ns)])


def without_each_fault(test: Test) -> Iterator[Test]:
    """Yield the test once for each scheduled fault, with that fault removed."""
    windows = test.schedule or ()
    for index in range(len(windows)):
        yield with_schedule(replace(test, nemesis=()), windows[:index] + windows[index + 1 :])


def restrict_to_nodes(test: Test, remaining: Sequence[str]) -> Test:
    """Return the test on a subset of its nodes, renamed n1, n2 and so on. Clients keep their nodes if possible.

    Faults that lose all their targets are dropped, and those that must hit a minority choose new ones.
    """
    nodes = node_names(len(remaining))
    names = dict.fromkeys(test.nodes) | dict(zip(remaining, nodes, strict=True))

    def client(old: int) -> int:
        turn, index = divmod(old, len(test.nodes))
        return turn * len(remaining) + (
            remaining.index(test.nodes[index]) if test.nodes[index] in remaining else index % len(remaining)
        )

    def resolve(window: FaultWindow) -> Any:  # noqa: ANN401 - JSON
        """Five nodes tolerate losing two permanently, or their data, but three do not."""
        is_permanent = window.lasting or issubclass(fault_type(window.fault), DataFault)
        return None if is_permanent else _rename_nodes(window.resolved, names)

    windows = [replace(window, resolved=resolve(window)) for window in test.schedule or ()]
    smaller = _reassign_clients(replace(test, nodes=nodes), client)
    return with_faults(smaller, [window for window in windows if window.resolved is None or window.resolved["nodes"]])


def _rename_nodes(value: Any, names: Mapping[str, str | None]) -> Any:  # noqa: ANN401 - JSON
    """Rename the nodes in a JSON value, and remove those whose new name is None."""
    if isinstance(value, Mapping):
        return {new: _rename_nodes(inner, names) for key, inner in value.items() if (new := names.get(key, key))}
    if isinstance(value, list | tuple):
        return [new for inner in value if (new := _rename_nodes(inner, names)) is not None]
    return names.get(value, value)


def fewer_settings(test: Test) -> Iterator[Test]:
    """Yield the test without any tuning, and then with chunks of its tuning settings removed."""
    settings = test.tuning.split(",") if test.tuning else []
    for rest in ((), *_remove_chunks(settings)):
        yield replace(test, tuning=",".join(rest) or None)


# -- operations and clients --------------------------------------------------------------------------------------------


def smaller_preload(test: Test) -> Iterator[Test]:
    """Yield the test without its preload, and then with a part of it."""
    if test.preload:
        for key_count in (0, test.preload // 10, test.preload // 2, test.preload * 3 // 4):
            yield replace(test, preload=key_count or msgspec.UNSET)


def fewer_keys(test: Test) -> Iterator[Test]:
    """Yield the test with all operations on some of its keys removed."""
    return (replace(test, operations=rest) for rest in _remove_groups(test.operations or (), "key"))


def fewer_operations(test: Test) -> Iterator[Test]:
    """Yield the test with operations removed. At least one remains, since a run without any is never valid."""
    ops = test.operations or ()
    for rest in (ops[::8], ops[::2], ops[1::2]):
        yield replace(test, operations=rest or ops)
    for rest in _remove_chunks(ops):
        yield replace(test, operations=rest)


def fewer_kinds(test: Test) -> Iterator[Test]:
    """Yield the test without some operation types or clients.

    The first variant replaces each cas by a write, since a cas depends on all updates before it.
    """
    ops = test.operations or ()
    yield replace(test, operations=tuple(next(_simplify_operation(op), op) for op in ops))
    for rest in (*_remove_groups(ops, "f"), *_remove_groups(ops, "client")):
        yield replace(test, operations=rest)


def simpler_operations(test: Test) -> Iterator[Test]:
    """Yield the test with one operation simplified at a time. Yields nothing if there are many operations."""
    ops = test.operations or ()
    for index, op in enumerate(ops if len(ops) <= _MAX_CHUNKS else ()):
        for simpler in _simplify_operation(op):
            yield replace(test, operations=(*ops[:index], simpler, *ops[index + 1 :]))


def _simplify_operation(operation: ScheduledOperation) -> Iterator[ScheduledOperation]:
    """Yield simpler forms of an operation: a write for a cas, or a transaction with fewer steps."""
    match operation.f, operation.value:
        case "cas", [_, new]:
            yield replace(operation, f="write", value=new)
        case _, [[*_], *_] as steps:  # of a transaction
            yield from (replace(operation, value=list(rest)) for rest in _remove_chunks(steps))


def fewer_clients(test: Test) -> Iterator[Test]:
    """Yield the test with its operations reassigned to one client, one per node, two per node, and all clients."""
    nodes = len(test.nodes)
    for count in (1, nodes, 2 * nodes, test.concurrency):
        yield _reassign_clients(test, lambda client: client % count)  # noqa: B023 - called at once


def _reassign_clients(test: Test, client: Callable[[int], int]) -> Test:
    """Return the test with each operation's client mapped through `client`, and the concurrency adjusted to match."""
    operations = tuple(replace(op, client=client(op.client)) for op in test.operations or ())
    return replace(test, operations=operations, concurrency=1 + max((op.client for op in operations), default=0))


# -- times -------------------------------------------------------------------------------------------------------------


def truncate(test: Test, at_ns: int | None) -> Iterator[Test]:
    """Yield the test cut off around the violation. Earlier cuts come first, since there may be an earlier violation."""
    last_ns = limit_ns(test) if at_ns is None else min(at_ns, limit_ns(test))
    for end_ns in (last_ns // 4, last_ns // 2, last_ns, last_ns + 500 * MS):
        if (rounded_ns := (end_ns // (100 * MS) + 1) * 100 * MS) < limit_ns(test):
            yield with_faults(test, test.schedule or (), rounded_ns)


def shorter_gaps(test: Test) -> Iterator[Test]:
    """Yield the test with each of its longest idle periods almost removed, or halved."""
    times_ns = {0, limit_ns(test), *(op.time_ns for op in test.operations or ())}
    times_ns |= {time_ns for window in test.schedule or () for time_ns in (window.begin_ns, window.end_ns or 0)}
    for begin_ns, end_ns in sorted(pairwise(sorted(times_ns)), key=lambda gap: gap[0] - gap[1])[:_MAX_GAPS]:
        # Shift by whole heartbeat intervals, so that later events find the nodes in the same phase.
        beats = (end_ns - begin_ns - 1) // (100 * MS)
        for shift_ns in (beats * 100 * MS, beats // 2 * 100 * MS):
            yield _move_earlier(test, end_ns, shift_ns)


def _move_earlier(test: Test, from_ns: int, shift_ns: int) -> Test:
    """Return the test with everything from that time on moved earlier."""
    return _map_times(test, lambda time_ns: time_ns - shift_ns if time_ns >= from_ns else time_ns)


def rounder_times(test: Test) -> Iterator[Test]:
    """Yield the test with all times rounded to 100 ms, 10 ms and 1 ms."""
    for digits in (-8, -7, -6):
        yield _map_times(test, lambda time_ns: round(time_ns, digits))  # noqa: B023 - called at once


def _map_times(test: Test, new_time: Callable[[int], int]) -> Test:
    """Return the test with `new_time` applied to the times of its operations and faults, and to its time limit."""
    operations = tuple(replace(op, time_ns=new_time(op.time_ns)) for op in test.operations or ())
    windows = [
        replace(window, begin_ns=new_time(window.begin_ns), end_ns=window.end_ns and new_time(window.end_ns))
        for window in test.schedule or ()
    ]
    return with_faults(
        replace(test, operations=operations, time_limit_s=max(new_time(limit_ns(test)), MS) / 1e9), windows
    )
