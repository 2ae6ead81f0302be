"""Times as people write them: a date, a time, or how long ago. Pure."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from splitbrain.harness.errors import UsageError

_UNITS_S = {"min": 60.0, "h": 3600.0, "d": 86400.0, "w": 7 * 86400.0}


def format_time(began: float) -> str:
    """Return the local time of epoch seconds, to the minute."""
    return datetime.fromtimestamp(began).strftime("%Y-%m-%d %H:%M")


def parse_time(option: str, text: str, now: float) -> float:
    """Return the epoch seconds of a date, a time (local unless it has a zone), or a duration before now."""
    if match := re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]{1,9})?)(min|h|d|w)", text):
        return now - float(match[1]) * _UNITS_S[match[2]]
    try:
        return datetime.fromisoformat(text).timestamp()
    except (ValueError, OverflowError):
        example = datetime.fromtimestamp(now, UTC).strftime("%Y-%m-%d")
        raise UsageError(f"{option} {text}: give a date such as {example}, or a time ago such as 12h or 3d") from None
