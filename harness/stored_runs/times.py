"""Parse and format the times that users give and see: dates, times, and ages such as `12h`."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from splitbrain.harness.errors import UsageError

_SECONDS_PER_UNIT = {"min": 60.0, "h": 3600.0, "d": 86400.0, "w": 7 * 86400.0}


def format_time(timestamp: float) -> str:
    """Format seconds since the epoch as local time, to the minute."""
    return datetime.fromtimestamp(timestamp).strftime("%Y-%m-%d %H:%M")


def parse_time(option: str, text: str, now: float) -> float:
    """Parse a date, a time (local unless it has a zone) or an age into seconds since the epoch.

    Raises `UsageError` with the name of the `option` if the text is none of these.
    """
    if match := re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]{1,9})?)(min|h|d|w)", text):  # such as `30min` or `1.5d`
        return now - float(match[1]) * _SECONDS_PER_UNIT[match[2]]
    try:
        return datetime.fromisoformat(text).timestamp()
    except (ValueError, OverflowError):
        example = datetime.fromtimestamp(now, UTC).strftime("%Y-%m-%d")
        raise UsageError(f"{option} {text}: give a date such as {example}, or a time ago such as 12h or 3d") from None
