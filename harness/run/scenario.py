"""A session that repeats a scenario in rounds on one cluster, with one history."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from random import Random

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.judge import judge
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.option import NemesisSpec
from splitbrain.harness.nemesis.player import ScenarioPlayer
from splitbrain.harness.nemesis.scenario import WaitForLog, list_specs
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nemesis.worker import Nemesis
from splitbrain.harness.run.driver import Driver
from splitbrain.harness.run.fail_fast import is_due_for_check
from splitbrain.harness.run.rounds import RoundPlayer, needs_another_round
from splitbrain.harness.run.session import Session
from splitbrain.harness.systems.cluster import Cluster

_SHORT_HISTORY_EVENTS = 20_000


class ScenarioSession(Session):
    """Each round has all phases from the main phase to the custom checks, except the closing faults."""

    _checked_length = 0

    async def _test_cluster(
        self, cluster: Cluster, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault]
    ) -> None:
        """Play rounds until one fails, or until the time limit has passed."""
        environment, observations, random = self.environment, self.observations, Random(f"{self.test.seed}/scenario")
        player = ScenarioPlayer(environment, injector, self.test.steps, faults, random, self._has_ended_early)
        rounds = RoundPlayer(cluster, driver, player, self.recorder, random, self._should_end_early)
        with closing(player):
            while True:
                played = await rounds.play(self._workload.generator(self._pace))
                observations.main_phase_ends_ns = [*observations.main_phase_ends_ns, environment.now_ns()]
                limit_s = await self._recover(cluster, driver, injector, faults)
                observations.rounds = [
                    *observations.rounds,
                    msgspec.structs.replace(played, end=environment.now_ns() / 1e9),
                ]
                await self._run_custom_checks_again()
                if not self._has_recovered or self._has_ended_early() or await self._has_failed():
                    return
                if not (
                    self._workload.is_repeatable and needs_another_round(observations.rounds, self.test.time_limit_s)
                ):
                    break
                self._begin_next_round()
        if self._first_event:  # a later round may have destroyed the data of an earlier one
            self._first_event = 0
            await self._run_final_phase(cluster, driver, limit_s)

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
        if Capability.CUSTOM in self.environment.capabilities:
            self.environment.custom_faults.reopen()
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

    async def _select_faults(self) -> Sequence[RecurringFault]:
        """Return a fault for each `start` step. Raises `UsageError` if any step is impossible here."""
        waits_for_logs = any(isinstance(step, WaitForLog) for step in self.test.steps)
        if waits_for_logs and (obstacle := (await self.environment.find_obstacles()).get(Capability.LOGS)):
            raise UsageError(f"scenario: it cannot wait for a log line: {obstacle}")
        return await super()._select_faults()

    def _should_skip_faults(self) -> bool:
        return False

    @property
    def _fault_specs(self) -> tuple[NemesisSpec, ...]:
        return tuple(list_specs(self.test.steps))
