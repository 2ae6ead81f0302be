"""The rounds of a profile of `--nemesis explore`: episodes that are drawn one by one; see `harness.explore`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random

from msgspec.structs import replace

from splitbrain.harness.checks.observations import Round
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.explore import profiles
from splitbrain.harness.explore.episodes import Episodes
from splitbrain.harness.explore.memory import Memory
from splitbrain.harness.explore.plan import find_situation
from splitbrain.harness.explore.sweep import CRASHES, KILL, Aim, Failure
from splitbrain.harness.nemesis.faults.disk import MODEL, POWER_FAILURES, DiskFault
from splitbrain.harness.nemesis.option import NemesisSpec, format_fault
from splitbrain.harness.nemesis.player import Played, Script
from splitbrain.harness.nemesis.scenario import parse_scenario
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.run.rounds import MAX_INCOMPLETE_ROUNDS, measure_rounds, needs_another_round
from splitbrain.harness.test import Test


class ExploredRounds:
    """See `RoundSource`. One instance serves all clusters of a run that crashes first starts."""

    records_steps = True

    def __init__(self, test: Test, memory: Memory) -> None:
        assert test.profile is not None
        self._test, self._profile, self._memory = test, test.profile, memory
        self.fault_specs = test.nemesis
        self.random = Random(f"{test.seed}/scenario")
        self._situation = find_situation(test)
        """Once the nodes are set up, it lacks the faults that are not possible on them."""
        self._aim: Aim | None = None
        self._may_retry = True
        """Whether this seed has yet to aim at the point at which it failed in an earlier run."""
        self._hits = 0
        self._misses: list[str | None] = []
        """The problem of each episode since the last that reached a point."""

    async def find_obstacle(self, cluster: Cluster, faults: Sequence[RecurringFault]) -> str | None:
        if len(self._misses) >= MAX_INCOMPLETE_ROUNDS and (self._test.crashes_first_start or not self._hits):
            return f"no episode reached a point; in the last, {self._misses[-1]}"
        no_points = await cluster.describe_missing_points() if self._profile in profiles.POINT_PROFILES else None
        self._situation = replace(self._situation, faults=[fault.fault.name for fault in faults], no_points=no_points)
        obstacle = profiles.find_obstacle(self._profile, self._situation)
        cause = (
            (await cluster.environment.find_obstacles()).get(Capability.DISK) if obstacle and not no_points else None
        )
        return f"{obstacle}: {cause}" if cause else obstacle

    def choose_script(self, cluster: Cluster, patience_s: float) -> Script:
        self._aim = aim = self._choose_aim() if self._profile in profiles.POINT_PROFILES else None
        random = self.random if aim is None else Random(aim.draw)
        episodes = Episodes(self._situation, random, patience_s, self._power_failures, self._list_data_losses(cluster))
        return Script(parse_scenario(episodes.draw(self._profile, aim)), aim.skipped if aim else ())

    def _choose_aim(self) -> Aim:
        crashes = [crash for crash in CRASHES if crash == KILL or crash in self._power_failures]
        may_retry, self._may_retry = self._may_retry, False
        with self._memory.open() as sweep:
            for failure in sweep.failures if may_retry else ():
                if (failure.profile, failure.seed) == (self._profile, self._test.seed) and failure.crash in crashes:
                    return failure.aim
            return sweep.choose(self._profile, self._activity, crashes, self.random)

    def find_fault(self, spec: NemesisSpec, faults: Sequence[RecurringFault]) -> RecurringFault:
        return replace(next(fault for fault in faults if fault.fault.name == spec.name), given=spec.given)

    def note_outcome(self, played: Played, has_failed: bool) -> None:
        if (aim := self._aim) is None:
            return
        self._hits += played.point is not None
        self._misses = [] if played.point or has_failed else [*self._misses, played.problem]
        with self._memory.open() as sweep:
            if played.point is not None:
                sweep.note_hit(self._profile, self._activity, played.point.name, aim.crash, played.passed)
                crash = Failure(self._profile, played.point.name, aim.crash, self._test.seed, aim.draw)
                sweep.note_outcome(crash, has_failed)
            elif played.has_missed and not has_failed:
                sweep.note_miss(self._activity, played.passed)

    def needs_another_round(self, rounds: Sequence[Round]) -> bool:
        """Without points, an incomplete round is no reason to exceed the time limit: its faults were real."""
        limit_s = self._test.time_limit_s
        return measure_rounds(rounds) < limit_s if self._aim is None else needs_another_round(rounds, limit_s)

    @property
    def _power_failures(self) -> Mapping[str, str]:
        """The item for each kind of power failure, with the kind and the model of any that the user has named."""
        named = [spec.given for spec in self._test.as_requested.nemesis if spec.name == DiskFault.name and spec.named]
        kinds = [str(given["kind"]) for given in named if given.get("kind") in POWER_FAILURES] or POWER_FAILURES
        model = {key: value for given in named for key, value in given.items() if key == MODEL}
        items = {kind: format_fault(DiskFault.name, {"kind": kind, **model}) for kind in kinds}
        return items if DiskFault.name in self._situation.faults else {}

    def _list_data_losses(self, cluster: Cluster) -> list[str]:
        """Return the items of `wipe` and `damage`, with the user's options but a target; none while a node is left."""
        possible = () if cluster.damaged.absent else self._situation.select(*profiles.DATA_FAULTS)
        return [
            format_fault(spec.name, {key: value for key, value in spec.given.items() if key != "target"})
            for spec in self._test.as_requested.nemesis
            if spec.name in possible and not cluster.damaged.unverified_nodes
        ]

    @property
    def _activity(self) -> str:
        is_stressed = self._test.tuning != self._test.as_requested.tuning
        return f"{self._profile} with stress" if is_stressed else self._profile
