"""Parse performance thresholds such as `p99<500ms`, and check runs against them."""

from __future__ import annotations

import re
from dataclasses import dataclass

from splitbrain.harness.stored_runs.row import Row

_METRICS = {
    "p50": ("p50_ms", "time"),
    "p95": ("p95_ms", "time"),
    "p99": ("p99_ms", "time"),
    "max": ("max_ms", "time"),
    "recovery": ("recovery_s", "time"),
    "availability": ("availability", "share"),
    "rate": ("rate", "rate"),
}
"""By name: the field of `checkers.metrics.Statistics`, and the dimension of its bound."""

_UNITS = {
    "time": {"us": 1e-6, "ms": 1e-3, "s": 1.0, "min": 60.0},
    "share": {"%": 0.01, "": 1.0},
    "rate": {"/s": 1.0, "": 1.0},
}
_SYNTAX = r"\s*(\w+)\s*(<=|>=|<|>)\s*([0-9]{1,15}(?:\.[0-9]{1,15})?)\s*(\S*)\s*"
"""The metric, the comparison, the number and the unit, as in `p99 <= 2.5 s`."""
_SYNTAX_HINT = (
    f"write METRIC<NUMBER UNIT, such as p99<500ms, availability>99% or recovery<10s; metrics: {', '.join(_METRICS)}"
)


@dataclass(frozen=True, slots=True)
class Threshold:
    """A bound on one metric that every conclusive run must meet. Times are in seconds."""

    text: str
    metric: str
    is_lower_bound: bool
    inclusive: bool
    bound: float

    def applies_to(self, row: Row) -> bool:
        """Return whether the metric is defined for the run. Recovery time is defined only for runs with faults."""
        return self.metric != "recovery" or bool(row.faults)

    def is_met_by(self, row: Row) -> bool:
        """Return whether the run meets the threshold. The metric must have been measured."""
        measurement = self._require_measurement(row)
        if measurement == self.bound:
            return self.inclusive
        return (measurement > self.bound) == self.is_lower_bound

    def measure(self, row: Row) -> float | None:
        """Return the run's value of the metric in the unit of `bound`, or None if it was not measured."""
        field, _ = _METRICS[self.metric]
        value: float | None = getattr(row.statistics, field, None)
        return value if value is None or not field.endswith("_ms") else value / 1e3

    def format(self, row: Row) -> str:
        """Format the run's value of the metric with its unit."""
        measurement = self._require_measurement(row)
        dimension = _METRICS[self.metric][1]
        if dimension == "time":
            return f"{1e3 * measurement:.1f} ms" if measurement < 1 else f"{measurement:.2f} s"
        return f"{100 * measurement:.2f} %" if dimension == "share" else f"{measurement:.1f}/s"

    def find_worst(self, rows: list[Row]) -> Row:
        """Return the run with the worst value of the metric, which must have been measured in all `rows`."""
        return (min if self.is_lower_bound else max)(rows, key=self._require_measurement)

    def _require_measurement(self, row: Row) -> float:
        measurement = self.measure(row)
        assert measurement is not None, row.run
        return measurement


def parse_threshold(text: str) -> Threshold:
    """Parse a threshold such as `p99<500ms`. Raises `ValueError` with the expected syntax."""
    match = re.fullmatch(_SYNTAX, text)
    if match is None or match[1] not in _METRICS:
        raise ValueError(f"{text}: {_SYNTAX_HINT}")
    metric, comparison, number, unit = match.groups()
    units = _UNITS[_METRICS[metric][1]]
    if unit not in units:
        raise ValueError(f"{text}: the unit of {metric} is {' or '.join(unit or 'none' for unit in units)}")
    bound = float(number) * units[unit]
    if units is _UNITS["share"] and bound > 1:
        raise ValueError(f"{text}: more than 100 %; write {metric}{comparison}{number}%, or a fraction such as 0.99")
    return Threshold(re.sub(r"\s", "", text), metric, comparison[0] == ">", comparison.endswith("="), bound)
