"""Detect clients that do not talk to the nodes under test, for example because a library has a default endpoint.

No fault can disturb such clients, so their history would always be valid.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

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
    invocations: dict[Process, Event] = {}
    for event in events if outages else ():
        if event.type == "invoke":
            invocations[event.process] = event
        if event.type != "ok" or not is_update(call := invocations[event.process]):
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
    outages, *others = ([(down.begin, down.end) for down in downtime if down.node == node] for node in nodes)
    for intervals in others:
        overlaps = ((max(a[0], b[0]), min(a[1], b[1])) for a in outages for b in intervals)
        outages = [(begin, end) for begin, end in overlaps if begin < end]
    return outages
