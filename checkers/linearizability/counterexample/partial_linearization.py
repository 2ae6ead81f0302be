"""How far a contradictory part of a history can be explained: a longest order of some of it that breaks no rule.

Porcupine calls this a partial linearization. It shows a reader where the explanations end.
"""

from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import ILLEGAL, Model, State

MOST_STEPS = 20_000


class Placed(NamedTuple):
    """An operation in its place, and the state that it left."""

    operation: Operation
    state: State


class _Branch(NamedTuple):
    left: frozenset[int]
    state: State
    order: tuple[Placed, ...]


def furthest(operations: Sequence[Operation], model: Model, most_steps: int = MOST_STEPS) -> tuple[Placed, ...]:
    """Return a longest legal order of some of the operations that respects real time, with the state after each.

    Exact for windows as violations have them; of very many operations it is the longest found in `most_steps` steps.
    """
    ones = [one for one in operations if model.is_relevant(one)]
    best: tuple[Placed, ...] = ()
    stack, seen = [_Branch(frozenset(range(len(ones))), model.initial, ())], set()
    steps = 0
    while stack and len(best) < len(ones) and steps < most_steps:
        branch = stack.pop()
        if (branch.left, branch.state) in seen:
            continue
        seen.add((branch.left, branch.state))
        best = max(best, branch.order, key=len)
        earliest_return = min((ones[place].return_rank for place in branch.left), default=0)
        for place in sorted(branch.left, key=lambda place: -ones[place].call_rank):
            one = ones[place]
            if one.call_rank > earliest_return:
                continue
            steps += 1
            state = model.step(branch.state, one)
            if state is not ILLEGAL:
                stack.append(_Branch(branch.left - {place}, state, (*branch.order, Placed(one, state))))
    return best
