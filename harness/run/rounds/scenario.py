"""The rounds of a scenario: the user's steps, again and again until the time limit."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from splitbrain.harness.checks.exercised import PairRow, Request
from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.checks.observations import Round, measure_rounds
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.definition.test import Test
from splitbrain.harness.gaps import Gap
from splitbrain.harness.nemesis.option import NemesisSpec
from splitbrain.harness.nemesis.player import Played, Script
from splitbrain.harness.nemesis.scenario import WaitForPoint, list_specs, split_rounds
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.run.rounds.scripts import MAX_INCOMPLETE_ROUNDS
from splitbrain.harness.run.rounds.substitutes import SubstituteRounds


class ScenarioScripts:
    """The `ScriptSource` of a scenario. It has no obstacles, since a step that is not possible is refused."""

    lacks_failover = False

    def __init__(self, test: Test) -> None:
        self._rounds = split_rounds(test.steps)
        self._time_limit_s = test.time_limit_s
        self._count = 0
        self.substitutes = SubstituteRounds()
        self.fault_specs = tuple(list_specs(test.steps))
        self.records_steps = len(self._rounds) > 1 or any(isinstance(step, WaitForPoint) for step in self._rounds[0])
        self.random = Random(f"{test.seed}/scenario")

    async def find_obstacle(self, cluster: Cluster, faults: Sequence[RecurringFault]) -> None:
        return None

    async def prepare_round(self, cluster: Cluster) -> None:
        pass

    def choose_script(self, cluster: Cluster, patience_s: float) -> Script:
        if self.substitutes.is_pending:
            return self.substitutes.choose_script()
        return Script(self._rounds[self._count % len(self._rounds)])

    async def choose_undisturbed_script(self, cluster: Cluster) -> None:
        return None

    def find_fault(self, spec: NemesisSpec, faults: Sequence[RecurringFault]) -> RecurringFault:
        return faults[self.fault_specs.index(spec)]

    def note_outcome(self, played: Played, has_failed: bool) -> None:
        self.substitutes.note_round(played, is_complete=played.problem is None)
        if not self.substitutes.is_pending:
            self._count += 1

    def needs_another_round(self, rounds: Sequence[Round]) -> bool:
        is_unfinished = self.substitutes.is_pending or self._count < len(self._rounds)
        is_unplayed = len(rounds) < MAX_INCOMPLETE_ROUNDS and all(played.problem for played in rounds)
        return is_unfinished or is_unplayed or measure_rounds(rounds) < self._time_limit_s

    def note_cluster(self, cluster: Judgement) -> None:
        pass

    def list_retries(self) -> Sequence[Request | Gap]:
        return ()

    def list_pairs(self) -> Sequence[PairRow]:
        return ()

    def list_gaps(self) -> Sequence[Gap]:
        return ()
