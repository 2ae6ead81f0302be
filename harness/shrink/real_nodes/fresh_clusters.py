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
from splitbrain.harness.run.scenario_rounds import measure_rounds
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.real_nodes.candidate import Candidate
from splitbrain.harness.shrink.real_nodes.search import AttemptOutcome
from splitbrain.harness.store import RunDirectory, Say
from splitbrain.harness.test import MAX_SEED, Test
from splitbrain.harness.validate_test import validate_test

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
        self._notices: set[str] = set()
        self._has_formed_any = False

    def attempt(self, candidate: Candidate, time_limit_s: float) -> AttemptOutcome:
        """Run the candidate for the search. A smaller cluster may be impossible, and any may fail to start by chance.

        Raises `EnvironmentFailure` or `UsageError` if the recorded cluster cannot be started, and none has been yet.
        """
        began_s, is_smaller = time.monotonic(), candidate.nodes < len(self._test.nodes)
        is_hopeless = not (is_smaller or self._has_formed_any)
        try:
            results = self.run(candidate, self._shorten_timeouts(self._test, is_smaller), time_limit_s)
        except UsageError as error:
            if is_hopeless:
                raise
            self._say(f"{candidate}: not possible: {error}")
            return AttemptOutcome(False, 0.0, time.monotonic() - began_s, has_formed=False)
        has_formed = results.began_ns is not None
        if is_hopeless and not has_formed:
            raise EnvironmentFailure(results.reason)
        self._has_formed_any |= has_formed
        has_failed, rounds_s = self._target.find_in(results) is not None, measure_rounds(results.rounds or ())
        is_conclusive = results.verdict is not Verdict.UNKNOWN
        return AttemptOutcome(has_failed, rounds_s, time.monotonic() - began_s, has_formed, is_conclusive)

    def run(self, candidate: Candidate, test: Test, time_limit_s: float) -> Results:
        """Run `test` with the candidate's scenario and a new seed, say what happened, and return the results."""
        self.count += 1
        path = self._scratch / str(self.count)
        seed = (abs(test.seed) + self.count) % MAX_SEED
        test = replace(candidate.apply_to(test), time_limit_s=time_limit_s, seed=seed, drop_data=True)
        path.mkdir()
        results = run_test(validate_test(test, runs_own_code=True), RunDirectory(self._scratch, path), self._say_once)
        self._say(f"{candidate}: {self._describe(results)}")
        if self._target.find_in(results) is None:
            other, was_hurried = first_signature(results), test.recovery_limit_s < self._test.recovery_limit_s
            if other is not None and not (was_hurried and other.checker == "recovery"):
                self.other_failures[str(other)] += 1
            shutil.rmtree(path, ignore_errors=True)
            return results
        if candidate in self.failed_runs:
            shutil.rmtree(self.failed_runs[candidate][0], ignore_errors=True)
        self.failed_runs[candidate] = path, results
        return results

    def _say_once(self, notice: str) -> None:
        """Pass on a notice of a run, such as that an image is being built, unless an earlier run gave it."""
        if notice not in self._notices:
            self._notices.add(notice)
            self._say(notice)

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
