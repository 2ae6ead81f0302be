"""The kinds of faults that an environment may be able to inject."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum


class Capability(StrEnum):
    """A kind of fault that an environment may be able to inject."""

    PARTITION = "partition"
    CUSTOM = "custom"
    """The custom faults of an adapter can run."""
    LOGS = "logs"
    """Nodes write logs, whose lines can trigger faults."""
    CLIENTS = "clients"
    """Nodes can be cut off from their clients."""
    PACKET_LOSS = "packet-loss"
    PACKET_QUEUE = "packet-queue"
    """Packets can be delayed, reordered and throttled."""
    PACKET_DUPLICATE = "packet-duplicate"
    PACKET_REPLAY = "packet-replay"
    """Old packets can arrive again. TCP would discard them, so only the simulator has this."""
    CLOCK = "clock"
    CLOCK_RATE = "clock-rate"
    """A clock can run fast or slow or be strobed, not only be shifted."""
    KILL = "kill"
    PAUSE = "pause"
    SLOW = "slow"
    CPU_QUOTA = "cpu-quota"
    """A node's machine can be given less CPU time."""
    MEMORY = "memory"
    DISK = "disk"
    DATA = "data"
    """The run has created the nodes' data directories, and so may wipe and damage them."""
    LINK = "link"
    """A proxy can carry the nodes' connections to their helpers."""
    MEMBERSHIP = "membership"
    """Nodes can leave the cluster, and new ones can join it."""
    TRANSFER = "transfer"
    """Leadership can be handed over on request."""
    UPGRADE = "upgrade"
    """Nodes can be restarted with a second version of the system."""


LAYER_CAPABILITIES: Mapping[str, tuple[Capability, ...]] = {
    "disk": (Capability.DISK,),
    "clock": (Capability.CLOCK, Capability.CLOCK_RATE),
}
"""The faults that a layer beside the node can inject into any program, each with the capabilities that it provides."""
