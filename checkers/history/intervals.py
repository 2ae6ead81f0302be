"""Operations given as intervals: their validation, and their order.

Intervals are closed: operations that touch at one instant are concurrent, so that at equal times, calls precede
returns.
"""

from array import array
from collections.abc import Callable
from math import isfinite
from numbers import Real
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import UNSET

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.columnar.value_table import depth
from splitbrain.checkers.history.file_limits import DEFAULT, make_room, too_deep
from splitbrain.checkers.history.operation import NEVER, STATUSES, HistoryError, Operation
from splitbrain.checkers.history.values import PLAIN, NotAValueError, freeze

if TYPE_CHECKING:
    Integers = array[int]


def checked(operation: Operation, source: str, number: int) -> Operation:
    """Return the operation with comparable values and its number as index. Raises HistoryError if it is malformed."""
    one = operation
    problem = _problem(one)
    if problem:
        raise HistoryError(f"{source}: operation {number} ({one}) {problem}")
    found: dict[str, Any] = {}
    try:
        for name, value in (("value", one.value), ("result", one.result), ("actual", one.actual), ("key", one.key)):
            if type(value) not in PLAIN:
                levels = depth(value, DEFAULT.nesting)
                make_room(DEFAULT, levels)
                if levels > DEFAULT.nesting:
                    raise HistoryError(f"{source}: operation {number}: {name} has {too_deep(DEFAULT)}")
                found[name] = freeze(value)
    except NotAValueError as error:
        raise HistoryError(f"{source}: operation {number} ({one}): {name} {value!r} {error}") from None
    if one.status == "info" or one.return_time is None:  # nobody received its result
        found |= {"status": "info", "return_time": None, "result": None, "version": None, "actual": UNSET}
    return msgspec.structs.replace(operation, call_index=number, **found)


def _problem(one: Operation) -> str:
    """Return what is wrong with an operation, or ""."""
    if type(one.f) is not str or not one.f:
        return f"has f {one.f!r}; f must be the name of the operation"
    if one.status not in STATUSES:
        return f"has status {one.status!r}; expected one of {', '.join(STATUSES)}"
    if isinstance(one.process, bool) or not isinstance(one.process, int | str):
        return f"has process {one.process!r}; a process must be a whole number or a string"
    if one.version is not None and (isinstance(one.version, bool) or not isinstance(one.version, int)):
        return f"has version {one.version!r}; a version must be a whole number"
    if one.error is not None and not isinstance(one.error, str):
        return f"has error {one.error!r}; an error must be a string"
    if not isinstance(one.echoed, bool):
        return f"has echoed {one.echoed!r}; it must be True or False"
    if not _is_time(one.call_time):
        return f"has call_time {one.call_time!r}; every operation needs the time of its call, a number"
    if one.return_time is None:
        return ""
    if not _is_time(one.return_time):
        return f"has return_time {one.return_time!r}; it must be a number, or None if the operation never returned"
    if one.return_time < one.call_time:  # type: ignore[operator]
        return f"returns at {one.return_time}, before its call at {one.call_time}"
    return ""


def _is_time(time: object) -> bool:
    return isinstance(time, Real) and not isinstance(time, bool) and isfinite(time)


def ranked(operations: list[Operation]) -> "tuple[list[Operation], Integers]":
    """Return the operations with distinct ranks, in order of their calls, and their events."""
    moments = [
        (operation.call_time, 0, operation.call_index, number) for number, operation in enumerate(paced(operations))
    ]
    moments += [
        (operation.return_time, 1, operation.return_index, number)
        for number, operation in enumerate(paced(operations))
        if operation.return_time is not None
    ]
    moments.sort()
    calls, returns, places = [0] * len(operations), [NEVER] * len(operations), [0] * len(operations)
    order: list[int] = []
    events = array("q")
    for rank, (_, returning, _, number) in enumerate(paced(moments)):
        if returning:
            returns[number] = rank
            events.append(~places[number])
        else:
            calls[number], places[number] = rank, len(order)
            events.append(len(order))
            order.append(number)
    replace: Callable[..., Operation] = msgspec.structs.replace
    return [replace(operations[one], call_rank=calls[one], return_rank=returns[one]) for one in paced(order)], events
