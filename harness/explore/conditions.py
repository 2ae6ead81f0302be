"""The conditions of episodes: slow links, a wrong clock, or an action that is repeated or meets a starting node.

A condition consists of ordinary steps, so whatever repeats an episode repeats its condition too.
`explore.pairs` calls each action under each condition, and the other profiles add a condition to some episodes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.profiles import Situation
from splitbrain.harness.nemesis.faults.custom import NO_WAIT, REPEAT
from splitbrain.harness.nemesis.scenario import (
    ALL_NODES,
    BeginToStop,
    Start,
    Step,
    Stop,
    drop_fault,
    list_specs,
    parse_scenario,
)


class Condition(Struct, frozen=True):
    """A condition. Sweeps store its `name`. `item` is the fault that causes it, in the syntax of `--nemesis`."""

    name: str
    item: str = ""

    @property
    def fault(self) -> str:
        return self.item.partition(":")[0]


def _slow_links(delay_ms: int) -> Condition:
    return Condition(f"links slow by {delay_ms} ms", f"packets:delay={delay_ms}ms")


REPEATED: Final = Condition("repeated without a pause")
STARTING: Final = Condition("at a starting node", "kill")
CLOCK_BACK: Final = Condition("a clock set back by 30 s", "clock:step=-30s")
# The clock jumps back when the condition ends. After a larger step, timers would stall for the whole recovery timeout.
_CLOCK_FORWARD = Condition("a clock set forward by 10 s", "clock:step=10s")

CONDITIONS: Final = (
    REPEATED,
    STARTING,
    _slow_links(300),
    CLOCK_BACK,
    _slow_links(100),
    _CLOCK_FORWARD,
    _slow_links(1000),
    _slow_links(30),
)
"""The conditions in the order of a sweep. A bug may need a delay within a factor of three, hence the many delays."""

_MILD_CONDITIONS = (_slow_links(30), _slow_links(100), CLOCK_BACK, _CLOCK_FORWARD)
"""The conditions under which most systems can still elect a leader, as the episodes of other profiles need."""

_LEAD_IN = "wait 300ms"
"""Time for a condition to take effect, so that updates are half replicated when the first fault comes."""


def list_for_action(action: str, situation: Situation) -> list[Condition]:
    """Return the conditions that fit an action. Only an adapter's own can be repeated, or meet a starting node."""
    conditions = [each for each in CONDITIONS if each is REPEATED or situation.allows_condition(each.fault)]
    if action in situation.repeatable:
        return conditions
    return [each for each in conditions if each not in (REPEATED, STARTING)]


def list_for_profile(profile: str, situation: Situation) -> list[Condition]:
    """Return the conditions that an episode of the profile can have in addition to its own faults."""
    repeats = [Condition(f"{action} {REPEATED.name}", f"{action}:{REPEAT}") for action in situation.repeatable]
    faults = profiles.list_condition_faults(profile, situation)
    if profile == profiles.ACTIONS:  # the episode has an action of its own
        repeats = []
    return [each for each in (*_MILD_CONDITIONS, *repeats) if each.fault in faults]


def draw_condition(conditions: Sequence[Condition], steps: Sequence[Step], random: Random) -> Condition | None:
    """Return a condition whose fault the steps do not use. Each kind is as likely as any other."""
    used = {spec.name for spec in list_specs(steps)}
    by_kind: dict[str, list[Condition]] = {}
    for condition in conditions:
        if condition.fault not in used:
            kind = REPEAT if condition.item.endswith(f":{REPEAT}") else condition.fault
            by_kind.setdefault(kind, []).append(condition)
    return random.choice(random.choice(list(by_kind.values()))) if by_kind else None


def add_condition(steps: Sequence[Step], condition: Condition, situation: Situation, random: Random) -> list[Step]:
    """Return the steps under the condition."""
    role = ALL_NODES
    if condition.fault == profiles.CLOCK:
        role = "leader" if situation.has_leader else random.choice(situation.nodes)
    beginning = parse_scenario([f"start {condition.item} on {role}", _LEAD_IN])
    end = _find_end(steps)
    return [*beginning, *steps[:end], Stop(condition.fault), *steps[end:]]


def list_without_conditions(steps: Sequence[Step]) -> Iterator[list[Step]]:
    """Yield the steps without one of their conditions at a time, for `shrink`."""
    specs = list_specs(steps)
    repeated = [spec.name for spec in specs if REPEAT in spec.given.values()]
    names = [spec.name for spec in specs if spec.name in profiles.CONDITION_KINDS or spec.name in repeated]
    if any(NO_WAIT in spec.given.values() for spec in specs):
        names += [spec.name for spec in specs if spec.name == STARTING.fault]
    for name in dict.fromkeys(names):
        yield drop_fault(steps, name)
    if repeated:
        yield [_call_once(step) for step in steps]


def _call_once(step: Step) -> Step:
    """Return the step with a single call in place of repeated calls. Several nodes must not have it at once."""
    if not isinstance(step, Start) or REPEAT not in step.spec.given.values():
        return step
    given = {key: value for key, value in step.spec.given.items() if value != REPEAT}
    if step.roles == (ALL_NODES,):
        return Start(replace(step.spec, given={**given, "target": "one"}))
    return Start(replace(step.spec, given=given), step.roles[:1])


def _find_end(steps: Sequence[Step]) -> int:
    """Return the index at which a condition ends. It must not keep an action in the background from ending."""
    actions = [step.spec.name for step in steps if isinstance(step, Start) and step.in_background]
    ends = (index for index, step in enumerate(steps) if isinstance(step, Stop | BeginToStop) and step.fault in actions)
    return next(ends, len(steps))
