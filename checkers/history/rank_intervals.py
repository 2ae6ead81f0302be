"""Rank the calls and returns of operations that are given as time intervals.

Intervals are closed: operations that share an endpoint are concurrent, so at equal times, calls precede returns.
"""

from array import array
from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.operation import NEVER, Operation

if TYPE_CHECKING:
    Integers = array[int]


def rank_operations(operations: list[Operation]) -> "tuple[list[Operation], Integers]":
    """Assign distinct ranks. Return the operations in call order, and their events as in `Columns.events`."""
    endpoints = [
        (operation.call_time, 0, operation.call_index, number)
        for number, operation in enumerate(interruptible(operations))
    ]
    endpoints += [
        (operation.return_time, 1, operation.return_index, number)
        for number, operation in enumerate(interruptible(operations))
        if operation.return_time is not None
    ]
    endpoints.sort()
    calls, returns, indexes = [0] * len(operations), [NEVER] * len(operations), [0] * len(operations)
    order: list[int] = []
    events = array("q")
    for rank, (_, is_return, _, number) in enumerate(interruptible(endpoints)):
        if is_return:
            returns[number] = rank
            events.append(~indexes[number])
        else:
            calls[number], indexes[number] = rank, len(order)
            events.append(len(order))
            order.append(number)
    replace: Callable[..., Operation] = msgspec.structs.replace
    return [
        replace(operations[number], call_rank=calls[number], return_rank=returns[number])
        for number in interruptible(order)
    ], events
