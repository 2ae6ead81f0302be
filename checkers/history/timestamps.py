"""Parse timestamps: integer nanoseconds, fractional seconds, or ISO 8601."""

import re
from array import array
from collections.abc import Sequence
from datetime import datetime
from functools import cache, lru_cache

from splitbrain.checkers.history.operation import MISSING

NUMBERS = (int, float)
MAX_TIME = 1 << 62
NS_PER_SECOND = 10**9
DATE = r"(?a)(\d{4}-?\d\d-?\d\d[Tt ]\d\d:?\d\d:?\d\d)(?:[.,](\d+))? ?([Zz]|UTC|[+-]\d\d(?::?\d\d)?)?"
NUMBER = r"(?a)-?\d{1,19}(\.\d+)?"
EXPECTED_TIME_FORMAT = "a time must be a number, or a date such as 2026-07-01T10:00:00.010Z"


def parse_timestamp(time: object) -> float | None:
    """Return a time as a number, an int unless it has a fraction; None if it is malformed.

    Returns MISSING for null, for NaN, and for a time whose magnitude is MAX_TIME or more.
    """
    if time is None:
        return MISSING
    if isinstance(time, str):
        time = _parse_string(time)
    if not isinstance(time, NUMBERS) or type(time) is bool:
        return None
    if not abs(time) < MAX_TIME:  # also true for NaN
        return MISSING
    return time if time % 1 else int(time)


def _parse_string(text: str) -> float | None:
    """Parse a number, or a date as nanoseconds since 1970; None if malformed. A date without a time zone is in UTC."""
    if date := _date_pattern().fullmatch(text):
        date_time, fraction, zone = date.groups("")
        seconds = _parse_epoch_seconds(date_time, zone)  # datetime would drop the nanoseconds
        return None if seconds is None else seconds * NS_PER_SECOND + int(fraction[:9].ljust(9, "0"))
    number = re.fullmatch(NUMBER, text)
    return None if number is None else float(text) if number[1] else int(text)


@cache
def _date_pattern() -> re.Pattern[str]:
    """Return the compiled `DATE` regular expression."""
    return re.compile(DATE)


@lru_cache(maxsize=256)
def _parse_epoch_seconds(date_time: str, zone: str) -> int | None:
    """Return an ISO date and time as Unix seconds, or None if invalid. A zone without + or - means UTC."""
    try:
        return int(datetime.fromisoformat(date_time + (zone if zone.startswith(("+", "-")) else "Z")).timestamp())
    except ValueError:
        return None


def to_nanoseconds(times: Sequence[float]) -> "array[int]":
    """Convert fractional times to nanoseconds. The unit is assumed to be seconds, or smaller if that would overflow."""
    unit, latest = NS_PER_SECOND, max(max(times), -min(times))
    while unit > 1 and latest * unit >= MAX_TIME:
        unit //= 1000
    return array("q", [MISSING if time == MISSING else round(time * unit) for time in times])
