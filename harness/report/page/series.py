"""Latency quantiles and operation rates of a history, in a few hundred intervals of equal width."""

from __future__ import annotations

from splitbrain.harness.report.page.chart_data_types import Curve, Series
from splitbrain.harness.report.page.operation_time_arrays import Spans

_MAX_BUCKETS, _MIN_BUCKETS, _OPERATIONS_PER_BUCKET = 200, 50, 25
"""Within these bounds, the number of buckets is chosen so that each has enough operations for meaningful quantiles."""

QUANTILES = {"median": 0.5, "95 %": 0.95, "99 %": 0.99}


def compute_series(spans: Spans, begin_ms: float, end_ms: float) -> tuple[Series, Series]:
    """Return the latency quantiles of successful operations, and the rate of each kind of operation by outcome."""
    buckets = min(_MAX_BUCKETS, max(_MIN_BUCKETS, len(spans) // _OPERATIONS_PER_BUCKET))
    width_ms = max(end_ms - begin_ms, 1e-3) / buckets
    latencies: list[list[float]] = [[] for _ in range(buckets)]
    counts = [[0] * buckets for _ in spans.kinds]
    is_ok = [status == "ok" for _, status in spans.kinds]
    for kind, call_ms, return_ms in zip(spans.kind, spans.begin_ms, spans.end_ms, strict=True):
        bucket = int((call_ms - begin_ms) / width_ms)
        if not 0 <= bucket < buckets:
            bucket = 0 if bucket < 0 else buckets - 1
        counts[kind][bucket] += 1
        if is_ok[kind]:
            latencies[bucket].append(return_ms - call_ms)
    for values in latencies:
        values.sort()
    quantiles = [
        Curve(name, [_compute_quantile(values, share) for values in latencies]) for name, share in QUANTILES.items()
    ]
    rates = [
        Curve(f, [1000 * count / width_ms for count in values], status)
        for (f, status), values in sorted(zip(spans.kinds, counts, strict=True))
    ]
    return Series(width_ms, quantiles), Series(width_ms, rates)


def _compute_quantile(ascending: list[float], share: float) -> float | None:
    return ascending[min(len(ascending) - 1, int(share * len(ascending)))] if ascending else None
