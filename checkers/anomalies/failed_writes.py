"""Find the failed operation whose value a violation has observed.

Such an operation took effect although it was reported as failed. That usually means that a library repeated a request
whose reply was lost, and reported the outcome of the second attempt. This only explains a violation.
"""

from collections.abc import Iterable
from dataclasses import replace
from pathlib import PurePath

from msgspec import UNSET

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.display import format_value, one_line
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.hooks import hooks_of
from splitbrain.checkers.models.schema import Schema
from splitbrain.checkers.models.validation import BuiltInStep
from splitbrain.checkers.violation import Violation

_SUMS = ("counter", "bank")
"""The models whose reads return a total, which equals an argument only by chance."""


def show_failed_write(violation: Violation) -> Violation:
    """Return the violation with the failed operation that is the only source of a value which it has observed. O(n)."""
    source = violation.source
    if source is None or not isinstance(source.model.step, BuiltInStep) or source.model.name in _SUMS:
        return violation
    blocked = violation.blocked
    schema = hooks_of(source.model).schema
    observed = _list_observed(blocked, schema) - _list_initial(source.model)
    if not observed:
        return violation

    failed: dict[object, Operation] = {}
    written = set()
    for op in interruptible(source.history):
        if op.call_rank > blocked.return_rank:
            break
        if op.key != blocked.key:
            continue
        values = list(schema.list_written_values(op))
        if op.status != "fail":
            written.update(values)
        else:
            failed |= {value: op for value in values if _is_part_of(value, op, observed)}
    value = next((value for value in reversed(failed) if value not in written), UNSET)
    if value is UNSET:
        return violation

    write = failed[value]
    line = f" in line {write.line}" if write.line else ""
    where = f" ({PurePath(source.history.source).name}:{blocked.line})" if blocked.line else ""
    cause = f"only an operation that was reported as failed had tried to write {format_value(value)}: [{write}]{line}"
    sentence = one_line(f"{describe_operation(blocked)}, but {cause}{where}")
    return replace(violation, sentence=sentence, label=None, failed_write=write)


def _list_observed(op: Operation, schema: Schema) -> set[object]:
    if op.f == "cas" and isinstance(op.value, tuple):
        return {op.value[0]} if op.status == "ok" else {op.actual} - {UNSET}
    if op.f == "contains":
        return {op.value} if op.result else set()
    fields = schema.list_typed_fields(op) if op.status == "ok" else ()
    return {value for _, values in fields for value in values}


def _list_initial(model: Model) -> set[object]:
    """Return the values that need no write: null, the initial state, and its parts."""
    parts: Iterable[object] = model.initial if isinstance(model.initial, tuple | frozenset) else ()
    return {None, model.initial, *parts}


def _is_part_of(value: object, write: Operation, observed: set[object]) -> bool:
    if write.f == "append" and value:
        return any(isinstance(text, str) and str(value) in text for text in observed)
    return value in observed
