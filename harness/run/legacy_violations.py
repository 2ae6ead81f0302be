"""What old runs violated, whose results say so only in printed words.

Up to version 0.1.0 results were like that. Nothing else is read here, so what is printed today may change.
"""

from __future__ import annotations

import re

import msgspec

from splitbrain.harness.signature import Identity, without_details

_ROW = (
    r"^  (?P<mark>[> ]) +-?[\d.]+ \.\. +(?:-?[\d.]+|open)  \S+: (?P<f>\S+)"
    r"(?: \[(?P<key>[^\]]*)\])?(?: (?P<argument>.*?))?"
    r" -> (?P<outcome>.*?)(?: @(?P<version>\d+))?$"
)
"""A line of a printed window. Without a key, a list is taken for one."""


class _WindowOperation(msgspec.Struct, frozen=True):
    """One operation of a window. `value` is what it read or wrote; `blocked` if no order is left for it."""

    kind: str
    value: str
    version: int | None
    blocked: bool


def printed_identity(reason: str, detail: str) -> Identity:
    """Return what a failed check violated, from its reason and its printed window."""
    window = [_parse(match) for line in detail.splitlines() if (match := re.match(_ROW, line))]
    blocked = next((one for one in window if one.blocked), None)
    if blocked is None:
        return Identity(without_details(reason))
    others = [one for one in window if not one.blocked]
    if any(one.version == blocked.version and one.value != blocked.value for one in others if one.version is not None):
        return Identity("two values under one version", blocked.kind)
    if blocked.version is not None and len(others) == 1 and others[0].version is not None:
        direction = "back" if blocked.version < others[0].version else "ahead"
        return Identity(f"a version goes {direction}", blocked.kind)
    kinds = sorted({one.kind for one in others})
    return Identity("no order explains it", " after ".join([blocked.kind, ", ".join(kinds)]).strip())


def _parse(match: re.Match[str]) -> _WindowOperation:
    status, _, actual = match["outcome"].partition(", saw ")
    kind = match["f"] if status == "ok" or match["f"] == "read" else f"{match['f']} {status}"
    given = match["argument"] or (match["key"] if match["f"] == "cas" else None) or "null"
    argument = given.strip("()[]").rpartition(", ")[2]  # a cas has two; the second is the new value
    value = actual or (argument if status == "ok" else status)
    version = None if match["version"] is None else int(match["version"])
    return _WindowOperation(kind, value, version, match["mark"] == ">")
