"""The failure signatures of crashed nodes, and of the failures to recover that such a crash causes."""

from __future__ import annotations

from splitbrain.harness.agent.measurement_types import CRASH_SIGNALS
from splitbrain.harness.failure_signature import Signature


def format_crash_rule(signal: str) -> str:
    """Return the rule in the signature of a crash. Baselines store it, so it must never change."""
    return f"a node crashed with {signal}"


def is_recovery_failure_of_crash(failure: Signature, crash: Signature) -> bool:
    """Return whether `failure` is that of a cluster which did not recover from the same kind of exit as `crash`."""
    if (failure.checker, crash.checker) != ("recovery", "exits"):
        return False
    return any(
        failure.rule.startswith((f"a node was ended by {signal}", f"a node exited with code {status}"))
        for status, signal in CRASH_SIGNALS.items()
        if crash.rule == format_crash_rule(signal)
    )
