"""Edits: from a test that lists its faults and operations to smaller ones, the boldest first. Pure."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from splitbrain.harness.generator.scheduled import Operations, ScheduledOperation
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.test import Test, node_names, with_schedule

T = TypeVar("T")

MS = 1_000_000
_MOST_PARTS = 32
_MOST_GAPS = 4


def limit_ns(test: Test) -> int:
    return round(test.time_limit_s * 1e9)


def is_closing(window: FaultWindow, end_ns: int) -> bool:
    """Return whether it is what its fault does once more after the cluster has recovered."""
    return window.begin_ns >= end_ns and window.asked == FAULTS[window.fault].closing


def rebuilt(test: Test, windows: Iterable[FaultWindow], end_ns: int | None = None) -> Test:
    """Return the test with these faults, up to that end. What lasts longer ends with the run."""
    end_ns = limit_ns(test) if end_ns is None else max(end_ns, MS)
    schedule: list[FaultWindow] = []
    closing: set[str] = set()
    for one in sorted(windows, key=attrgetter("begin_ns"))[::-1]:
        if one.lasting:
            schedule.insert(0, replace(one, begin_ns=end_ns, end_ns=None, overtime_ns=0))
        elif is_closing(one, max(end_ns, limit_ns(test))):
            closing.add(one.fault)
            schedule.insert(0, replace(one, begin_ns=end_ns + MS, end_ns=None, overtime_ns=0))
        elif one.begin_ns < end_ns:
            until_ns = end_ns if one.end_ns is None else min(max(one.end_ns, one.begin_ns + 1), end_ns)
            is_open = until_ns == end_ns and one.fault not in closing  # faults of one kind must not overlap
            schedule.insert(0, replace(one, end_ns=None if is_open else until_ns, overtime_ns=0))
    operations = test.operations and tuple(one for one in test.operations if one.time_ns < end_ns)
    bare = replace(test, nemesis=(), operations=operations, time_limit_s=end_ns / 1e9)
    return with_schedule(bare, tuple(sorted(schedule, key=attrgetter("begin_ns"))))


def spelled_out(test: Test, faults: Sequence[FaultWindow], issued: Sequence[ScheduledOperation]) -> Test:
    """Return the test with the faults and operations of its run in place of whatever it left to chance."""
    if test.operations is None:
        test = replace(test, operations=msgspec.json.decode(msgspec.json.encode(issued), type=Operations))
    if test.schedule is not None and all(window.resolved for window in test.schedule):
        faults = test.schedule
    times_ns = [one.begin_ns for one in faults if not one.lasting and one.asked != FAULTS[one.fault].closing]
    times_ns += [one.time_ns for one in test.operations or ()]
    return rebuilt(test, faults, max(limit_ns(test), max(times_ns, default=0) + 1))


def aimed_anew(windows: Iterable[FaultWindow]) -> list[FaultWindow]:
    return [replace(window, resolved=None) for window in windows]


def _remainders(items: Sequence[T]) -> Iterator[tuple[T, ...]]:
    """Yield the items without each half, then without each quarter, and so on (ddmin: Zeller and Hildebrandt 2002)."""
    size = len(items)
    while size > max(1, len(items) // _MOST_PARTS):
        size = math.ceil(size / 2)
        for start in range(0, len(items), size):
            yield (*items[:start], *items[start + size :])


def _groups_removed(items: Sequence[T], field: str) -> Iterator[tuple[T, ...]]:
    group = attrgetter(field)
    for kept in _remainders(list(dict.fromkeys(map(group, items)))):
        yield tuple(item for item in items if group(item) in kept)


# -- faults and nodes --------------------------------------------------------------------------------------------------


def fewer_faults(test: Test) -> Iterator[Test]:
    windows = test.schedule or ()
    for rest in ((), *_groups_removed(windows, "fault"), *_remainders(windows)):
        yield rebuilt(test, rest)
    for first, second in pairwise(sorted(windows, key=attrgetter("fault"))):
        if first.fault == second.fault:
            others = [window for window in windows if window not in (first, second)]
            yield rebuilt(test, [*others, replace(first, end_ns=second.end_ns)])


def without_each_fault(test: Test) -> Iterator[Test]:
    windows = test.schedule or ()
    for place in range(len(windows)):
        yield with_schedule(replace(test, nemesis=()), windows[:place] + windows[place + 1 :])


def on_nodes(test: Test, kept: Sequence[str]) -> Test:
    """Return the test on these of its nodes, named n1, n2 and so on. Clients stay with their nodes if they can."""
    nodes = node_names(len(kept))
    names = dict.fromkeys(test.nodes) | dict(zip(kept, nodes, strict=True))

    def client(old: int) -> int:
        turn, place = divmod(old, len(test.nodes))
        return turn * len(kept) + (kept.index(test.nodes[place]) if test.nodes[place] in kept else place % len(kept))

    # Two of five nodes may be gone for good, but not two of three: lasting faults choose again.
    windows = [
        replace(one, resolved=None if one.lasting else _renamed(one.resolved, names)) for one in test.schedule or ()
    ]
    smaller = _with_clients(replace(test, nodes=nodes), client)
    return rebuilt(smaller, [one for one in windows if one.resolved is None or one.resolved["nodes"]])


def _renamed(value: Any, names: Mapping[str, str | None]) -> Any:  # noqa: ANN401 - JSON
    """Return the value with new names of nodes, and without those that have none."""
    if isinstance(value, Mapping):
        return {new: _renamed(inner, names) for key, inner in value.items() if (new := names.get(key, key))}
    if isinstance(value, list | tuple):
        return [new for inner in value if (new := _renamed(inner, names)) is not None]
    return names.get(value, value)


def fewer_settings(test: Test) -> Iterator[Test]:
    settings = test.tuning.split(",") if test.tuning else []
    for rest in ((), *_remainders(settings)):
        yield replace(test, tuning=",".join(rest) or None)


# -- operations and clients --------------------------------------------------------------------------------------------


def fewer_keys(test: Test) -> Iterator[Test]:
    return (replace(test, operations=rest) for rest in _groups_removed(test.operations or (), "key"))


def fewer_operations(test: Test) -> Iterator[Test]:
    """One always stays: a run without any proves nothing, so correct nodes would not pass it."""
    every = test.operations or ()
    for rest in (every[::8], every[::2], every[1::2]):
        yield replace(test, operations=rest or every)
    for rest in _remainders(every):
        yield replace(test, operations=rest)


def fewer_kinds(test: Test) -> Iterator[Test]:
    """A cas depends on all updates before it, so it is the first to go: a write can take its place."""
    every = test.operations or ()
    yield replace(test, operations=tuple(next(_simpler(one), one) for one in every))
    for rest in (*_groups_removed(every, "f"), *_groups_removed(every, "client")):
        yield replace(test, operations=rest)


def simpler_operations(test: Test) -> Iterator[Test]:
    every = test.operations or ()
    for place, one in enumerate(every if len(every) <= _MOST_PARTS else ()):
        for simpler in _simpler(one):
            yield replace(test, operations=(*every[:place], simpler, *every[place + 1 :]))


def _simpler(operation: ScheduledOperation) -> Iterator[ScheduledOperation]:
    match operation.f, operation.value:
        case "cas", [_, new]:
            yield replace(operation, f="write", value=new)
        case _, [[*_], *_] as steps:  # of a transaction
            yield from (replace(operation, value=list(rest)) for rest in _remainders(steps))


def fewer_clients(test: Test) -> Iterator[Test]:
    nodes = len(test.nodes)
    for count in (1, nodes, 2 * nodes, test.concurrency):
        yield _with_clients(test, lambda client: client % count)  # noqa: B023 - called at once


def _with_clients(test: Test, client: Callable[[int], int]) -> Test:
    operations = tuple(replace(one, client=client(one.client)) for one in test.operations or ())
    return replace(test, operations=operations, concurrency=1 + max((one.client for one in operations), default=0))


# -- times -------------------------------------------------------------------------------------------------------------


def cut(test: Test, at_ns: int | None) -> Iterator[Test]:
    """Yield the test up to the violation, and first less of it: the one that was reported need not be the earliest."""
    last_ns = limit_ns(test) if at_ns is None else min(at_ns, limit_ns(test))
    for end_ns in (last_ns // 4, last_ns // 2, last_ns, last_ns + 500 * MS):
        if (rounded_ns := (end_ns // (100 * MS) + 1) * 100 * MS) < limit_ns(test):
            yield rebuilt(test, test.schedule or (), rounded_ns)


def shorter_gaps(test: Test) -> Iterator[Test]:
    """Yield the test without most, or half, of each long time in which nothing begins or ends."""
    times_ns = {0, limit_ns(test), *(one.time_ns for one in test.operations or ())}
    times_ns |= {time_ns for one in test.schedule or () for time_ns in (one.begin_ns, one.end_ns or 0)}
    for begin_ns, end_ns in sorted(pairwise(sorted(times_ns)), key=lambda gap: gap[0] - gap[1])[:_MOST_GAPS]:
        # By whole heartbeats, so that what follows finds the nodes in the same phase.
        beats = (end_ns - begin_ns - 1) // (100 * MS)
        for by_ns in (beats * 100 * MS, beats // 2 * 100 * MS):
            yield _retimed(test, lambda time_ns: time_ns - by_ns * (time_ns >= end_ns))  # noqa: B023 - called at once


def rounder_times(test: Test) -> Iterator[Test]:
    for digits in (-8, -7, -6):
        yield _retimed(test, lambda time_ns: round(time_ns, digits))  # noqa: B023 - called at once


def _retimed(test: Test, moved: Callable[[int], int]) -> Test:
    operations = tuple(replace(one, time_ns=moved(one.time_ns)) for one in test.operations or ())
    windows = [
        replace(one, begin_ns=moved(one.begin_ns), end_ns=one.end_ns and moved(one.end_ns))
        for one in test.schedule or ()
    ]
    return rebuilt(replace(test, operations=operations, time_limit_s=max(moved(limit_ns(test)), MS) / 1e9), windows)
