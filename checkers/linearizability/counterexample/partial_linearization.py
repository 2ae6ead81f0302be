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
    operations: Sequence[Operation], model: Model, max_steps: int = MAX_STEPS
) -> tuple[LinearizedOperation, ...]:
    """Return a longest legal order of some of the operations that respects real time, with the state after each.

    This is exact for counterexamples of the usual size. Otherwise it is the longest order found in `max_steps` steps.
    """
    relevant = [op for op in operations if model.is_relevant(op)]
    best: tuple[LinearizedOperation, ...] = ()
    stack, seen = [_Branch(frozenset(range(len(relevant))), model.initial, ())], set()
    steps = 0
    while stack and len(best) < len(relevant) and steps < max_steps:
        branch = stack.pop()
        if (branch.remaining, branch.state) in seen:
            continue
        seen.add((branch.remaining, branch.state))
        best = max(best, branch.order, key=len)
        earliest_return = min((relevant[index].return_rank for index in branch.remaining), default=0)
        for index in sorted(branch.remaining, key=lambda index: -relevant[index].call_rank):
            op = relevant[index]
            if op.call_rank > earliest_return:
                continue
            steps += 1
            state = model.step(branch.state, op)
            if state is not ILLEGAL:
                stack.append(
                    _Branch(branch.remaining - {index}, state, (*branch.order, LinearizedOperation(op, state)))
                )
    return best
