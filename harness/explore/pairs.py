"""Sweep the pairs of an operator's action and a condition, with no other fault. This module does no I/O.

Each pair is tried once before any is tried twice. A pair without a condition is the undisturbed call of its action.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.profiles import Situation
from splitbrain.harness.explore.actions import format_start, name_fault
from splitbrain.harness.explore.conditions import CONDITIONS, REPEATED, STARTING, Condition
from splitbrain.harness.explore.contexts import PointName
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.faults.custom import NO_WAIT, REPEAT
from splitbrain.harness.nemesis.faults.process import ShutdownFault
from splitbrain.harness.nemesis.scenario import Scenario, WaitUntilReady
from splitbrain.harness.safety.untrusted import Count, Integer

PairName = PointName

_PASSES_TO_FORGET = 6
"""How many retries must pass before a failure counts as fixed. A race does not show every time."""

_MAX_SUSPECTS = 1000
"""The oldest suspects are dropped, since their seeds may never run again."""

_NEXT_CALL_S = 3.0
"""How long an episode waits for a node that an action may have restarted, before it calls the action elsewhere."""


class Pair(Struct, frozen=True):
    action: str
    condition: Condition | None = None

    def __str__(self) -> str:
        return f"{self.action}, {self.condition.name if self.condition else 'undisturbed'}"


class FailedPair(Struct, frozen=True):
    """A pair whose episode has failed, with the `role` of the action's node. The rest is as in `sweep.FailedPoint`."""

    name: PairName
    role: PointName
    seed: Integer
    campaign: str | None = None
    passes: Count = 0

    @property
    def action(self) -> str:
        return self.name.partition(",")[0]


class Pairs(Struct):
    """What is known about the pairs of one system.

    `tries` counts the episodes that were begun, so that parallel runs choose different pairs. A pair is `done` once
    its action was called, and there was evidence of its condition. `suspects` are all pairs of the seeds that have
    failed, since damage may show only in a later episode, or after the last.
    """

    tries: dict[PairName, Count] = {}
    done: list[PairName] = []
    failures: list[FailedPair] = []
    suspects: list[FailedPair] = []

    def choose(self, pairs: Sequence[Pair]) -> Pair:
        """Return the first of the pairs that have had the fewest tries, and count one more."""
        pair = min(pairs, key=self.count_tries)
        self.tries[str(pair)] = self.count_tries(pair) + 1
        return pair

    def count_tries(self, pair: Pair) -> int:
        return self.tries.get(str(pair), 0)

    def note_done(self, pair: Pair) -> None:
        self.done = sorted({*self.done, str(pair)})

    def note_failure(self, failure: FailedPair) -> None:
        self.failures = [*(other for other in self.failures if other.name != failure.name), failure]

    def note_pass(self, pair: Pair) -> None:
        """Count an episode that has passed, and forget a failure that keeps passing."""
        counted = (replace(each, passes=each.passes + (each.name == str(pair))) for each in self.failures)
        self.failures = [each for each in counted if each.passes < _PASSES_TO_FORGET]

    def add_suspects(self, suspects: Sequence[FailedPair]) -> None:
        self.suspects = list(dict.fromkeys([*self.suspects, *suspects]))[-_MAX_SUSPECTS:]

    def drop_suspects(self, seed: int) -> None:
        self.suspects = [suspect for suspect in self.suspects if suspect.seed != seed]

    def merge(self, other: Pairs) -> None:
        """Add what a copy has learned elsewhere. Both have the tries from before the copy."""
        self.tries |= {name: max(count, self.tries.get(name, 0)) for name, count in other.tries.items()}
        self.done = sorted({*self.done, *other.done})
        for failure in other.failures:
            self.note_failure(failure)
        self.add_suspects(other.suspects)


def rank_pair(pair: Pair) -> tuple[bool, int]:
    """Return a key that sorts the most promising pairs first. A graceful stop is the action that is tested best."""
    assert pair.condition is not None
    return pair.action == ShutdownFault.name, CONDITIONS.index(pair.condition)


def list_roles(situation: Situation, random: Random) -> list[str]:
    """Return the roles at which to try an action, in random order. Many work at only one of them."""
    roles = ["leader", "follower1"][: len(situation.nodes)] if situation.has_leader else list(situation.nodes)
    return random.sample(roles, len(roles))


def list_steps(pair: Pair, roles: Sequence[str], situation: Situation, patience_s: float) -> Scenario:
    """Return the episode of a pair. The action is called at the first of the roles, and perhaps at the second too."""
    action = pair.action
    condition = pair.condition
    role = roles[0]
    stop = f"stop {name_fault(action)}"
    if condition is None:
        return ("wait 300ms", format_start(action, role), "wait 300ms", stop, "wait 300ms")
    if condition == REPEATED:
        return ("wait 300ms", f"start {action}:{REPEAT} on all", "wait 4s", stop)
    if condition == STARTING:
        # A single call would come before the node listens. The last calls meet a node that is catching up.
        calls = (f"start {action}:{REPEAT}:{NO_WAIT} on {role}", str(WaitUntilReady(patience_s, (role,))), "wait 1s")
        return ("wait 300ms", f"start kill on {role}", "wait 1s", "stop kill", *calls, stop)

    target = role
    if condition.fault == profiles.PACKETS:  # most traffic passes through the leader
        target = "leader" if situation.has_leader else "all"
    beginning = (f"start {condition.item} on {target}", "wait 300ms")
    end = f"stop {condition.fault}"
    if action in situation.repeatable:
        return (*beginning, *_list_own_calls(action, roles, situation), end)
    start = format_start(action, role)
    if fault_type(name_fault(action), situation.custom).needs_majority:  # the condition may keep it from ending
        return (*beginning, start, "wait 5s", end, stop)
    return (*beginning, start, "wait 1s", stop, "wait 1.5s", end)


def _list_own_calls(action: str, roles: Sequence[str], situation: Situation) -> list[str]:
    """Return the calls of an adapter's own action. They do not wait, since a node may then refuse them."""
    first = [f"start {action}:{NO_WAIT} on {roles[0]}", "wait 500ms", f"stop {action}"]
    if action in situation.disruptive or len(roles) == 1:
        return [*first, "wait 1.5s"]
    between = str(WaitUntilReady(_NEXT_CALL_S, (roles[0],)))
    return [*first, between, f"start {action}:{NO_WAIT} on {roles[1]}", "wait 1s", f"stop {action}"]
