"""Time stamps as programs write them: whole nanoseconds, seconds with a fraction, or ISO 8601."""

import re
from array import array
from collections.abc import Sequence
from datetime import datetime
from functools import cache, lru_cache

from splitbrain.checkers.history.operation import MISSING

NUMBERS = (int, float)
LATEST = 1 << 62
NS_A_SECOND = 10**9
DATE = r"(?a)(\d{4}-?\d\d-?\d\d[Tt ]\d\d:?\d\d:?\d\d)(?:[.,](\d+))? ?([Zz]|UTC|[+-]\d\d(?::?\d\d)?)?"
NUMBER = r"(?a)-?\d{1,19}(\.\d+)?"
EXPECTED = "a time must be a number, or a date such as 2026-07-01T10:00:00.010Z"


def stamp(time: object) -> float | None:
    """Return a time as a number, an int unless it has a fraction; MISSING if it is unknown, None if malformed."""
    if time is None:
        return MISSING
    if isinstance(time, str):
        time = _parsed(time)
    if not isinstance(time, NUMBERS) or type(time) is bool:
        return None
    if not abs(time) < LATEST:  # nor is NaN
        return MISSING
    return time if time % 1 else int(time)


def _parsed(text: str) -> float | None:
    """Return the number in a text, or a date as nanoseconds since 1970. A date without a zone is in UTC."""
    if date := _date_pattern().fullmatch(text):
        whole, fraction, zone = date.groups("")
        seconds = _since_epoch(whole, zone)  # datetime would drop the nanoseconds
        return None if seconds is None else seconds * NS_A_SECOND + int(fraction[:9].ljust(9, "0"))
    number = re.fullmatch(NUMBER, text)
    return None if number is None else float(text) if number[1] else int(text)


@cache
def _date_pattern() -> re.Pattern[str]:
    return re.compile(DATE)


@lru_cache(maxsize=256)
def _since_epoch(whole: str, zone: str) -> int | None:
    try:
        return int(datetime.fromisoformat(whole + (zone if zone.startswith(("+", "-")) else "Z")).timestamp())
    except ValueError:
        return None


def in_nanoseconds(times: Sequence[float]) -> "array[int]":
    """Return times with fractions in nanoseconds. They are seconds, or a smaller unit if they are too large."""
    unit, latest = NS_A_SECOND, max(max(times), -min(times))
    while unit > 1 and latest * unit >= LATEST:
        unit //= 1000
    return array("q", [MISSING if time == MISSING else round(time * unit) for time in times])
