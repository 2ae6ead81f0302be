"""Parse and validate the steps of a transaction, which Elle calls micro-operations."""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import ModelError, State

_ACTIONS = {"r": "r", "read": "r", "w": "w", "write": "w", "append": "append"}


class TransactionStep(NamedTuple):
    """`action` is r, w or append. The value of a read is UNSET if it is not known."""

    action: str
    key: State
    value: Any


def parse_transaction(operation: Operation, are_lists: bool) -> list[TransactionStep]:
    """Return the steps of a transaction, with what it read if it succeeded. Raises ModelError."""
    steps = steps_with_raw_reads(operation, are_lists)
    return [_normalize_list_read(step) if step.action == "r" else step for step in steps] if are_lists else steps


def steps_with_raw_reads(operation: Operation, are_lists: bool) -> list[TransactionStep]:
    """Like `parse_transaction`, but do not validate or normalize the results of list reads. Raises ModelError.

    An operation other than `txn` with neither argument nor result has no steps.
    """
    invocation, reply = operation.value, operation.result
    if invocation is None and reply is None and operation.f != "txn":  # such as Jepsen's :init
        return []
    if operation.status != "ok":
        steps = parse_steps(
            (reply or ()) if invocation is None and operation.status == "fail" else invocation, are_lists
        )
        return [step._replace(value=UNSET) if step.action == "r" else step for step in steps]
    steps = parse_steps(recorded_steps(operation), are_lists)
    if reply is None and any(step.action == "r" and step.value in (None, UNSET) for step in steps):
        raise ModelError("the transaction succeeded without a result; expected its steps, with what each read returned")
    if invocation is not None and _strip_read_results(parse_steps(invocation, are_lists)) != _strip_read_results(steps):
        raise ModelError(f"{format_value(invocation)} was answered with {format_value(reply)}; expected the same steps")
    return steps


def recorded_steps(operation: Operation) -> object:
    """Return the steps in the reply of a transaction, or those in its invocation if the reply has none."""
    return operation.value if operation.status != "ok" or operation.result is None else operation.result


def forget_reads(operation: Operation, should_keep: Callable[[object], bool]) -> Operation:
    """Return the transaction with no value in the steps that should not be kept, so that they constrain nothing."""
    steps = recorded_steps(operation)
    if not isinstance(steps, tuple):
        return replace(operation, result=None)
    return replace(operation, result=tuple(step if should_keep(step) else step[:2] for step in steps))


def get_action(step: object) -> str | None:
    """Return the canonical action of a transaction step, or None if the step is malformed."""
    if not isinstance(step, tuple | list) or len(step) not in (2, 3):
        return None
    return _ACTIONS.get(str(step[0]).removeprefix(":"))


def parse_steps(steps: object, are_lists: bool) -> list[TransactionStep]:
    """Parse the steps of an invocation or a reply, without validating read results. Raises ModelError."""
    write = "append" if are_lists else "w"
    if not isinstance(steps, tuple):
        raise ModelError(
            f'{format_value(steps)} is not a transaction; expected steps: [["r", key, null], ["{write}", key, 1]]'
        )
    result = []
    for step in steps:
        action = get_action(step)
        if action is None or (action != "r" and (action != write or len(step) == 2)):
            raise ModelError(f'step {format_value(step)}: expected ["r", key, result] or ["{write}", key, value]')
        if action == "w" and step[2] is None:
            raise ModelError(f"step {format_value(step)} writes null, which stands for no value; use multi-register")
        result.append(TransactionStep(action, step[1], step[2] if len(step) == 3 else UNSET))
    return result


def _strip_read_results(steps: Iterable[TransactionStep]) -> list[object]:
    """Return the steps with each read reduced to (action, key), so that invocation and reply can be compared."""
    return [step[:2] if step.action == "r" else step for step in steps]


def _normalize_list_read(read: TransactionStep) -> TransactionStep:
    """Return the read with a null result as the empty list. Raises ModelError for a result that is not a list."""
    if read.value is None:
        return read._replace(value=())
    if read.value is not UNSET and not isinstance(read.value, tuple):
        raise ModelError(
            f"the read of {format_value(read.key)} returned {format_value(read.value)}; expected a list, or null"
        )
    return read
