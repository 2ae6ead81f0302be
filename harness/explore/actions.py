"""Choose the operator's action for the next episode of `points-actions`. This module does no I/O.

An action is written as an item of `--nemesis`, such as `compact` or `membership:add`. The `stop` of a custom fault
is an action of its own, such as `backup:stop`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from random import Random

from splitbrain.harness.definition.profiles import Situation

_STOP = ":stop"
_ITEMS = {"membership": ("membership:add", "membership:remove")}

_BUILT_IN_COST = 3
"""An adapter's own fault gets this many episodes for each of a built-in action. Nothing else reaches its code."""


def list_items(situation: Situation) -> list[str]:
    """Return the actions that are possible."""
    starts = [item for name in situation.actions for item in _ITEMS.get(name, (name,))]
    stops = [name + _STOP for name in situation.select(*situation.custom_with_stop)]
    return [*starts, *stops]


def is_stop(action: str) -> bool:
    return action.endswith(_STOP)


def name_fault(action: str) -> str:
    return action.partition(":")[0]


def format_start(action: str, role: str) -> str:
    """Return the step that starts the action at the node with this role, if the action can be aimed."""
    if action in ("transfer", "upgrade"):  # only the fault knows which nodes do not lead, or have the old version
        return f"start {action}:one"
    return f"start {action} on {role}"


class ActionTurns:
    """The turns of the actions in one run's episodes. A run may be too short for all, so their order is random."""

    def __init__(self, random: Random, custom: Collection[str], named: Collection[str]) -> None:
        self._random = random
        self._custom = custom
        self._named = named
        self._turns = Counter[str]()

    def choose(self, actions: Sequence[str]) -> str:
        """Return the action whose turn it is. Those that the user has named come first."""
        untried = [action for action in actions if not self._turns[action]]
        requested = [action for action in untried if name_fault(action) in self._named]
        action = min(requested or actions, key=self._draw_due_time)
        self._turns[action] += 1
        return action

    def is_first_turn(self, action: str) -> bool:
        return self._turns[action] == 1

    def _draw_due_time(self, action: str) -> float:
        cost = 1 if name_fault(action) in self._custom else _BUILT_IN_COST
        return cost * (self._turns[action] + self._random.random())
