"""Run candidates as ordinary tests, each on a new cluster, and keep the directory of each one's last failure."""

from __future__ import annotations

import shutil
import time
from collections import Counter
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.run.build_and_run import run_test
from splitbrain.harness.run.judge import Results
from splitbrain.harness.run.replay_artefact import first_signature
from splitbrain.harness.run.rounds import measure_rounds
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.real_nodes.candidate import Candidate
from splitbrain.harness.shrink.real_nodes.search import Outcome
from splitbrain.harness.store import RunDirectory, Say
from splitbrain.harness.test import MAX_SEED, Test, validate_test

_MIN_TIMEOUT_S = 10.0


class FreshClusters:
    """Runs variants of `test` in subdirectories of `scratch`, until `deadline_s` on the monotonic clock."""

    def __init__(self, test: Test, target: Target, scratch: Path, deadline_s: float, say: Say) -> None:
        self.count = 0
        self.failed_runs: dict[Candidate, tuple[Path, Results]] = {}
        self.other_failures: Counter[str] = Counter()
        """How many runs violated only something else than the target, by signature."""
        self._test = test
        self._target = target
        self._scratch = scratch
        self._deadline_s = deadline_s
        self._say = say

    def attempt(self, candidate: Candidate, time_limit_s: float) -> Outcome:
        """Run the candidate for the search. A smaller cluster may be impossible; the recorded one must form.

        Raises `EnvironmentFailure` or `UsageError` if the recorded cluster cannot be started.
        """
        began_s, is_smaller = time.monotonic(), candidate.nodes < len(self._test.nodes)
        try:
            results = self.run(candidate, self._shorten_timeouts(self._test, is_smaller), time_limit_s)
        except UsageError as error:
            if not is_smaller:
                raise
            self._say(f"{candidate}: not possible: {error}")
            return Outcome(False, 0.0, time.monotonic() - began_s, has_formed=False)
        if results.began_ns is None and not is_smaller:
            raise EnvironmentFailure(results.reason)
        has_failed, rounds_s = self._target.find_in(results) is not None, measure_rounds(results.rounds or ())
        return Outcome(has_failed, rounds_s, time.monotonic() - began_s, results.began_ns is not None)

    def run(self, candidate: Candidate, test: Test, time_limit_s: float) -> Results:
        """Run `test` with the candidate's scenario and a new seed, say what happened, and return the results."""
        self.count += 1
        path = self._scratch / str(self.count)
        seed = (abs(test.seed) + self.count) % MAX_SEED
        test = replace(candidate.apply_to(test), time_limit_s=time_limit_s, seed=seed, drop_data=True)
        path.mkdir()
        results = run_test(validate_test(test, runs_own_code=True), RunDirectory(self._scratch, path))
        self._say(f"{candidate}: {self._describe(results)}")
        if self._target.find_in(results) is None:
            self.other_failures.update([str(first_signature(results))] if results.failed_checks else [])
            shutil.rmtree(path, ignore_errors=True)
            return results
        if candidate in self.failed_runs:
            shutil.rmtree(self.failed_runs[candidate][0], ignore_errors=True)
        self.failed_runs[candidate] = path, results
        return results

    def _describe(self, results: Results) -> str:
        seconds = measure_rounds(results.rounds or ())
        if self._target.find_in(results) is not None:
            return f"failed after {seconds:.1f} s"
        if results.verdict is Verdict.INVALID:
            return f"failed differently: {first_signature(results)}"
        return f"passed for {seconds:.1f} s" if results.verdict is Verdict.VALID else f"unknown: {results.reason}"

    def _shorten_timeouts(self, test: Test, is_smaller: bool) -> Test:
        """Return the test with timeouts that fit into the remaining time.

        The recovery timeout stays if the failure is one of recovery, since a shorter one would produce that failure.
        """
        timeouts, remaining_s = test.timeouts, max(self._deadline_s - time.monotonic(), _MIN_TIMEOUT_S)
        if is_smaller:
            timeouts = timeouts._replace(
                startup_timeout=min(timeouts.startup_timeout, max(remaining_s / 4, _MIN_TIMEOUT_S))
            )
        if self._target.signature.checker != "recovery":
            timeouts = timeouts._replace(recovery_timeout=min(timeouts.recovery_timeout, remaining_s))
        return test.with_timeouts(timeouts)
