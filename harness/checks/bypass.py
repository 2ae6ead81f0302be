"""Detect clients that do not talk to the nodes under test, for example because a library has a default endpoint.

No fault can disturb such clients, so their history would always be valid.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from splitbrain.checkers.history import Event, Process
from splitbrain.harness.nemesis.faults.process import KillFault, PauseFault
from splitbrain.harness.nemesis.history import Ended, is_proved, recorded_faults

Interval = tuple[int, int]


def describe_bypass(nodes: Sequence[str], events: Sequence[Event], is_update: Callable[[Event], bool]) -> str | None:
    """Describe the first update that began and succeeded while every node was down; None if there is none.

    Reads do not count, since a client may answer them from a cache.
    """
    outages = _find_outages(nodes, events)
    invocations: dict[Process, Event] = {}
    for event in events if outages else ():
        if event.type == "invoke":
            invocations[event.process] = event
        if event.type != "ok" or not is_update(call := invocations[event.process]):
            continue
        if any(begin < call.time and event.time < end for begin, end in outages):
            return (
                f"the {event.f} of process {event.process} at {call.time / 1e9:.1f} s succeeded while every node was "
                "dead or paused: check the address that the client connects to, or set `buffers_updates = True` in "
                "the adapter if the client or a proxy really buffers updates"
            )
    return None


def _find_outages(nodes: Sequence[str], events: Sequence[Event]) -> list[Interval]:
    """Return the intervals in which there is evidence that all processes of all nodes were killed or paused."""
    down: dict[str, list[Interval]] = {node: [] for node in nodes}
    for fault in recorded_faults(events):
        if fault.name not in (KillFault.name, PauseFault.name) or "role" in fault.asked or not (stop := fault.ended):
            continue
        if is_proved(fault.begun.evidence) and isinstance(stop.outcome, Ended) and stop.outcome.lost is None:
            for node in fault.begun.nodes:
                down[node].append((fault.start.completed_ns, stop.invoked_ns))
    outages, *others = down.values()
    for intervals in others:
        overlaps = ((max(a[0], b[0]), min(a[1], b[1])) for a in outages for b in intervals)
        outages = [(begin, end) for begin, end in overlaps if begin < end]
    return outages
