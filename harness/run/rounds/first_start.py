"""Crash nodes in their first start. A cluster starts only once, so each such round needs a new cluster (`run.series`).

The first cluster starts undisturbed: a crash can be blamed for a cluster that does not form only if a cluster forms
without that crash.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing

from msgspec.structs import replace

from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.environments.points import PointWatch
from splitbrain.harness.nemesis.player import Played, Script
from splitbrain.harness.nemesis.scenario import Wait, assign_roles, find_first_start
from splitbrain.harness.run.actors import Actors, create_nemesis
from splitbrain.harness.run.faults import select_session_faults
from splitbrain.harness.run.final_phase import FinalPhase
from splitbrain.harness.run.recovery.health import examine_forming
from splitbrain.harness.run.rounds.player import create_player
from splitbrain.harness.run.rounds.scripted import ScriptedRounds
from splitbrain.harness.run.rounds.scripts import ScriptSource
from splitbrain.harness.run.rounds.source import FinalStep
from splitbrain.harness.run.session import Session

_CALM = Script([Wait(0.5)])
"""What follows a first start: clients work briefly, to show that the cluster serves them."""


class _FirstStart(ScriptedRounds):
    """The rounds on one of the many short-lived clusters of a run."""

    def reads_keys_again(self, final_phase: FinalPhase) -> bool:
        has_next_round = self._is_early_crash and self._session.workload.is_repeatable
        return has_next_round or self._reads_every_copy(final_phase)

    def _reads_every_copy(self, final_phase: FinalPhase) -> bool:
        # A look at every copy takes longer than such a cluster lives, so the run would reach far fewer points.
        return final_phase.reads_every_copy and bool(self._session.test.closing_faults)

    def _has_more_scripts(self) -> bool:
        return False  # the next script needs a new cluster


class UndisturbedStart(_FirstStart):
    """The rounds on the first cluster. Only its first round may have a fault, after the cluster has formed."""

    async def _choose_script(self) -> Script:
        session = self._session
        if session.observations.rounds:
            return _CALM
        return await self._scripts.choose_undisturbed_script(session.cluster) or _CALM


class CrashedStart(_FirstStart):
    """The single round on a later cluster. Its script crashes the nodes before the cluster has formed."""

    def __init__(self, session: Session, scripts: ScriptSource, earlier: Sequence[RunObservations]) -> None:
        """`earlier` has the observations of each earlier cluster, beginning with the undisturbed cluster."""
        super().__init__(session, scripts)
        self._undisturbed = earlier[0]
        self._roles = assign_roles(session.test.nodes, has_leader=False)
        self._script = _CALM
        self._crash: Played | None = None
        """The outcome of the script, once it has been played."""
        session.observations.hits = earlier[-1].hits
        if session.observations.successes is not None and self._undisturbed.successes is not None:
            session.observations.successes.adopt(self._undisturbed.successes)

    def prepare_start(self) -> None:
        session = self._session
        # Some systems answer only once `form` has run, which must not be interrupted, and so comes after the steps.
        # A step may therefore wait in vain, and gives up after about twice the time that forming takes undisturbed.
        forming_s = (self._undisturbed.began_ns or 0) / 1e9
        script = self._scripts.choose_script(session.cluster, patience_s=round(2 + 2 * forming_s, 1))
        self._script = replace(script, is_watched=True)
        session.environment.first_start_watch = self._build_watch()

    def _build_watch(self) -> PointWatch:
        """Return the watch that holds a node at the point for which the first step waits."""
        step = find_first_start(self._script.steps)
        assert step is not None
        targets = {node for role in step.roles for node in self._roles[role]}
        watched = tuple(node for node in self._session.test.nodes if node in targets)
        return self._script.build_watch(0, watched)

    async def form_cluster(self) -> bool:
        """Play the script on the starting nodes, and return whether the cluster still forms."""
        session = self._session
        if not session.environment.points:
            return await super().form_cluster()
        faults, skipped = await select_session_faults(session)
        session.observations.began_ns = session.environment.now_ns()
        session.observations.is_first_start = True
        session.observations.system_version = self._undisturbed.system_version  # in case this cluster never forms
        with (
            closing(create_nemesis(session)) as nemesis,
            closing(create_player(session, self._scripts, nemesis, faults)) as player,
        ):
            self._crash = await player.play(self._script, self._roles)
        if self._crash.point is None:
            return await super().form_cluster()

        failure = await examine_forming(session.test, session.cluster)
        if failure is None:
            return True
        session.observations.recoveries.append(failure)
        await session.cluster.note_hook_doubt(since_ns=0)
        for name, reason in skipped.items():  # a cluster that forms selects its faults again
            session.record_skipped(name, reason)
        self._record_round(self._crash)
        self._scripts.note_outcome(self._crash, has_failed=True)
        return False

    async def play_round(self, actors: Actors) -> None:
        await super().play_round(actors)
        self._played = self._crash or self._played  # the steps that count came before the cluster had formed

    async def _choose_script(self) -> Script:
        return _CALM

    def _has_deferred_probes(self) -> bool:
        return False  # this cluster has been disturbed from its start

    def list_steps_after_round(self) -> Sequence[FinalStep]:
        # A late exit must be seen now, so that the source of the scripts learns of a failure at its point.
        return (FinalPhase.examine_after_late_exits, *super().list_steps_after_round())
