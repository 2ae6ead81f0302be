"""Retry the crash points that have failed in earlier runs, and then avoid the points that still fail.

The first episodes of a run retry such points: in a campaign all that the campaign has not seen fail, and otherwise the
points that this seed found. Later episodes avoid the points that still fail, so that they do not hide other bugs,
unless the same failure also occurs elsewhere.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection

from msgspec.structs import replace

from splitbrain.harness.checks.exercised import POINT, Request, report_unmet
from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.checks.points import list_earlier_faults
from splitbrain.harness.checks.wanted import format_without_shape
from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.variation import find_situation
from splitbrain.harness.explore.actions import list_items
from splitbrain.harness.explore.memory import Memory
from splitbrain.harness.explore.sweep import FIRST_UPDATES, Aim, FailedPoint, Sweep
from splitbrain.harness.failures.signature import signature_of
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.stored_runs.files import load_assignment


class FailedPoints:
    """The crash points that have failed, and what one run has done about them."""

    def __init__(self, test: Test, directory: RunDirectory, memory: Memory, has_many_keys: bool) -> None:
        self.conditions: Collection[str] = ()
        """The conditions that the run's episodes can have. A failure under another waits for a run that has it."""
        self.campaign = _find_campaign(directory)
        self.retry: FailedPoint | None = None
        """The failure at which the current episode aims."""
        self._test = test
        self._memory = memory
        self._has_many_keys = has_many_keys
        self._failed_crash: FailedPoint | None = None
        """The crash in the round in which this run has failed."""
        self._retried: list[str] = []
        self._warnings: dict[str, Gap] = {}

    def choose_retry(
        self, sweep: Sweep, can_retry: Callable[[FailedPoint], bool], crashes: Collection[str]
    ) -> Aim | None:
        """Return the aim of the next failure that is due, and that the episode can retry with these kinds of crash."""
        due = (failure for failure in sweep.failures if self._is_due(failure, crashes))
        self.retry = next(filter(can_retry, due), None)
        return self.retry.aim if self.retry else None

    def _is_due(self, failure: FailedPoint, crashes: Collection[str]) -> bool:
        """Return whether the failure has yet to be retried."""
        if failure.has_many_keys and not self._has_many_keys:
            return False
        if failure.condition not in (None, *self.conditions):
            return False
        is_new = failure.seed == self._test.seed if self.campaign is None else failure.campaign != self.campaign
        return is_new and failure.crash in crashes

    def avoid(self, sweep: Sweep) -> Sweep:
        """Return the sweep with only the failures that this run avoids, and warn about them."""
        confirmed = [failure for failure in sweep.failures if self.campaign in (None, failure.campaign)]
        avoided = [failure for failure in confirmed if sweep.is_specific(failure)]
        for failure in avoided:
            self._warn(failure, "avoided", "was avoided", "fix that failure, or nothing after the point is tested")
        return replace(sweep, failures=avoided)

    def note_hit(self, sweep: Sweep, crash: FailedPoint, has_failed: bool) -> None:
        """Learn from an episode that has crashed a node at a point. A retry may need several episodes to pass.

        A failure is left to `note_rules`, since only the checks tell whether it came after the crash.
        """
        if has_failed:
            self._failed_crash = crash
            self._retried.append(str(crash))
        elif self.retry is None:
            sweep.note_outcome(crash, has_failed=False)
        self._warnings.pop(f"avoided {crash}", None)

    def note_pass(self, retry: FailedPoint, is_reached: bool) -> None:
        """Count a retry that has not failed, also if a fix has removed its point."""
        with self._memory.open() as sweep:
            sweep.note_outcome(retry, has_failed=False)
        self._retried.append(str(retry))
        if not is_reached:
            self._warn(retry, "missed", "was not reached", "raise --time-limit, unless a fix has removed the point")

    def _warn(self, point: FailedPoint, verb: str, outcome: str, advice: str) -> None:
        topic = f"{verb} {point}"
        message = f"a crash point that has failed before {outcome}: {point}"
        self._warnings[topic] = Gap(Effect.WARN, topic, message, advice, name=f"{verb} point")

    def note_rules(self, sweep: Sweep, cluster: Judgement, has_failed_round: bool) -> None:
        """Remember the rules that the cluster has broken, and which of them it broke without a crash point.

        They have no shapes, since a shape varies by chance, or is just the name of the last point.
        """
        suspects = self._list_suspects(cluster, has_failed_round)
        after_crash = set()
        without_point = set()
        for name, check in cluster.failed_checks.items():
            for failure in check.failures:
                rule = format_without_shape(signature_of(name, failure))
                earlier = list_earlier_faults(suspects, cluster.onsets.date(name, failure))
                if any(map(self._is_failed_crash, earlier)):
                    after_crash.add(rule)
                if not earlier:
                    without_point.add(rule)
        is_innocent = bool(cluster.failed_checks) and not after_crash
        sweep.note_rules(None if is_innocent else self._failed_crash, sorted(after_crash), sorted(without_point))

    def _list_suspects(self, cluster: Judgement, has_failed_round: bool) -> list[FaultRow]:
        """Return the crashes at points that may have made the run fail."""
        faults = cluster.faults
        rounds = cluster.observations.rounds
        # A failure that only the reads after the last round have shown may come from any round.
        if has_failed_round and len(rounds) > 1:
            faults = [fault for fault in faults if fault.begin >= rounds[-2].end]
        return [fault for fault in faults if fault.point or self._is_failed_crash(fault)]

    def _is_failed_crash(self, fault: FaultRow) -> bool:
        """`FIRST_UPDATES` counts as a point, although its fault has none."""
        point = fault.point.name if fault.point else FIRST_UPDATES
        return self._failed_crash is not None and self._failed_crash.point == point

    def list_requests(self, crashes: Collection[str]) -> list[Request | Gap]:
        """Return the points that the run has retried, and the points that it leaves to its campaign."""
        counts = Counter(self._retried)
        retried = [Request(POINT, name, True, count, f"{count} episodes aimed at it") for name, count in counts.items()]
        reason = "it has failed before; run more seeds"
        pending = [report_unmet(POINT, str(each), reason, is_required=True) for each in self._list_pending(crashes)]
        return [*retried, *pending]

    def _list_pending(self, crashes: Collection[str]) -> list[FailedPoint]:
        """Return the failed points that other runs of the campaign could retry, and that this run did not."""
        if self.campaign is None:
            return []
        assert self._test.explore
        situation = find_situation(self._test)
        requested = profiles.list_requested(self._test.explore, situation.has_helpers)
        possible = [profile for profile in requested if not profiles.find_obstacle(profile, situation)]
        return [
            failure
            for failure in self._memory.read().failures
            if failure.action in (None, *list_items(situation))
            if failure.profile in possible and self._is_due(failure, crashes) and str(failure) not in self._retried
        ]

    def list_gaps(self) -> list[Gap]:
        return list(self._warnings.values())


def _find_campaign(directory: RunDirectory) -> str | None:
    """Return the name of the campaign that the run belongs to, if any."""
    try:
        return load_assignment(directory.path).campaign
    except BadRecord:
        return None
