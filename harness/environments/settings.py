"""The kinds of packet filters, and the settings of clock and disk faults."""

from __future__ import annotations

from enum import StrEnum

import msgspec


class PacketFilter(StrEnum):
    """The kinds of packet filters. The values are the names under which agents report their counters."""

    CUT = "partition"
    CUT_CLIENTS = "clients"
    CUT_HELPERS = "helpers"
    CONTACTS = "contacts"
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
    posix: bool | msgspec.UnsetType = msgspec.UNSET
    """A power failure may lose whatever POSIX allows, and not only what ext4 may lose. Only for the disk layer."""
    midway: bool | msgspec.UnsetType = msgspec.UNSET
    """A torn append ends in its middle. At a crash point, other crashes already keep all of it or none."""
    write_error: bool | msgspec.UnsetType = msgspec.UNSET
    """Each write fails and writes nothing. Only for the disk layer."""
    times: int | msgspec.UnsetType = msgspec.UNSET
    """After this many errors, the disk works again. Only for the disk layer."""

    def __post_init__(self) -> None:
        if not 0 <= self.sync_delay_ms < float("inf"):
            raise ValueError(f"sync_delay_ms {self.sync_delay_ms}: must be 0 or more")

    @property
    def causes_errors(self) -> bool:
        """Whether the node gets errors or wrong data from the disk, so that a correct one may stop."""
        return self.sync_error or self.write_error is True or self.full or self.corrupt
