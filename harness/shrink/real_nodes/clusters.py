"""Run candidates as ordinary tests, each on a new cluster, and measure the scenario that a search has found.

The directory of each candidate's best failure is kept.
"""

from __future__ import annotations

import math
import shutil
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.observations import measure_rounds
from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.test import MAX_SEED, Test
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nemesis.impact import omit_closing
from splitbrain.harness.nodes.warnings import Warnings
from splitbrain.harness.replay.recurrence import confidence_interval
from splitbrain.harness.run.files.nodes import remove_node_data
from splitbrain.harness.run.launch import run_test
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.comparison import count_counterexample
from splitbrain.harness.shrink.real_nodes.candidate import Candidate
from splitbrain.harness.shrink.real_nodes.search import AttemptOutcome, ScenarioSearch
from splitbrain.harness.shrink.summary import ONLY_WITH_MORE_FAULTS, Measurement
from splitbrain.harness.store import RunDirectory, Say
from splitbrain.harness.stored_runs.artefact import first_signature
from splitbrain.harness.workloads import WORKLOADS

_MIN_TIMEOUT_S = 10.0

MIN_TIME_LIMIT_S = 20.0
"""The time limit of a shrunk scenario. A correct system has to withstand it for that long."""


class FailedRun(NamedTuple):
    """A run that reproduced the failure. Of a candidate's runs, the run with the lowest `rank` is saved."""

    test: Test
    path: Path
    results: Results
    rank: tuple[float, ...]


class FreshClusters:
    """A runner of variants of `test` in subdirectories of `scratch`, until `deadline_s` on the monotonic clock.

    A run that needed more than `max_faults` in all its rounds counts as a failure, but is not kept.
    """

    def __init__(
        self, test: Test, target: Target, scratch: Path, deadline_s: float, say: Say, max_faults: float = math.inf
    ) -> None:
        self.count = 0
        self.failed_runs: dict[Candidate, FailedRun] = {}
        self.other_failures: Counter[str] = Counter()
        """How many runs violated only something else than the target, by signature."""
        self._test = test
        self._target = target
        self._scratch = scratch
        self._deadline_s = deadline_s
        self._max_faults = max_faults
        self._say = say
        self._notices: set[str] = set()
        self._has_formed_any = False

    def attempt(self, candidate: Candidate, time_limit_s: float) -> AttemptOutcome:
        """Run the candidate for the search. A smaller cluster may be impossible, and any may fail to start by chance.

        Raises `EnvironmentFailure` or `UsageError` if the recorded cluster cannot be started, and none has been yet.
        """
        began_s = time.monotonic()
        is_smaller = candidate.nodes < len(self._test.nodes)
        is_hopeless = not (is_smaller or self._has_formed_any)
        try:
            results = self.run(candidate, self._shorten_timeouts(self._test, is_smaller), time_limit_s)
        except UsageError as error:
            if is_hopeless:
                raise
            self._say(f"{candidate}: not possible: {error}")
            return AttemptOutcome(False, 0.0, time.monotonic() - began_s, has_formed=False)
        has_failed = self._target.find_in(results) is not None
        is_spoiled = results.verdict is Verdict.INVALID and not has_failed
        has_formed = results.began_ns is not None
        if is_hopeless and not has_formed and results.verdict is not Verdict.INVALID:
            raise EnvironmentFailure(results.reason)
        self._has_formed_any |= has_formed
        rounds_s = measure_rounds(results.rounds or ())
        is_conclusive = has_failed or results.verdict is Verdict.VALID
        return AttemptOutcome(has_failed, rounds_s, time.monotonic() - began_s, has_formed, is_conclusive, is_spoiled)

    def repeat_until_kept(self, candidate: Candidate) -> None:
        """Use the remaining time to get a run of the candidate with few enough faults, unless there is one."""
        rounds = max(self._max_faults // max(len(candidate.faults), 1), 1)
        # No round begins after the time limit, so the last one that is allowed must cross it.
        time_limit_s = (rounds - 0.5) * candidate.seconds
        while candidate not in self.failed_runs and time.monotonic() < self._deadline_s:
            self.run(candidate, self._test, time_limit_s)

    def choose_result(self, best: Candidate | None) -> Candidate | None:
        """Return `best` if a run of it was kept, or else the candidate whose run has the fewest faults, if any."""
        runs = self.failed_runs
        if best in runs:
            return best
        return min(runs, key=lambda candidate: len(omit_closing(runs[candidate].results.faults)), default=None)

    def run(self, candidate: Candidate, test: Test, time_limit_s: float) -> Results:
        """Run `test` with the candidate's scenario and a new seed, say what happened, and return the results."""
        self.count += 1
        path = self._scratch / str(self.count)
        seed = (abs(test.seed) + self.count) % MAX_SEED
        test = replace(candidate.apply_to(test), time_limit_s=time_limit_s, seed=seed)
        path.mkdir()
        results = run_test(validate_test(test, runs_own_code=True), RunDirectory(self._scratch, path), self._say_once)
        self._say(f"{candidate}: {self._describe(results)}")
        was_hurried = test.recovery_limit_s < self._test.recovery_limit_s
        if (signature := self._target.find_in(results)) is None:
            other = first_signature(results)
            if other is not None and not (was_hurried and other.checker == "recovery"):
                self.other_failures[str(other)] += 1
            shutil.rmtree(path, ignore_errors=True)
            return results
        if len(omit_closing(results.faults)) > self._max_faults:
            shutil.rmtree(path, ignore_errors=True)
            return results
        is_only_alike = signature.rule != self._target.signature.rule
        size = count_counterexample(path, signature) or 0, len(omit_closing(results.faults)), len(results.rounds or ())
        # A hurried run comes last, since a correct system may fail its replay. Of equal runs, the latest is kept.
        rank = was_hurried, is_only_alike, *size
        runs = [FailedRun(test, path, results, rank), *filter(None, [self.failed_runs.get(candidate)])]
        self.failed_runs[candidate], *worse = sorted(runs, key=lambda run: run.rank)
        for run in worse:
            shutil.rmtree(run.path, ignore_errors=True)
        return results

    def drop_data_except(self, *wanted: Candidate | None) -> None:
        """Delete the nodes' data from the runs of other candidates, since each can have hundreds of megabytes.

        Should such a candidate become the best after all, its next failure replaces that run.
        """
        for candidate, run in self.failed_runs.items():
            if candidate not in wanted:
                remove_node_data(run.path, run.test.nodes, Warnings(self._say_once))
                self.failed_runs[candidate] = run._replace(rank=(math.inf,))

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
            return f"failed only differently in {seconds:.1f} s: {first_signature(results)}"
        return f"passed for {seconds:.1f} s" if results.verdict is Verdict.VALID else f"unknown: {results.reason}"

    def _shorten_timeouts(self, test: Test, is_smaller: bool) -> Test:
        """Return the test with timeouts that fit into the remaining time.

        The recovery timeout stays if the failure is one of recovery, since a shorter one would produce that failure.
        """
        timeouts = test.timeouts
        remaining_s = max(self._deadline_s - time.monotonic(), _MIN_TIMEOUT_S)
        if is_smaller:
            timeouts = timeouts._replace(
                startup_timeout=min(timeouts.startup_timeout, max(remaining_s / 4, _MIN_TIMEOUT_S))
            )
        if self._target.signature.checker != "recovery":
            timeouts = timeouts._replace(recovery_timeout=min(timeouts.recovery_timeout, remaining_s))
        return test.with_timeouts(timeouts)


def choose_time_limit(search: ScenarioSearch) -> float:
    """Return the time limit of the result: more than its attempts had, so that it fails even more reliably."""
    return max(MIN_TIME_LIMIT_S, 2 * search.time_limit_s)


def run_measurements(best: Candidate, test: Test, search: ScenarioSearch, clusters: FreshClusters) -> Iterator[Results]:
    """Yield the results of the candidate on fresh clusters.

    Their number is fixed in advance, even if they then take longer than expected. Failing runs are shorter than others,
    so stopping at a deadline would distort the rate.
    """
    time_limit_s = choose_time_limit(search)
    for _ in range(search.count_measurements(best, time_limit_s)):
        yield clusters.run(best, test, time_limit_s)


def summarize_measurements(target: Target, outcomes: Sequence[Results]) -> Measurement | None:
    """Count the outcomes; None if there are none."""
    failures = [results for results in outcomes if target.find_in(results) is not None]
    invalid, unknown = (
        sum(results.verdict is verdict for results in outcomes) for verdict in (Verdict.INVALID, Verdict.UNKNOWN)
    )
    low, high = confidence_interval(len(failures), len(failures) + len(outcomes) - invalid - unknown)
    seconds = [round(measure_rounds(results.rounds), 2) for results in failures if results.rounds]
    measurement = Measurement(len(outcomes), len(failures), invalid - len(failures), unknown, low, high, seconds)
    return measurement if outcomes else None


def list_notes(test: Test, search: ScenarioSearch, clusters: FreshClusters) -> list[str]:
    """Return the limits of what the search has shown."""
    notes = []
    best = search.best
    workload = WORKLOADS.find(test.workload)
    if not workload.is_repeatable:
        cause = f"the workload {workload.name} cannot run in rounds, because it does not set `is_repeatable`"
        notes.append(f"{cause}; each cluster ran a single round")
    score = search.scores[best] if best is not None and search.reliable is None else None
    if best is not None and not clusters.failed_runs:
        notes.append(f"{ONLY_WITH_MORE_FAULTS}; their scenario was: {'; '.join(best.apply_to(test).scenario or ())}")
    elif best is not None and best not in clusters.failed_runs:
        notes.append(f"another scenario failed more reliably, but only after more faults than the original: {best}")
    elif score is not None and score.failures < score.attempts:
        rate = f"this scenario failed in {score.failures} of {score.attempts} attempts, and none failed reliably"
        notes.append(f"the failure is too rare to shrink in this time: {rate}; try a larger --wall")
    elif best is not None and not search.is_finished:
        notes.append(
            "the search ended before it had tried every simpler scenario; a larger --wall may find a simpler scenario"
        )
    scores = [score for candidate, score in search.scores.items() if not candidate.faults]
    if best is not None and best.faults and (attempts := sum(score.attempts for score in scores)):
        failures = sum(score.failures for score in scores)
        notes.append(f"without faults, it failed in {failures} of {attempts} attempts; other faults may cause it too")
    if test.closing_faults:
        notes.append(f"each attempt ended by reading every node's copy, with the faults {test.closing_faults}")
    notes += [
        f"a cluster of size {size} did not form, and was not tried again" for size in sorted(search.impossible_sizes)
    ]
    others = clusters.other_failures.most_common(3)
    return [*notes, *(f"{count} of the attempts failed differently: {signature}" for signature, count in others)]
