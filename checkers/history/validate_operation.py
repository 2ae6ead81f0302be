"""Validate an operation that a caller built, and freeze its values."""

from math import isfinite
from numbers import Real
from typing import Any

import msgspec
from msgspec import UNSET

from splitbrain.checkers.history.columnar.value_table import nesting_depth
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, raise_recursion_limit, too_deep_message
from splitbrain.checkers.history.hashable_values import PLAIN, NotAValueError, freeze
from splitbrain.checkers.history.operation import STATUSES, HistoryError, Operation, is_mismatch


def validate_operation(op: Operation, source: str, number: int) -> Operation:
    """Return the operation with frozen values and `number` as its index. Raises HistoryError if it is malformed.

    An operation that is `info` or has no return time becomes indeterminate, and loses its reply.
    """
    problem = _find_problem(op)
    if problem:
        raise HistoryError(f"{source}: operation {number} ({op}) {problem}")
    changes: dict[str, Any] = {"error": "mismatch"} if op.error and is_mismatch(op.error) else {}
    try:
        for name, value in (("value", op.value), ("result", op.result), ("actual", op.actual), ("key", op.key)):
            if type(value) not in PLAIN:
                levels = nesting_depth(value, DEFAULT_LIMITS.nesting)
                raise_recursion_limit(DEFAULT_LIMITS, levels)
                if levels > DEFAULT_LIMITS.nesting:
                    raise HistoryError(f"{source}: operation {number}: {name} has {too_deep_message(DEFAULT_LIMITS)}")
                changes[name] = freeze(value)
    except NotAValueError as error:
        raise HistoryError(f"{source}: operation {number} ({op}): {name} {value!r} {error}") from None
    if op.status == "info" or op.return_time is None:  # the client received no result
        changes |= {"status": "info", "return_time": None, "result": None, "version": None, "actual": UNSET}
    return msgspec.structs.replace(op, call_index=number, **changes)


def _find_problem(op: Operation) -> str:
    """Return what is wrong with an operation, or ""."""
    if type(op.f) is not str or not op.f:
        return f"has f {op.f!r}; f must be the name of the operation"
    if op.status not in STATUSES:
        return f"has status {op.status!r}; expected one of {', '.join(STATUSES)}"
    if isinstance(op.process, bool) or not isinstance(op.process, int | str):
        return f"has process {op.process!r}; a process must be an integer or a string"
    if op.version is not None and (isinstance(op.version, bool) or not isinstance(op.version, int)):
        return f"has version {op.version!r}; a version must be an integer"
    if op.error is not None and not isinstance(op.error, str):
        return f"has error {op.error!r}; an error must be a string"
    if not isinstance(op.echoed, bool):
        return f"has echoed {op.echoed!r}; it must be True or False"
    if not _is_time(op.call_time):
        return f"has call_time {op.call_time!r}; every operation needs the time of its call, a number"
    if op.return_time is None:
        return ""
    if not _is_time(op.return_time):
        return f"has return_time {op.return_time!r}; it must be a number, or None if the operation never returned"
    if op.return_time < op.call_time:  # type: ignore[operator]
        return f"returns at {op.return_time}, before its call at {op.call_time}"
    return ""


def _is_time(time: object) -> bool:
    """Return whether the value is a finite real number other than a boolean."""
    return isinstance(time, Real) and not isinstance(time, bool) and isfinite(time)
