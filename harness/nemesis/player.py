"""Executes the steps of a scenario (`nemesis.scenario`) through the nemesis, once per round."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random

from splitbrain.harness.environments.base import FaultActions, Node
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.fault import NODES, ON
from splitbrain.harness.nemesis.history import Begun, Continued, Skipped
from splitbrain.harness.nemesis.random_schedule import MAX_EXTENSION_S, random_request
from splitbrain.harness.nemesis.scenario import PREVIOUS, Roles, Start, Step, Stop, Wait, WaitForLog
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nemesis.targets import SOURCE, Trigger
from splitbrain.harness.nemesis.watchers import LogWatcher
from splitbrain.harness.nemesis.worker import Nemesis

_POLL_S = 0.1


class _StepFailedError(Exception):
    """A step could not be carried out; the message says why."""


class ScenarioPlayer:
    """Plays the steps until `close` is called. `faults` has one entry for each `start` step, in order.

    Once `is_cancelled()` is true, no further step begins.
    """

    def __init__(
        self,
        environment: FaultActions,
        nemesis: Nemesis,
        steps: Sequence[Step],
        faults: Sequence[RecurringFault],
        random: Random,
        is_cancelled: Callable[[], bool],
    ) -> None:
        self._environment = environment
        self._nemesis = nemesis
        self._steps = steps
        self._faults = dict(zip((i for i, step in enumerate(steps) if isinstance(step, Start)), faults, strict=True))
        self._random = random
        self._is_cancelled = is_cancelled
        self._logs = LogWatcher(environment, {step.pattern for step in steps if isinstance(step, WaitForLog)})
        self._roles: dict[str, tuple[Node, ...]] = {}
        self._active: list[str] = []

    async def play(self, roles: Mapping[str, tuple[Node, ...]]) -> str | None:
        """Execute the steps, and then stop the faults that are still active. Lasting faults are left to the runner.

        If a step fails, the later ones are skipped, and the return value says why.
        """
        self._roles, problem = dict(roles), None
        trigger, previous_began_ns = None, self._environment.now_ns()
        for index, step in enumerate(self._steps):
            if self._is_cancelled():
                return None
            began_ns = self._environment.now_ns()
            try:
                trigger = await self._execute(index, step, trigger, previous_began_ns)
            except _StepFailedError as error:
                problem = f"step {index + 1}: {error}"
                break
            previous_began_ns = began_ns
        while self._active and not self._is_cancelled():
            await self._stop(self._active[0])
        return problem

    def close(self) -> None:
        """Unsubscribe from the logs."""
        self._logs.close()

    async def _execute(self, index: int, step: Step, trigger: Trigger | None, since_ns: int) -> Trigger | None:
        """Execute one step, and return the log line if it waited for one. `trigger` is that of the previous step."""
        match step:
            case Wait(seconds):
                deadline_ns = self._deadline_ns(seconds)
                while await self._pause_before(deadline_ns):
                    pass
            case WaitForLog():
                return await self._wait_for_log(step, since_ns)
            case Start(spec, roles) if not spec.lasting:
                await self._start(self._faults[index], roles, trigger)
            case Stop(name):
                await self._stop(name)
        return None

    async def _wait_for_log(self, step: WaitForLog, since_ns: int) -> Trigger | None:
        """Wait for the line. It may have come since the previous step began, because that step is what causes it."""
        nodes, deadline_ns = self._find_nodes(step.roles), self._deadline_ns(step.seconds)
        while not self._is_cancelled():
            until_ns = min(self._deadline_ns(_POLL_S), deadline_ns)
            if trigger := await self._logs.wait_for_line(step.pattern, nodes, since_ns, until_ns):
                self._roles[SOURCE] = (trigger.node,)
                return trigger
            if until_ns == deadline_ns:
                missing = f"no line that matches /{short(step.pattern)}/"
                raise _StepFailedError(f"{', '.join(nodes)} logged {missing} within {step.seconds:g} s")
        return None

    async def _start(self, fault: RecurringFault, roles: Roles, trigger: Trigger | None) -> None:
        """Start the fault, retrying for a while if its targets are not available, for example during a restart."""
        name, request = fault.fault.name, dict[str, object](random_request(fault, self._random))
        if roles:
            request |= {str(fault.fault.aim()): "one", **fault.given, NODES: self._find_nodes(roles)}
        if trigger is not None:
            request[ON] = trigger.kind  # so that the recorded schedule says which line the fault followed
        deadline_ns = self._deadline_ns(MAX_EXTENSION_S)
        while isinstance(outcome := (await self._nemesis.start(name, request, trigger=trigger)).value, Skipped):
            if not await self._pause_before(deadline_ns):
                raise _StepFailedError(f"{name} could not be started: {outcome.reason}")
        self._active.append(name)
        if not isinstance(outcome, Begun):
            raise _StepFailedError(f"{name} could not be applied")
        hit = fault.fault.decode_injection(outcome.resolved or {}).main_targets
        self._roles[PREVIOUS] = self._find_nodes(roles) if roles else hit

    async def _stop(self, name: str) -> None:
        """Stop the fault. As in a random schedule, it first gets some more time if there is no evidence of it yet."""
        self._active.remove(name)
        deadline_ns = self._deadline_ns(MAX_EXTENSION_S)
        while _awaits_evidence((await self._nemesis.stop(name, only_if_proved=True)).value):
            if not await self._pause_before(deadline_ns):
                await self._nemesis.stop(name)
                return

    def _find_nodes(self, roles: Roles) -> tuple[Node, ...]:
        """Return the nodes that have one of these roles, in cluster order."""
        return tuple(node for node in self._environment.nodes if any(node in self._roles[role] for role in roles))

    async def _pause_before(self, deadline_ns: int) -> bool:
        """Sleep briefly, and return True. Return False at once if the deadline has passed or the round is cancelled."""
        remaining_ns = deadline_ns - self._environment.now_ns()
        if remaining_ns <= 0 or self._is_cancelled():
            return False
        await self._environment.sleep(min(_POLL_S, (remaining_ns + 1) / 1e9))
        return True

    def _deadline_ns(self, seconds: float) -> int:
        """Return the run's time `seconds` from now, in nanoseconds."""
        return self._environment.now_ns() + int(seconds * 1e9)


def estimate_longest_round_s(steps: Sequence[Step]) -> float:
    """Return how long the steps take if each uses up all the time that it has."""
    return sum(step.seconds if isinstance(step, Wait | WaitForLog) else 2 * MAX_EXTENSION_S for step in steps)


def _awaits_evidence(outcome: object) -> bool:
    """Return whether a stop operation left its fault active."""
    return isinstance(outcome, Continued) and not outcome.lifted
