"""The loop over rounds: play the steps, heal the cluster, read the keys and check the history, until a round fails."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.judge import judge
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.checks.wanted import has_wanted
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.definition import profiles
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.faults.disk import DiskFault
from splitbrain.harness.nemesis.player import Played, ScenarioPlayer, Script
from splitbrain.harness.nemesis.scenario import (
    awaits_first_update,
)
from splitbrain.harness.run.actors import Actors, create_player, probe_undisturbed_cluster
from splitbrain.harness.run.final_phase import FinalPhase
from splitbrain.harness.run.lifecycle import collect_exits, fetch_logs
from splitbrain.harness.run.operations.fail_fast import is_due_for_check
from splitbrain.harness.run.rounds.first_start import FirstStartCrash, choose_script_after_start
from splitbrain.harness.run.rounds.scripts import RoundPlayer, RoundSource
from splitbrain.harness.run.session import Session
from splitbrain.harness.workloads.pace import Pace

_SHORT_HISTORY_EVENTS = 20_000
"""A longer history is checked again only when it has grown enough, or the rounds would mostly wait for the checks."""

_EARLY_RATE = 20.0
"""The rate until a power failure after the first updates. More could cause a checkpoint, which syncs everything."""

_EXCEPTION_PERIOD = 4
"""One round in this many differs from the others in how many updates a key gets."""


async def try_rounds(
    session: Session, actors: Actors, final_phase: FinalPhase, first_start: FirstStartCrash | None
) -> bool:
    """Play the test's rounds. Return False if it has none, or if random faults must take their place.

    Raises `UsageError` if the user has named a profile that is not possible.
    """
    test = session.test
    source = session.source
    if source is None:
        return False

    obstacle = await source.find_obstacle(session.cluster, actors.faults)
    if obstacle is None:
        await _RoundLoop(session, source, actors, final_phase, first_start).run()
        if not session.workload.is_repeatable:
            return True
        # Some obstacles show only in the rounds, for example that no crash point is ever reached.
        obstacle = await source.find_obstacle(session.cluster, actors.faults)
        if not obstacle:
            return True
        session.begin_next_round()
    elif test.names_profile:
        raise UsageError(f"--nemesis explore:{test.profile}: not possible: {obstacle}")

    session.record_skipped(f"profile {test.profile}", obstacle)
    # Profiles choose their disk faults with care. A system need not survive the other kinds.
    actors.faults = [fault for fault in actors.faults if fault.fault is not DiskFault]
    return False


class _RoundLoop(msgspec.Struct):
    """The rounds on one cluster. Each has a main phase and a final phase, but no closing faults."""

    session: Session
    source: RoundSource
    actors: Actors
    final_phase: FinalPhase
    first_start: FirstStartCrash | None
    checked_length: int = 0
    """The length of the history when it was last checked."""

    async def run(self) -> None:
        """Play rounds until one fails, or until the source has no more."""
        session = self.session
        with closing(create_player(session, self.source, self.actors.nemesis, self.actors.faults)) as player:
            while True:
                script = await self._choose_script()
                is_early_crash = self._is_early_crash(script)
                played = await self._play_round(player, script, is_early_crash)

                has_failed = await self._has_failed()
                self.source.note_outcome(played, has_failed)
                accepts_no_updates = session.observations.missing_update is not None
                if has_failed:
                    return
                if accepts_no_updates:
                    await self.final_phase.examine_deferred_keys()
                    await self.final_phase.run_closing_audit()
                    return
                if not self._needs_another_round(is_early_crash):
                    break
                session.begin_next_round()

        # Each round has read only its own keys, but it may have destroyed the data of an earlier round.
        has_earlier_keys = session.keys.omits_earlier_rounds
        if has_earlier_keys:
            await self.final_phase.examine_all_keys()
        else:
            await self.final_phase.examine_deferred_keys()
        await self.final_phase.examine_after_late_exits()
        await self.final_phase.run_closing_audit()

    def _is_early_crash(self, script: Script) -> bool:
        """Return whether the script crashes a new cluster right after its first update, before it has synced much."""
        return awaits_first_update(script.steps) and not self.session.observations.rounds

    async def _choose_script(self) -> Script:
        session = self.session
        if session.test.crashes_first_start:
            return await choose_script_after_start(session, self.source)
        return self.source.choose_script(session.cluster, patience_s=session.test.recovery_limit_s / 2)

    async def _play_round(self, player: ScenarioPlayer, script: Script, is_early_crash: bool) -> Played:
        """Run the phases of one round, and return the outcome of its steps."""
        session = self.session
        observations = session.observations
        if session.test.tests_first_start and session.control is None and not is_early_crash:
            await probe_undisturbed_cluster(session, self.actors)

        operations = session.workload.generator(self._choose_pace(is_early_crash))
        timing, played = await self._create_round_player(player).play(operations, script)
        if self.first_start is not None and self.first_start.played is not None:
            played = self.first_start.played  # the steps that count came before the cluster had formed
        observations.main_phase_ends_ns = [*observations.main_phase_ends_ns, session.environment.now_ns()]

        await self.final_phase.examine_under_lasting_faults()
        await self.final_phase.heal()
        await self.final_phase.examine()
        if self.first_start is not None:  # now, so that the source learns of a failure at its point
            await self.final_phase.examine_after_late_exits()
        session.record_round(timing, played)
        await self.final_phase.run_custom_checks()
        return played

    def _choose_pace(self, is_early_crash: bool) -> Pace:
        session = self.session
        pace = session.pace
        if is_early_crash:
            return msgspec.structs.replace(pace, rate=min(pace.rate, _EARLY_RATE))
        # Of two overlapping updates either may survive, so some rounds give each key only one. At an I/O error that is
        # the rule, since the other writers queue behind the update that is held, and would overwrite it.
        is_exception = (len(session.observations.rounds) + 1) % _EXCEPTION_PERIOD == 0
        updates_once = not is_exception if session.test.profile == profiles.ERRORS else is_exception
        return msgspec.structs.replace(pace, updates_once=updates_once)

    def _create_round_player(self, player: ScenarioPlayer) -> RoundPlayer:
        session = self.session
        # Only under this policy do the final reads require an answer from each node that gave one before the faults.
        has_had_faults = session.keys.omits_earlier_rounds or session.observations.is_first_start
        awaits_all_nodes = session.policy.watches_exits and not has_had_faults
        return RoundPlayer(
            session.cluster,
            self.actors.driver,
            player,
            session.recorder,
            self.source.random,
            is_cancelled=session.should_end_early,
            client_nodes=len(session.test.client_nodes) if awaits_all_nodes else 0,
        )

    def _needs_another_round(self, was_early_crash: bool) -> bool:
        session = self.session
        if was_early_crash:  # clients have hardly worked yet
            is_wanted = True
        elif session.test.crashes_first_start:  # the next round needs a new cluster
            is_wanted = False
        else:
            is_wanted = self.source.needs_another_round(session.observations.rounds)
        return is_wanted and session.workload.is_repeatable

    async def _has_failed(self) -> bool:
        """Return whether a failure is known that ends the rounds: the wanted one, or one that cannot be passed."""
        session = self.session
        observations = session.observations
        if not self.final_phase.has_recovered or session.has_ended_early():
            return True
        if any(recovery.findings.failures for recovery in observations.recoveries):
            return True
        if self._has_final_failure(observations.custom_checks):
            return True

        length = len(session.recorder)
        if session.keys.preloaded is not None:
            length -= len(session.keys.preloaded.span)
        if not is_due_for_check(length, self.checked_length, _SHORT_HISTORY_EVENTS):
            return False
        self.checked_length = length
        if session.system.fatal_log_patterns or session.system.has_raft_traces:
            await fetch_logs(session)
        await collect_exits(session)
        return self._has_final_failure(
            judge(session.test, observations, session.keys.list_active_events(), None).checks
        )

    def _has_final_failure(self, checks: Mapping[str, Check]) -> bool:
        test = self.session.test
        failed = [name for name, check in checks.items() if check.verdict is Verdict.INVALID]
        # The next round would overwrite a failure of recovery, and a sweep must learn which point each failure had.
        can_continue = RECOVERY not in failed and test.profile not in profiles.POINT_PROFILES
        if test.look_for and can_continue:
            return has_wanted(test.look_for, checks)
        return bool(failed)
