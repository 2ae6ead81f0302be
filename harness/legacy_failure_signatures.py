"""Compute failure signatures by the rules of earlier releases.

Up to version 0.1.0, results described a violation only in printed text, which this module parses. It never sees the
text of newer results, so that text is free to change.
"""

from __future__ import annotations

import re

import msgspec

_VARIABLE_PARTS = r"\([^()]*\)|'[^']*'|\"[^\"]*\"|\b[a-z]*\d[\w.]*\b|\bkey \S+"
_ROW = (
    r"^  (?P<mark>[> ]) +-?[\d.]+ \.\. +(?:-?[\d.]+|open)  \S+: (?P<f>\S+)"
    r"(?: \[(?P<key>[^\]]*)\])?(?: (?P<argument>.*?))?"
    r" -> (?P<outcome>.*?)(?: @(?P<version>\d+))?$"
)
"""A row of a printed counterexample. If the operation has no key, a list argument matches as the key."""


class _PrintedOperation(msgspec.Struct, frozen=True):
    """A parsed row. `value` is the value read or written. The marked operation cannot be linearized."""

    kind: str
    value: str
    version: int | None
    is_marked: bool


def without_details(message: str) -> str:
    """Return the message without numbers, node names and quoted text, as legacy signatures have it."""
    return re.sub(r"[\s,;:]+", " ", re.sub(_VARIABLE_PARTS, "", message)).strip()


def parse_rule_and_shape(reason: str, detail: str) -> tuple[str, str]:
    """Return the rule and the shape of a failed check, given its reason and its printed counterexample."""
    ops = [_parse_row(match) for line in detail.splitlines() if (match := re.match(_ROW, line))]
    marked = next((op for op in ops if op.is_marked), None)
    if marked is None:
        return without_details(reason), ""
    others = [op for op in ops if not op.is_marked]
    if any(op.version == marked.version and op.value != marked.value for op in others if op.version is not None):
        return "two values under one version", marked.kind
    if marked.version is not None and len(others) == 1 and others[0].version is not None:
        direction = "back" if marked.version < others[0].version else "ahead"
        return f"a version goes {direction}", marked.kind
    kinds = sorted({op.kind for op in others})
    return "no order explains it", " after ".join([marked.kind, ", ".join(kinds)]).strip()


def _parse_row(match: re.Match[str]) -> _PrintedOperation:
    """Convert a matched row of a printed counterexample to an operation."""
    status, _, actual = match["outcome"].partition(", saw ")
    kind = match["f"] if status == "ok" or match["f"] == "read" else f"{match['f']} {status}"
    arguments = match["argument"] or (match["key"] if match["f"] == "cas" else None) or "null"
    argument = arguments.strip("()[]").rpartition(", ")[2]  # a cas has two; the second is the new value
    value = actual or (argument if status == "ok" else status)
    version = None if match["version"] is None else int(match["version"])
    return _PrintedOperation(kind, value, version, match["mark"] == ">")
