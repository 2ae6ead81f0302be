"""Find a longest partial linearization of a counterexample, as Porcupine does for its visualization.

It shows a reader how far the history can be explained.
"""

from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import ILLEGAL, Model, State

MAX_STEPS = 20_000


class LinearizedOperation(NamedTuple):
    """An operation of a partial linearization, and the state after it."""

    operation: Operation
    state: State


class _Branch(NamedTuple):
    remaining: frozenset[int]
    state: State
    order: tuple[LinearizedOperation, ...]


def find_longest_partial_linearization(
    operations: Sequence[Operation], blocked: Operation, model: Model, max_steps: int = MAX_STEPS
) -> tuple[LinearizedOperation, ...]:
    """Return a longest legal order of other operations that `blocked` cannot follow, with the state after each.

    The order respects real time. Completed operations count before indeterminate ones, which need not take effect.
    This is exact for counterexamples of the usual size. Otherwise it is the longest order found in `max_steps` steps.
    """
    relevant = [op for op in operations if model.is_relevant(op)]
    best: tuple[LinearizedOperation, ...] = ()
    stack, seen = [_Branch(frozenset(range(len(relevant))), model.initial, ())], set()
    steps = 0
    while stack and steps < max_steps:
        branch = stack.pop()
        if (branch.remaining, branch.state) in seen:
            continue
        seen.add((branch.remaining, branch.state))
        if _measure_order(branch.order) > _measure_order(best) and model.step(branch.state, blocked) is ILLEGAL:
            best = branch.order
        earliest_return = min((relevant[index].return_rank for index in branch.remaining), default=0)
        for index in sorted(branch.remaining, key=lambda index: -relevant[index].call_rank):
            op = relevant[index]
            if op.call_rank > earliest_return or op.call_rank == blocked.call_rank:
                continue
            steps += 1
            state = model.step(branch.state, op)
            if state is not ILLEGAL:
                stack.append(
                    _Branch(branch.remaining - {index}, state, (*branch.order, LinearizedOperation(op, state)))
                )
    return best


def _measure_order(order: Sequence[LinearizedOperation]) -> tuple[int, int]:
    """Return the number of completed operations in the order, and the number of all."""
    return sum(step.operation.returned for step in order), len(order)
