"""One run's part in the sweep of crash points: where each episode aims, and what became of it; see `explore.sweep`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from random import Random

from msgspec.structs import replace

from splitbrain.harness.agent.link_layer.names import parse_point
from splitbrain.harness.checks.exercised import Request
from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.layers import crashes_first_start
from splitbrain.harness.definition.profiles import Situation
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.variation import find_situation
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.environments.points import ContextsByPoint, group_contexts
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.explore.actions import list_items
from splitbrain.harness.explore.episodes import LEARNING_S, SERVICE_WAIT_S
from splitbrain.harness.explore.memory import Memory
from splitbrain.harness.explore.requests import OUTCOMES, RequestSweep
from splitbrain.harness.explore.sweep import (
    CRASHES,
    ERRORS,
    FIRST_UPDATES,
    KILL,
    Aim,
    Crash,
    FailedPoint,
    Sweep,
    name_sweep,
)
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.nemesis.faults.disk import MODEL, POWER_FAILURES, DiskFault
from splitbrain.harness.nemesis.option import format_fault
from splitbrain.harness.nemesis.player import Played
from splitbrain.harness.nemesis.scenario import WaitForPoint, awaits_first_update
from splitbrain.harness.run.rounds.retries import FailedPoints
from splitbrain.harness.run.rounds.scripts import MAX_INCOMPLETE_ROUNDS
from splitbrain.harness.run.rounds.substitutes import SubstituteRounds
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.workloads import WORKLOADS

_MIN_GUESS_S = 1.0
"""The shortest wait for a point that may not exist."""

_SPARED_SHARE = 1 / 2
"""The share of runs whose undisturbed cluster keeps its power, if a loss has failed there but is not avoided.

That power failure precedes all points of the first start, so it could otherwise end every run before any is tried.
"""


class PointRounds:
    """The episodes of a run that aim at a crash point. The points that have failed before come first.

    `can_retry` says whether the run still has the time, and the action, to retry a failure.
    """

    def __init__(
        self,
        test: Test,
        directory: RunDirectory,
        memory: Memory,
        random: Random,
        can_retry: Callable[[FailedPoint], bool],
    ) -> None:
        assert test.profile is not None
        self.substitutes = SubstituteRounds()
        self.hits = 0
        self._test = test
        self._profile = test.profile
        self._memory = memory
        self._random = random
        self._can_retry = can_retry
        self._is_stressed = test.tuning != test.as_requested.tuning
        self._has_many_keys = bool(test.draws_preload or test.preload)
        self._failed = FailedPoints(test, directory, memory, self._has_many_keys)
        self._situation = find_situation(test)
        self._requests = RequestSweep()
        self._aim: Aim | None = None
        self._hits_before_retry = 0
        self._misses: list[str | None] = []
        """The problem of each episode since the last that reached a point."""
        self._began_ns = 0
        self._longest_wait_s: float | None = None
        """The longest that an episode has taken to reach its point."""

    def plan(self, situation: Situation, conditions: Collection[str]) -> None:
        """Learn which faults and which conditions are possible on the nodes."""
        self._situation = situation
        self._failed.conditions = conditions

    # -- before an episode

    def begin_episode(self, now_ns: int) -> None:
        """Note the beginning of any episode. A substitute keeps the aim of the episode that it repeats."""
        self._began_ns = now_ns
        if not self.substitutes.is_pending:
            self._aim = None

    async def count_requests(self, environment: Environment) -> None:
        """Learn which requests the nodes send. There are few, and they come all the time, so a run can know them."""
        if self._profile == profiles.REQUESTS and environment.points is not None:
            self._requests.note_counts(await environment.points.count(environment.nodes))

    def find_retry(self) -> Aim | None:
        """Return the aim of the failed point that `choose_aim` would retry, if there is one."""
        return self._choose_retry(self._memory.read(), is_undisturbed=False)

    def choose_aim(self, action: str | None) -> Aim:
        """Return the aim of an episode with this operator's action, if any. A retry has its own action."""
        with self._memory.open() as sweep:
            aim = self._choose_retry(sweep, is_undisturbed=False)
            if aim is None:
                aim = replace(self._choose_new_aim(self._failed.avoid(sweep), action), action=action)
        self._aim = aim
        return aim

    def _choose_new_aim(self, sweep: Sweep, action: str | None) -> Aim:
        name = name_sweep(self._profile, action)
        activity = self._name_activity(action)
        if self._profile == profiles.REQUESTS:
            aim = self._requests.choose(sweep, self._crashes, self._random, has_hit=self.hits > 0)
            return sweep.skip_tried_contexts(name, activity, aim)
        return sweep.choose(name, activity, self._crashes, self._random)

    def choose_power_failure(self, passed: ContextsByPoint, has_updates: bool) -> Aim | None:
        """Learn the points that a first start has `passed`. Aim at its files, unless the nodes have written nothing."""
        activity = self._name_activity(None)
        with self._memory.open() as sweep:
            sweep.reachable.setdefault(activity, sorted(passed))
            sweep.contexts.note_passed(activity, passed)
            has_data_to_lose = has_updates and not all(map(parse_point, passed))
            crashes = [crash for crash in self._crashes if crash != KILL] if has_data_to_lose else []
            has_failed_before = any(failure.point == FIRST_UPDATES for failure in sweep.failures)
            if has_failed_before and self._random.random() < _SPARED_SHARE:
                crashes = []
            retry = self._choose_retry(sweep, is_undisturbed=True)
            self._aim = retry or self._failed.avoid(sweep).choose_power_failure(self._profile, crashes, self._random)
        return self._aim

    def _choose_retry(self, sweep: Sweep, is_undisturbed: bool) -> Aim | None:
        """Return the aim of the next failed point that this episode can retry, if there is one."""

        def fits(failure: FailedPoint) -> bool:
            # The power failure after the first updates is played on the undisturbed cluster, and nothing else is.
            fits_cluster = (failure.point == FIRST_UPDATES) == is_undisturbed
            lacks_stress = failure.is_stressed and not self._is_stressed
            return failure.profile == self._profile and fits_cluster and not lacks_stress and self._can_retry(failure)

        self._hits_before_retry = self.hits
        return self._failed.choose_retry(sweep, fits, self._crashes_of_any_profile)

    async def learn_points(self, environment: Environment, aim: Aim) -> None:
        """Learn the points that the nodes come to before the episode's first fault."""
        points = environment.points
        assert points is not None
        activity = self._name_activity(aim.action)
        with suppress(EnvironmentFailure):  # the episode reports it
            before = await points.count_contexts(environment.nodes)
            await environment.sleep(LEARNING_S)
            after = await points.count_contexts(environment.nodes)
            passed = group_contexts(after - before)
            with self._memory.open() as sweep:
                sweep.note_learned(activity, passed)
                sweep.contexts.note_passed(activity, passed)

    # -- after an episode

    def note_outcome(self, played: Played, has_failed: bool) -> None:
        """Learn from an episode, if it had an aim."""
        aim = self._aim
        if aim is None:
            return
        # The steps after the crash may fail, for example because the node has exited.
        has_crashed = _has_crashed_at_last_point(played)
        self.substitutes.note_round(played, is_complete=has_crashed)
        if not self.substitutes.is_pending:
            self._aim = None

        if played.point is not None and played.miss is None:
            self.hits += 1
            self._misses = []
            wait_s = (played.point.time_ns - self._began_ns) / 1e9
            self._longest_wait_s = max(self._longest_wait_s or 0, wait_s)
            self._note_hit(self._describe_crash(aim, played.point.name, played), played, has_failed)
        elif awaits_first_update(played.steps):
            has_crashed = not played.problem
            if has_crashed:
                self._note_hit(self._describe_crash(aim, FIRST_UPDATES, played), played, has_failed)
        elif aim.action is not None and played.reached:
            self._note_escape(aim, played)
        elif not has_failed and not self.is_retrying:
            self._note_miss(aim, played)

        if self._failed.retry is not None and not has_failed and (has_crashed or played.miss):
            self._note_retry(self._failed.retry, is_reached=has_crashed or self.hits > self._hits_before_retry)

    def _describe_crash(self, aim: Aim, point: str, played: Played) -> FailedPoint:
        """Return all that is needed to repeat the episode's crash, in case it has failed."""
        return FailedPoint(
            self._profile,
            point,
            aim.crash,
            self._test.seed,
            aim.draw,
            self.campaign,
            self._is_stressed,
            first=aim.first,
            context=played.point.context if played.point else None,
            first_context=played.reached[min(played.reached)].context if aim.first else None,
            action=aim.action,
            has_many_keys=self._has_many_keys,
            condition=played.condition,
        )

    def _note_hit(self, crash: FailedPoint, played: Played, has_failed: bool) -> None:
        name = name_sweep(self._profile, crash.action)
        activity = self._name_activity(crash.action)
        # A condition may lead to points that the profile does not reach otherwise, and for which it must not wait.
        passed = {} if played.condition else played.passed
        with self._memory.open() as sweep:
            sweep.note_hit(name, activity, crash.point, crash.crash, passed)
            sweep.contexts.note_passed(activity, passed)
            if crash.context is not None:
                sweep.contexts.note_hit(name, crash.point, crash.context, crash.crash)
            self._failed.note_hit(sweep, crash, has_failed)

    def _note_escape(self, aim: Aim, played: Played) -> None:
        """Count a try at a point whose node has exited before the crash, or all later episodes would aim there."""
        name = name_sweep(self._profile, aim.action)
        activity = self._name_activity(aim.action)
        self._misses.append(played.problem)
        with self._memory.open() as sweep:
            for point in played.reached.values():
                sweep.note_hit(name, activity, point.name, aim.crash, played.passed)

    def _note_miss(self, aim: Aim, played: Played) -> None:
        if played.condition:  # it may be what has kept the nodes from their point
            return
        self._misses.append(played.problem)
        if played.miss is not None and (aim.first is None or played.point is not None):
            activity = self._name_activity(aim.action)
            self._requests.note_miss(aim)
            with self._memory.open() as sweep:
                sweep.note_miss(activity, played.passed, aim)
                sweep.contexts.note_miss(activity, played.passed)

    def _note_retry(self, retry: FailedPoint, is_reached: bool) -> None:
        """Count a pass once the last episode of the retry is over, also if a fix has removed the point."""
        if self.substitutes.is_pending and not self.can_play_again:
            self.substitutes.give_up("the workload allows only one round, so the next retry takes any context")
            with self._memory.open() as sweep:
                sweep.forget_contexts(retry)  # or every later run would spend its only episode on the same miss
        if not (self.substitutes.is_pending or self.substitutes.has_given_up):
            self._failed.note_pass(retry, is_reached)

    # -- after a cluster

    def note_cluster(self, cluster: Judgement, has_failed_round: bool) -> None:
        """Remember the cluster's points and failures for later runs."""
        can_have_points = not find_situation(self._test).no_points
        has_failed = bool(cluster.failed_checks) or has_failed_round
        if cluster.points or (has_failed and can_have_points):
            with self._memory.open() as sweep:
                sweep.note_seen(row.point for row in cluster.points or ())
                self._failed.note_rules(sweep, cluster, has_failed_round)

    def list_requests(self) -> list[Request | Gap]:
        return self._failed.list_requests(self._crashes_of_any_profile)

    def list_gaps(self) -> list[Gap]:
        return [*self._failed.list_gaps(), *self._warn_of_undisturbed_writes()]

    def _warn_of_undisturbed_writes(self) -> list[Gap]:
        if self._profile != profiles.REQUESTS:
            return []
        points = self._requests.list_undisturbed_writes(self._memory.read())
        if not points:
            return []
        others = f" and {len(points) - 1} more" if len(points) > 1 else ""
        message = f"some writes to helpers were never disturbed: `{short(points[0], 200)}`{others}"
        advice = "run again in the same store, or wait for a rare write with --nemesis link:at=PATTERN"
        return [Gap(Effect.WARN, "episodes", message, advice)]

    def find_reason_to_give_up(self) -> str | None:
        """Return why no further episode should aim at a point, if too many have missed theirs."""
        # Some actions may have no points at all.
        action_count = len(list_items(self._situation)) if self._profile == profiles.ACTIONS else 0
        has_too_many_misses = len(self._misses) >= MAX_INCOMPLETE_ROUNDS + action_count
        if has_too_many_misses and (crashes_first_start(self._test) or not self.hits):
            return f"no episode reached a point; in the last, {self._misses[-1]}"
        return None

    @property
    def campaign(self) -> str | None:
        return self._failed.campaign

    @property
    def has_untried_writes(self) -> bool:
        return self._profile == profiles.REQUESTS and self._requests.has_untried_writes(self._memory.read())

    @property
    def is_retrying(self) -> bool:
        return self._failed.retry is not None

    @property
    def can_play_again(self) -> bool:
        return crashes_first_start(self._test) or WORKLOADS.find(self._test.workload).is_repeatable

    @property
    def guess_s(self) -> float:
        """How long to wait for a point that may not exist. It is most likely in the same cycle of compaction."""
        cycle_s = self._longest_wait_s or _MIN_GUESS_S
        return round(min(_MIN_GUESS_S + 2 * cycle_s, SERVICE_WAIT_S), 1)

    @property
    def power_failures(self) -> Mapping[str, str]:
        """The item for each kind of power failure, with the kind and the model of any that the user has named."""
        if DiskFault.name not in self._situation.faults:
            return {}
        named = [spec.given for spec in self._test.as_requested.nemesis if spec.name == DiskFault.name and spec.named]
        kinds = [str(given["kind"]) for given in named if given.get("kind") in POWER_FAILURES] or POWER_FAILURES
        model = {key: value for given in named for key, value in given.items() if key == MODEL}
        return {kind: format_fault(DiskFault.name, {"kind": kind, **model}) for kind in kinds}

    @property
    def _crashes(self) -> list[Crash]:
        if self._profile == profiles.ERRORS:
            return [*ERRORS]
        if self._profile == profiles.REQUESTS:
            return [outcome for outcome in OUTCOMES if outcome != KILL or KILL in self._situation.faults]
        return [crash for crash in CRASHES if crash == KILL or crash in self.power_failures]

    @property
    def _crashes_of_any_profile(self) -> Collection[str]:
        of_requests = self._crashes if self._profile == profiles.REQUESTS else OUTCOMES
        return (*of_requests, *self.power_failures, *ERRORS)

    def _name_activity(self, action: str | None) -> str:
        """Return what the nodes are doing, which decides the points that they come to. Errors hit normal service."""
        activity = profiles.SERVICE if self._profile == profiles.ERRORS else name_sweep(self._profile, action)
        if self._has_many_keys:
            activity += " on many keys"
        return f"{activity} with stress" if self._is_stressed else activity


def _has_crashed_at_last_point(played: Played) -> bool:
    """Return whether the episode has reached all its points, and injected a fault at the last."""
    waits = [index for index, step in enumerate(played.steps) if isinstance(step, WaitForPoint)]
    if played.miss is not None or played.point is None:
        return False
    return played.point == played.reached.get(waits[-1])
