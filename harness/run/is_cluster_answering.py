"""Determine from a history whether the cluster answered its clients."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from itertools import takewhile

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.systems.client import is_answer

_DOWN_AFTER_NS = 1_500_000_000
_MIN_FAILURES = 10


def is_down(events: Sequence[Event], now_ns: int, ignored: Collection[str] = ()) -> bool:
    """Return whether the cluster has answered before, but recent operations have only failed.

    Operations whose names are in `ignored` do not count.
    """
    has_failed = False
    for event in reversed(events):
        if event.f in ignored:
            continue
        if is_answer(event):
            return has_failed and now_ns - event.time > _DOWN_AFTER_NS
        has_failed = has_failed or (event.process != NEMESIS and event.type != "invoke")
    return False


def has_served_before_faults(events: Sequence[Event]) -> bool:
    """Return whether any client got an answer before the first fault."""
    first_fault_ns = next((event.time for event in events if event.process == NEMESIS), None)
    return any(is_answer(event) and (first_fault_ns is None or event.time < first_fault_ns) for event in events)


def find_never_answered(events: Sequence[Event]) -> Event | None:
    """Return a failed completion of an operation type that never succeeded and often failed before the first fault."""
    answered = {event.f for event in events if is_answer(event)}
    before_faults = takewhile(lambda event: event.process != NEMESIS, events)
    failed = [event for event in before_faults if event.type != "invoke" and event.f not in answered]
    counts = Counter(event.f for event in failed)
    return next((event for event in reversed(failed) if counts[event.f] >= _MIN_FAILURES), None)
