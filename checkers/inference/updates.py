"""Extend a built-in model so that it also checks what updates return, such as the previous value.

Systems differ in what an update returns, so the models ignore it, except for `false` and the total of a counter.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import ERASE
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import FALSE, TRUE, freeze
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State
from splitbrain.checkers.models.replies.normalize import DELETES, REFUSAL_PATTERN, normalize_history, replace_operations

PREVIOUS = "previous"
CURRENT = "current"
ABSENT = "absent"
PRESENT = "present"
SIZE = "size"
STATUS = "status"
IGNORE = "ignore"
MEANINGS = (PREVIOUS, CURRENT, ABSENT, PRESENT, SIZE, STATUS, IGNORE)
DESCRIPTIONS: Final = {
    PREVIOUS: "the previous value",
    CURRENT: "the value afterwards",
    ABSENT: "whether the key or element was absent",
    PRESENT: "whether the key or element was present",
    SIZE: "the size afterwards",
    STATUS: "whether it took effect",
    IGNORE: "only an acknowledgement",
}
REGISTERS: Final = ("register", "cas-register", "versioned-register", "revision-register")
MEANINGS_BY_MODEL: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(REGISTERS, (PREVIOUS, CURRENT, ABSENT, PRESENT, STATUS)),
    "kv": (PREVIOUS, CURRENT, ABSENT, PRESENT, SIZE, STATUS),
    "counter": (CURRENT, PREVIOUS, STATUS),
    "set": (ABSENT, PRESENT, SIZE, STATUS),
    **dict.fromkeys(("queue", "stack", "priority-queue"), (SIZE, STATUS)),
}
"""What the updates of each model can be checked to return. Their results can always be ignored."""
_MISSING_VALUES: Final = {"kv": "", "counter": 0}
"""What a reply of null stands for, in the models whose states are never null."""


def apply_meanings(history: History, model: Model, meanings: Mapping[str, str]) -> tuple[History, Model]:
    """Return the history and the model to check, given what the updates of some names return. Raises ModelError."""
    possible = (*MEANINGS_BY_MODEL.get(model.name, ()), IGNORE)
    for f, meaning in meanings.items():
        if meaning not in possible:
            raise ModelError(f"--result {f}={meaning}: for model {model.name}, expected one of {', '.join(possible)}")
    if history.has_leases:  # only the model itself can check them
        statuses = {f for f, meaning in meanings.items() if meaning == STATUS}
        history = replace_operations(history, [_apply_status(op) if op.f in statuses else op for op in history])
        meanings = {f: meaning for f, meaning in meanings.items() if f not in statuses}
    extended = {f: meaning for f, meaning in meanings.items() if not _is_simple(meaning, model)}
    if extended.get("cas") in (PREVIOUS, CURRENT) and _only_failures_report_values(history):
        del extended["cas"]
    history = replace_operations(history, [_apply_simple_meaning(op, model, meanings.get(op.f)) for op in history])
    if not extended:
        return history, model
    normalized = normalize_history(history, model)
    if any(op.f == "drain" for op in history.columns.examples):
        raise ModelError(
            f"{history.source}: results cannot be checked in a history with a drain; use --result NAME={IGNORE}"
        )
    pairs = [*zip(history, normalized, strict=True)]
    model_names = {recorded.f: op.f for recorded, op in pairs}
    operations = [recorded if recorded.f in extended else replace(op, f=recorded.f) for recorded, op in pairs]
    return replace_operations(history, operations), _extend_model(model, extended, model_names)


def reports_found_value(op: Operation) -> bool:
    """Return whether the operation is a failed cas whose result looks like the value that it found."""
    if op.f != "cas" or op.status != "fail" or op.actual is not UNSET or op.echoed or not isinstance(op.value, tuple):
        return False
    return op.result is not None and type(op.result) in map(type, op.value) and op.result != FALSE


def _only_failures_report_values(history: History) -> bool:
    """Return whether some cas reports a value on failure, while those that succeed only acknowledge that."""
    successes = (op for op in history if op.f == "cas" and op.status == "ok")
    return any(map(reports_found_value, history)) and all(op.echoed or op.result in (None, TRUE) for op in successes)


def _is_simple(meaning: str | None, model: Model) -> bool:
    """Return whether the model itself, with its faster engines, can check this meaning."""
    return meaning == IGNORE or (meaning == CURRENT and model.name == "counter")


def _apply_simple_meaning(op: Operation, model: Model, meaning: str | None) -> Operation:
    """Express the meaning in the model's own terms, where that is possible.

    A failed cas gets the value that it found, an ignored result other than `false` is dropped, and a counter's total
    counts even if it equals the argument.
    """
    if meaning in (PREVIOUS, CURRENT) and reports_found_value(op):
        return replace(op, actual=op.result)
    if not _is_simple(meaning, model) or op.result == FALSE:
        return op
    return replace(op, result=None if meaning == IGNORE else op.result, echoed=False)


def _apply_status(op: Operation) -> Operation:
    """Return the update as failed if its result is a refusal, and otherwise without its result."""
    if op.status == "ok" and is_refusal(op.result):
        return replace(op, status="fail", error="refused")
    return replace(op, result=None, echoed=False)


def _extend_model(model: Model, meanings: Mapping[str, str], model_names: Mapping[str, str]) -> Model:
    """Return a model that checks the results of the updates in `meanings`, which have their recorded names."""

    def step(state: State, op: Operation) -> State | Illegal:
        if op.f not in meanings:
            return model.step(state, replace(op, f=model_names[op.f]) if model_names[op.f] != op.f else op)
        meaning = meanings[op.f]
        is_blank = op.value is None or (op.f in DELETES and model.name != "set")
        blank = "" if model.name == "kv" else None
        value = blank if is_blank else op.value
        update = Operation(
            f=model_names[op.f], value=value, status=op.status, version=op.version, actual=op.actual, call_time=0
        )
        if op.f == ERASE:
            update = replace(update, recorded_as=ERASE, version=None)
        if op.status == "ok" and meaning == STATUS and is_refusal(op.result):
            return state
        after = model.step(state, update)
        if op.status != "ok" or meaning == STATUS:
            return after
        if (
            isinstance(after, Illegal)
            and op.f == "cas"
            and meaning != ABSENT
            and _value_in(model, state) != op.value[0]
        ):
            after = state  # it returned what it found instead of failing
        is_right = not isinstance(after, Illegal) and _is_right_result(model, meaning, op, state, after)
        return after if is_right else ILLEGAL

    has_open_versions = model.versioned and ERASE in model_names
    return Model(
        model.name,
        model.initial,
        step,
        reads=frozenset(f for f, name in model_names.items() if name in model.reads),
        reads_change_state=model.reads_change_state or has_open_versions,
        observes=model.observes,
        per_key=True,
    )


def is_refusal(result: object) -> bool:
    """Return whether a result says that the update had no effect."""
    return result == 0 or re.fullmatch(REFUSAL_PATTERN, str(result)) is not None


def _value_in(model: Model, state: Any) -> Any:  # noqa: ANN401 - each model has its own type of state
    """Return the state without its version."""
    return state[0] if model.name in ("versioned-register", "revision-register") else state


def _is_right_result(model: Model, meaning: str, op: Operation, before: State, after: State) -> bool:
    """Return whether an update that led from `before` to `after` returned what it should."""
    old = _value_in(model, before)
    new = _value_in(model, after)
    if meaning in (PREVIOUS, CURRENT):
        result = _MISSING_VALUES.get(model.name) if op.result is None else op.result
        return freeze(result) == freeze(old if meaning == PREVIOUS else new)
    if meaning == SIZE:
        return isinstance(new, str | tuple | frozenset) and str(op.result) == str(len(new))
    if model.name == "set":
        was_present = op.value in old
    elif model.name == "kv":
        was_present = old not in (None, "")
    else:
        was_present = old is not None
    return bool(op.result == (was_present == (meaning == PRESENT)))
