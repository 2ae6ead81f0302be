"""The order of events by time, for files whose lines were not written as things happened.

A log that all clients append to is in the right order, whatever their clocks say. The logs of single clients, one after
the other, are not; nor is a log that gets both events of an operation when it ends.
"""

from array import array
from collections.abc import Iterator
from enum import Enum, auto

from splitbrain.checkers.history.operation import MISSING, HistoryError
from splitbrain.checkers.history.recording import INFO, TYPE, Pairs, Recording

CALL, IN_TURN, RETURN = range(3)  # the order of events with equal times


class Disorder(Enum):
    """What times have against the order of lines."""

    NONE = auto()
    OVERLAP = auto()  # operations that follow each other overlap in time
    REVERSAL = auto()  # one of them had even returned when the one before it was called
    JOINED = auto()  # time begins anew with other processes


def disorder(recording: Recording, pairs: Pairs) -> Disorder:
    """Return how times contradict the lines. They do not if any is missing, or an operation ends before it begins."""
    time = recording.time
    if recording.is_chronological() or _problem(recording, pairs):
        return Disorder.NONE
    found, process = Disorder.NONE, recording.process
    last_of = {process[number]: number for number in _numbers(pairs)}
    called = returned = min(time)
    busy_until, starts_anew = -1, False  # the last event of all processes so far
    for number in _numbers(pairs):
        now = time[number]
        if recording.code[number] & TYPE:
            found = Disorder.REVERSAL if now < called else found
            returned = max(returned, now)
        else:
            if now < returned:
                found = Disorder.OVERLAP if found is Disorder.NONE else found
                starts_anew |= busy_until < number
            called = max(called, now)
        busy_until = max(busy_until, last_of[process[number]])
    return Disorder.JOINED if starts_anew and found is Disorder.REVERSAL else found


def _numbers(pairs: Pairs) -> Iterator[int]:
    """Yield the calls and returns in order, as numbers of events."""
    return (pairs.calls[code] if code >= 0 else pairs.ends[~code] for code in pairs.events)


def _returned(recording: Recording, pairs: Pairs) -> Iterator[tuple[int, int]]:
    code = recording.code
    return (pair for pair in zip(pairs.calls, pairs.ends, strict=True) if pair[1] >= 0 and code[pair[1]] & TYPE != INFO)


def _problem(recording: Recording, pairs: Pairs) -> str:
    """Return why the events cannot be ordered by time, or ""."""
    time, line = recording.time, recording.line
    for number in _numbers(pairs) if MISSING in time else ():
        if time[number] == MISSING:
            return f"{recording.source}:{line[number]}: no time; to be ordered by time, each call and return needs one"
    for call, end in _returned(recording, pairs):
        if time[end] < time[call]:
            return f"{recording.source}:{line[end]}: the operation ends before it starts; use one clock for both times"
    return ""


def by_time(recording: Recording, pairs: Pairs) -> tuple[Recording, Pairs]:
    """Return the same operations with their events in order of time. Raises HistoryError. O(n log n)."""
    if problem := _problem(recording, pairs):
        raise HistoryError(problem)
    keys = _sort_keys(recording, pairs)
    order = sorted(range(len(recording)), key=keys.__getitem__)
    new = array("i", [MISSING]) * (len(order) + 1)  # so that MISSING stays MISSING
    for place, number in enumerate(order):
        new[number] = place
    end_of, place_of = dict(zip(pairs.calls, pairs.ends, strict=True)), dict[int, int]()
    found = Pairs(array("i"), array("i"), array("q"))
    for number in order:
        if number in end_of:
            place_of[end_of[number]] = len(found.calls)
            found.events.append(len(found.calls))
            found.calls.append(new[number])
            found.ends.append(new[end_of[number]])
        elif number in place_of and recording.code[number] & TYPE != INFO:
            found.events.append(~place_of[number])
    return recording.reordered(order), found


def _sort_keys(recording: Recording, pairs: Pairs) -> list[tuple[int, ...]]:
    """Return the sort key of each event.

    Operations that touch are concurrent, unless they are of one process. That can be expressed for only one process
    at each time: for two, one of them would have to return before the other one calls.
    """
    time, process = recording.time, recording.process
    keys: list[tuple[int, ...]] = [
        (now, RETURN if code & TYPE else CALL) for now, code in zip(time, recording.code, strict=True)
    ]
    previous: dict[int, int] = {}
    in_turn: dict[int, int] = {}
    operations = sorted(_returned(recording, pairs), key=lambda pair: (time[pair[0]], time[pair[1]]))
    for call, end in operations:
        if previous.get(process[call]) == time[call]:
            in_turn.setdefault(time[call], process[call])
        previous[process[call]] = time[end]
    for place, pair in enumerate(operations if in_turn else ()):
        for number in pair:
            if in_turn.get(time[number]) == process[number]:
                keys[number] = time[number], IN_TURN, place
    return keys
