"""A session that plays the episodes of a profile of `--nemesis explore`; see `harness.explore`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from random import Random

from msgspec.structs import replace

from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.explore import profiles
from splitbrain.harness.explore.episodes import Episodes
from splitbrain.harness.explore.memory import Memory, name_subject
from splitbrain.harness.explore.plan import find_situation
from splitbrain.harness.explore.sweep import CRASHES, KILL, Aim, Failure
from splitbrain.harness.nemesis.faults.disk import MODEL, POWER_FAILURES, DiskFault
from splitbrain.harness.nemesis.option import NemesisSpec, format_fault
from splitbrain.harness.nemesis.player import Played, Script
from splitbrain.harness.nemesis.scenario import parse_scenario
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nemesis.worker import Nemesis
from splitbrain.harness.run.driver import Driver
from splitbrain.harness.run.rounds import measure_rounds
from splitbrain.harness.run.scenario import ScenarioSession
from splitbrain.harness.run.session import Session


class ExplorationSession(ScenarioSession):
    """If the profile turns out to be impossible, the session injects the same faults at random instead."""

    may_retry = True
    """Whether this seed has yet to aim at the point at which it failed in an earlier run."""
    is_last_try = False
    """For a first start: whether earlier clusters have reached no point, and no more will follow."""

    _aim: Aim | None = None
    _lacks_points: bool | None = None
    """Whether all episodes so far have passed without reaching a point. None until one has aimed at any."""
    _possible: Sequence[str] | None = None

    async def _test_cluster(
        self, cluster: Cluster, driver: Driver, injector: Nemesis, faults: Sequence[RecurringFault]
    ) -> None:
        no_points = await self._describe_missing_points() if self._profile in profiles.POINT_PROFILES else None
        obstacle = profiles.find_obstacle(self._profile, replace(self._situation, no_points=no_points))
        if obstacle is None:
            await super()._test_cluster(cluster, driver, injector, faults)
            is_final = self.is_last_try or not self.test.crashes_first_start
            if not (self._lacks_points and is_final and self._workload.is_repeatable):
                return
            obstacle = f"no episode reached a point; in the last, {self.observations.rounds[-1].problem}"
            self._begin_next_round()
        self.observations.skipped = {**self.observations.skipped, f"profile {self._profile}": obstacle}
        # A system need not survive the other kinds of disk faults.
        await Session._test_cluster(self, cluster, driver, injector, [f for f in faults if f.fault is not DiskFault])

    def _choose_script(self) -> Script:
        patience_s = self.test.recovery_limit_s / 2
        if self.control is not None:  # some systems answer only once `form` has run, which must not be interrupted
            patience_s = round(2 + 2 * (self.control.observations.began_ns or 0) / 1e9, 1)
        self._aim = aim = self._choose_aim() if self._profile in profiles.POINT_PROFILES else None
        random = self._random if aim is None else Random(aim.draw)
        episodes = Episodes(self._situation, random, patience_s, self._power_failures, self._data_losses)
        return Script(parse_scenario(episodes.draw(self._profile, aim)), aim.skipped if aim else ())

    def _choose_aim(self) -> Aim:
        crashes = [crash for crash in CRASHES if crash == KILL or crash in self._power_failures]
        may_retry, self.may_retry = self.may_retry, False
        with self._memory.open() as sweep:
            for failure in sweep.failures if may_retry else ():
                if (failure.profile, failure.seed) == (self._profile, self.test.seed) and failure.crash in crashes:
                    return failure.aim
            return sweep.choose(self._profile, self._activity, crashes, self._random)

    def _note_outcome(self, played: Played, has_failed: bool) -> None:
        if (aim := self._aim) is None:
            return
        self._lacks_points = self._lacks_points is not False and played.point is None and not has_failed
        with self._memory.open() as sweep:
            if played.point is not None:
                sweep.note_hit(self._profile, self._activity, played.point.name, aim.crash, played.passed)
                crash = Failure(self._profile, played.point.name, aim.crash, self.test.seed, aim.draw)
                sweep.note_outcome(crash, has_failed)
            elif played.has_missed and not has_failed:
                sweep.note_miss(self._activity, played.passed)

    def _needs_another_round(self) -> bool:
        """Without points, an incomplete round is no reason to exceed the time limit: its faults were real."""
        is_in_time = measure_rounds(self.observations.rounds) < self.test.time_limit_s
        return super()._needs_another_round() and (is_in_time or self._aim is not None)

    def _find_fault(self, spec: NemesisSpec, faults: Sequence[RecurringFault]) -> RecurringFault:
        return replace(next(fault for fault in faults if fault.fault.name == spec.name), given=spec.given)

    def _records_steps(self) -> bool:
        return True

    async def _select_faults(self) -> Sequence[RecurringFault]:
        faults = await super()._select_faults()
        self._possible = [fault.fault.name for fault in faults]
        return faults

    @cached_property
    def _fault_specs(self) -> tuple[NemesisSpec, ...]:
        return self.test.nemesis

    @property
    def _profile(self) -> str:
        assert self.test.profile is not None
        return self.test.profile

    @property
    def _situation(self) -> profiles.Situation:
        """What the test has. Once the nodes are set up, it lacks the faults that are not possible on them."""
        situation = find_situation(self.test)
        return situation if self._possible is None else replace(situation, faults=self._possible)

    @property
    def _power_failures(self) -> Mapping[str, str]:
        """The item for each kind of power failure, with the kind and the model of any that the user has named."""
        named = [spec.given for spec in self.test.as_requested.nemesis if spec.name == DiskFault.name and spec.named]
        kinds = [str(given["kind"]) for given in named if given.get("kind") in POWER_FAILURES] or POWER_FAILURES
        model = {key: value for given in named for key, value in given.items() if key == MODEL}
        items = {kind: format_fault(DiskFault.name, {"kind": kind, **model}) for kind in kinds}
        return items if DiskFault.name in self._situation.faults else {}

    @property
    def _data_losses(self) -> list[str]:
        """The items of `wipe` and `damage`, with the user's options but a target. None while a node is left damaged."""
        possible = () if self.cluster.damaged.absent else self._situation.select(*profiles.DATA_FAULTS)
        return [
            format_fault(spec.name, {key: value for key, value in spec.given.items() if key != "target"})
            for spec in self.test.as_requested.nemesis
            if spec.name in possible and not self.cluster.damaged.unverified_nodes
        ]

    @property
    def _activity(self) -> str:
        is_stressed = self.test.tuning != self.test.as_requested.tuning
        return f"{self._profile} with stress" if is_stressed else self._profile

    @cached_property
    def _memory(self) -> Memory:
        test = self.test.as_requested
        name = name_subject(self.system.name, len(test.nodes), test.workload, test.mutant, test.tuning)
        return Memory(self.directory.store, name, self.environment.say)
