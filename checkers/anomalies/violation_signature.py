"""Name the rule that a violation breaks, and its shape: what two violations caused by the same bug have in common.

Signatures are made from these, and baselines store signatures, so the answer for a given violation must not change.
Neither contains anything that varies by chance: keys, values, times, processes or error messages.
"""

from splitbrain.checkers.anomalies.classify_and_remove import VERSIONED_REGISTERS
from splitbrain.checkers.anomalies.legacy_violation_signature import UNEXPLAINED, BrokenRule, legacy_rule
from splitbrain.checkers.history.display import READ_OPERATIONS
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.validating_wrapper import BuiltInStep
from splitbrain.checkers.violation import Violation

VERSION_GOES_BACK = "a version goes back"


def find_violated_rule(violation: Violation) -> BrokenRule:
    """Return the rule about versions that the violation breaks, or the name of its anomaly if that says more.

    If neither applies, the rule is UNEXPLAINED. For a custom model, its shape then includes the kinds of the other
    operations.
    """
    anomaly, blocked = violation.anomaly, violation.blocked
    kind, model = _describe_kind(blocked), violation.source.model if violation.source else None
    if anomaly is not AnomalyName.LOST_WRITE and (rule := legacy_rule(violation).rule) != UNEXPLAINED:
        return BrokenRule(rule, kind)
    if anomaly is AnomalyName.STALE_READ and model is not None and model.datatype in VERSIONED_REGISTERS:
        return BrokenRule(VERSION_GOES_BACK, kind)
    if anomaly is not None:
        return BrokenRule(str(anomaly), "")
    if model is not None and isinstance(model.step, BuiltInStep):
        return BrokenRule(UNEXPLAINED, kind)
    # Nothing is known about this model's anomalies, so the other operations have to tell them apart.
    others = sorted({_describe_kind(op) for op in violation.rows if op.returned and op.call_rank != blocked.call_rank})
    return BrokenRule(UNEXPLAINED, f"{kind} after {', '.join(others)}" if others else kind)


def _describe_kind(op: Operation) -> str:
    """Return the name of the operation, with its outcome if that is a failure, or no value where one is expected."""
    if op.status == "fail":
        return f"{op.f} {'mismatch' if op.error == 'mismatch' else 'failed'}"
    return f"{op.f} empty" if op.f in READ_OPERATIONS and op.f != "read" and op.result is None else str(op.f)
