"""The workload of a recorded run, whose history is to be checked again as it was then."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.checkers.models.transactions import LIST_APPEND, RW_REGISTER

if TYPE_CHECKING:
    from splitbrain.harness.workloads.base import Workload


def counts_versions(directory: Path) -> bool:
    """Return whether the versions in a recorded run are known to count the updates of each key."""
    from splitbrain.harness.catalogue.saved_run import read_test
    from splitbrain.harness.systems import SYSTEMS
    from splitbrain.harness.systems.client import COUNTED

    name = read_test(directory).system or "raft"  # the only one that there was
    return name in SYSTEMS and SYSTEMS[name].versions == COUNTED


def isolation_of(path: Path, model: str) -> str | None:
    """Return the level by which the transactions of a recorded run were judged; None for anything else."""
    if not path.is_dir() or model not in ("auto", LIST_APPEND, RW_REGISTER):
        return None
    from splitbrain.harness.catalogue.isolation import read_isolation_level

    return read_isolation_level(path)


def workload_of(directory: Path, isolation: str | None = None) -> Workload | None:
    """Return the workload of a run, or None if the model that is guessed from its history decides the same.

    That is so for registers, and for histories without a run. Code that a run names is not loaded.
    """
    if not directory.is_dir():
        return None
    # Not for mere files: this takes longer to import than most histories to check.
    from splitbrain.harness.catalogue.saved_run import read_test
    from splitbrain.harness.workloads import WORKLOADS
    from splitbrain.harness.workloads.register import Register

    name = read_test(directory).workload
    if name not in WORKLOADS or WORKLOADS[name].check is Register.check:
        return None
    workload = WORKLOADS[name]()
    workload.isolation = isolation
    return workload if isolation is None or workload.has_transactions else None
