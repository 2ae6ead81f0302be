"""Measure how often and how soon the scenario that a search has found fails."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from splitbrain.checkers.result import Verdict
from splitbrain.harness.run.judge import Results
from splitbrain.harness.run.reproduction_rate import confidence_interval
from splitbrain.harness.run.scenario_rounds import measure_rounds
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.real_nodes.candidate import Candidate
from splitbrain.harness.shrink.real_nodes.fresh_clusters import FreshClusters
from splitbrain.harness.shrink.real_nodes.search import ScenarioSearch
from splitbrain.harness.shrink.summary_record import Measurement
from splitbrain.harness.test import Test

MIN_TIME_LIMIT_S = 20.0
"""The time limit of a shrunk scenario. A correct system has to withstand it for that long."""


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
    low, high = confidence_interval(len(failures), len(outcomes) - unknown)
    seconds = [round(measure_rounds(results.rounds), 2) for results in failures if results.rounds]
    measurement = Measurement(len(outcomes), len(failures), invalid - len(failures), unknown, low, high, seconds)
    return measurement if outcomes else None
