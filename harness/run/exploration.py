"""The rounds of a profile of `--nemesis explore`: episodes that are drawn one by one; see `harness.explore`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from random import Random

from msgspec.structs import replace

from splitbrain.harness.checks.exercised import POINT, Request
from splitbrain.harness.checks.judge import Results
from splitbrain.harness.checks.observations import Round
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.explore import profiles
from splitbrain.harness.explore.episodes import Episodes
from splitbrain.harness.explore.memory import Memory, name_subject
from splitbrain.harness.explore.plan import find_situation
from splitbrain.harness.explore.sweep import CRASHES, KILL, Aim, Crash, Failure
from splitbrain.harness.nemesis.faults.disk import MODEL, POWER_FAILURES, DiskFault
from splitbrain.harness.nemesis.option import NemesisSpec, format_fault
from splitbrain.harness.nemesis.player import Played, Script
from splitbrain.harness.nemesis.scenario import parse_scenario
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.run.rounds import MAX_INCOMPLETE_ROUNDS, measure_rounds
from splitbrain.harness.store import RunDirectory, Say
from splitbrain.harness.stored_runs.files import load_assignment
from splitbrain.harness.systems.base import System
from splitbrain.harness.test import Test
from splitbrain.harness.untrusted import BadRecord


class ExploredRounds:
    """See `RoundSource`. One instance serves all clusters of a run that crashes first starts.

    The first episodes retry the points that have failed: in a campaign all that it has not seen fail, and otherwise
    those that this seed found. Later ones avoid the points that still fail, so that these do not hide other bugs.
    """

    records_steps = True

    def __init__(self, test: Test, system: System, directory: RunDirectory, say: Say) -> None:
        assert test.profile is not None
        asked = test.as_requested
        subject = name_subject(system.name, len(asked.nodes), asked.workload, asked.mutant, asked.tuning)
        self._test, self._profile, self._memory = test, test.profile, Memory(directory.store, subject, say)
        self._campaign, self._is_stressed = _find_campaign(directory), test.tuning != asked.tuning
        self.fault_specs = test.nemesis
        self.random = Random(f"{test.seed}/scenario")
        self._situation = find_situation(test)
        """Once the nodes are set up, it lacks the faults that are not possible on them."""
        self._aim: Aim | None = None
        self._retry: Failure | None = None
        """The failure at which the current episode aims."""
        self._retried: list[str] = []
        self._warnings: dict[str, str] = {}
        self._has_time = True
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
        with self._memory.open() as sweep:
            due = [failure for failure in sweep.failures if self._is_due(failure) and failure.profile == self._profile]
            retries = (failure for failure in due if self._has_time and self._is_stressed >= failure.is_stressed)
            if (retry := next(retries, None)) is not None:
                self._retry = retry
                return retry.aim
            self._retry = None
            avoided = [failure for failure in sweep.failures if self._campaign in (None, failure.campaign)]
            for failure in avoided:
                self._warnings[f"avoided {failure}"] = f"a crash point that has failed before was avoided: {failure}"
            return replace(sweep, failures=avoided).choose(self._profile, self._activity, self._crashes, self.random)

    def _is_due(self, failure: Failure) -> bool:
        """Return whether the failure has yet to be retried."""
        is_new = failure.seed == self._test.seed if self._campaign is None else failure.campaign != self._campaign
        return is_new and failure.crash in self._crashes

    def find_fault(self, spec: NemesisSpec, faults: Sequence[RecurringFault]) -> RecurringFault:
        return replace(next(fault for fault in faults if fault.fault.name == spec.name), given=spec.given)

    def note_outcome(self, played: Played, has_failed: bool) -> None:
        if (aim := self._aim) is None:
            return
        if played.point is not None:
            self._hits, self._misses = self._hits + 1, []
        elif self._retry is None and not has_failed:
            self._misses.append(played.problem)
        with self._memory.open() as sweep:
            if played.point is not None:
                point, seed = played.point.name, self._test.seed
                sweep.note_hit(self._profile, self._activity, point, aim.crash, played.passed)
                crash = Failure(self._profile, point, aim.crash, seed, aim.draw, self._campaign, self._is_stressed)
                sweep.note_outcome(crash, has_failed)
                self._retried += [str(crash)] if self._retry or has_failed else []
                self._warnings.pop(f"avoided {crash}", None)
            elif played.has_missed and not has_failed and (retry := self._retry) is not None:
                sweep.note_outcome(retry, has_failed=False)  # a fix may have removed the point
                self._retried.append(str(retry))
                self._warnings[f"missed {retry}"] = f"a crash point that has failed before was not reached: {retry}"
            elif played.has_missed and not has_failed:
                sweep.note_miss(self._activity, played.passed)

    def needs_another_round(self, rounds: Sequence[Round]) -> bool:
        """Without points, an incomplete round is no reason to exceed the time limit: its faults were real."""
        self._has_time = measure_rounds(rounds) < self._test.time_limit_s
        is_untested = self._aim is not None and not self._hits and len(self._misses) < MAX_INCOMPLETE_ROUNDS
        return self._has_time or is_untested

    def amend(self, results: Results) -> Results:
        """Return the results with the failed points that the run retried, and those that its campaign has yet to."""
        assert self._test.explore
        situation, counts = find_situation(self._test), Counter(self._retried)
        requests = [
            Request(POINT, name, True, count, f"{count} episodes aimed at it") for name, count in counts.items()
        ]
        for failure in self._memory.read().failures if self._campaign is not None else ():
            is_wanted = failure.profile in profiles.list_requested(self._test.explore)
            is_possible = is_wanted and not profiles.find_obstacle(failure.profile, situation)
            if is_possible and self._is_due(failure) and str(failure) not in counts:
                requests.append(Request(POINT, str(failure), True, skipped="it has failed before; run more seeds"))
        return replace(
            results, requests=[*results.requests, *requests], warnings={**results.warnings, **self._warnings}
        )

    @property
    def _crashes(self) -> list[Crash]:
        return [crash for crash in CRASHES if crash == KILL or crash in self._power_failures]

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
        return f"{self._profile} with stress" if self._is_stressed else self._profile


def _find_campaign(directory: RunDirectory) -> str | None:
    """Return the name of the campaign that the run belongs to, if any."""
    try:
        return load_assignment(directory.path).campaign
    except BadRecord:
        return None
