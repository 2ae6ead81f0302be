"""Determine the isolation level against which the transactions of a stored run are checked."""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.options import RANDOM_TUNING
from splitbrain.harness.stored_runs.saved_run import read_results, read_test
from splitbrain.harness.systems import SYSTEMS, transaction_client_helpers


def read_isolation_level(directory: Path) -> str | None:
    """Return the level in the run's results or, if they have none, the level that its built-in system promises.

    Never imports user code that the run refers to. Raises `UsageError` for settings that the system does not have.
    """
    results, test = read_results(directory), read_test(directory)
    for check in results.checks.values() if results else ():
        if check.isolation is not None:
            return check.isolation.level
    if test.workload not in transaction_client_helpers.WORKLOADS or test.system not in SYSTEMS:
        return None
    system = SYSTEMS[test.system]
    return system.isolation_with(system.parse_tuning(None if test.tuning == RANDOM_TUNING else test.tuning))
