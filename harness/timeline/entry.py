"""A line of a timeline. Its time is in seconds on the history's clock."""

from __future__ import annotations

import math
from typing import Literal, NamedTuple

import msgspec

from splitbrain.harness.safety.untrusted import MAX_INTEGER

MAX_CAUSE_LENGTH = 300
"""The texts of violations and exits may be longer than others, since they say what went wrong."""

Kind = Literal["fault", "heal", "point", "node", "exit", "output", "operation", "violation", "omitted"]


class TimelineEntry(msgspec.Struct, frozen=True):
    """A line in the timeline of a failure."""

    time_s: float
    """The time of the entry. An operation is placed at its invocation. An unknown time is infinite, which JSON stores
    as null.
    """
    kind: Kind
    """What the entry is about."""
    text: str
    """What happened."""
    is_evidence: bool = False
    """True if the entry is part of the proof of the violation."""
    node: str = ""
    """The node, if the entry is about only one node."""

    def __str__(self) -> str:
        time = f"{self.time_s:8.3f} s" if math.isfinite(self.time_s) else f"{'?':>8} s"
        mark = "*" if self.is_evidence else " "
        return f"{mark} {time}  {self.kind:<9}  {self.text}"


class Span(NamedTuple):
    """An entry, and the time until which it has an effect. Only the start of a fault has such a time."""

    entry: TimelineEntry
    until_s: float = -math.inf


def to_seconds(time_ns: float) -> float:
    """Convert nanoseconds to seconds, clamping untrusted values so that they cannot overflow."""
    return max(-MAX_INTEGER, min(time_ns, MAX_INTEGER)) / 1e9  # a file may have integers that no float holds
