"""The clusters of a run. Only a run that crashes first starts has several (`run.rounds.first_start`).

Every cluster is checked in full. The run combines their results, and keeps the files of the last cluster, which is the
cluster that failed if any did.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.doubts import is_untested
from splitbrain.harness.checks.exercised import FAULT, POINT, Request, sum_point_rows
from splitbrain.harness.checks.judge import EarlierCluster, Results, add_warnings
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.cluster.ledger import NEMESIS_CHECK
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.warnings import Warnings
from splitbrain.harness.run.rounds.first_start import CrashedStart, UndisturbedStart
from splitbrain.harness.run.rounds.scripted import ScriptedRounds
from splitbrain.harness.run.rounds.scripts import MAX_INCOMPLETE_ROUNDS, ScriptSource
from splitbrain.harness.run.rounds.source import RoundSource
from splitbrain.harness.run.rounds.timed import TimedRound
from splitbrain.harness.run.session import Session
from splitbrain.harness.store import DEFINITION, RunDirectory


class ClusterSeries:
    """What a run carries from one cluster to the next, and its decision when to stop."""

    def __init__(
        self, test: Test, scripts: ScriptSource | None, directory: RunDirectory, now_ns: Callable[[], int]
    ) -> None:
        self._observations: list[RunObservations] = []
        self._results: list[Results] = []
        self._failovers = 0
        self._test = test
        self._scripts = scripts
        self._directory = directory.path
        self._now_ns = now_ns
        self._kept_files = {DEFINITION, *(path.name for path in directory.path.iterdir())}
        self._deadline_ns = 0
        self._misses = 0
        """How many clusters in a row were to be crashed, but had no fault."""

    def create_source(self, session: Session) -> RoundSource:
        """Return the source of the rounds on the next cluster."""
        scripts = self._scripts
        if scripts is None or not self._test.has_rounds:
            return TimedRound(session)
        if not self._test.crashes_first_start:
            return ScriptedRounds(session, scripts)
        if not self._observations:
            return UndisturbedStart(session, scripts)
        return CrashedStart(session, scripts, self._observations)

    def note_cluster(self, observations: RunObservations, results: Results) -> None:
        """Learn from a cluster that has been checked. The time limit counts from the end of the first cluster."""
        if observations.leadership is not None:  # the last cluster reports the failovers of all
            observations.leadership.failovers += self._failovers
            self._failovers = observations.leadership.failovers
        if self._results:
            self._misses = 0 if results.faults else self._misses + 1
        else:
            self._deadline_ns = self._now_ns() + int(self._test.time_limit_s * 1e9)
        self._results.append(results)
        self._observations.append(observations)

    def needs_another_cluster(self, results: Results) -> bool:
        """Return whether to continue after the latest cluster, which had these results."""
        if self._scripts is None or not self._test.crashes_first_start:
            return False
        results = self._scripts.amend(results)
        if not _has_passed(results):
            return False
        if len(self._results) == 1:
            return True  # that cluster started undisturbed, so no first start has been crashed yet
        if self._scripts.substitutes.is_pending:
            # The last cluster was to repeat the crash of an earlier run, but the program now comes to that crash point
            # in other ways (`nemesis.substitution`). Each of them gets a cluster, since any may still have the bug.
            return True

        if results.faults:
            # Faults without a crash point mean that the run has given up on points, so a new cluster would add nothing.
            has_hit_point = any(row.point for row in results.faults)
            return has_hit_point and self._now_ns() < self._deadline_ns

        # The cluster missed its point. Retries of points that failed in earlier runs, which the results list as
        # requests, do not count towards the limit: they are bound to miss if a fix has removed the point.
        retries = sum(request.count for request in results.requests if request.kind == POINT)
        return self._misses < MAX_INCOMPLETE_ROUNDS + retries

    def combine_results(self) -> Results:
        """Return the results of the last cluster, with the points, requests, warnings and records of the others."""
        *earlier, last = self._results
        if not earlier:
            return last
        points = sum_point_rows(row for results in self._results for row in results.points or ())
        combined = msgspec.structs.replace(
            last,
            points=points or last.points,
            requests=_combine_requests(self._results),
            earlier_clusters=[
                EarlierCluster(results.operations, results.faults, results.exits, results.downtime, results.excuses)
                for results in earlier
            ],
        )
        warnings = Warnings()
        for results in earlier:
            for topic, text in results.warnings.items():
                if text != last.warnings.get(topic):
                    warnings.add(topic, f"in an earlier cluster, {text}")
        return add_warnings(combined, warnings.by_topic)

    def remove_files(self) -> None:
        """Remove what the latest cluster has left in the run's directory. Raises `EnvironmentFailure`."""
        try:
            left = [path for path in self._directory.iterdir() if path.name not in self._kept_files]
            for path in left:
                if path.is_dir() and not path.is_symlink():
                    shutil.rmtree(path)
                else:
                    path.unlink()
        except OSError as error:
            raise EnvironmentFailure(f"{self._directory}: the files of a cluster cannot be removed: {error}") from error


def _combine_requests(clusters: Sequence[Results]) -> list[Request]:
    """Return each request once. It has happened if it did in any cluster, and the faults of all clusters count."""
    combined: dict[tuple[str, str], Request] = {}
    for results in clusters:
        for request in results.requests:
            key = request.kind, request.name
            earlier = combined.get(key)
            if earlier is None or not earlier.count:
                combined[key] = request
            elif request.kind == FAULT:
                combined[key] = msgspec.structs.replace(earlier, count=earlier.count + request.count)
            elif request.count:  # the evidence of a profile already includes the earlier clusters
                combined[key] = request
    return list(combined.values())


def _has_passed(results: Results) -> bool:
    """Return whether a cluster passed its checks. Without faults, it is excused from the check that they happened."""
    if results.faults or is_untested(NEMESIS_CHECK, results.excuses):
        return results.verdict is Verdict.VALID
    return all(check.verdict is Verdict.VALID for name, check in results.checks.items() if name != NEMESIS_CHECK)
