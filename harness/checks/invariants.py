"""The check `invariants` of a run: Raft's invariants over the traces of its nodes."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from splitbrain.checkers.raft.check import check_invariants
from splitbrain.harness.checks.outcome import Check, CheckFailure, broken_invariants, crashed_check, failed_check
from splitbrain.harness.environments.base import Node
from splitbrain.harness.nodes.runtime import Origin


def check_raft_invariants(traces: Path, nodes: Sequence[Node], origin: Origin | None = None) -> Check:
    """Check Raft's invariants over the traces of the nodes. The verdict is unknown if the checker crashes."""
    try:
        outcome = check_invariants(traces, nodes, has_drift=origin is not None and not origin.clock)
    except Exception as error:  # noqa: BLE001 - reported as an unknown verdict
        return crashed_check(error)
    if not outcome.violations:
        return Check(outcome.verdict, outcome.reason, outcome.render())
    first = CheckFailure(outcome.reason, outcome.render(), broken_invariants(outcome.violations))
    others = [CheckFailure(f"{broken}.", "", broken_invariants([broken])) for broken in outcome.violations[1:]]
    return failed_check([first, *others])
