"""Detect timestamps that can each be parsed, but not compared with each other."""

import re
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history.operation import MISSING, Event
from splitbrain.checkers.history.timestamp_parser import DATE, DURATION, NS_PER_SECOND, TIME_OF_DAY

ZONED, LOCAL, CLOCK = "a date with a time zone", "a date without a time zone", "a time of day"
WITH_UNIT, PLAIN = "a number with a unit", "a plain number"
DECIMAL_COMMA, MAYBE_THOUSANDS = "a number with a decimal comma", "a number whose comma may separate thousands"
MAX_SPAN_WITHOUT_DATE_NS = 6 * 3600 * NS_PER_SECOND
MASK_DIGITS = str.maketrans("123456789", "0" * 9)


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
