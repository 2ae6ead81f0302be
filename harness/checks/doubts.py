"""Apply the ledger's doubts about a whole run. Nothing else may take back a verdict that a check has given.

A check itself consults the excuses for one node or one period, since only it knows where and when it has failed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.cluster.ledger import RUN_ENDS, Excuse, use_excuse


def apply_doubts(checks: Mapping[str, Check], excuses: Sequence[Excuse]) -> dict[str, Check]:
    """Return the checks, of which those in doubt are unknown. A failed one keeps its counterexample."""
    doubts = [excuse for excuse in excuses if excuse.until == RUN_ENDS and not excuse.is_certain]
    return {name: _apply(name, check, doubts) for name, check in checks.items()}


def _apply(name: str, check: Check, doubts: Sequence[Excuse]) -> Check:
    if check.verdict is Verdict.INVALID:
        doubt = use_excuse(doubts, name)
        if doubt is None:
            return check
        reason = f"{doubt.reason}; so this is not held against the system: {check.reason}"
        return replace(check, verdict=Verdict.UNKNOWN, reason=reason)

    for doubt in doubts:
        if check.verdict is Verdict.UNKNOWN and name in doubt.checks and doubt.reason not in check.reason:
            return replace(check, reason=f"{check.reason}; {doubt.reason}")
    return check
