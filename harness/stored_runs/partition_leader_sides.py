"""Find on which side of each partition of a saved run the leader was."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

import msgspec

from splitbrain.checkers.history import Event
from splitbrain.harness.environments.base import Node, Pair
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.faults_from_history import RecordedFault, recorded_faults


def find_leader_sides(events: Sequence[Event], nodes: int) -> Iterator[str]:
    """Yield the side of each leader in each proven partition: `minority` or `majority`."""
    for fault in recorded_faults(events):
        links = _cut_links(fault) if fault.begun.evidence and nodes else None
        yield from (side_of(leader, links, nodes) for leader in fault.begun.leaders if links)


def _cut_links(fault: RecordedFault) -> Collection[Pair]:
    """Return the links that a recorded fault cut, or nothing if this version does not know the fault."""
    kind = FAULTS.get(fault.name)
    if kind is None or fault.begun.resolved is None:
        return ()
    try:
        return kind.decode_injection(fault.begun.resolved).cut_links
    except msgspec.ValidationError:
        return ()


def side_of(node: Node, links: Collection[Pair], nodes: int) -> str:
    """Return `majority` if the node can still exchange packets with a majority, itself included, else `minority`."""
    cut_off = {other for link in links if node in link for other in link} - {node}
    return "majority" if 2 * (nodes - len(cut_off)) > nodes else "minority"
