"""Events stored as columns, at about 30 bytes per event.

Readers add events in batches. The events are then ordered and paired, which also validates them. An operation is
represented by the event numbers of its invocation and its completion, from which `checkers.history.columnar.operations`
builds an `Operation` on demand.
"""

from array import array
from collections.abc import Iterable, Sequence
from copy import copy
from itertools import islice
from operator import attrgetter, le
from types import NoneType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn

from msgspec import UNSET, UnsetType

from splitbrain.checkers.budget import Budget, BudgetExceededError, Meter, interruptible
from splitbrain.checkers.history.columnar import kernels as k
from splitbrain.checkers.history.columnar.codes import FAIL, INFO, INVOKE, NONE_CODE, OK, TYPE, TYPE_BITS, UNSET_CODE
from splitbrain.checkers.history.columnar.values import ValueTable
from splitbrain.checkers.history.display import UPDATES
from splitbrain.checkers.history.leases import FOREVER
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.operation import (
    MISSING,
    NEMESIS,
    UNKNOWN_PROCESS,
    Event,
    HistoryError,
    Key,
    is_mismatch,
)
from splitbrain.checkers.history.steps import WITH_STEPS, has_log_steps
from splitbrain.checkers.history.timestamps import EXPECTED_TIME_FORMAT, TimeFormats, parse_timestamp, to_nanoseconds
from splitbrain.checkers.history.values import PLAIN, NotAValueError, exact_key
from splitbrain.checkers.kernels.c_types import Words, make_array

if TYPE_CHECKING:
    Integers = array[int]

TYPES: Final = {"invoke": INVOKE, "ok": OK, "fail": FAIL, "info": INFO}
NO_VERSION: Final = -1 << 63
BATCH_SIZE = 4096  # events
BYTES_PER_NAME = 160
MAX_REPR_LENGTH = 100  # characters of a value in a message
EVENTS_PER_CLOCK_CHECK = 1 << 16
MAX_UNREPORTED_SKEW_NS = 1_000_000  # times that run backwards by more than this are reported
PROCESS_TYPES = frozenset({int, str})
INDEX_TYPES = frozenset({int, NoneType})
INTEGER_TYPES = {int}
VERSION_TYPES = frozenset({int, UnsetType, NoneType})
ERROR_TYPES = frozenset({str, UnsetType, NoneType})
REPLY_FIELDS = "version", "error", "actual", "replied"


class Interner(dict[Any, int]):
    """A table that assigns consecutive numbers, from 0, to names on their first lookup."""

    def __missing__(self, name: object) -> int:
        self[name] = number = len(self)
        return number


def _list_added(numbers: Interner, known: int) -> list[Any]:
    """Return the names after the first `known`, in time proportional to their number."""
    return [*islice(reversed(numbers), len(numbers) - known)][::-1]


class Pairs(NamedTuple):
    """Operations in call order, as the event numbers of their invocations and completions (-1 for none).

    `events` has the format of `Columns.events`.
    """

    calls: "Integers"
    ends: "Integers"
    events: "Integers"


class Recording:
    """The events of one history: `add` them, then `pair` them. Both raise HistoryError for the first malformed event.

    Both count against the meter, and raise BudgetExceededError if its budget runs out.
    """

    def __init__(self, source: str, meter: Meter | None = None, limits: FileLimits = DEFAULT_LIMITS) -> None:
        self.source = source
        self.line = array("q")
        self.code = array("i")
        self.process = array("i")
        self.time = array("q")
        self.value = array("q")
        self.key: Integers | None = None
        self.index: Integers | None = None  # None while every index equals the zero-based line number
        self.version: Integers | None = None
        self.error: Integers | None = None
        self.actual: Integers | None = None
        self.replied: Integers | None = None
        self.lease: Integers | None = None  # in nanoseconds, or MISSING
        self.table = ValueTable(limits)
        self.names = Interner()
        self.processes = Interner()
        self.keys = Interner()
        self.errors = Interner({UNSET: 0})
        self.key_values: list[Key] = []
        self.fault_names: set[str] = set()
        """The operations of the nemesis in the file, even if the reader has dropped their events."""
        self.replies_have_arguments = False
        """Whether the argument of an update may appear only in its completion, as in Jepsen's formats."""
        self.replies_have_keys = False
        """Whether the key of an operation is that of its completion, since the invocation may lack it."""
        self.calls_inferred = False
        """Whether the file had only completions. Each then follows a made-up invocation with the same index."""
        self.has_sequential_processes = True
        """Whether an operation follows the one of its process that ends at the time at which it starts."""
        self.time_formats = TimeFormats()
        self._meter = meter or Meter(Budget())
        self._size = 0
        self.by_index = True
        """Whether events are ordered by index, which requires every event to have one."""
        self._ascending = True
        # all times, once any is fractional; their unit is inferred in `pair`
        self._fractional_times: array[float] | None = None
        self._newest_index = MISSING

    def __len__(self) -> int:
        return len(self.code)

    def extend(self, events: Iterable[tuple[int, Event]]) -> None:
        """Add (line, event) pairs."""
        pairs = iter(events)
        while batch := list(islice(pairs, BATCH_SIZE)):
            self.add([line for line, _ in batch], [event for _, event in batch])

    def add(self, lines: Sequence[int], events: Sequence[Event]) -> None:
        """Validate a batch of events, append them with their line numbers, and charge their memory to the meter."""
        before = len(self.code)
        line_column = array("q", lines)
        code, process = self._encode_names(lines, events)
        self.code += code
        self.process += process
        self.line += line_column
        values = k.list_values(events, code, process, self.processes.get(NEMESIS, MISSING))
        if not self.names.keys().isdisjoint(WITH_STEPS):  # what an indeterminate transaction on logs reported counts
            for position in [
                i for i, event in enumerate(events) if event.type == "info" and has_log_steps(event.value)
            ]:
                values[position] = events[position].value
        self.value += self._encode_values("value", lines, values)
        self._add_keys(lines, events, before)
        self._add_indexes(line_column, events, before)
        self._add_times(lines, events)
        self._add_replies(lines, events, before)
        self._add_leases(lines, events, before)
        self._charge_memory(lines)

    def _encode_names(self, lines: Sequence[int], events: Sequence[Event]) -> "tuple[Integers, Integers]":
        """Return the code and the process number of each event. Raises HistoryError if a name is malformed."""
        code, types, process = (array("i", [0]) * len(events) for _ in range(3))
        known_names = len(self.names)
        type_numbers = Interner(TYPES)
        if not (
            k.read_names(events, "f", self.names, code)
            and all(type(f) is str and f for f in _list_added(self.names, known_names))
            and k.read_names(events, "type", type_numbers, types)
            and len(type_numbers) == len(TYPES)
            and k.read_names(events, "process", self.processes, process)
            and None not in self.processes
        ):
            self._raise_malformed(lines, events)
        k.add_types(code, types)
        return code, process

    def _raise_malformed(self, lines: Sequence[int], events: Sequence[Event]) -> NoReturn:
        """Raise for the first event with a malformed field."""
        for line, event in zip(lines, events, strict=True):
            where = f"{self.source}:{line}:"
            process_type = type(event.process)
            if process_type not in PROCESS_TYPES:
                raise HistoryError(f"{where} process {event.process!r}; a process must be an integer or a string")
            if type(event.f) is not str or not event.f:
                raise HistoryError(f"{where} f {event.f!r}; f must be the name of an operation")
            if type(event.type) is not str or event.type not in TYPES:
                raise HistoryError(f"{where} type {event.type!r}; expected one of {', '.join(TYPES)}")
            if type(event.index) not in INDEX_TYPES:
                raise HistoryError(f"{where} index {event.index!r}; an index must be an integer")
            if parse_timestamp(event.time) is None:
                raise HistoryError(f"{where} time {event.time!r}; {EXPECTED_TIME_FORMAT}")
            if type(event.version) not in VERSION_TYPES:
                raise HistoryError(f"{where} version {event.version!r}; a version must be an integer")
            if type(event.error) not in ERROR_TYPES:
                raise HistoryError(f"{where} error {event.error!r}; an error must be a string")
        raise AssertionError("one of the events is malformed")

    def _encode_values(self, name: str, lines: Sequence[int], values: Sequence[object]) -> "Integers":
        """Return the codes of the values. Raises HistoryError, naming the field `name` and the line, for a bad one."""
        try:
            return self.table.codes(values)
        except NotAValueError:
            for line, value in zip(lines, values, strict=True):
                try:
                    self.table.code(value)
                except NotAValueError as error:
                    raise HistoryError(f"{self.source}:{line}: {name} {_short_repr(value)} {error}") from None
            raise

    def _add_keys(self, lines: Sequence[int], events: Sequence[Event], before: int) -> None:
        """Append the events' key numbers. The first non-null key creates the column, padded for `before` events."""
        if self.key is None:
            if k.is_always(events, "key", None):
                return
            self._intern_key(None, 0)
            self.key = array("i", [0]) * before
        numbers = array("i", [0]) * len(events)
        are_plain = k.read_names(events, "key", self.keys, numbers)
        self.key_values += _list_added(self.keys, len(self.key_values))  # a plain key is its own `exact_key`
        self.key.extend(
            numbers
            if are_plain
            else [self._intern_key(event.key, line) for event, line in zip(events, lines, strict=True)]
        )

    def _intern_key(self, key: Key, line: int) -> int:
        """Return the number of a key, assigning the next one if it is new. Raises HistoryError for an invalid key."""
        try:
            frozen: Any = key if type(key) in PLAIN else self.table.freeze_value(key)
        except NotAValueError as error:
            raise HistoryError(f"{self.source}:{line}: key {_short_repr(key)} {error}") from None
        number = self.keys[exact_key(frozen)]
        if number == len(self.key_values):
            self.key_values.append(frozen)
        return number

    def _add_indexes(self, lines: Words, events: Sequence[Event], before: int) -> None:
        """Append the events' indexes. No column is stored as long as each index is its line number minus 1."""
        indexes = make_array(len(events))
        if not k.read_integers(events, "index", indexes):
            if not INDEX_TYPES.issuperset(type(event.index) for event in events):
                self._raise_malformed(lines, events)
            for position, event in enumerate(events):
                try:
                    indexes[position] = MISSING if event.index is None else event.index
                except OverflowError:
                    raise HistoryError(
                        f"{self.source}:{lines[position]}: index {event.index} is out of range"
                    ) from None
        self._track_index_order(indexes)
        if self.index is None:
            if k.is_one_less(indexes, lines):
                return
            self.index = array("q", [line - 1 for line in self.line[:before]])
        self.index += indexes

    def _track_index_order(self, indexes: Words) -> None:
        """Update whether all events so far have an index, and whether the indexes are strictly ascending."""
        if self.by_index and indexes:
            self._ascending = self._ascending and k.is_ascending(indexes, self._newest_index)
            self._newest_index = indexes[-1]
            self.by_index = self._ascending or min(indexes) >= 0

    def _add_times(self, lines: Sequence[int], events: Sequence[Event]) -> None:
        """Parse and append the events' times, switching to a column of floats once a time has a fraction."""
        if self._fractional_times is None:
            times = make_array(len(events))
            if k.read_integers(events, "time", times):
                self.time += times
                return
        stamps: list[Any] = [parse_timestamp(event.time) for event in events]
        if None in stamps:
            self._raise_malformed(lines, events)
        if str in map(type, map(attrgetter("time"), events)):
            self.time_formats.add(lines, events, stamps)
        if self._fractional_times is None and not set(map(type, stamps)) <= INTEGER_TYPES:
            self._fractional_times = array("d", self.time)
        if self._fractional_times is None:
            self.time.extend(stamps)
        else:
            self._fractional_times.extend(stamps)

    def _add_replies(self, lines: Sequence[int], events: Sequence[Event], before: int) -> None:
        """Add the fields that only some completions have."""
        if all(getattr(self, field) is None and k.is_always(events, field, UNSET) for field in REPLY_FIELDS):
            return
        versions = [event.version for event in events]
        errors = [event.error for event in events]
        actuals = [event.actual for event in events]
        count = len(versions)
        if None in versions or None in errors or None in actuals:
            versions = [UNSET if version is None else version for version in versions]
            errors = [UNSET if error is None else error for error in errors]
            # the writer emits every field, so null means unset
            if any(event.actual is None and event.type == "invoke" for event in events):
                actuals = [UNSET if actual is None else actual for actual in actuals]
        if not (VERSION_TYPES.issuperset(map(type, versions)) and ERROR_TYPES.issuperset(map(type, errors))):
            self._raise_malformed(lines, events)
        if self.version is not None or versions.count(UNSET) < count:
            encoded = [NO_VERSION if version is UNSET else version for version in versions]
            self.version = self._ensure_column(self.version, "q", NO_VERSION, before)
            try:
                self.version.extend(array("q", encoded))
            except OverflowError:
                line, version = next(
                    (line, v) for line, v in zip(lines, encoded, strict=True) if v != NO_VERSION and abs(v) >> 63
                )
                raise HistoryError(f"{self.source}:{line}: version {version} is out of range") from None
        if self.error is not None or errors.count(UNSET) < count:
            self.error = self._ensure_column(self.error, "i", 0, before)
            codes = {error: self.errors["mismatch" if is_mismatch(error) else error] for error in dict.fromkeys(errors)}
            self.error.extend(array("i", [codes[error] for error in errors]))
        if self.actual is not None or actuals.count(UNSET) < count:
            self.actual = self._ensure_column(self.actual, "q", UNSET_CODE, before)
            self.actual.extend(self._encode_values("actual", lines, actuals))
        replied = [event.replied is True for event in events]
        if self.replied is not None or any(replied):
            self.replied = self._ensure_column(self.replied, "b", 0, before)
            self.replied.extend(replied)

    def _add_leases(self, lines: Sequence[int], events: Sequence[Event], before: int) -> None:
        if self.lease is None and k.is_always(events, "lease_ns", UNSET):
            return
        self.lease = self._ensure_column(self.lease, "q", MISSING, before)
        for line, event in zip(lines, events, strict=True):
            length = event.lease_ns
            if length is not UNSET and (type(length) is not int or length < 0):
                expected = "a lease must be an integer of 0 or more, in nanoseconds"
                raise HistoryError(f"{self.source}:{line}: lease_ns {_short_repr(length)}; {expected}")
            self.lease.append(MISSING if length is UNSET else min(length, FOREVER))

    @staticmethod
    def _ensure_column(column: "Integers | None", typecode: str, missing: int, before: int) -> "Integers":
        """Return the optional column, first creating it with `before` entries of `missing` if it does not exist."""
        return array(typecode, [missing]) * before if column is None else column

    def _columns(self) -> "dict[str, Integers]":
        """Return the per-event columns that exist, by attribute name."""
        names = ("line", "code", "process", "time", "value", "key", "index", *REPLY_FIELDS, "lease")
        return {name: column for name in names if (column := getattr(self, name)) is not None}

    def _charge_memory(self, lines: Sequence[int]) -> None:
        """Charge the growth of the recording to the meter. Raises BudgetExceededError if the budget runs out."""
        size = sum(column.itemsize * len(column) for column in self._columns().values()) + self.table.size
        size += BYTES_PER_NAME * (len(self.names) + len(self.processes) + len(self.keys) + len(self.errors))
        grown = size - self._size
        self._size = size
        if not (self._meter.spend(0, grown) and self._meter.read_clock()):
            last = lines[-1] if lines else 0
            raise BudgetExceededError(f"{self._meter.exhausted} while {self.source} was read, after line {last:,}")

    @property
    def has_fractional_times(self) -> bool:
        return self._fractional_times is not None

    def find_largest_time(self) -> float | None:
        """Return the greatest magnitude of a time as it was recorded, or None if an event of a client has no time."""
        times: Sequence[float] = self._fractional_times or self.time
        nemesis = self.processes.get(NEMESIS, MISSING)
        events = zip(interruptible(times), self.code, self.process, strict=True)
        needed = [time for time, code, process in events if code & TYPE != INFO and process != nemesis]
        return None if MISSING in needed else max(map(abs, times), default=None)

    def convert_times(self, unit_ns: int) -> None:
        """Convert the times to nanoseconds from a unit of that many nanoseconds. Raises OverflowError."""
        times: Sequence[float] = self._fractional_times or self.time
        self.time = array("q", [MISSING if time == MISSING else round(time * unit_ns) for time in interruptible(times)])
        self._fractional_times = None

    def pair(self) -> Pairs:
        """Order the events and pair each invocation with its completion.

        Changes the recording in place: sorts it by index if `by_index`, converts fractional times to nanoseconds and,
        if `replies_have_arguments`, fills in missing arguments.
        """
        if self._fractional_times is not None:
            self.time = to_nanoseconds(self._fractional_times)
            self._fractional_times = None
        if self.by_index and not self._ascending:
            self._sort_by_index()
        pairs = self._pair_events()
        if self.replies_have_arguments:
            self._complete_arguments(pairs)
        if self.replies_have_keys and self.key is not None:
            self._complete_keys(pairs, self.key)
        if self.lease is not None:
            self._complete_leases(pairs, self.lease)
        return pairs

    def _complete_leases(self, pairs: Pairs, lease: "Integers") -> None:
        """Store the lease of each operation with its invocation. If the completion has another, the shorter counts."""
        are_in_replies = all(lease[call] == MISSING for call in interruptible(pairs.calls))
        shortest = min((length for length in lease if length != MISSING), default=MISSING)
        for call, end in zip(interruptible(pairs.calls), pairs.ends, strict=True):
            if end != MISSING and lease[end] != MISSING:
                lease[call] = lease[end] if lease[call] == MISSING else min(lease[call], lease[end])
            elif are_in_replies and (end == MISSING or self.code[end] & TYPE == INFO):
                lease[call] = shortest  # no reply says what the operation has got

    def _complete_keys(self, pairs: Pairs, key: "Integers") -> None:
        """Copy each key from the completion. Raises HistoryError if there is none, since any key may be affected."""
        for call, end in zip(interruptible(pairs.calls), pairs.ends, strict=True):
            if end == MISSING:
                where = f"{self.source}:{self.line[call]}"
                advice = "record the key in invocations too"
                raise HistoryError(f"{where}: no completion, but only completions have the whole key; {advice}")
            key[call] = key[end]

    def _complete_arguments(self, pairs: Pairs) -> None:
        """Copy the argument of an update from its completion if necessary, as Knossos does (`history/complete`).

        This applies if no invocation of that name has an argument. Raises HistoryError if such an update is
        indeterminate, since it may have written anything.
        """
        value = self.value
        code = self.code
        completed = set[int]()
        updates = {number << TYPE_BITS for name, number in self.names.items() if name in UPDATES}
        updates -= {code[call] for call in pairs.calls if value[call] != NONE_CODE}
        bare = [(call, end) for call, end in zip(pairs.calls, pairs.ends, strict=True) if value[call] == NONE_CODE]
        bare = [(call, end) for call, end in bare if code[call] in updates]
        for call, end in bare:
            if end >= 0 and code[end] & TYPE == OK and value[end] != NONE_CODE:
                value[call] = value[end]
                completed.add(code[call])
        for call, end in bare:
            if code[call] in completed and (end < 0 or code[end] & TYPE == INFO):
                where = f"{self.source}:{self.line[call]}"
                f = self.f_of(call)
                raise HistoryError(f"{where}: {f} did not complete, and only completions say what was written")

    def _sort_by_index(self) -> None:
        """Sort the events in place by their `index` field. Raises HistoryError for a duplicate index."""
        assert self.index is not None, "line numbers ascend"
        index = self.index
        order = array("q", sorted(range(len(self)), key=index.__getitem__))
        for position in interruptible(range(1, len(order))):
            first = order[position - 1]
            second = order[position]
            if index[first] == index[second] and not (self.calls_inferred and self.code[first] & TYPE == INVOKE):
                lines = f"{self.source}:{self.line[second]}: index {index[second]} is also on line"
                advice = "indexes must be unique; for several logs in one file, use --order time"
                raise HistoryError(f"{lines} {self.line[first]}; {advice}")
        self._permute(order)

    def permuted_copy(self, order: Sequence[int]) -> "Recording":
        """Return a recording of the same events in that order."""
        other = copy(self)
        other._permute(order)
        return other

    def _permute(self, order: Sequence[int]) -> None:
        """Reorder all columns in place, so that the new event i is the old event `order[i]`."""
        for name, column in self._columns().items():
            setattr(self, name, array(column.typecode, [column[position] for position in interruptible(order)]))

    def _pair_events(self) -> Pairs:
        """Match each client invocation with the next completion of its process. Raises HistoryError on a mismatch."""
        calls = array("i", [0]) * len(self)
        ends = array("i", [MISSING]) * len(self)
        events = make_array(len(self))

        nemesis = self.processes.get(NEMESIS, MISSING)
        pending = make_array(len(self.processes), MISSING)
        keys = array("i") if self.key is None or self.replies_have_keys else self.key
        pairing = k.Pairing(self.code, self.process, keys, nemesis, pending, calls, ends, events)
        for first in range(0, len(self), EVENTS_PER_CLOCK_CHECK):
            self._check_time_limit(first)
            wrong = k.pair_events(pairing, first, min(len(self), first + EVENTS_PER_CLOCK_CHECK))
            if wrong != MISSING and self.code[wrong] & TYPE == INVOKE:
                self._raise_still_pending(wrong, calls[pending[self.process[wrong]]])
            if wrong != MISSING:
                self._raise_unmatched(wrong, pending[self.process[wrong]], calls)
        operation_count = pairing.operation_count
        event_count = pairing.event_count
        del pairing  # an array cannot shrink while there is a view of it
        del calls[operation_count:], ends[operation_count:], events[event_count:]
        return Pairs(calls, ends, events)

    def _check_time_limit(self, number: int) -> None:
        """Raise BudgetExceededError if time is up. `number`, the count of events paired so far, is for the message."""
        if not self._meter.read_clock():
            raise BudgetExceededError(f"{self._meter.exhausted} after {number:,} of {len(self):,} events were paired")

    def _raise_still_pending(self, number: int, invocation: int) -> NoReturn:
        """Raise HistoryError because event `number` is a call by a process whose earlier `invocation` is still open."""
        line = self.line[number]
        process = self.process_of(number)
        if process == UNKNOWN_PROCESS:
            raise HistoryError(
                f"{self.source}:{line}: this invocation overlaps the invocation on line {self.line[invocation]}, "
                "and no process tells their completions apart; record the process, or use --field process=NAME"
            )
        raise HistoryError(
            f"{self.source}:{line}: process {process} invokes {self.f_of(number)} while its {self.f_of(invocation)} of "
            f"line {self.line[invocation]} is still open; a process has one operation at a time, and a new number "
            "after an info"
        )

    def _raise_unmatched(self, number: int, operation: int, calls: "Integers") -> NoReturn:
        """Raise for a completion that does not match its invocation."""
        kind = [*TYPES][self.code[number] & TYPE]
        where = f"{self.source}:{self.line[number]}: process {self.process_of(number)} completes"
        where += f" {self.f_of(number)} ({kind})"
        if operation < 0:
            raise HistoryError(f"{where} but has no open invocation")
        invocation = calls[operation]
        line = self.line[invocation]
        if self.f_of(number) != self.f_of(invocation):
            raise HistoryError(f"{where} but line {line} invoked {self.f_of(invocation)}; a completion repeats f")
        keys = f"on key {self.key_of(number)!r} but line {line} invoked it on {self.key_of(invocation)!r}"
        raise HistoryError(f"{where} {keys}; a completion repeats key")

    def f_of(self, number: int) -> str:
        """Return the operation name of the event at position `number`."""
        name: str = [*self.names][self.code[number] >> TYPE_BITS]
        return name

    def process_of(self, number: int) -> int | str:
        """Return the process of the event at position `number`."""
        process: int | str = [*self.processes][self.process[number]]
        return process

    def key_of(self, number: int) -> Key:
        """Return the key of the event at position `number`."""
        return None if self.key is None else self.key_values[self.key[number]]

    def is_chronological(self) -> bool:
        """Return whether the times of the events never decrease."""
        return all(map(le, self.time, islice(self.time, 1, None)))

    def describe_disorder(self) -> str:
        """Return a warning about times that run backwards, or "" if none does by more than 1 ms."""
        if self.is_chronological():
            return ""

        latest = -1 << 63
        worst = 0
        count = 0
        for time in self.time:
            if time == MISSING:
                continue
            if time >= latest:
                latest = time
            elif latest - time > MAX_UNREPORTED_SKEW_NS:
                count += 1
                worst = max(worst, latest - time)
        if not count:
            return ""
        are = "1 event is" if count == 1 else f"{count} events are"
        return (
            f"{are} stamped more than 1 ms before an earlier event, up to {worst / 1e6:.1f} ms; "
            "events are ordered as in the file, not by time"
        )


def _short_repr(value: object) -> str:
    """Return the value for a message, shortened."""
    text = repr(value)
    return text if len(text) <= MAX_REPR_LENGTH else f"{text[:MAX_REPR_LENGTH]}..."
