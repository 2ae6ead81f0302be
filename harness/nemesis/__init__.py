"""The faults, by name."""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.nemesis.clients import ClientsFault
from splitbrain.harness.nemesis.clock import ClockFault
from splitbrain.harness.nemesis.disk import DiskFault
from splitbrain.harness.nemesis.events import EventFault
from splitbrain.harness.nemesis.fault import Fault
from splitbrain.harness.nemesis.kill import KillFault
from splitbrain.harness.nemesis.membership import MembershipFault
from splitbrain.harness.nemesis.memory import MemoryFault
from splitbrain.harness.nemesis.packets import PacketsFault
from splitbrain.harness.nemesis.partition import PartitionFault
from splitbrain.harness.nemesis.pause import PauseFault
from splitbrain.harness.nemesis.restart import RestartFault
from splitbrain.harness.nemesis.slow import SlowFault
from splitbrain.harness.nemesis.transfer import TransferFault

_KINDS = (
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
    MembershipFault,
)
FAULTS: Mapping[str, type[Fault]] = {fault.name: fault for fault in _KINDS}
