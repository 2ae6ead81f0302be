"""The clusters of a run. Only a run that crashes first starts has several (`run.rounds.first_start`).

Every cluster is checked in full. The run combines their results, and keeps the files of the last cluster, which is the
cluster that failed if any did.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from typing import TYPE_CHECKING

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.completeness import is_untested
from splitbrain.harness.checks.exercised import Request
from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.cluster.ledger import NEMESIS_CHECK
from splitbrain.harness.definition.layers import crashes_first_start
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run.rounds.first_start import CrashedStart, UndisturbedStart
from splitbrain.harness.run.rounds.scripted import ScriptedRounds
from splitbrain.harness.run.rounds.scripts import MAX_INCOMPLETE_ROUNDS, ScriptSource
from splitbrain.harness.run.rounds.source import RoundSource
from splitbrain.harness.run.rounds.timed import TimedRound
from splitbrain.harness.run.session import Session
from splitbrain.harness.store import DEFINITION, RunDirectory

if TYPE_CHECKING:
    from splitbrain.harness.run.secrets import RunSecrets


class ClusterSeries:
    """What a run carries from one cluster to the next, and its decision when to stop."""

    def __init__(
        self,
        test: Test,
        scripts: ScriptSource | None,
        directory: RunDirectory,
        now_ns: Callable[[], int],
        secrets: RunSecrets | None,
    ) -> None:
        self.clusters: list[Judgement] = []
        self._test = test
        self._scripts = scripts
        self._directory = directory.path
        self._now_ns = now_ns
        self._secrets = secrets
        self._kept_files = {DEFINITION, *(path.name for path in directory.path.iterdir())}
        self._deadline_ns = 0
        self._misses = 0
        """How many clusters in a row were to be crashed, but had no fault."""

    def create_source(self, session: Session) -> RoundSource:
        """Return the source of the rounds on the next cluster."""
        scripts = self._scripts
        if scripts is None or not self._test.has_rounds:
            return TimedRound(session)
        if not crashes_first_start(self._test):
            return ScriptedRounds(session, scripts)
        if not self.clusters:
            return UndisturbedStart(session, scripts)
        return CrashedStart(session, scripts, [cluster.observations for cluster in self.clusters])

    def note_cluster(self, cluster: Judgement) -> None:
        """Learn from a cluster that has been checked."""
        if self._scripts is not None:
            # The scripts may keep the signatures of the failures in the store's sweep.
            self._scripts.note_cluster(cluster if self._secrets is None else self._secrets.hide_in_checks(cluster))
        if self.clusters:
            self._misses = 0 if cluster.faults else self._misses + 1
        self.clusters.append(cluster)

    def needs_another_cluster(self) -> bool:
        latest = self.clusters[-1]
        if self._scripts is None or not crashes_first_start(self._test) or not _has_passed(latest):
            return False
        if len(self.clusters) == 1:
            # That cluster started undisturbed. The time limit counts from now, when the crashes begin.
            self._deadline_ns = self._now_ns() + int(self._test.time_limit_s * 1e9)
            return True
        if self._scripts.substitutes.is_pending:
            # The last cluster was to repeat the crash of an earlier run, but the program now comes to that crash point
            # in other ways (`nemesis.substitution`). Each of them gets a cluster, since any may still have the bug.
            return True

        if latest.faults:
            # Faults without a crash point mean that the run has given up on points, so a new cluster would add nothing.
            has_hit_point = any(row.point for row in latest.faults)
            return has_hit_point and self._now_ns() < self._deadline_ns

        # The cluster missed its point. Retries of points that failed in earlier runs do not count towards the limit:
        # they are bound to miss if a fix has removed the point.
        retries = sum(retry.count for retry in self._scripts.list_retries() if isinstance(retry, Request))
        return self._misses < MAX_INCOMPLETE_ROUNDS + retries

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


def _has_passed(cluster: Judgement) -> bool:
    """Return whether a cluster passed its checks. Without faults, it is excused from the check that they happened."""
    if cluster.faults or is_untested(NEMESIS_CHECK, cluster.observations.list_gaps()):
        return cluster.verdict is Verdict.VALID
    return all(check.verdict is Verdict.VALID for name, check in cluster.checks.items() if name != NEMESIS_CHECK)
