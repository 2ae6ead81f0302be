"""Order events by time, for files whose lines are not in the order in which the events happened.

A log that all clients append to is in the right order, regardless of their clocks. A concatenation of per-client logs
is not, and neither is a log in which both events of an operation are written when it ends.
"""

from array import array
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from enum import Enum, auto

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.codes import INFO, TYPE
from splitbrain.checkers.history.columnar.events import Pairs, Recording
from splitbrain.checkers.history.operation import MISSING, HistoryError, Operation

CALL, TIED, RETURN = range(3)  # the order of events with equal times
UNIT_RATIO = 900  # nearly that of two units of time


class Disorder(Enum):
    """How the timestamps of a file contradict the order of its lines."""

    NONE = auto()
    OVERLAP = auto()  # operations that are sequential by line overlap in time
    REVERSAL = auto()  # by time, an operation returned before an operation on earlier lines was called
    JOINED = auto()  # time restarts with a new set of processes, as in concatenated logs


def classify_disorder(recording: Recording, pairs: Pairs) -> Disorder:
    """Return how the times contradict the line order: OVERLAP, REVERSAL, or JOINED for concatenated logs.

    The result is NONE if a time is missing, or if an operation ends before it starts.
    """
    time = recording.time
    if recording.is_chronological() or _find_time_problem(recording, pairs):
        return Disorder.NONE
    disorder = Disorder.NONE
    process = recording.process
    last_of = {process[number]: number for number in _event_numbers(pairs)}
    latest_call = latest_return = min(time)
    busy_until = -1  # the last event of any process seen so far
    restarts = False
    for number in _event_numbers(pairs):
        timestamp = time[number]
        if recording.code[number] & TYPE:
            disorder = Disorder.REVERSAL if timestamp < latest_call else disorder
            latest_return = max(latest_return, timestamp)
        else:
            if timestamp < latest_return:
                disorder = Disorder.OVERLAP if disorder is Disorder.NONE else disorder
                restarts |= busy_until < number
            latest_call = max(latest_call, timestamp)
        busy_until = max(busy_until, last_of[process[number]])
    return Disorder.JOINED if restarts and disorder is Disorder.REVERSAL else disorder


def has_collapsed_times(history: History) -> bool:
    """Return whether the operations of several processes all overlap because their times are damaged.

    The signs are that all start or all end at one time, or that the ends are so late that they must be in another unit.
    Two operations may well share one of their times.
    """
    operations = history.operations
    events = history.columns.events
    first, last = (next((~code for code in codes if code < 0), None) for codes in (events, reversed(events)))
    if first is None or last is None:
        return False
    first_start = operations[0].call_time or 0
    last_start = operations[-1].call_time or 0
    first_end = operations[first].return_time or 0
    last_end = operations[last].return_time or 0
    coincidences = (first_start == last_start, first_end == last_end and first != last)
    has_shared_times = any(coincidences) if len(operations) > 2 else all(coincidences)
    has_two_units = first != last and first_end - last_start > UNIT_RATIO * max(last_end - first_end, first_start, 1)
    is_damaged = has_two_units or has_shared_times
    return last_start <= first_end and is_damaged and len({op.process for op in history}) > 1


def _event_numbers(pairs: Pairs) -> Iterator[int]:
    """Yield the event numbers of all calls and returns, in order."""
    return (pairs.calls[code] if code >= 0 else pairs.ends[~code] for code in interruptible(pairs.events))


def _completed_pairs(recording: Recording, pairs: Pairs) -> Iterator[tuple[int, int]]:
    """Yield the (call, return) event numbers of the operations whose outcome is known."""
    code = recording.code
    return (
        pair
        for pair in zip(interruptible(pairs.calls), pairs.ends, strict=True)
        if pair[1] >= 0 and code[pair[1]] & TYPE != INFO
    )


def _find_time_problem(recording: Recording, pairs: Pairs) -> str:
    """Return why the events cannot be ordered by time, or ""."""
    time = recording.time
    line = recording.line
    if MISSING in time:
        for number in _event_numbers(pairs):
            if time[number] == MISSING:
                where = f"{recording.source}:{line[number]}"
                return f"{where}: no time; to be ordered by time, each call and return needs a time"
    for call, end in _completed_pairs(recording, pairs):
        if time[end] < time[call]:
            advice = "use one clock for both times, or --field end=NAME if another field has the end"
            return f"{recording.source}:{line[end]}: the operation ends before it starts; {advice}"
    return ""


class TimeOrder:
    """The order of events by time. Operations that share an endpoint are concurrent, unless they belong to one process.

    A history can express this for only one process per timestamp: with two, one process would have to return before the
    other calls. So unless `is_exact` is true, the real order lies between `relaxed_history` and `strict_history`.
    Raises HistoryError.
    """

    def __init__(self, recording: Recording, pairs: Pairs) -> None:
        if problem := _find_time_problem(recording, pairs):
            raise HistoryError(problem)
        self._recording = recording
        self._pairs = pairs
        self._ties = _find_ties(recording, pairs)
        self._preferred_process = {timestamp: next(iter(tie)) for timestamp, tie in self._ties.items()}
        self.is_exact = all(len(tie) == 1 for tie in self._ties.values())

    def relaxed_history(self) -> History:
        """Return a history that keeps one process's order per timestamp. If it is not linearizable, neither is the
        file.
        """
        return self._build_history(
            number for timestamp, tie in self._ties.items() for number in tie[self._preferred_process[timestamp]]
        )

    def strict_history(self, witnesses: Iterable[Iterable[Operation]]) -> History:
        """Return a history that keeps the order of all processes. If it is linearizable, so is the file.

        Ties are broken to agree with the witnesses. Where that is impossible, the next call of `relaxed_history` keeps
        the order of a process that the witnesses violate.
        """
        required = self._find_required_calls(witnesses)
        process = self._recording.process
        tied_order = dict[int, None]()
        for timestamp, tie in self._ties.items():
            remaining = {owner: deque(numbers) for owner, numbers in tie.items()}
            while remaining:
                owner = next(iter(remaining))
                visited = set[int]()
                while owner not in visited:
                    visited.add(owner)
                    call = next(
                        (call for call in required.get(remaining[owner][0], ()) if call not in tied_order), None
                    )
                    if call is None:
                        break
                    owner = process[call]
                else:
                    self._preferred_process[timestamp] = owner
                tied_order[remaining[owner].popleft()] = None
                if not remaining[owner]:
                    del remaining[owner]
        return self._build_history(tied_order)

    def _find_required_calls(self, witnesses: Iterable[Iterable[Operation]]) -> dict[int, list[int]]:
        """For each tied return, return the last tied call of each process that a witness requires before it."""
        time = self._recording.time
        line = self._recording.line
        process = self._recording.process

        pairs = zip(self._pairs.calls, self._pairs.ends, strict=True)
        events: dict[object, tuple[int, int]] = {(process[c], line[c], time[c]): (c, end) for c, end in pairs}
        tied = (number for tie in self._ties.values() for numbers in tie.values() for number in numbers)
        position = {number: position for position, number in enumerate(tied)}

        required = {}
        for witness in witnesses:
            called: dict[int, dict[int, int]] = defaultdict(dict)
            for op in witness:
                call, end = events[self._recording.processes[op.process], op.line, op.call_time]
                if call in position:
                    last = called[time[call]]
                    last[process[call]] = max(call, last.get(process[call], call), key=position.__getitem__)
                if end in position:
                    required[end] = [*called[time[end]].values()]
        return required

    def _build_history(self, tied_order: Iterable[int]) -> History:
        """Return the history in time order. At equal times, calls come first, then `tied_order`, then returns."""
        time = self._recording.time
        codes = self._recording.code
        keys = [
            (timestamp, RETURN if code & TYPE else CALL, 0)
            for timestamp, code in zip(interruptible(time), codes, strict=True)
        ]
        for position, number in enumerate(tied_order):
            keys[number] = time[number], TIED, position
        return History.of_recording(*_sort_events(self._recording, self._pairs, keys))


def _sort_events(recording: Recording, pairs: Pairs, keys: list[tuple[int, int, int]]) -> tuple[Recording, Pairs]:
    """Return the recording and its pairs with the events sorted by `keys`."""
    order = sorted(range(len(recording)), key=keys.__getitem__)
    new_number = array("i", [MISSING]) * (len(order) + 1)  # so that MISSING stays MISSING
    for position, number in enumerate(interruptible(order)):
        new_number[number] = position
    end_of = dict(zip(pairs.calls, pairs.ends, strict=True))
    operation_of = dict[int, int]()
    sorted_pairs = Pairs(array("i"), array("i"), array("q"))
    for number in interruptible(order):
        if number in end_of:
            operation_of[end_of[number]] = len(sorted_pairs.calls)
            sorted_pairs.events.append(len(sorted_pairs.calls))
            sorted_pairs.calls.append(new_number[number])
            sorted_pairs.ends.append(new_number[end_of[number]])
        elif number in operation_of and recording.code[number] & TYPE != INFO:
            sorted_pairs.events.append(~operation_of[number])
    return recording.permuted_copy(order), sorted_pairs


def _find_ties(recording: Recording, pairs: Pairs) -> dict[int, dict[int, list[int]]]:
    """Return, by time and process, the events of a process that returns and calls again at that time.

    A process whose operations overlap stands for several clients, so it has no order.
    """
    if not recording.has_sequential_processes:
        return {}
    time = recording.time
    process = recording.process
    end_of = dict(_completed_pairs(recording, pairs))
    ends = dict(zip(pairs.calls, pairs.ends, strict=True))
    calls = sorted(ends, key=lambda call: (time[call], max(time[call], time[max(call, ends[call])])))
    ties: dict[int, dict[int, list[int]]] = defaultdict(dict)
    previous: dict[int, int] = {}
    tied: list[int] = []
    shared: set[int] = set()
    for call in interruptible(calls):
        if (end := previous.get(process[call])) == time[call]:
            tied.append(call)
        elif end is not None and end > time[call]:
            shared.add(process[call])
        if call in end_of:
            previous[process[call]] = time[end_of[call]]
    for call in tied:
        if process[call] not in shared:
            ties[time[call]][process[call]] = []
    if not ties:
        return ties

    for call in interruptible(calls):
        events = (call, end_of[call]) if call in end_of else (call,)
        for number in events:
            if process[call] in ties.get(time[number], ()):
                ties[time[number]][process[call]].append(number)
    return ties
