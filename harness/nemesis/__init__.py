"""The nemesis injects faults into the cluster. `FAULTS` maps the name of each built-in fault to its class."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from splitbrain.harness.nemesis.fault import Fault
from splitbrain.harness.nemesis.faults.clock import ClockFault
from splitbrain.harness.nemesis.faults.custom import custom_fault_type
from splitbrain.harness.nemesis.faults.disk import DiskFault
from splitbrain.harness.nemesis.faults.events import EventFault
from splitbrain.harness.nemesis.faults.membership import MembershipFault
from splitbrain.harness.nemesis.faults.packets import PacketsFault
from splitbrain.harness.nemesis.faults.partition import ClientsFault, PartitionFault
from splitbrain.harness.nemesis.faults.process import KillFault, PauseFault, RestartFault
from splitbrain.harness.nemesis.faults.resources import MemoryFault, SlowFault
from splitbrain.harness.nemesis.faults.transfer import TransferFault
from splitbrain.harness.nemesis.faults.upgrade import UpgradeFault

_FAULT_CLASSES = (
    PartitionFault,
    ClientsFault,
    PacketsFault,
    ClockFault,
    KillFault,
    RestartFault,
    PauseFault,
    SlowFault,
    MemoryFault,
    DiskFault,
    TransferFault,
    EventFault,
    UpgradeFault,
    MembershipFault,
)
FAULTS: Mapping[str, type[Fault]] = {fault.name: fault for fault in _FAULT_CLASSES}


def fault_type(name: str) -> type[Fault]:
    """Return the class of the fault with this name. Any name that is not built in is that of a custom fault."""
    return FAULTS.get(name) or custom_fault_type(name)


def sort_fault_names(names: Iterable[str]) -> list[str]:
    """Return the distinct names in the order of `FAULTS`, followed by those of custom faults in alphabetical order."""
    distinct = set(names)
    return [*(name for name in FAULTS if name in distinct), *sorted(distinct - FAULTS.keys())]
