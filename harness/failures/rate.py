"""Upper confidence bounds on a failure rate: the exact one-sided binomial bound of Clopper and Pearson (1934)."""

from __future__ import annotations

import math

_MAX_BISECTION_STEPS = 200
"""A safety limit: bisection reaches adjacent floats much earlier."""


def upper_bound(failures: int, runs: int, confidence: float = 0.95) -> float:
    """Return the upper confidence bound on the failure rate, or 1 if there are no runs.

    At that rate, the probability of at most `failures` failures is `1 - confidence`.
    """
    if not 0 <= failures <= runs:
        raise ValueError(f"{failures} failures in {runs} runs")
    if failures == runs:
        return 1.0
    if failures == 0:
        return -math.expm1(math.log1p(-confidence) / runs)
    low = failures / runs
    high = 1.0
    for _ in range(_MAX_BISECTION_STEPS):
        middle = (low + high) / 2
        if not low < middle < high:
            break
        if binomial_cdf(failures, runs, middle) > 1 - confidence:
            low = middle
        else:
            high = middle
    return high


def binomial_cdf(failures: int, runs: int, rate: float) -> float:
    """Return the probability of at most that many failures if each run fails at that rate. O(failures).

    The terms are computed as logarithms, since the first ones may be too small for a float.
    """
    if rate <= 0.0 or failures >= runs:
        return 1.0
    if rate >= 1.0:
        return 0.0
    log_rate = math.log(rate)
    log_rest = math.log1p(-rate)
    total = math.fsum(
        math.exp(_compute_log_binomial(runs, count) + count * log_rate + (runs - count) * log_rest)
        for count in range(failures + 1)
    )
    return min(total, 1.0)


def runs_needed(failures: int, rate: float, confidence: float = 0.95) -> int:
    """Return how many runs, with that many failures among them, it takes to bring the bound down to `rate`."""
    low = failures
    high = failures + 1
    while upper_bound(failures, high, confidence) > rate:
        low = high
        high = 2 * high
    while high - low > 1:
        middle = (low + high) // 2
        if upper_bound(failures, middle, confidence) > rate:
            low = middle
        else:
            high = middle
    return high


def _compute_log_binomial(total: int, count: int) -> float:
    """Return the natural logarithm of the binomial coefficient, `total` choose `count`."""
    return math.lgamma(total + 1) - math.lgamma(count + 1) - math.lgamma(total - count + 1)
