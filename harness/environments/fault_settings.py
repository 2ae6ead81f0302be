"""The kinds of faults that environments can inject, and the settings of clock and disk faults."""

from __future__ import annotations

from enum import StrEnum

import msgspec


class Capability(StrEnum):
    """A kind of fault that an environment may be able to inject."""

    PARTITION = "partition"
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
    MEMBERSHIP = "membership"
    """Nodes can leave the cluster, and new ones can join it."""
    TRANSFER = "transfer"
    """Leadership can be handed over on request."""


class PacketFilter(StrEnum):
    """The kinds of packet filters. The values are the names under which agents report their counters."""

    CUT = "partition"
    CUT_CLIENTS = "clients"
    SHAPE = "packets"
    ISOLATE = "events"


class ClockSetting(msgspec.Struct, frozen=True):
    """How a node's clock deviates from the true time: by an offset, and from now on by its rate."""

    offset_ms: float = 0.0
    rate: float = 1.0
    strobe_ms: float = 0.0
    """If not 0, the clock alternates between wrong and right, for this long each (Jepsen's strobe)."""


class DiskSetting(msgspec.Struct, frozen=True):
    """How a node's disk fails, by default not at all. Raises ValueError for a negative delay."""

    sync_delay_ms: float = 0.0
    """Added to the duration of each sync."""
    sync_error: bool = False
    """Each sync fails and makes nothing durable."""
    full: bool = False
    """Each append fails and writes nothing."""
    volatile: bool = False
    """Unsynced data is lost when the process dies, as in a power failure."""
    torn: bool = False
    """Part of the unsynced data survives, and the last write may be incomplete."""
    corrupt: bool = False
    """One bit of what the node reads is wrong."""
    stall_at: int = 0
    """If not 0, the node hangs just before this step of its syncs, counted from now."""

    def __post_init__(self) -> None:
        if not 0 <= self.sync_delay_ms < float("inf"):
            raise ValueError(f"sync_delay_ms {self.sync_delay_ms}: must be 0 or more")
