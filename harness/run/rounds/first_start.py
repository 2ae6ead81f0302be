"""Crash nodes in their first start. A cluster starts only once, so each round needs a new one.

The first cluster, the *control*, starts undisturbed: a crash can be blamed for a cluster that does not form only if a
cluster forms without it. Every cluster is checked in full. The run combines their results, and keeps the files of the
last cluster, which is the one that failed if any did.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from contextlib import closing

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.doubts import is_untested
from splitbrain.harness.checks.exercised import FAULT, POINT, Request, sum_point_rows
from splitbrain.harness.checks.judge import EarlierCluster, Results, add_warnings
from splitbrain.harness.checks.observations import Round, RunObservations
from splitbrain.harness.cluster.ledger import NEMESIS_CHECK
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.points import PointWatch
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nemesis.player import Played, Script
from splitbrain.harness.nemesis.scenario import (
    Wait,
    assign_roles,
    find_first_start,
)
from splitbrain.harness.nodes.warnings import Warnings
from splitbrain.harness.run.actors import create_nemesis, create_player
from splitbrain.harness.run.faults import select_session_faults
from splitbrain.harness.run.recovery.health import examine_forming
from splitbrain.harness.run.rounds.scripts import MAX_INCOMPLETE_ROUNDS, RoundSource
from splitbrain.harness.run.session import Session
from splitbrain.harness.store import DEFINITION, RunDirectory

_CALM = Script([Wait(0.5)])
"""What follows a first start: clients work briefly, to show that the cluster serves them."""


def prepare_first_start(session: Session) -> FirstStartCrash | None:
    """Tell the environment what to watch while the nodes start. Return the crash, if this cluster is to have one."""
    if session.source is not None and session.control is not None:
        session.observations.hits = session.control.hits
        crash = FirstStartCrash(session, session.source, session.control)
        session.environment.first_start_watch = crash.build_watch()
        return crash
    if session.test.tests_first_start:
        # This watch holds no node. It only keeps the environment from making the writes of the first start durable.
        session.environment.first_start_watch = PointWatch((), "")
    return None


async def choose_script_after_start(session: Session, source: RoundSource) -> Script:
    """Return the steps for a cluster that has formed. Only the first round of the control may have a fault."""
    if session.control is None and not session.observations.rounds:
        return await source.choose_control_script(session.cluster) or _CALM
    return _CALM


class FirstStartCrash:
    """The steps that crash one cluster before it has formed."""

    def __init__(self, session: Session, source: RoundSource, control: RunObservations) -> None:
        self._session = session
        self._source = source
        self._control = control
        self._roles = assign_roles(session.test.nodes, has_leader=False)
        # Some systems answer only once `form` has run, which must not be interrupted, and so comes after the steps.
        # A step may therefore wait in vain, and gives up after about twice the time that the control took to form.
        forming_s = (control.began_ns or 0) / 1e9
        script = source.choose_script(session.cluster, patience_s=round(2 + 2 * forming_s, 1))
        self._script = msgspec.structs.replace(script, is_watched=True)
        self.played: Played | None = None
        """The outcome of the steps, once they have been played."""

    def build_watch(self) -> PointWatch:
        """Return the watch that holds a node at the point for which the first step waits."""
        step = find_first_start(self._script.steps)
        assert step is not None
        targets = {node for role in step.roles for node in self._roles[role]}
        watched = tuple(node for node in self._session.test.nodes if node in targets)
        return self._script.build_watch(0, watched)

    async def crash(self) -> bool:
        """Play the steps on the starting nodes, and return whether they reached their point."""
        session = self._session
        if not session.environment.points:
            return False
        faults = await select_session_faults(session)
        session.observations.began_ns = session.environment.now_ns()
        session.observations.is_first_start = True
        session.observations.system_version = self._control.system_version  # in case this cluster never forms
        with (
            closing(create_nemesis(session)) as nemesis,
            closing(create_player(session, self._source, nemesis, faults)) as player,
        ):
            self.played = await player.play(self._script, self._roles)
        return self.played.point is not None

    async def form_after_crash(self) -> bool:
        """Return whether the cluster still forms. If it does not, record the round as failed."""
        assert self.played is not None
        session = self._session
        failure = await examine_forming(session.test, session.cluster)
        if failure is None:
            return True
        session.observations.recoveries.append(failure)
        session.record_round(Round(0, 0), self.played)
        self._source.note_outcome(self.played, has_failed=True)
        return False


class ClusterSeries:
    """What a run carries from one cluster to the next, and its decision when to stop."""

    def __init__(self, test: Test, source: RoundSource, directory: RunDirectory, now_ns: Callable[[], int]) -> None:
        self.control: RunObservations | None = None
        self._results: list[Results] = []
        self._failovers = 0
        self._test = test
        self._source = source
        self._directory = directory.path
        self._now_ns = now_ns
        self._kept_files = {DEFINITION, *(path.name for path in directory.path.iterdir())}
        self._deadline_ns = 0
        self._misses = 0
        """How many clusters in a row were to be crashed, but had no fault."""

    def note_cluster(self, observations: RunObservations, results: Results) -> None:
        """Learn from a cluster that has been checked. The time limit counts from the end of the control."""
        self._results.append(results)
        if observations.leadership is not None:  # the last cluster reports the failovers of all
            observations.leadership.failovers += self._failovers
            self._failovers = observations.leadership.failovers
        if self.control is None:
            self.control = observations
            self._deadline_ns = self._now_ns() + int(self._test.time_limit_s * 1e9)
        else:
            self.control.hits = observations.hits  # the next cluster continues to count from here
            self._misses = 0 if results.faults else self._misses + 1

    def needs_another_cluster(self, results: Results) -> bool:
        """Return whether to continue after the latest cluster, which had these results."""
        if not _has_passed(results):
            return False
        if len(self._results) == 1:
            return True  # that was the control, so no first start has been crashed yet
        if self._source.substitutes.is_pending:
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
