"""The isolation level by which the transactions of a stored run are judged."""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.catalogue.saved_run import read_results, read_test
from splitbrain.harness.options import RANDOM_TUNING
from splitbrain.harness.systems import SYSTEMS, transactions


def recorded_isolation(directory: Path) -> str | None:
    """Return the level in the results or, before there are any, the one that a built-in system promises.

    Code that a run names is not loaded. Raises `UsageError` for settings that the system does not have.
    """
    results, test = read_results(directory), read_test(directory)
    for check in results.checks.values() if results else ():
        if check.isolation is not None:
            return check.isolation.level
    if test.workload not in transactions.WORKLOADS or test.system not in SYSTEMS:
        return None
    system = SYSTEMS[test.system]
    return system.isolation_with(system.parse_tuning(None if test.tuning == RANDOM_TUNING else test.tuning))
