"""Choose the condition that an episode has in addition to the faults of its profile; see `explore.conditions`."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from splitbrain.harness.definition.profiles import ELECTIONS, Situation
from splitbrain.harness.definition.test import Test
from splitbrain.harness.explore.conditions import Condition, draw_condition, list_for_profile
from splitbrain.harness.explore.memory import Memory
from splitbrain.harness.nemesis.scenario import Step

_SHARE = 1 / 5
_ELECTION_SHARE = 1 / 2
"""The share of the episodes that have a condition. On slow links, an election finds more updates half replicated."""


class EpisodeConditions:
    """The conditions of one run. They have their own random stream, so that they change no other choice of a seed."""

    def __init__(self, test: Test, memory: Memory) -> None:
        self.possible: dict[str, Condition] = {}
        """The conditions that the run can have, by name."""
        self._profile = str(test.profile)
        self._memory = memory
        self._random = Random(f"{test.seed}/conditions")

    def plan(self, situation: Situation) -> None:
        """List the conditions, once it is known which faults are possible."""
        self.possible = {condition.name: condition for condition in list_for_profile(self._profile, situation)}

    def draw(self, steps: Sequence[Step]) -> Condition | None:
        """Return a condition for some episodes. It repeats no action that has failed by itself."""
        if self._random.random() >= (_ELECTION_SHARE if self._profile == ELECTIONS else _SHARE):
            return None
        failed = {failure.action for failure in self._memory.read().pairs.failures}
        harmless = [condition for condition in self.possible.values() if condition.fault not in failed]
        return draw_condition(harmless, steps, self._random)
