"""The steps of a scenario, and their syntax. `nemesis.player` executes them.

    wait 500ms
    start partition on follower1
    wait up to 20s for follower1 to log /received NEWLEADER/
    start kill on leader
    stop partition
    wait up to 10s for any to reach /rename/
    start disk:lose on source

A scenario is a schedule that does not depend on one run's timing or on its leader. Each delay counts from the end of
the previous step, and faults are aimed at names such as `leader` or `follower1`, which are assigned to nodes when a
round begins. The code calls such a name a *role*.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct

from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import UNRESERVED_FAULTS, fault_type
from splitbrain.harness.nemesis.fault import AT, HELPER, NODES, ON, find_target, find_trigger_problem, has_trigger
from splitbrain.harness.nemesis.faults.custom import NO_WAIT, REPEAT, CustomFault
from splitbrain.harness.nemesis.option import NemesisSpec, find_lasting_problem, format_item, parse_single_fault
from splitbrain.harness.nemesis.targets import LEADER, SOURCE
from splitbrain.harness.nemesis.units import format_number, time_ms
from splitbrain.harness.safety.escape import short

Scenario = tuple[str, ...]
"""The steps as the user wrote them."""

Roles = tuple[str, ...]

ALL_NODES: Final = "all"
ANY_NODE: Final = "any"
FOLLOWER: Final = "follower"
FOLLOWERS: Final = "followers"
PREVIOUS: Final = "previous"
"""The nodes that the last `start` step hit; for a partition, those that it cut off."""

IN_BACKGROUND: Final = "in the background"

MAX_STEPS: Final = 10_000
_MAX_STEP_LENGTH = 1000
_DURATION = time_ms("500ms", maximum=3_600_000)
_UNUSED_INTERVAL_S = 10.0
"""A spec must have an interval, even though the steps decide when its fault begins."""

_FORMS = (
    "`wait 2s`, `start FAULT [on NODES] [in the background]`, `[begin to] stop FAULT`, "
    "`end workload [after a delete]`, `next round`, or `wait up to 10s for` followed by "
    "`NODES to log /PATTERN/`, `NODES to reach /PATTERN/ [in context /PATTERN/]`, `NODES to be ready`, "
    "`a new leader`, `an update` or `the first update`"
)


class Wait(Struct, frozen=True):
    """A step that lets the clients work for a while."""

    seconds: float

    def __str__(self) -> str:
        return f"wait {_format_duration(self.seconds)}"


class WaitForLog(Struct, frozen=True):
    """A step that waits until one of the nodes logs a line that matches the pattern, but at most for `seconds`."""

    seconds: float
    roles: Roles
    pattern: str

    def __str__(self) -> str:
        return f"wait up to {_format_duration(self.seconds)} for {', '.join(self.roles)} to log /{self.pattern}/"


class WaitForPoint(Struct, frozen=True):
    """A step that waits until one of the nodes is held at a crash point that matches the pattern.

    With `while_starting`, give up soon after the nodes have begun to answer. A first step then means their first start.
    `context` is a pattern for the context of the call, which tells the calls at one point apart.
    """

    seconds: float
    roles: Roles
    pattern: str
    while_starting: bool = False
    context: str | None = None

    def __str__(self) -> str:
        wait = f"wait up to {_format_duration(self.seconds)} for {', '.join(self.roles)} to reach /{self.pattern}/"
        if self.context is not None:
            wait += f" in context /{self.context}/"
        return f"{wait} while starting" if self.while_starting else wait


class WaitUntilReady(Struct, frozen=True):
    """A step that waits until all of the nodes report their status, and know a leader if the system has one."""

    seconds: float
    roles: Roles

    def __str__(self) -> str:
        return f"wait up to {_format_duration(self.seconds)} for {', '.join(self.roles)} to be ready"


class WaitForLeader(Struct, frozen=True):
    """A step that waits until a node leads that the last `start` step has spared."""

    seconds: float

    def __str__(self) -> str:
        return f"wait up to {_format_duration(self.seconds)} for a new leader"


class WaitForUpdate(Struct, frozen=True):
    """A step that waits until an update that is invoked from now on succeeds.

    With `is_first`, what the nodes have written in their first start is durable only if they have synced it.
    """

    seconds: float
    is_first: bool = False

    def __str__(self) -> str:
        return f"wait up to {_format_duration(self.seconds)} for {'the first' if self.is_first else 'an'} update"


class Start(Struct, frozen=True):
    """A step that starts the fault of `spec`. Without `roles`, it chooses its targets as it does in a random schedule.

    An operator's action can start `in_background`: the next steps then do not wait until it has been carried out.
    """

    spec: NemesisSpec
    roles: Roles = ()
    in_background: bool = False

    def __str__(self) -> str:
        fault = format_item(self.spec)
        start = f"start {fault} on {', '.join(self.roles)}" if self.roles else f"start {fault}"
        return f"{start} {IN_BACKGROUND}" if self.in_background else start


class Stop(Struct, frozen=True):
    """A step that ends an active fault."""

    fault: str

    def __str__(self) -> str:
        return f"stop {self.fault}"


class BeginToStop(Struct, frozen=True):
    """A step that calls `stop` of the custom fault in the background.

    The steps until its `Stop` can then interrupt that too.
    """

    fault: str

    def __str__(self) -> str:
        return f"begin to stop {self.fault}"


class EndWorkload(Struct, frozen=True):
    """A step that lets the clients rest until the final reads of the round.

    With `after_delete`, first wait briefly for a delete.
    """

    after_delete: bool = False

    def __str__(self) -> str:
        return "end workload after a delete" if self.after_delete else "end workload"


class NextRound(Struct, frozen=True):
    """A step that ends the round. The next round has the steps that follow."""


NEXT_ROUND: Final = "next round"

_AnyWait = Wait | WaitForLog | WaitForPoint | WaitUntilReady | WaitForLeader | WaitForUpdate
Step = _AnyWait | Start | BeginToStop | Stop | EndWorkload | NextRound


def split_rounds(steps: Sequence[Step]) -> list[list[Step]]:
    """Return the steps of each round. After the last, they repeat."""
    rounds: list[list[Step]] = [[]]
    for step in steps:
        if isinstance(step, NextRound):
            rounds.append([])
        else:
            rounds[-1].append(step)
    return rounds


def join_rounds(rounds: Iterable[Scenario]) -> Scenario:
    """Return the scenario that plays these in turn."""
    return tuple(step for steps in rounds for step in (NEXT_ROUND, *steps))[1:]


def find_first_start(steps: Sequence[Step]) -> WaitForPoint | None:
    """Return the first step if it waits for a point in the first start of the nodes. Each round needs new ones then."""
    return steps[0] if steps and isinstance(steps[0], WaitForPoint) and steps[0].while_starting else None


def find_fault_at_point(steps: Sequence[Step], index: int) -> NemesisSpec | None:
    """Return the first fault that starts while the wait at this index holds a node, if any."""
    following = next((step for step in steps[index + 1 :] if not isinstance(step, Stop)), None)
    return following.spec if isinstance(following, Start) else None


def awaits_first_update(steps: Sequence[Step]) -> bool:
    return bool(steps) and isinstance(steps[0], WaitForUpdate) and steps[0].is_first


def drop_fault(steps: Sequence[Step], name: str) -> list[Step]:
    """Return the steps without those that start or stop this fault."""
    return [step for step in steps if _name_fault(step) != name]


def _name_fault(step: Step) -> str | None:
    if isinstance(step, Start):
        return step.spec.name
    return step.fault if isinstance(step, Stop | BeginToStop) else None


def _format_duration(seconds: float) -> str:
    return f"{round(seconds * 1000)}ms" if seconds < 1 else f"{format_number(round(seconds, 3))}s"


# -- roles -------------------------------------------------------------------------------------------------------------


def list_single_roles(count: int) -> list[str]:
    """Return `leader`, `follower1`, `follower2` and so on, for a cluster of that size."""
    return [LEADER, *(f"{FOLLOWER}{number}" for number in range(1, count))]


def assign_roles(nodes: Sequence[Node], has_leader: bool) -> dict[str, tuple[Node, ...]]:
    """Return the nodes of each role. With `has_leader`, `nodes` begins with the leader. A node's name is a role too."""
    roles = {**{node: (node,) for node in nodes}, ALL_NODES: tuple(nodes), ANY_NODE: tuple(nodes)}
    if has_leader:
        roles |= {role: (node,) for role, node in zip(list_single_roles(len(nodes)), nodes, strict=True)}
        if len(nodes) > 1:
            roles |= {FOLLOWER: (nodes[1],), FOLLOWERS: tuple(nodes[1:])}
    return roles


# -- parsing -----------------------------------------------------------------------------------------------------------


def parse_scenario(scenario: Sequence[str], custom: Collection[str] | None = None) -> list[Step]:
    """Return the steps. `custom` is as in `parse_nemesis`. Raises a `UsageError` that names the first bad step."""
    if not 0 < len(scenario) <= MAX_STEPS:
        raise UsageError(f"scenario: it must have 1 to {MAX_STEPS} steps, such as {_FORMS}")
    steps: list[Step] = []
    first = 0
    for index, text in enumerate(scenario):
        try:
            step = _parse_step(text.strip(), custom)
            _require_valid_order(steps[first:], step)
            _require_valid_overlap(steps[first:], step)
            if isinstance(step, BeginToStop):
                _require_stoppable(steps[first:], step.fault, custom)
            if index and awaits_first_update([step]):
                raise ValueError("only the first step can wait for the first update; write `an update`")
            if isinstance(step, NextRound):
                first = index + 1
                _require_more_rounds(steps, scenario[first:])
        except (UsageError, ValueError) as error:
            raise UsageError(f"{_locate(scenario, index)}: {str(error).replace('--nemesis ', '')}") from error
        steps.append(step)
    return steps


def _locate(scenario: Sequence[str], index: int) -> str:
    return f"scenario, step {index + 1} `{short(scenario[index], 80)}`"


def _parse_step(text: str, custom: Collection[str] | None) -> Step:
    """Parse one step. Raises ValueError or `UsageError`."""
    if len(text) > _MAX_STEP_LENGTH or not text.isprintable():
        raise ValueError(f"a step is one line of at most {_MAX_STEP_LENGTH} printable characters")
    if match := re.fullmatch(r"wait +(\S+)", text):
        return Wait(_DURATION.parse(match[1]) / 1000)
    # For example `wait up to 5s for leader to log /snapshot/`.
    if match := re.fullmatch(r"wait +up +to +(\S+) +for +([^/]+?) +to +log +/(.*)/", text):
        if problem := find_trigger_problem(None, match[3]):
            raise ValueError(problem.replace(f"{ON}=", "the pattern", 1))
        return WaitForLog(_DURATION.parse(match[1]) / 1000, _split_roles(match[2]), match[3])
    # For example `wait up to 5s for any to reach /after rename/ while starting`.
    if match := re.fullmatch(r"wait +up +to +(\S+) +for +([^/]+?) +to +reach +/(.*)/( +while +starting)?", text):
        pattern, context = _split_point_patterns(match[3])
        return WaitForPoint(_DURATION.parse(match[1]) / 1000, _split_roles(match[2]), pattern, bool(match[4]), context)
    if match := re.fullmatch(r"wait +up +to +(\S+) +for +([^/]+?) +to +be +ready", text):
        return _parse_wait_until_ready(match[1], _split_roles(match[2]))
    # For example `wait up to 5s for a new leader`, `... for an update` or `... for the first update`.
    if match := re.fullmatch(r"wait +up +to +(\S+) +for +(?:(a +new +leader)|(?:an|(the +first)) +update)", text):
        seconds = _DURATION.parse(match[1]) / 1000
        return WaitForLeader(seconds) if match[2] else WaitForUpdate(seconds, is_first=bool(match[3]))
    if text.split() == NEXT_ROUND.split():
        return NextRound()
    if match := re.fullmatch(r"end +workload( +after +a +delete)?", text):
        return EndWorkload(after_delete=bool(match[1]))
    # For example `start kill on leader, follower` or `start shutdown on leader in the background`.
    if match := re.fullmatch(r"start +(\S+)(?: +on +(.+?))?( +in +the +background)?", text):
        start = _parse_start(match[1], _split_roles(match[2]) if match[2] else (), custom)
        return _move_to_background(start, custom) if match[3] else start
    if match := re.fullmatch(r"(begin +to +)?stop +([^\s:]+)", text):
        return BeginToStop(match[2]) if match[1] else Stop(match[2])
    if match := re.fullmatch(r"stop +([^\s:]+):\S*", text):
        raise ValueError(f"a fault is stopped by its name alone; write `stop {short(match[1])}`")
    raise ValueError(f"write {_FORMS}")


def _parse_wait_until_ready(duration: str, roles: Roles) -> WaitUntilReady:
    if ANY_NODE in roles:
        raise ValueError(f"the step waits for each of its nodes; name them, or write `{ALL_NODES}`")
    return WaitUntilReady(_DURATION.parse(duration) / 1000, roles)


def _split_point_patterns(text: str) -> tuple[str, str | None]:
    """Return the patterns of the point and of its context, given `unlink` or `unlink/ in context /rename`."""
    patterns = re.split(r"/ +in +context +/", text, maxsplit=1)
    for name, pattern in zip(("the pattern", "the context"), patterns, strict=False):
        if problem := find_trigger_problem(None, pattern, AT):
            raise ValueError(problem.replace(f"{AT}=", name, 1))
    context = patterns[1] if len(patterns) > 1 else None
    return patterns[0], context


def _split_roles(text: str) -> Roles:
    return tuple(role.strip() for role in text.split(","))


def _parse_start(item: str, roles: Roles, custom: Collection[str] | None) -> Start:
    """Parse a step that starts `item`, which is one fault in the syntax of `--nemesis`."""
    specs = parse_single_fault(item, _UNUSED_INTERVAL_S, custom)
    if len(specs) != 1 or not specs[0].named:
        raise ValueError("name exactly one fault; `splitbrain nemesis` lists them with their options")
    spec = specs[0]
    fault = fault_type(specs[0].name)
    if has_trigger(fault, spec.given) or ":interval=" in item:
        raise ValueError("the steps decide when a fault begins, so it cannot have an interval or a trigger")
    if roles and spec.lasting:
        raise ValueError("a lasting fault chooses its own targets; write it like kill:leader:lasting")
    if roles and HELPER in spec.given and (conflict := fault.find_conflict({**spec.given, NODES: roles})):
        raise ValueError(conflict)
    if roles and (target := find_target(fault, spec.given)) not in (None, *fault.shapes_for_nodes):
        raise ValueError(f"both `{target}` and `on` choose the nodes; leave out one of them")
    if (
        spec.given.get("shape") == "one-link"
        and len(set(roles)) == 1
        and roles[0] not in (ALL_NODES, FOLLOWERS, PREVIOUS)
    ):
        raise ValueError("a link has two ends; write it like `on leader, follower1`")
    if ANY_NODE in roles:
        raise ValueError(f"`{ANY_NODE}` is only for waiting; to hit a random node, write `start {spec.name}:one`")
    return Start(spec, roles)


def _move_to_background(start: Start, custom: Collection[str] | None) -> Start:
    """Raise ValueError unless the step starts an operator's action."""
    may_be_custom = UNRESERVED_FAULTS if custom is None else custom
    if start.spec.lasting or not fault_type(start.spec.name, may_be_custom).is_action:
        actions = "membership, transfer, upgrade, shutdown and the adapter's own faults"
        raise ValueError(f"only {actions} can start {IN_BACKGROUND}, and not as lasting faults")
    if {REPEAT, NO_WAIT}.intersection(start.spec.given.values()):
        raise ValueError(f"with {REPEAT} or {NO_WAIT}, leave out `{IN_BACKGROUND}`; {REPEAT} lets the next steps begin")
    return Start(start.spec, start.roles, in_background=True)


def _require_stoppable(earlier: Sequence[Step], fault: str, custom: Collection[str] | None) -> None:
    """Raise ValueError unless a step can begin to stop this fault."""
    is_stoppable = False
    for step in earlier:
        if isinstance(step, Start) and step.spec.name == fault:
            is_stoppable = step.in_background
        elif step in (Stop(fault), BeginToStop(fault)):
            is_stoppable = False
    if not is_stoppable:
        raise ValueError(f"it must follow a step `start {short(fault)} {IN_BACKGROUND}`, and only once")
    if not issubclass(fault_type(fault, UNRESERVED_FAULTS if custom is None else custom), CustomFault):
        raise ValueError(f"that is only for the adapter's own faults; write `stop {fault}`")


def _require_valid_overlap(earlier: Sequence[Step], step: Step) -> None:
    """Raise ValueError if the step and an action in the background could wait for each other."""
    active: dict[str, Start] = {}
    for other in earlier:
        if isinstance(other, Start):
            active[other.spec.name] = other
        elif isinstance(other, Stop):
            del active[other.fault]
    action = next((name for name, start in active.items() if start.in_background), None)
    if action is None:
        return
    others = [name for name in active if name != action]
    if step in (Stop(action), BeginToStop(action)) and others:
        raise ValueError(f"{others[0]} may keep {action} from ending; put `stop {others[0]}` before this step")
    if isinstance(step, Start) and not step.spec.lasting:
        fault = fault_type(step.spec.name)
        if step.in_background or fault.loses_data or (fault.is_action and fault.holds_nodes):
            raise ValueError(f"{action} is still active {IN_BACKGROUND}; put `stop {action}` before this step")


def _require_valid_order(earlier: Sequence[Step], step: Step) -> None:
    """Raise ValueError if the step cannot follow the earlier ones."""
    if earlier and _is_lasting(earlier[-1]) and not _is_lasting(step):
        raise ValueError("lasting faults begin after all other steps, so they must come last")
    if isinstance(step, Stop) and not _is_active(step.fault, earlier):
        raise ValueError(f"no fault named {short(step.fault)} is active; start it first")
    if isinstance(step, Start) and _is_active(step.spec.name, earlier):
        raise ValueError(f"{step.spec.name} is still active; put `stop {step.spec.name}` before this step")
    if (
        isinstance(step, Start)
        and step.spec.lasting
        and any(spec.name == step.spec.name for spec in list_specs(earlier))
    ):
        raise ValueError(f"{step.spec.name} cannot be lasting, because an earlier step starts it too")
    if _is_lasting(step) and (problem := find_lasting_problem(list_specs([*earlier, step]))):
        raise ValueError(problem)
    roles = _list_roles(step)
    has_started = any(isinstance(other, Start) for other in earlier)
    if PREVIOUS in roles and not has_started:
        raise ValueError(f"`{PREVIOUS}` means the nodes of the last `start` step, but there is none")
    if isinstance(step, WaitForLeader) and not has_started:
        raise ValueError("no fault has hit the leader; start one first")
    if SOURCE in roles and not any(isinstance(other, WaitForLog | WaitForPoint | WaitForLeader) for other in earlier):
        raise ValueError(f"`{SOURCE}` means the node that ended a wait, but no earlier step waits for a node")
    if isinstance(step, WaitForUpdate | EndWorkload) and any(isinstance(other, EndWorkload) for other in earlier):
        raise ValueError("an earlier step has ended the workload for this round")
    if find_first_start(earlier) and (
        isinstance(step, WaitUntilReady | WaitForLeader | WaitForUpdate | EndWorkload) or _is_lasting(step)
    ):
        raise ValueError("in the first start, there is no cluster yet")
    if isinstance(step, NextRound) and not earlier:
        raise ValueError("the round has no step")


def _require_more_rounds(earlier: Sequence[Step], later: Sequence[str]) -> None:
    """Raise ValueError if no round can follow."""
    if not later:
        raise ValueError("no step follows; after the last step, the scenario begins again by itself")
    if find_first_start(earlier):
        raise ValueError("a scenario for the first start has only one round")


def _list_roles(step: Step) -> Roles:
    return step.roles if isinstance(step, Start | WaitForLog | WaitForPoint | WaitUntilReady) else ()


def _is_lasting(step: Step) -> bool:
    return isinstance(step, Start) and step.spec.lasting


def _is_active(fault: str, steps: Sequence[Step]) -> bool:
    """Return whether the fault is active after these steps."""
    for step in reversed(steps):
        if step == Stop(fault) or (isinstance(step, Start) and step.spec.name == fault):
            return isinstance(step, Start)
    return False


def list_specs(steps: Sequence[Step]) -> list[NemesisSpec]:
    """Return the fault of each `start` step."""
    return [step.spec for step in steps if isinstance(step, Start)]


def find_role_problems(
    scenario: Sequence[str], nodes: Sequence[Node], has_leader: bool, helpers: Collection[str] = ()
) -> Iterator[str]:
    """Yield a message for each step that names a role which this cluster does not have."""
    steps = parse_scenario(scenario)
    no_leader = "there is no leader in the first start" if has_leader else "the system reports no leader"
    has_leader = has_leader and not find_first_start(steps)
    known: Mapping[str, object] = {**assign_roles(nodes, has_leader), PREVIOUS: (), SOURCE: ()}
    for index, step in enumerate(steps):
        if isinstance(step, WaitForLeader) and not has_leader:
            yield f"{_locate(scenario, index)}: {no_leader}; wait for `an update` instead"
        unknown = [role for role in _list_roles(step) if role not in known]
        if unknown and unknown[0] in helpers:
            hint = f"to aim a fault at it, write `start kill:{HELPER}={unknown[0]}` or the like"
            yield f"{_locate(scenario, index)}: {unknown[0]} is a helper, not a node; {hint}"
        elif unknown:
            cause = f"{no_leader}, so " if not has_leader and unknown[0].startswith(("leader", "follower")) else ""
            choices = short(", ".join(known), 300)
            yield f"{_locate(scenario, index)}: unknown node {short(unknown[0])}; {cause}choose from {choices}"
