"""Name the rule that a violation breaks, and its shape: what two violations caused by the same bug have in common.

Signatures are made from the rule and the shape, and baselines store signatures, so the answer for a given violation
must not change. Neither contains anything that varies by chance: keys, values, times, processes or error messages.
"""

from json import dumps
from typing import NamedTuple

from msgspec import UNSET

from splitbrain.checkers.anomalies.diagnosis import VERSIONED_REGISTERS
from splitbrain.checkers.history.display import READ_OPERATIONS, has_result
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import to_json_value
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.register import is_erase
from splitbrain.checkers.models.validation import BuiltInStep
from splitbrain.checkers.violation import Violation

MAX_TEXT_LENGTH = 60
MAX_ITEMS = 8
UNEXPLAINED = "no order explains it"

VERSION_GOES_BACK = "a version goes back"
_CLEARER_THAN_VERSIONS = (
    AnomalyName.LOST_WRITE,
    AnomalyName.DIRTY_READ,
    AnomalyName.RESURRECTED_VALUE,
    AnomalyName.DAMAGED_VALUE,
)


class BrokenRule(NamedTuple):
    """A violated rule, and the counterexample's shape: the kind of the blocked operation and perhaps of the rest."""

    rule: str
    shape: str


def _find_version_rule(violation: Violation) -> str | None:
    """Return the rule about versions that the operations of the violation break together, if there is one."""
    blocked = violation.blocked
    version = _get_version(blocked)
    if version is None:
        return None
    others = [op for op in violation.rows if op.call_rank != blocked.call_rank]
    same_version = (op for op in others if _get_version(op) == version)
    if any(_format_register_value(op) != _format_register_value(blocked) for op in same_version):
        return "two values under one version"
    if len(others) == 1 and (other_version := _get_version(others[0])) is not None:
        return VERSION_GOES_BACK if version < other_version else "a version goes ahead"
    return None


def _get_version(operation: Operation) -> int | None:
    """Return the version that the operation reported; None if it has none or is indeterminate."""
    return None if operation.status == "info" else operation.version


def _format_outcome(operation: Operation) -> str:
    """Return the error of a completed operation if it failed, and otherwise its result or "ok"."""
    if operation.status == "fail":
        return operation.error or "failed"
    return _format_json(to_json_value(operation.result)) if has_result(operation) else "ok"


def _format_register_value(operation: Operation) -> str:
    """Return the value that the operation saw or left. Of a list that was written, only the last item counts."""
    if operation.status == "fail" and operation.actual is not UNSET:
        return _format_json(to_json_value(operation.actual))
    outcome = _format_outcome(operation)
    return (
        _format_json(to_json_value(operation.value)).strip("()[]").rpartition(", ")[2] if outcome == "ok" else outcome
    )


def _format_json(value: object) -> str:
    """Format a value as JSON, abbreviating long lists and long strings."""
    if isinstance(value, list):
        more = [f"... {len(value) - MAX_ITEMS} more"] if len(value) > MAX_ITEMS else []
        return f"[{', '.join([*map(_format_json, value[:MAX_ITEMS]), *more])}]"
    if isinstance(value, str) and len(value) > MAX_TEXT_LENGTH:
        half = MAX_TEXT_LENGTH // 2
        return f"{dumps(value[:half], ensure_ascii=False)[:-1]}...{dumps(value[-half:], ensure_ascii=False)[1:]}"
    return dumps(value, ensure_ascii=False)


def find_violated_rule(violation: Violation) -> BrokenRule:
    """Return the rule about versions that the violation breaks, or the name of its anomaly if that says more.

    If neither applies, the rule is UNEXPLAINED. For a custom model, its shape then includes the kinds of the other
    operations.
    """
    anomaly = violation.anomaly
    blocked = violation.blocked
    kind = _describe_kind(blocked)
    model = violation.source.model if violation.source else None
    if anomaly is AnomalyName.CONCURRENT_DIRTY_READ:
        return BrokenRule(str(AnomalyName.DIRTY_READ), "concurrent writes")
    # Versions say nothing if an erase may have restarted them.
    compares_versions = anomaly not in _CLEARER_THAN_VERSIONS and not any(map(is_erase, violation.window))
    if compares_versions and (rule := _find_version_rule(violation)):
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
