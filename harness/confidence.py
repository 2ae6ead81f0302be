"""The failure rate that runs exclude, by Clopper and Pearson's exact one-sided binomial bound (1934). Pure."""

from __future__ import annotations

import math

_STEPS = 200
"""The most bisection steps; it reaches neighbouring floats long before."""


def upper_bound(failures: int, runs: int, confidence: float = 0.95) -> float:
    """Return the upper confidence bound on the failure rate; 1 without runs.

    At that rate, `1 - confidence` of all campaigns would have so few failures.
    """
    if not 0 <= failures <= runs:
        raise ValueError(f"{failures} failures in {runs} runs")
    if failures == runs:
        return 1.0
    if failures == 0:
        return -math.expm1(math.log1p(-confidence) / runs)
    low, high = failures / runs, 1.0
    for _ in range(_STEPS):
        middle = (low + high) / 2
        if not low < middle < high:
            break
        if at_most(failures, runs, middle) > 1 - confidence:
            low = middle
        else:
            high = middle
    return high


def at_most(failures: int, runs: int, rate: float) -> float:
    """Return the probability of at most that many failures if each run fails at that rate. O(failures).

    The terms are computed as logarithms, since the first ones may be too small for a float.
    """
    if rate <= 0.0 or failures >= runs:
        return 1.0
    if rate >= 1.0:
        return 0.0
    log_rate, log_rest = math.log(rate), math.log1p(-rate)
    total = math.fsum(
        math.exp(_log_choose(runs, count) + count * log_rate + (runs - count) * log_rest)
        for count in range(failures + 1)
    )
    return min(total, 1.0)


def runs_needed(failures: int, rate: float, confidence: float = 0.95) -> int:
    """Return how many runs, with that many failures among them, it takes to bring the bound down to `rate`."""
    low, high = failures, failures + 1
    while upper_bound(failures, high, confidence) > rate:
        low, high = high, 2 * high
    while high - low > 1:
        middle = (low + high) // 2
        if upper_bound(failures, middle, confidence) > rate:
            low = middle
        else:
            high = middle
    return high


def _log_choose(of: int, count: int) -> float:
    return math.lgamma(of + 1) - math.lgamma(count + 1) - math.lgamma(of - count + 1)
