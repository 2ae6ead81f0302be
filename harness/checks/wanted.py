"""Find the failure that a test looks for (`--look-for`) among those of a run, and report it before the others.

This never changes a verdict, and drops no failure.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.exit_policy import ExitPolicy
from splitbrain.harness.checks.node_exits import check_exits
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS
from splitbrain.harness.failures.rewording import reword_signatures
from splitbrain.harness.failures.signature import ANY_RULE, Signature, all_signatures, signature_of
from splitbrain.harness.safety.placeholders import could_stand_for


def format_without_shape(signature: Signature) -> str:
    """Return the check and the rule, such as `linearizable: lost write`."""
    return signature.checker if signature.rule == ANY_RULE else str(replace(signature, shape=""))


def is_wanted(wanted: str, signature: Signature) -> bool:
    """Return whether `wanted` is this signature, with or without its shape, or just its check."""
    wanted = reword_signatures(wanted)  # it may have been copied from a stored file
    texts = (str(signature), format_without_shape(signature), signature.checker)
    return any(could_stand_for(wanted, text) or could_stand_for(text, wanted) for text in texts)


def has_wanted(wanted: str, checks: Mapping[str, Check]) -> bool:
    """Return whether a check has found the failure."""
    failed = {name: check for name, check in checks.items() if check.verdict is Verdict.INVALID}
    signatures = [signature for name, check in failed.items() for signature in all_signatures(name, check)]
    return any(is_wanted(wanted, signature) for signature in signatures)


def is_wanted_exit(wanted: str, node_exit: Exit, policy: ExitPolicy) -> bool:
    return has_wanted(wanted, {EXITS: check_exits([node_exit], policy)})


def put_wanted_first(wanted: str, checks: dict[str, Check]) -> dict[str, Check]:
    """Return the checks with that failure as the first of the first check, which is the one that reports describe."""
    for name, check in checks.items():
        failures = check.failures
        first = next((failure for failure in failures if is_wanted(wanted, signature_of(name, failure))), None)
        if first is None:
            continue
        others = [failure for failure in failures if failure is not first]
        reordered = replace(check, reason=first.reason, detail=first.detail, violation=first.violation, others=others)
        return {name: reordered} | {other: checks[other] for other in checks if other != name}
    return checks
