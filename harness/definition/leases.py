"""Read what an adapter declares about leases, and decide what a run can test about their end."""

from __future__ import annotations

from functools import cached_property

from msgspec import UNSET, UnsetType

from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.faults.clock import ClockFault
from splitbrain.harness.nodes.timeouts import require_seconds
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.faults import list_custom_faults
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.leases import HasLeases

_OUTAGE_PER_LEASE = 1.5
"""The length of a long outage, in leases. The other nodes need some time to notice that a lease has ended."""


def read_lease_s(system: System | type[System], workload: str) -> float | None:
    """Return the length of the adapter's leases, if the workload has any. Raises `UsageError`.

    A property has no value without an instance, so a class with one counts as having no leases.
    """
    if not issubclass(WORKLOADS.find(workload), HasLeases):
        return None
    lease_s: object = system.lease_s
    if lease_s is None or isinstance(lease_s, property | cached_property):
        return None
    lease_s = require_seconds(lease_s, f"--system {system.name}: lease_s")
    if "lease_margin_s" in vars(system) and isinstance(system, System):
        raise UsageError(f"--system {system.name}: set lease_margin_s in the class, so that the run can store it")
    margin_s = read_lease_margin_s(type(system), workload) if isinstance(system, System) else UNSET
    if margin_s is not UNSET and margin_s >= lease_s:
        problem = f"lease_margin_s ({margin_s:g}) leaves nothing of lease_s ({lease_s:g}) to check"
        raise UsageError(f"--system {system.name}: {problem}; make the lease longer")
    return lease_s


def read_lease_margin_s(system: type[System], workload: str) -> float | UnsetType:
    """Return the margin that the adapter declares, if the workload has leases. Raises `UsageError`."""
    margin_s = system.lease_margin_s
    if margin_s is None or not issubclass(WORKLOADS.find(workload), HasLeases):
        return UNSET
    return 0.0 if margin_s == 0 else require_seconds(margin_s, f"--system {system.name}: lease_margin_s")


def can_await_expiry(test: Test, lease_s: float) -> bool:
    """Return whether recovery waits for the leases to end. A long lease would hold up every round."""
    return lease_s <= test.recovery_limit_s


def list_clock_faults(system: System) -> set[str]:
    """Return the names of the faults after which a lease may last for any time, since a wrong clock has stamped it."""
    return {ClockFault.name, *(name for name, fault in list_custom_faults(system).items() if fault.may_skew_clocks)}


def choose_long_outage_s(test: Test, system: System | type[System]) -> float | None:
    """Return how long some pauses and partitions last so that leases end meanwhile; None if the run is too short."""
    lease_s = read_lease_s(system, test.workload)
    return None if lease_s is None or 2 * lease_s > test.time_limit_s else _OUTAGE_PER_LEASE * lease_s
