"""Tell the failures of a run that a crash point may have caused from those that needed none."""

from __future__ import annotations

from typing import NamedTuple

from splitbrain.harness.checks.judge import Results
from splitbrain.harness.checks.wanted import format_without_shape
from splitbrain.harness.failures.signature import signature_of


class Blame(NamedTuple):
    """All `rules` that a run has broken, and those that it broke `without_point`.

    They have no shapes, since a shape varies by chance, or is just the name of the last point.
    """

    rules: list[str]
    without_point: list[str]


def assign_blame(results: Results, first_crash_s: float | None) -> Blame:
    """Return the rules of the run's failures. `first_crash_s` is the earliest crash that can have caused any."""
    rules = set()
    without_point = set()
    for name, check in results.failed_checks.items():
        for failure in check.failures:
            rule = format_without_shape(signature_of(name, failure))
            rules.add(rule)
            period = failure.period
            if first_crash_s is None or (period is not None and period.end_s < first_crash_s):
                without_point.add(rule)
    return Blame(sorted(rules), sorted(without_point))
