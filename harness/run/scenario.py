"""A session that plays a scenario in rounds on one cluster, with one history."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from functools import cached_property
from random import Random

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.judge import judge
from splitbrain.harness.checks.observations import Round
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.environments.points import PointWatch
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.option import NemesisSpec
from splitbrain.harness.nemesis.player import Played, ScenarioPlayer, Script
from splitbrain.harness.nemesis.scenario import (
    Step,
    Wait,
    WaitForLog,
    WaitForPoint,
    assign_roles,
    find_first_start,
    list_specs,
    split_rounds,
)
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nemesis.worker import Nemesis
from splitbrain.harness.run.driver import Driver
from splitbrain.harness.run.fail_fast import is_due_for_check
from splitbrain.harness.run.rounds import RoundPlayer, needs_another_round, watch_updates
from splitbrain.harness.run.session import Session
from splitbrain.harness.systems.base import Problem

_SHORT_HISTORY_EVENTS = 20_000

_CALM = Script([Wait(0.5)])
"""What follows a first start: clients work briefly, to show that the cluster serves them."""


class ScenarioSession(Session):
    """Each round has all phases from the main phase to the custom checks, except the closing faults.

    A cluster that is crashed in its first start has only that round; see `run.first_start`.
    """

    control: Session | None = None
    """For a first start: an earlier session, whose cluster was left alone and served clients. None in that one."""

    _checked_length = 0
    _first_script: Script | None = None
    _first_start: Played | None = None

    async def execute(self) -> None:
        if self.control is not None:
            self._first_script = script = msgspec.structs.replace(self._choose_script(), is_watched=True)
            step, nodes = find_first_start(script.steps), self.test.nodes
            assert step is not None
            roles = assign_roles(nodes, has_leader=False)
            watched = tuple(node for node in nodes if any(node in roles[role] for role in step.roles))
            self.environment.first_start_watch = PointWatch(watched, step.pattern, script.skipped)
        await super().execute()

    async def _form(self, cluster: Cluster) -> bool:
        """Play the steps of the first start, if there are any. If no cluster forms then, it has failed to recover."""
        if self._first_script is None or self.control is None:
            return await super()._form(cluster)
        observations, faults = self.observations, await self._select_faults()
        if self.environment.points is None:
            return await super()._form(cluster)
        observations.began_ns, observations.is_first_start = self.environment.now_ns(), True
        observations.system_version = self.control.observations.system_version
        with (
            closing(self._create_nemesis(cluster)[1]) as injector,
            closing(self._create_player(cluster, injector, faults)) as player,
        ):
            played = await player.play(self._first_script, assign_roles(self.test.nodes, has_leader=False))
        self._first_start = played
        if played.point is None:
            return await super()._form(cluster)
        if problem := await cluster.form(max(self.test.recovery_limit_s, self.test.timeouts.startup_timeout)):
            observations.unrecovered = await cluster.wait_healthy(0) or Problem(problem, "it did not form")
            observations.unserved = []
            self._add_round(Round(0, 0), played)
            self._note_outcome(played, has_failed=True)
        return problem is None

    async def _test_cluster(
        self, cluster: Cluster, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault]
    ) -> None:
        """Play rounds until one fails, or until the time limit has passed."""
        environment, observations = self.environment, self.observations
        with closing(self._create_player(cluster, injector, faults)) as player:
            rounds = RoundPlayer(cluster, driver, player, self.recorder, self._random, self._should_end_early)
            while True:
                script = _CALM if self.test.crashes_first_start else self._choose_script()
                timing, played = await rounds.play(self._workload.generator(self._pace), script)
                played = self._first_start or played
                observations.main_phase_ends_ns = [*observations.main_phase_ends_ns, environment.now_ns()]
                limit_s = await self._recover(cluster, driver, injector, faults)
                self._add_round(timing, played)
                await self._run_custom_checks_again()
                has_failed = not self._has_recovered or self._has_ended_early() or await self._has_failed()
                self._note_outcome(played, has_failed)
                if has_failed:
                    return
                if not self._needs_another_round():
                    break
                self._begin_next_round()
        if self._first_event:  # a later round may have destroyed the data of an earlier one
            self._first_event = 0
            await self._run_final_phase(cluster, driver, limit_s)

    # -- what exploration replaces

    def _choose_script(self) -> Script:
        return Script(self._rounds[len(self.observations.rounds) % len(self._rounds)])

    def _find_fault(self, spec: NemesisSpec, faults: Sequence[RecurringFault]) -> RecurringFault:
        return faults[self._fault_specs.index(spec)]

    def _note_outcome(self, played: Played, has_failed: bool) -> None:
        """Learn from a round that is over."""

    def _records_steps(self) -> bool:
        """Return whether a replay needs the steps of the round, because those of the test would not repeat it."""
        return len(self._rounds) > 1 or any(isinstance(step, WaitForPoint) for step in self._rounds[0])

    async def _select_faults(self) -> Sequence[RecurringFault]:
        """Return a fault for each `start` step. Raises `UsageError` if any step is impossible here."""
        waits_for_logs = any(isinstance(step, WaitForLog) for step in self.test.steps)
        if waits_for_logs and (obstacle := (await self.environment.find_obstacles()).get(Capability.LOGS)):
            raise UsageError(f"scenario: it cannot wait for a log line: {obstacle}")
        return await super()._select_faults()

    def _should_skip_faults(self) -> bool:
        return False

    @cached_property
    def _fault_specs(self) -> tuple[NemesisSpec, ...]:
        return tuple(list_specs(self.test.steps))

    # -- rounds

    @cached_property
    def _rounds(self) -> list[list[Step]]:
        return split_rounds(self.test.steps)

    @cached_property
    def _random(self) -> Random:
        return Random(f"{self.test.seed}/scenario")

    def _create_player(self, cluster: Cluster, injector: Nemesis, faults: Sequence[RecurringFault]) -> ScenarioPlayer:
        return ScenarioPlayer(
            cluster,
            injector,
            {step.pattern for step in self.test.steps if isinstance(step, WaitForLog)},
            lambda spec: self._find_fault(spec, faults),
            lambda: watch_updates(self.recorder, self._workload.is_update),
            self._random,
            self._has_ended_early,
        )

    def _add_round(self, timing: Round, played: Played) -> None:
        steps = tuple(map(str, played.steps)) if self._records_steps() else ()
        added = Round(timing.begin, self.environment.now_ns() / 1e9, timing.nodes, played.problem, steps)
        self.observations.rounds = [*self.observations.rounds, added]

    def _needs_another_round(self) -> bool:
        rounds = self.observations.rounds
        if self.test.crashes_first_start or not self._workload.is_repeatable:
            return False
        return len(rounds) < len(self._rounds) or needs_another_round(rounds, self.test.time_limit_s)

    async def _run_custom_checks_again(self) -> None:
        """Run the adapter's checks. One that had no verdict in an earlier round is not valid because of a later one."""
        earlier = self.observations.custom_checks if len(self.observations.rounds) > 1 else {}
        await self._run_custom_checks()
        self.observations.custom_checks = {
            name: earlier.get(name, check) if check.verdict is Verdict.VALID else check
            for name, check in self.observations.custom_checks.items()
        }

    def _begin_next_round(self) -> None:
        """Choose keys that no earlier round has used, and allow custom faults again."""
        self.cluster.custom_faults.reopen()
        events = self.recorder.events(self._first_event)
        used = [key for key in self._workload.keys(events) if isinstance(key, int)]
        self._first_key = max(used, default=self._first_key) + 1
        self._first_event += len(events)

    async def _has_failed(self) -> bool:
        """Return whether a round has failed so far.

        A long history is checked again only when it has grown enough, or the rounds would mostly wait for the checks.
        """
        has_failed_check = any(check.verdict is Verdict.INVALID for check in self.observations.custom_checks.values())
        if has_failed_check or self.observations.unserved_under_lasting_faults:  # the next round would overwrite these
            return True
        if not is_due_for_check(length := len(self.recorder.peek()), self._checked_length, _SHORT_HISTORY_EVENTS):
            return False
        self._checked_length = length
        if self.system.fatal_log_patterns or self.system.has_raft_traces:
            await self._fetch_logs()
        await self._collect_exits()
        return judge(self.test, self.observations, self.recorder.events(), None).verdict is Verdict.INVALID
