"""The nemesis, which injects faults into the cluster. `FAULTS` maps the name of each built-in fault to its class.

    fault, injection    the base classes: a fault as a test names it, and that fault resolved to concrete nodes
    faults              the built-in faults
    option, selection   parse `--nemesis`, and select the faults that are possible
    random_schedule     decides when random faults start and stop; `explicit_schedule` repeats recorded times instead
    triggers, watchers  inject a fault at a trace event, a log line or a crash point
    scenario, player    the steps of a scenario, and their execution
    worker              executes each start and stop of a fault, and records it in the history as a nemesis operation
    controller          takes a fault through its life cycle, from the undo log to the last evidence

*Evidence* is a measurement which shows that a fault took effect, such as a count of dropped packets. A fault without
evidence has tested nothing, so it makes the run inconclusive. `splitbrain nemesis` lists the evidence of each fault.

Several faults can be active at once, but the nemesis starts or stops only one fault at a time. Three things do not wait
their turn: injecting a triggered fault, completing a membership change, and stopping a custom fault.

On real nodes, a process beside each node applies the faults and takes the measurements; see `harness.agent`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from splitbrain.harness.nemesis.fault import Fault
from splitbrain.harness.nemesis.faults.clock import ClockFault
from splitbrain.harness.nemesis.faults.custom import custom_fault_type
from splitbrain.harness.nemesis.faults.data import DamageFault, WipeFault
from splitbrain.harness.nemesis.faults.disk import DiskFault
from splitbrain.harness.nemesis.faults.events import EventFault
from splitbrain.harness.nemesis.faults.link import LinkFault
from splitbrain.harness.nemesis.faults.membership import MembershipFault
from splitbrain.harness.nemesis.faults.packets import PacketsFault
from splitbrain.harness.nemesis.faults.partition import ClientsFault, PartitionFault
from splitbrain.harness.nemesis.faults.process import KillFault, PauseFault, RestartFault, ShutdownFault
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
    ShutdownFault,
    WipeFault,
    DamageFault,
    LinkFault,
)
FAULTS: Mapping[str, type[Fault]] = {fault.name: fault for fault in _FAULT_CLASSES}

EXPLORED_FAULTS = (ShutdownFault.name, WipeFault.name, DamageFault.name)
"""`explore` selects these faults although `all` does not. A custom fault with such a name cannot have `repeat`."""

UNRESERVED_FAULTS = (*EXPLORED_FAULTS, LinkFault.name)
"""Adapters could define custom faults with these names before they were built in, and such a fault takes precedence.

The built-in classes accept its requests and injections too, so that a stored run can be read without its adapter.
"""


def fault_type(name: str, custom: Collection[str] | None = None) -> type[Fault]:
    """Return the class of the fault with this name. It is a custom fault if it is in `custom`, or is not built in."""
    return custom_fault_type(name) if name in (custom or ()) or name not in FAULTS else FAULTS[name]


def sort_fault_names(names: Iterable[str]) -> list[str]:
    """Return the distinct names in the order of `FAULTS`, followed by those of custom faults in alphabetical order."""
    distinct = set(names)
    return [*(name for name in FAULTS if name in distinct), *sorted(distinct - FAULTS.keys())]
