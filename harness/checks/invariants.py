"""The check `invariants` of a run: Raft's invariants over the traces of its nodes."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec

from splitbrain.checkers.raft.check import InvariantResult, InvariantViolation, check_invariants
from splitbrain.harness.checks.outcome import Check, CheckFailure, broken_invariants, crashed_check, failed_check
from splitbrain.harness.environments.base import Node
from splitbrain.harness.nodes.runtime import Origin


class _Timed(msgspec.Struct):
    """The time of a trace record."""

    time_ns: int | None = None


def check_raft_invariants(traces: Path, nodes: Sequence[Node], origin: Origin | None = None) -> Check:
    """Check Raft's invariants over the traces of the nodes. The verdict is unknown if the checker crashes."""
    try:
        outcome = check_traces(traces, nodes, origin)
    except Exception as error:  # noqa: BLE001 - reported as an unknown verdict
        return crashed_check(error)
    return describe_invariants(outcome, origin)


def check_traces(traces: Path, nodes: Sequence[Node], origin: Origin | None) -> InvariantResult:
    return check_invariants(traces, nodes, has_drift=origin is not None and not origin.clock)


def describe_invariants(outcome: InvariantResult, origin: Origin | None) -> Check:
    if not outcome.violations:
        return Check(outcome.verdict, outcome.reason, outcome.render())
    first, *others = outcome.violations
    date = partial(_date, clock=outcome.clock, origin=origin)
    failures = [CheckFailure(outcome.reason, outcome.render(), broken_invariants(outcome.violations, date(first)))]
    failures += [CheckFailure(f"{other}.", "", broken_invariants([other], date(other))) for other in others]
    return failed_check(failures)


def _date(violation: InvariantViolation, clock: str | None, origin: Origin | None) -> int | None:
    """Return the time of the violation's last record in the history, or None if the traces have another clock."""
    if clock is None or (origin is not None and origin.clock != clock):
        return None
    began_ns = 0 if origin is None else origin.monotonic_ns  # the simulator's clock begins with the history
    records = [msgspec.json.decode(event.partition(" ")[2], type=_Timed) for event in violation.events]
    return max((record.time_ns - began_ns for record in records if record.time_ns is not None), default=None)
