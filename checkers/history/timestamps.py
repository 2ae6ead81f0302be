"""Parse timestamps (numbers, dates, times of day and durations), and detect timestamps that cannot be compared.

All times of a file must be written in one way, except that integers and decimal numbers may be mixed, and then have the
same unit. A time of day has no date, so it is accepted only in a history of at most six hours that does not pass
midnight.
"""

import re
from array import array
from collections.abc import Sequence
from datetime import datetime
from functools import cache, lru_cache
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history.operation import MISSING, Event

NUMBERS = (int, float)
MAX_TIME = 1 << 62
NS_PER_SECOND = 10**9
# For example `2026-07-01T10:00:00.010Z` or `2026-07-01 10:00:00.01 +0200 CEST m=+0.5`.
DATE = (
    r"(?a)(\d{4}[-/]?\d\d[-/]?\d\d[Tt ]\d\d:?\d\d:?\d\d)(?:[.,](\d+))? ?([Zz]|UTC|GMT|[+-]\d\d(?::?\d\d)?)?"
    r"(?:(?<=[+-]\d{4}) [-+\w]+(?: m=[-+.\d]+)?)?"  # Go adds the name of the zone and a monotonic clock
)
TIME_OF_DAY = r"(?a)([01]?\d|2[0-3]):([0-5]\d):([0-5]\d)(?:[.,](\d+))?"  # such as 9:30:00.125
NUMBER = r"(?a)-?\d{1,19}([.,]\d+)?([eE][+-]?\d\d?)?"  # such as 12,5 or 1.7e9
DURATION = r"(?a)(\d{1,19})(?:\.(\d+))? ?(ns|us|\u00b5s|ms|s)"  # such as 1.5ms
UNIT_DIGITS = {"ns": 0, "us": 3, "\u00b5s": 3, "ms": 6, "s": 9}
EXPECTED_TIME_FORMAT = "a time must be a number, or a date such as 2026-07-01T10:00:00.010Z"

ZONED = "a date with a time zone"
LOCAL = "a date without a time zone"
CLOCK = "a time of day"
WITH_UNIT = "a number with a unit"
PLAIN = "a plain number"
DECIMAL_COMMA = "a number with a decimal comma"
MAYBE_THOUSANDS = "a number whose comma may separate thousands"
MAX_SPAN_WITHOUT_DATE_NS = 6 * 3600 * NS_PER_SECOND
MASK_DIGITS = str.maketrans("123456789", "0" * 9)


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
    """Parse a number, or anything else as nanoseconds; None if malformed. A date without a time zone is in UTC."""
    if date := _date_pattern().fullmatch(text):
        date_time, fraction, zone = date.groups("")
        seconds = _parse_epoch_seconds(date_time, zone)  # datetime would drop the nanoseconds
        return None if seconds is None else _scale(seconds, fraction, 9)
    if number := re.fullmatch(NUMBER, text):
        return float(text.replace(",", ".")) if number.lastindex else int(text)
    if clock := re.fullmatch(TIME_OF_DAY, text):
        hours, minutes, seconds = map(int, clock.groups()[:3])
        return _scale(3600 * hours + 60 * minutes + seconds, clock[4] or "", 9)
    duration = re.fullmatch(DURATION, text)
    return duration and _scale(int(duration[1]), duration[2] or "", UNIT_DIGITS[duration[3]])


def _scale(whole: int, fraction: str, digits: int) -> int:
    """Return `whole.fraction` times 10 to the power of `digits`, rounded down."""
    return int(f"{whole}{fraction[:digits].ljust(digits, '0')}")


@cache
def _date_pattern() -> re.Pattern[str]:
    """Return the compiled `DATE` regular expression."""
    return re.compile(DATE)


@lru_cache(maxsize=256)
def _parse_epoch_seconds(date_time: str, zone: str) -> int | None:
    """Return an ISO date and time as Unix seconds, or None if invalid. A zone without + or - means UTC."""
    offset = zone if zone.startswith(("+", "-")) else "Z"
    try:
        return int(datetime.fromisoformat(date_time.replace("/", "-") + offset).timestamp())
    except ValueError:
        return None


def to_nanoseconds(times: Sequence[float]) -> "array[int]":
    """Convert fractional times to nanoseconds. The unit is assumed to be seconds, or smaller if that would overflow."""
    unit = NS_PER_SECOND
    latest = max(max(times), -min(times))
    while unit > 1 and latest * unit >= MAX_TIME:
        unit //= 1000
    return array("q", [MISSING if time == MISSING else round(time * unit) for time in times])


class TimeFormats:
    """The ways in which the times of one file are written."""

    def __init__(self) -> None:
        self._first_lines: dict[str, int] = {}

    def add(self, lines: Sequence[int], events: Sequence[Event], parsed: Sequence[float]) -> None:
        """Note how the times of these events are written. With their digits masked, only a few differ."""
        shapes: dict[str, int] = {}
        for line, event, number in zip(lines, events, parsed, strict=True):
            time: object = event.time
            if number != MISSING and event.type != "info":
                shapes.setdefault(time[0] + time[1:].translate(MASK_DIGITS) if type(time) is str else "0", line)
        for shape, line in shapes.items():
            self._first_lines.setdefault(_classify(shape), line)

    @property
    def have_units(self) -> bool:
        """Whether the times say what unit they have, as dates do, and so have been parsed as nanoseconds."""
        return not self._first_lines.keys().isdisjoint((ZONED, LOCAL, CLOCK, WITH_UNIT))

    def find_conflict(self, source: str, times: Sequence[int]) -> str:
        """Return an error message if the times, which are given in nanoseconds, cannot be compared; otherwise ""."""
        lines = dict(self._first_lines)
        if DECIMAL_COMMA in lines:  # then it is one everywhere, and integers have none
            lines.pop(MAYBE_THOUSANDS, None)
            lines.pop(PLAIN, None)
        if len(lines) > 1:
            (first, first_line), (second, line), *_ = lines.items()
            problem = f"{source}:{line}: a time is {second}, but one in line {first_line} is {first}"
            zone = ", or give the missing zone, as in --time-zone UTC" if {first, second} == {ZONED, LOCAL} else ""
            return f"{problem}; write all times in one way{zone}"
        if CLOCK in lines and max(times) - min(time for time in times if time != MISSING) > MAX_SPAN_WITHOUT_DATE_NS:
            problem = "the times of day seem to pass midnight, or noon on a 12-hour clock"
            return f"{source}:{lines[CLOCK]}: {problem}; write them with dates"
        return ""


def add_time_zone(event: Event, zone: str) -> Event:
    """Return the event with the zone added to its time, if that is a date without one."""
    time: Any = event.time
    return replace(event, time=time + zone) if type(time) is str and _classify(time) == LOCAL else event


def _classify(time: str) -> str:
    """Return how a well-formed time is written."""
    if date := re.fullmatch(DATE, time):
        return ZONED if date[3] else LOCAL
    if re.fullmatch(TIME_OF_DAY, time):
        return CLOCK
    if re.fullmatch(DURATION, time):
        return WITH_UNIT
    if "," in time:
        return MAYBE_THOUSANDS if re.fullmatch(r"[1-9]\d?\d?,\d\d\d", time) else DECIMAL_COMMA
    return PLAIN
