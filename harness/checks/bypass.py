"""Detect clients that do not talk to the nodes under test, for example because a library has a default endpoint.

No fault can disturb such clients, so their history would always be valid.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import reduce
from itertools import product

from splitbrain.checkers.history import Event, Process
from splitbrain.harness.cluster.ledger import Downtime

Interval = tuple[float, float]


def describe_bypass(
    nodes: Sequence[str], downtime: Sequence[Downtime], events: Sequence[Event], is_update: Callable[[Event], bool]
) -> str | None:
    """Describe the first update that began and succeeded while every node was down; None if there is none.

    Reads do not count, since a client may answer them from a cache.
    """
    outages = _find_outages(nodes, downtime)
    if not outages:
        return None

    invocations: dict[Process, Event] = {}
    for event in events:
        if event.type == "invoke":
            invocations[event.process] = event
        if event.type != "ok":
            continue
        call = invocations[event.process]
        if not is_update(call):
            continue
        if any(begin < call.time / 1e9 and event.time / 1e9 < end for begin, end in outages):
            return (
                f"the {event.f} of process {event.process} at {call.time / 1e9:.1f} s succeeded while every node was "
                "dead or paused: check the address that the client connects to, or set `buffers_updates = True` in "
                "the adapter if the client or a proxy really buffers updates"
            )
    return None


def _find_outages(nodes: Sequence[str], downtime: Sequence[Downtime]) -> list[Interval]:
    """Return the intervals in which all nodes were down."""
    whole = [down for down in downtime if not down.role]
    by_node = [[(down.begin, down.end) for down in whole if down.node == node] for node in nodes]
    return reduce(_intersect, by_node)


def _intersect(left: Sequence[Interval], right: Sequence[Interval]) -> list[Interval]:
    overlaps = []
    for (left_begin, left_end), (right_begin, right_end) in product(left, right):
        begin = max(left_begin, right_begin)
        end = min(left_end, right_end)
        if begin < end:
            overlaps.append((begin, end))
    return overlaps
