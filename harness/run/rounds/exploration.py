"""The rounds of a profile of `--nemesis explore`: episodes that are drawn one by one; see `harness.explore`."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from random import Random

from msgspec.structs import replace

from splitbrain.harness.checks.exercised import PROFILE, PairRow, Request
from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.checks.observations import Round, measure_rounds
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.cluster.ledger import KILLED, SHUT_DOWN, UPGRADED
from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.variation import find_situation
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.environments.points import group_contexts
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.explore.actions import ActionTurns, list_items
from splitbrain.harness.explore.conditions import Condition, add_condition
from splitbrain.harness.explore.episodes import LEARNING_S, SERVICE_WAIT_S, Episodes
from splitbrain.harness.explore.memory import Memory, name_subject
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
from splitbrain.harness.nemesis.faults.upgrade import UpgradeFault
from splitbrain.harness.nemesis.option import NemesisSpec, format_fault
from splitbrain.harness.nemesis.player import Played, Script
from splitbrain.harness.nemesis.scenario import (
    Scenario,
    Step,
    Wait,
    WaitForPoint,
    WaitForUpdate,
    awaits_first_update,
    parse_scenario,
)
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nodes.warnings import Warnings
from splitbrain.harness.run.rounds.conditions import EpisodeConditions
from splitbrain.harness.run.rounds.failover import FailoverWaits
from splitbrain.harness.run.rounds.pairs import PairRounds
from splitbrain.harness.run.rounds.retries import FailedPoints
from splitbrain.harness.run.rounds.scripts import MAX_INCOMPLETE_ROUNDS
from splitbrain.harness.run.rounds.substitutes import SubstituteRounds
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.systems.base import System
from splitbrain.harness.workloads import WORKLOADS

_POLL_S = 0.1

_IDLE_S = 2.0
"""The length of an episode for which no action is left."""

_MIN_GUESS_S = 1.0
"""The shortest wait for a point that may not exist."""

_UNAIMED_SHARE = 1 / 3
"""The share of the episodes of `points-actions` that disturb an action without waiting for a point."""

_SPARED_SHARE = 1 / 2
"""The share of runs whose undisturbed cluster keeps its power, if a loss has failed there but is not avoided.

That power failure precedes all points of the first start, so it could otherwise end every run before any is tried.
"""


class ExploredScripts:
    """The `ScriptSource` of a profile. It draws each episode, and first aims at the points that have failed before."""

    records_steps = True

    def __init__(self, test: Test, system: System, directory: RunDirectory, warnings: Warnings) -> None:
        assert test.profile is not None
        asked = test.as_requested
        subject = name_subject(system.name, len(asked.nodes), asked.workload, asked.mutant, asked.tuning)
        self._test = test
        self._profile = test.profile
        self._memory = Memory(directory.store, subject, partial(warnings.add, "points"), test.environment != "sim")
        self._is_stressed = test.tuning != asked.tuning
        self._has_many_keys = bool(test.draws_preload or test.preload)
        self.fault_specs = test.nemesis
        self.random = Random(f"{test.seed}/scenario")
        self.substitutes = SubstituteRounds()
        self._situation = find_situation(test)
        """Once the nodes are set up, it lacks the faults that are not possible on them."""
        named = [spec.name for spec in asked.nemesis if spec.named]
        self._turns = ActionTurns(self.random, self._situation.custom, named)
        self._action: str | None = None
        """The operator's action of the current episode."""
        self._old_node_count = len(test.nodes)
        """How many nodes have not been upgraded."""
        self._aim: Aim | None = None
        self._failed = FailedPoints(test, directory, self._memory, self._has_many_keys)
        self._pairs = PairRounds(test, self._memory, self._failed.campaign)
        self._sweeps_pairs = self._profile == profiles.ACTIONS and test.behaviour.has_conditions
        self._failover = FailoverWaits(test, self._memory)
        self._conditions = EpisodeConditions(test, self._memory)
        self._has_failed_round = False
        self._hits_before_retry = 0
        self._gaps: list[Gap] = []
        self._elapsed_s = 0.0
        self._hits = 0
        self._misses: list[str | None] = []
        """The problem of each episode since the last that reached a point."""
        self._began_ns = 0
        self._longest_wait_s: float | None = None
        """The longest that an episode has taken to reach its point."""
        self._restart_s: float | None = None

    async def find_obstacle(self, cluster: Cluster, faults: Sequence[RecurringFault]) -> str | None:
        if self._has_given_up_points and not self._sweeps_pairs:
            return self._describe_misses()
        had_points = self._has_points
        no_points = await cluster.describe_missing_points() if had_points else self._situation.no_points
        self._situation = replace(self._situation, faults=[fault.fault.name for fault in faults], no_points=no_points)
        self._conditions.plan(self._situation)
        self._failed.conditions = self._conditions.possible.keys()
        # Actions can be swept without points. But a user who has named the profile must learn what the nodes lack.
        needs_points = had_points and self._test.names_profile
        find_obstacle = profiles.find_crash_obstacle if needs_points else profiles.find_obstacle
        obstacle = find_obstacle(self._profile, self._situation)
        if not obstacle or no_points:
            return obstacle
        # A fault is missing. If the nodes lack the disk layer, say why.
        cause = (await cluster.environment.find_obstacles()).get(Capability.DISK)
        return f"{obstacle}: {cause}" if cause else obstacle

    def choose_script(self, cluster: Cluster, patience_s: float) -> Script:
        test = self._test
        is_first = not self._began_ns
        self._began_ns = cluster.environment.now_ns() or 1  # never 0, which means that no episode has begun
        if self.substitutes.is_pending:
            return self.substitutes.choose_script()
        if is_first and test.behaviour.waits_for_update and self._profile == profiles.NESTED:
            cluster.environment.spawn(self._time_restart(cluster))

        upgraded = {down.node for down in cluster.ledger.downtime if down.cause == UPGRADED}
        self._old_node_count = len(set(test.nodes) - upgraded)
        self._aim = None
        if is_first and self._sweeps_pairs:
            self._pairs.plan(self._situation, left_out=set(list_items(self._situation)) - set(self._pair_actions))

        script = self._choose_pair(patience_s) or self._draw_episode(cluster, patience_s, is_first)
        if test.behaviour.waits_for_update and self._has_updates and not test.crashes_first_start:
            script = replace(script, steps=[WaitForUpdate(self._update_limit_s), *script.steps])
        return replace(script, is_episode=test.behaviour.waits_for_update, without_proof=profiles.CONDITION_KINDS)

    def _choose_pair(self, patience_s: float) -> Script | None:
        """Return the next episode, if it is to call an action with no other fault. Failed points come first."""
        if not self._sweeps_pairs:
            return None
        has_points = self._has_points and not self._has_given_up_points
        if has_points and (not self._can_play_again or self._choose_retry(self._memory.read(), is_undisturbed=False)):
            return None
        pair = self._pairs.choose(self._pair_actions, self._elapsed_s, has_points)
        if pair is None:
            return None if has_points else Script([Wait(_IDLE_S)])
        steps = parse_scenario(self._pairs.list_steps(self._situation, patience_s))
        return Script(steps, condition=str(pair) if pair.condition else None)

    def _draw_episode(self, cluster: Cluster, patience_s: float, is_first: bool) -> Script:
        """Return an episode with the faults of the profile."""
        unaimed = self._choose_action(cluster, patience_s) if self._profile == profiles.ACTIONS else None
        aim = self._choose_aim() if self._has_points and unaimed is None else None
        self._aim = aim
        if aim is not None and aim.learns_points:
            cluster.environment.spawn(self._learn_points(cluster))

        episodes = self._create_episodes(cluster, patience_s)
        script = Script(parse_scenario(unaimed or episodes.draw(self._profile, aim)))
        if condition := self._choose_condition(script.steps, is_first):
            steps = add_condition(script.steps, condition, self._situation, episodes.random)
            script = Script(steps, condition=condition.name)
        if aim is None:
            return script
        return replace(script, skipped=aim.skipped, skipped_contexts=aim.skipped_contexts)

    def _choose_condition(self, steps: Sequence[Step], is_first: bool) -> Condition | None:
        """Return the condition of an episode, if any. A retry has only the condition under which its point failed."""
        aim = self._aim
        if aim is not None and self._failed.retry is not None:
            return self._conditions.possible[aim.condition] if aim.condition else None
        # The first episode shows the plain behaviour. After the time limit, an episode must not miss its point.
        if is_first or not self._has_time or (aim is not None and aim.learns_points):
            return None
        return self._conditions.draw(steps)

    def _choose_action(self, cluster: Cluster, patience_s: float) -> Scenario | None:
        """Choose the action of the next episode. Return its steps, unless it is to aim at a point."""
        if retry := self._choose_retry(self._memory.read(), is_undisturbed=False):
            self._action = retry.action
            return None
        # If only `upgrade` is possible and every node has had it, the episode says that it cannot be started.
        self._action = self._turns.choose(self._actions or list_items(self._situation))
        if not (self._has_time and self._can_play_again):  # this may be the last chance to reach a point
            return None
        episodes = self._create_episodes(cluster, patience_s)
        if self._action in self._situation.custom and self._turns.is_first_turn(self._action):
            # Nothing disturbs this call, so a fault that never works cannot pass for one that was interrupted.
            return tuple(episodes.crash_after_action(self._action))
        if self.random.random() < _UNAIMED_SHARE:
            return episodes.disturb_action(self._action)
        return None

    async def choose_undisturbed_script(self, cluster: Cluster) -> Script | None:
        """Learn the points of the first start, and cut the power after it, unless the nodes have written nothing."""
        if (points := cluster.environment.points) is None:
            return None
        passed = group_contexts(await points.count_contexts(self._test.nodes))
        with self._memory.open() as sweep:
            sweep.reachable.setdefault(self._activity, sorted(passed))
            sweep.contexts.note_passed(self._activity, passed)
            has_data_to_lose = passed and self._has_updates
            crashes = [crash for crash in self._crashes if crash != KILL] if has_data_to_lose else []
            has_failed_before = any(failure.point == FIRST_UPDATES for failure in sweep.failures)
            if has_failed_before and self.random.random() < _SPARED_SHARE:
                crashes = []
            retry = self._choose_retry(sweep, is_undisturbed=True)
            self._aim = retry or self._failed.avoid(sweep).choose_power_failure(self._profile, crashes, self.random)
        if self._aim is None:
            return None
        episodes = self._create_episodes(cluster, self._update_limit_s)
        return Script(parse_scenario(episodes.lose_first_files(self._aim)), is_episode=True)

    def _create_episodes(self, cluster: Cluster, patience_s: float) -> Episodes:
        random = self.random if self._aim is None else Random(self._aim.draw)
        # If there is another point of the kind that was reached, it is most likely in the same cycle of compaction.
        cycle_s = self._longest_wait_s or _MIN_GUESS_S
        guess_s = round(min(_MIN_GUESS_S + 2 * cycle_s, SERVICE_WAIT_S), 1)
        losses = self._list_data_losses(cluster)
        situation = self._situation
        if situation.can_fail_over and not self._test.crashes_first_start and self._failover.are_futile(patience_s):
            situation = replace(situation, has_failover=False)
        return Episodes(situation, random, patience_s, self._power_failures, losses, self._restart_s, guess_s)

    async def _learn_points(self, cluster: Cluster) -> None:
        """Learn the points that the nodes come to before the episode's first fault."""
        environment = cluster.environment
        points = cluster.environment.points
        assert points is not None
        with suppress(EnvironmentFailure):  # the episode reports it
            before = await points.count_contexts(environment.nodes)
            await environment.sleep(LEARNING_S)
            after = await points.count_contexts(environment.nodes)
            passed = group_contexts(after - before)
            with self._memory.open() as sweep:
                sweep.note_learned(self._activity, passed)
                sweep.contexts.note_passed(self._activity, passed)

    async def _time_restart(self, cluster: Cluster) -> None:
        """Measure how long the first node that is restarted takes to answer."""
        environment = cluster.environment
        downtime = cluster.ledger.downtime
        while True:
            stops = (down for down in downtime if down.cause in (KILLED, SHUT_DOWN) and not down.role)
            down = next((down for down in stops if down.has_restart), None)
            if down is not None and await cluster.statuses([down.node]):
                self._restart_s = environment.now_ns() / 1e9 - down.end
                return
            await environment.sleep(_POLL_S)

    def _choose_aim(self) -> Aim:
        with self._memory.open() as sweep:
            if retry := self._choose_retry(sweep, is_undisturbed=False):
                self._action = retry.action
                return retry
            aim = self._failed.avoid(sweep).choose(self._sweep_name, self._activity, self._crashes, self.random)
        return replace(aim, action=self._action)

    def _choose_retry(self, sweep: Sweep, is_undisturbed: bool) -> Aim | None:
        """Return the aim of the next failed point that this episode can retry, if there is one."""

        def can_retry(failure: FailedPoint) -> bool:
            # The power failure after the first updates is played on the undisturbed cluster, and nothing else is.
            fits_cluster = (failure.point == FIRST_UPDATES) == is_undisturbed
            if self._profile == profiles.ACTIONS and failure.action not in self._actions:
                return False
            lacks_stress = failure.is_stressed and not self._is_stressed
            return self._has_time and failure.profile == self._profile and fits_cluster and not lacks_stress

        self._hits_before_retry = self._hits
        return self._failed.choose_retry(sweep, can_retry, self._crashes_of_any_profile)

    def find_fault(self, spec: NemesisSpec, faults: Sequence[RecurringFault]) -> RecurringFault:
        selected = next(fault for fault in faults if fault.fault.name == spec.name)
        return replace(selected, given=spec.given)

    def note_outcome(self, played: Played, has_failed: bool) -> None:
        self._has_failed_round = has_failed
        if not has_failed:
            self._failover.note_round(played)
        self._pairs.note_outcome(played, has_failed)
        aim = self._aim
        if aim is None:
            return
        # The steps after the crash may fail, for example because the node has exited.
        has_crashed = _has_crashed_at_last_point(played)
        self.substitutes.note_round(played, is_complete=has_crashed)
        if not self.substitutes.is_pending:
            self._aim = None

        if played.point is not None and played.miss is None:
            self._hits += 1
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
        elif not has_failed and self._failed.retry is None:
            self._note_miss(aim, played)

        if self._failed.retry is not None and not has_failed and (has_crashed or played.miss):
            self._note_retry(self._failed.retry, is_reached=has_crashed or self._hits > self._hits_before_retry)

    def _describe_crash(self, aim: Aim, point: str, played: Played) -> FailedPoint:
        """Return all that is needed to repeat the episode's crash, in case it has failed."""
        return FailedPoint(
            self._profile,
            point,
            aim.crash,
            self._test.seed,
            aim.draw,
            self._failed.campaign,
            self._is_stressed,
            first=aim.first,
            context=played.point.context if played.point else None,
            first_context=played.reached[min(played.reached)].context if aim.first else None,
            action=aim.action,
            has_many_keys=self._has_many_keys,
            condition=played.condition,
        )

    def _note_hit(self, crash: FailedPoint, played: Played, has_failed: bool) -> None:
        # A condition may lead to points that the profile does not reach otherwise, and for which it must not wait.
        passed = {} if played.condition else played.passed
        with self._memory.open() as sweep:
            sweep.note_hit(self._sweep_name, self._activity, crash.point, crash.crash, passed)
            sweep.contexts.note_passed(self._activity, passed)
            if crash.context is not None:
                sweep.contexts.note_hit(self._sweep_name, crash.point, crash.context, crash.crash)
            self._failed.note_hit(sweep, crash, has_failed)

    def _note_escape(self, aim: Aim, played: Played) -> None:
        """Count a try at a point whose node has exited before the crash, or all later episodes would aim there."""
        self._misses.append(played.problem)
        with self._memory.open() as sweep:
            for point in played.reached.values():
                sweep.note_hit(self._sweep_name, self._activity, point.name, aim.crash, played.passed)

    def _note_miss(self, aim: Aim, played: Played) -> None:
        if played.condition:  # it may be what has kept the nodes from their point
            return
        self._misses.append(played.problem)
        if played.miss is not None and (aim.first is None or played.point is not None):
            with self._memory.open() as sweep:
                sweep.note_miss(self._activity, played.passed, aim)
                sweep.contexts.note_miss(self._activity, played.passed)

    def _note_retry(self, retry: FailedPoint, is_reached: bool) -> None:
        """Count a pass once the last episode of the retry is over, also if a fix has removed the point."""
        if self.substitutes.is_pending and not self._can_play_again:
            self.substitutes.give_up("the workload allows only one round, so the next retry takes any context")
            with self._memory.open() as sweep:
                sweep.forget_contexts(retry)  # or every later run would spend its only episode on the same miss
        if not (self.substitutes.is_pending or self.substitutes.has_given_up):
            self._failed.note_pass(retry, is_reached)

    def needs_another_round(self, rounds: Sequence[Round]) -> bool:
        """Without points, an incomplete round is no reason to exceed the time limit: its faults were real."""
        self._elapsed_s = measure_rounds(rounds)
        is_untested = self._has_points and not self._hits and not self._has_given_up_points
        has_duties = self.substitutes.is_pending or (self._sweeps_pairs and self._pairs.has_duties(self._pair_actions))
        return self._has_time or is_untested or has_duties or self._lacks_episodes(rounds)

    def _lacks_episodes(self, rounds: Sequence[Round]) -> bool:
        test = self._test
        assert test.explore
        wanted = test.explore.nested_episodes
        if self._profile != profiles.NESTED or len(rounds) >= wanted:
            return False
        if measure_rounds(rounds) < test.time_limit_s + profiles.allow_overtime_s(wanted, test.recovery_limit_s):
            return True
        message = f"only {len(rounds)} of {wanted} episodes were played"
        self._gaps.append(Gap(Effect.WARN, "episodes", message, "raise --time-limit"))
        return False

    def note_cluster(self, cluster: Judgement) -> None:
        """Remember the cluster's points and failures for later runs."""
        can_have_points = not find_situation(self._test).no_points
        has_failed = bool(cluster.failed_checks) or self._has_failed_round
        if cluster.points or (has_failed and can_have_points):
            with self._memory.open() as sweep:
                sweep.note_seen(row.point for row in cluster.points or ())
                self._failed.note_rules(sweep, cluster, self._has_failed_round)

    def list_retries(self) -> Sequence[Request | Gap]:
        points = self._failed.list_requests(self._crashes_of_any_profile)
        return [*points, *self._pairs.list_requests()]

    def list_pairs(self) -> Sequence[PairRow]:
        return self._pairs.list_rows()

    def list_gaps(self) -> Sequence[Gap]:
        of_parts = [*self._failed.list_gaps(), *self._pairs.list_gaps(), *self._failover.list_gaps()]
        return [*of_parts, *self._gaps, *self._report_missing_points()]

    def _report_missing_points(self) -> list[Gap]:
        """Warn if a run that sweeps pairs has lacked its crash points, for another reason than its options."""
        if not self._sweeps_pairs or profiles.find_crash_obstacle(self._profile, find_situation(self._test)):
            return []
        reason = profiles.find_crash_obstacle(self._profile, self._situation)
        if self._has_given_up_points:
            reason = self._describe_misses()
        if reason is None:
            return []
        message = f"no action was crashed at a point: {reason}"
        return [Gap(Effect.WARN, f"{PROFILE} {self._profile}", message, "provide what it lacks")]

    def _describe_misses(self) -> str:
        return f"no episode reached a point; in the last, {self._misses[-1]}"

    @property
    def _has_time(self) -> bool:
        return self._elapsed_s < self._test.time_limit_s

    @property
    def _has_points(self) -> bool:
        """Whether episodes can aim at crash points, as far as the options and the nodes tell."""
        if self._sweeps_pairs:
            return not profiles.find_crash_obstacle(self._profile, self._situation)
        return self._profile in profiles.POINT_PROFILES

    @property
    def _has_given_up_points(self) -> bool:
        return len(self._misses) >= self._max_misses and (self._test.crashes_first_start or not self._hits)

    @property
    def lacks_failover(self) -> bool:
        return self._failover.has_stalled

    @property
    def _crashes_of_any_profile(self) -> Collection[str]:
        return (KILL, *self._power_failures, *ERRORS)

    @property
    def _actions(self) -> list[str]:
        """The actions that are still possible."""
        return [action for action in list_items(self._situation) if action != UpgradeFault.name or self._old_node_count]

    @property
    def _pair_actions(self) -> list[str]:
        """The actions that are still possible in pairs. The last node to be upgraded is left to the crash points."""
        is_last_upgrade = self._has_points and self._old_node_count == 1
        return [action for action in self._actions if action != UpgradeFault.name or not is_last_upgrade]

    @property
    def _max_misses(self) -> int:
        """After so many episodes without any point, the profile gives up. Some actions may have no points at all."""
        action_count = len(list_items(self._situation)) if self._profile == profiles.ACTIONS else 0
        return MAX_INCOMPLETE_ROUNDS + action_count

    @property
    def _sweep_name(self) -> str:
        return name_sweep(self._profile, self._action)

    @property
    def _crashes(self) -> list[Crash]:
        if self._profile == profiles.ERRORS:
            return [*ERRORS]
        return [crash for crash in CRASHES if crash == KILL or crash in self._power_failures]

    @property
    def _can_play_again(self) -> bool:
        return self._test.crashes_first_start or WORKLOADS.find(self._test.workload).is_repeatable

    @property
    def _has_updates(self) -> bool:
        workload = WORKLOADS.find(self._test.workload)
        if not workload.calls:  # its operations are unknown
            return True
        return any(name not in workload.reads for name in workload.operation_names())

    @property
    def _update_limit_s(self) -> float:
        """A system may answer reads long before it accepts updates, after its first start and after a recovery."""
        return max(self._test.recovery_limit_s, self._test.timeouts.startup_timeout)

    @property
    def _power_failures(self) -> Mapping[str, str]:
        """The item for each kind of power failure, with the kind and the model of any that the user has named."""
        if DiskFault.name not in self._situation.faults:
            return {}
        named = [spec.given for spec in self._test.as_requested.nemesis if spec.name == DiskFault.name and spec.named]
        kinds = [str(given["kind"]) for given in named if given.get("kind") in POWER_FAILURES] or POWER_FAILURES
        model = {key: value for given in named for key, value in given.items() if key == MODEL}
        return {kind: format_fault(DiskFault.name, {"kind": kind, **model}) for kind in kinds}

    def _list_data_losses(self, cluster: Cluster) -> list[str]:
        """Return the items of `wipe` and `damage`, with all of the user's options except the target."""
        if cluster.damaged.absent or cluster.damaged.unverified_nodes:
            return []  # a node may not have recovered from an earlier loss, and a second loss could be too much
        possible = self._situation.select(*profiles.DATA_FAULTS)
        return [
            format_fault(spec.name, {key: value for key, value in spec.given.items() if key != "target"})
            for spec in self._test.as_requested.nemesis
            if spec.name in possible
        ]

    @property
    def _activity(self) -> str:
        """What the nodes are doing, which decides the points that they come to. I/O errors hit normal service."""
        activity = profiles.SERVICE if self._profile == profiles.ERRORS else self._sweep_name
        if self._has_many_keys:
            activity += " on many keys"
        return f"{activity} with stress" if self._is_stressed else activity


def _has_crashed_at_last_point(played: Played) -> bool:
    """Return whether the episode has reached all its points, and injected a fault at the last."""
    waits = [index for index, step in enumerate(played.steps) if isinstance(step, WaitForPoint)]
    if played.miss is not None or played.point is None:
        return False
    return played.point == played.reached.get(waits[-1])
