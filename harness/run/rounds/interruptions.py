"""Excuse the failure of an operator's action in the background, if another fault can have reached the action.

The player only knows that some fault was active, and records the failure as `interrupted` so that the round continues.
Unless this module then writes an excuse, the check `nemesis` takes the action for a fault that could not be applied.

A fault can have reached an action if the two overlap in time, and if any of these holds:

- It has hit the action's node, or cut a link of that node.
- It has hit a leader, or half of the nodes.
- It came at a crash point, to which the action may have led its node.
- It began during the action, and no leader is known. Any node may then have been working on the action.
- A client of the action's node has failed meanwhile, which shows that the node depends on the fault's targets.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.cluster.ledger import NEMESIS_CHECK, DisruptionLedger
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.history import INTERRUPTED, RecordedFault, recorded_faults


def excuse_interruptions(test: Test, events: Sequence[Event], ledger: DisruptionLedger) -> None:
    """Write an excuse for each action among the events that has failed because of another fault."""
    faults = recorded_faults(events)
    for action in faults:
        if INTERRUPTED not in (action.begun.evidence or {}):
            continue
        others = (fault for fault in faults if fault is not action and _overlaps(fault, action))
        cause = next((fault for fault in others if _can_have_reached(test, events, fault, action)), None)
        if cause is None:
            continue
        reason = f"{cause.name} ({cause.begun.description}) has interrupted {action.name}"
        period_ns = action.start.invoked_ns, action.start.completed_ns
        for node in action.begun.nodes:
            ledger.excuse_period(node, [NEMESIS_CHECK], reason, f"{action.name} returns", period_ns)


def _find_period_ns(fault: RecordedFault) -> tuple[float, float]:
    """Return when the fault was active. A fault at a point begins when its node is held."""
    point = fault.begun.point
    begin_ns = min(point.time_ns if point else math.inf, fault.start.invoked_ns)
    return begin_ns, math.inf if fault.ended is None else fault.ended.completed_ns


def _overlaps(fault: RecordedFault, action: RecordedFault) -> bool:
    begin_ns, end_ns = _find_period_ns(fault)
    return begin_ns <= action.start.completed_ns and action.start.invoked_ns <= end_ns


def _can_have_reached(test: Test, events: Sequence[Event], fault: RecordedFault, action: RecordedFault) -> bool:
    targets = set(fault.begun.nodes)
    leaders = {*action.begun.leaders, *fault.begun.leaders}
    if fault.begun.point or targets & {*action.begun.nodes, *leaders} or 2 * len(targets) >= len(test.nodes):
        return True
    if not leaders and fault.start.invoked_ns >= action.start.invoked_ns:
        return True
    return _cuts_link(fault, action) or _has_failed_client(test, events, fault, action)


def _cuts_link(fault: RecordedFault, action: RecordedFault) -> bool:
    resolved = fault.begun.resolved
    links = () if resolved is None else fault_type(fault.name).decode_injection(resolved).cut_links
    return any(node in link for link in links for node in action.begun.nodes)


def _has_failed_client(test: Test, events: Sequence[Event], fault: RecordedFault, action: RecordedFault) -> bool:
    """Return whether an operation through a node of the action got no answer. It may time out after the fault."""
    begin_ns, end_ns = _find_period_ns(fault)
    end_ns += test.operation_timeout_s * 1e9
    completions = (event for event in events if event.process != NEMESIS and event.type != "invoke")
    failures = (event for event in completions if begin_ns <= event.time <= end_ns and not is_answer(event))
    return any(test.find_node(event.process) in action.begun.nodes for event in failures)
