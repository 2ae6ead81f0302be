"""The order of events by time, for files whose lines were not written as things happened.

A log that all clients append to is in the right order, whatever their clocks say. The logs of single clients, one after
the other, are not; nor is a log that gets both events of an operation when it ends.
"""

from array import array
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from enum import Enum, auto

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.events import INFO, TYPE, Pairs, Recording
from splitbrain.checkers.history.operation import MISSING, HistoryError, Operation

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
    return (pairs.calls[code] if code >= 0 else pairs.ends[~code] for code in paced(pairs.events))


def _returned(recording: Recording, pairs: Pairs) -> Iterator[tuple[int, int]]:
    code = recording.code
    return (
        pair
        for pair in zip(paced(pairs.calls), pairs.ends, strict=True)
        if pair[1] >= 0 and code[pair[1]] & TYPE != INFO
    )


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


class TimeOrder:
    """Events in order of time. Operations that touch are concurrent, unless they are of one process.

    A history can express that for only one process at each time: for two, one of them would have to return before the
    other one calls. So unless it `is_exact`, the truth is between `relaxed` and `strict`. Raises HistoryError.
    """

    def __init__(self, recording: Recording, pairs: Pairs) -> None:
        if problem := _problem(recording, pairs):
            raise HistoryError(problem)
        self._recording, self._pairs, self._ties = recording, pairs, _ties(recording, pairs)
        self._favoured = {now: next(iter(tie)) for now, tie in self._ties.items()}
        self.is_exact = all(len(tie) == 1 for tie in self._ties.values())

    def relaxed(self) -> History:
        """Return a history that keeps the order of one process at each time. What refutes it refutes the file."""
        return self._history(number for now, tie in self._ties.items() for number in tie[self._favoured[now]])

    def strict(self, witnesses: Iterable[Iterable[Operation]]) -> History:
        """Return a history that keeps the order of all processes. What explains it explains the file.

        Ties are broken to suit the witnesses. Where that fails, the next `relaxed` keeps the order that they violate.
        """
        awaited, process, in_turn = self._awaited(witnesses), self._recording.process, dict[int, None]()
        for now, tie in self._ties.items():
            left = {owner: deque(numbers) for owner, numbers in tie.items()}
            while left:
                owner, waiting = next(iter(left)), set[int]()
                while owner not in waiting:
                    waiting.add(owner)
                    call = next((call for call in awaited.get(left[owner][0], ()) if call not in in_turn), None)
                    if call is None:
                        break
                    owner = process[call]
                else:
                    self._favoured[now] = owner
                in_turn[left[owner].popleft()] = None
                if not left[owner]:
                    del left[owner]
        return self._history(in_turn)

    def _awaited(self, witnesses: Iterable[Iterable[Operation]]) -> dict[int, list[int]]:
        """Return for each tied return the last tied call of each process that a witness needs before it."""
        time, line, process = self._recording.time, self._recording.line, self._recording.process
        pairs = zip(self._pairs.calls, self._pairs.ends, strict=True)
        events: dict[object, tuple[int, int]] = {(process[c], line[c], time[c]): (c, end) for c, end in pairs}
        tied = (number for tie in self._ties.values() for numbers in tie.values() for number in numbers)
        place, awaited = {number: place for place, number in enumerate(tied)}, {}
        for witness in witnesses:
            called: dict[int, dict[int, int]] = defaultdict(dict)
            for one in witness:
                call, end = events[self._recording.processes[one.process], one.line, one.call_time]
                if call in place:
                    last = called[time[call]]
                    last[process[call]] = max(call, last.get(process[call], call), key=place.__getitem__)
                if end in place:
                    awaited[end] = [*called[time[end]].values()]
        return awaited

    def _history(self, in_turn: Iterable[int]) -> History:
        time, codes = self._recording.time, self._recording.code
        keys = [(now, RETURN if code & TYPE else CALL, 0) for now, code in zip(paced(time), codes, strict=True)]
        for place, number in enumerate(in_turn):
            keys[number] = time[number], IN_TURN, place
        return History.of_recording(*_sorted(self._recording, self._pairs, keys))


def _sorted(recording: Recording, pairs: Pairs, keys: list[tuple[int, int, int]]) -> tuple[Recording, Pairs]:
    order = sorted(range(len(recording)), key=keys.__getitem__)
    new = array("i", [MISSING]) * (len(order) + 1)  # so that MISSING stays MISSING
    for place, number in enumerate(paced(order)):
        new[number] = place
    end_of, place_of = dict(zip(pairs.calls, pairs.ends, strict=True)), dict[int, int]()
    found = Pairs(array("i"), array("i"), array("q"))
    for number in paced(order):
        if number in end_of:
            place_of[end_of[number]] = len(found.calls)
            found.events.append(len(found.calls))
            found.calls.append(new[number])
            found.ends.append(new[end_of[number]])
        elif number in place_of and recording.code[number] & TYPE != INFO:
            found.events.append(~place_of[number])
    return recording.reordered(order), found


def _ties(recording: Recording, pairs: Pairs) -> dict[int, dict[int, list[int]]]:
    """Return, by time and process, the events of a process that returns and calls again at that time."""
    time, process, end_of = recording.time, recording.process, dict(_returned(recording, pairs))
    ends = dict(zip(pairs.calls, pairs.ends, strict=True))
    calls = sorted(ends, key=lambda call: (time[call], max(time[call], time[max(call, ends[call])])))
    ties: dict[int, dict[int, list[int]]] = defaultdict(dict)
    previous: dict[int, int] = {}
    for call in paced(calls):
        if previous.get(process[call]) == time[call]:
            ties[time[call]][process[call]] = []
        if call in end_of:
            previous[process[call]] = time[end_of[call]]
    for call in paced(calls) if ties else ():
        for number in (call, end_of[call]) if call in end_of else (call,):
            if process[call] in ties.get(time[number], ()):
                ties[time[number]][process[call]].append(number)
    return ties
