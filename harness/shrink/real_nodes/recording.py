"""Read what a failing run on real nodes says about its cause: its faults, its leaders, and when it went wrong."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event, Key
from splitbrain.checkers.isolation import IsolationAnomaly
from splitbrain.checkers.violation import Counterexample
from splitbrain.harness.checks.history import check_history
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Node
from splitbrain.harness.nemesis.explicit_schedule import Schedule
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.nemesis.scenario import list_specs
from splitbrain.harness.shrink.attempt import Target, violation_ns
from splitbrain.harness.shrink.real_nodes.causes import Recording, Span
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.run import read_events, read_results

_MAX_KEYS = 500
_MAX_VIOLATIONS = 20
_CHECK_LIMIT_S = 2.0
"""The time for one key. Its violation is only a hint, and so not worth much of the budget."""


def read_recording(test: Test, schedule: Schedule, run: Path | None, target: Target | None = None) -> Recording:
    """Return the recording of a run. `run` is None if only its artefact is known.

    Violations are searched for only if there is a `target`.
    """
    if test.scenario:  # its last round is the one that failed
        schedule = schedule[len(schedule) - min(len(schedule), len(list_specs(test.steps))) :]
    has_leader = test.has_leader
    results = read_results(run) if run else None
    events = read_events(run / HISTORY) if run and results else None
    if run is None or results is None or not events:
        return Recording(test, has_leader, schedule)
    began_ns = results.began_ns or 0
    violations = _find_violations(test, events, began_ns, target) if target else ()
    samples = list(islice(violations, _MAX_VIOLATIONS))
    if target and not samples and (time_ns := violation_ns(run, target)) is not None:
        samples = [[(time_ns / 1e9, time_ns / 1e9)]]
    return Recording(test, has_leader, schedule, _find_leaders(events, began_ns, test.nodes), samples)


def _find_leaders(events: Sequence[Event], began_ns: int, nodes: Sequence[Node]) -> dict[int, Node]:
    """Return the leader at the start of each fault: of two that claim to lead, the newer; if none does, the last."""
    leaders: dict[int, Node] = {}
    leader = None
    earlier_claims = list[Node]()
    for fault in recorded_faults(events):
        claims = [node for node in fault.begun.leaders if node in nodes]
        if claims and (len(claims) == 1 or claims != earlier_claims):
            leader = next((node for node in claims if node != leader), leader)
        earlier_claims = claims
        if leader is not None and fault.begun.applied_ns is not None:
            leaders[fault.begun.applied_ns - began_ns] = leader
    return leaders


def _find_violations(test: Test, events: Sequence[Event], began_ns: int, target: Target) -> Iterator[list[Span]]:
    """Check each key, and yield the periods of the operations of each violation of the target's rule.

    The results keep only one violation of each kind, but every one of them is a sample of the cause.
    """
    if target.signature.checker != "linearizable":
        return
    by_key: dict[Key, list[Event]] = {}
    for event in events:
        if event.process != NEMESIS:
            by_key.setdefault(event.key, []).append(event)
    fault_times = [event.time for event in events if event.process == NEMESIS]
    quick_test = replace(test, check_limit_s=_CHECK_LIMIT_S)
    for key_events in islice(by_key.values(), _MAX_KEYS):
        check = check_history(quick_test, key_events, fault_times)
        for violation in (check.violation, *(other.violation for other in check.others)):
            if isinstance(violation, Counterexample | IsolationAnomaly) and violation.rule == target.signature.rule:
                times = [(op.call_time, op.return_time or op.call_time) for op in violation.window if op.call_time]
                if times:
                    yield [((begin - began_ns) / 1e9, (end - began_ns) / 1e9) for begin, end in times]
                break
