"""The operations of a recording, each built when it is asked for."""

from array import array
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property, partial
from itertools import chain, repeat
from math import nan
from typing import TYPE_CHECKING, cast, overload

from msgspec import UNSET, Struct
from msgspec.structs import replace

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.columnar.arrays import chosen, computed, first_places, gathered, where
from splitbrain.checkers.history.columnar.columns import LazyOperations
from splitbrain.checkers.history.columnar.events import FAIL, INFO, NO_VERSION, OK, TYPE, TYPE_BITS, Numbers, Recording
from splitbrain.checkers.history.columnar.value_table import KIND, PAIR, UNSET_CODE
from splitbrain.checkers.history.operation import MISSING, Key, Operation, Status

if TYPE_CHECKING:
    Integers = array[int]

OUTLINED = 1 << 12  # operations at once
STATUS: dict[int, Status] = {OK: "ok", FAIL: "fail", INFO: "info"}


class _Outline(Struct, gc=False):
    """What a step may know of an operation. It is built several times as fast."""

    f: str
    status: Status
    error: str | None
    value: object
    result: object
    key: object
    version: int | None
    actual: object
    replied: int

    @property
    def echoed(self) -> bool:
        return self.result is not None and self.result == self.value and not self.replied


class RecordedOperations(LazyOperations):
    """Operations in order of their calls. Asking twice returns equal operations, not the same object.

    `calls` and `ends` are the numbers of their events, which are also their ranks. An end is MISSING if there is none.
    """

    def __init__(self, recording: Recording, calls: "Integers", ends: "Integers") -> None:
        self.recording, self.calls, self.ends = recording, calls, ends
        self._names, self._processes = [*recording.names], [*recording.processes]
        self._errors: list[str | None] = [None, *list(recording.errors)[1:]]

    def __len__(self) -> int:
        return len(self.calls)

    @overload
    def __getitem__(self, place: int) -> Operation: ...
    @overload
    def __getitem__(self, place: slice) -> "RecordedOperations": ...
    def __getitem__(self, place: int | slice) -> "Operation | RecordedOperations":
        if isinstance(place, slice):
            return RecordedOperations(self.recording, self.calls[place], self.ends[place])
        return self._operation(self.calls[place], self.ends[place])

    def __iter__(self) -> Iterator[Operation]:
        return paced(map(self._operation, self.calls, self.ends))

    def at(self, places: Sequence[int]) -> "RecordedOperations":
        """Return the operations at these places, in that order."""
        return _Selection(self, places)

    def moments(self, timed: bool) -> tuple[list[float], list[float]]:
        """Return the calls and the returns, as times or else as ranks; NaN for an operation that never returned."""
        code = self.recording.code
        time: Sequence[int] = self.recording.time if timed else range(len(code))
        returned = [end if end >= 0 and code[end] & TYPE != INFO else MISSING for end in self.ends]
        return [time[call] for call in self.calls], [time[end] if end >= 0 else nan for end in returned]

    def outcomes(self) -> "tuple[list[tuple[str, Status]], list[int]]":
        """Return each name with each status that occurs, and which of these pairs every operation has."""
        code = self.recording.code
        ends = zip(self.calls, self.ends, strict=True)
        numbers = [code[call] | (code[end] & TYPE if end >= 0 else INFO) for call, end in ends]
        place = {number: place for place, number in enumerate(dict.fromkeys(numbers))}
        kinds = [(self._names[number >> TYPE_BITS], STATUS[number & TYPE]) for number in place]
        return kinds, [place[number] for number in numbers]

    def until(self, count: int, rank: int) -> "RecordedOperations":
        """Return the first operations as they stood at that rank, without later completions."""
        ends = self.ends[:count]
        for place in where(lambda end: end > rank, ends):
            ends[place] = MISSING
        return RecordedOperations(self.recording, self.calls[:count], ends)

    def _operation(self, call: int, end: int) -> Operation:
        """Return the operation made up of an invocation and its completion."""
        r = self.recording
        what, time, index, table = r.code[call], r.time[call], r.index, r.table
        status = r.code[end] & TYPE if end >= 0 else INFO
        key = r.key_values[r.key[call]] if r.key is not None else None
        value, call_index = table.value(r.value[call]), (r.line[call] - 1 if index is None else index[call])
        name, process = self._names[what >> TYPE_BITS], self._processes[r.process[call]]
        error = self._errors[r.error[end]] if r.error is not None and end >= 0 else None
        return_index = MISSING if end < 0 else r.line[end] - 1 if index is None else index[end]
        if status == INFO:
            return Operation(
                f=name, value=value, process=process, key=key, status="info", error=error,
                call_time=None if time == MISSING else time, call_rank=call, call_index=call_index,
                return_index=return_index, line=r.line[call],
            )  # fmt: skip
        result, back = table.value(r.value[end]), r.time[end]
        one = Operation(  # with more than 15 keywords, Python would pass them in a dict, at twice the cost
            f=name, value=value, result=result, process=process, key=key, status=STATUS[status],
            echoed=result is not None and result == value and not (r.replied and r.replied[end]),
            call_time=None if time == MISSING else time, return_time=None if back == MISSING else back,
            call_rank=call, return_rank=end, call_index=call_index, return_index=return_index, line=r.line[call],
            return_line=r.line[end],
        )  # fmt: skip
        if r.version is None and r.actual is None and error is None:
            return one
        version = None if r.version is None or r.version[end] == NO_VERSION else r.version[end]
        actual = UNSET if r.actual is None else table.value(r.actual[end])
        return replace(one, version=version, actual=actual, error=error)

    def outlines(self) -> list[Operation]:
        """Return stand-ins for the operations, with only the fields that a step may read."""
        r, calls, ends, (examples, shape) = self.recording, self.calls, self.ends, self.shapes
        names, statuses = [one.f for one in examples], [one.status for one in examples]
        fields: tuple[Iterable[object], ...] = (
            [names[its] for its in shape],
            [statuses[its] for its in shape],
            [self._errors[its] for its in gathered(r.error, ends)] if r.error else repeat(None),
            r.table.values(gathered(r.value, calls)),
            r.table.values(gathered(r.value, ends)),
            [r.key_values[its] for its in gathered(r.key, calls)] if r.key else repeat(None),
            [None if its == NO_VERSION else its for its in gathered(r.version, ends)] if r.version else repeat(None),
            r.table.values(gathered(r.actual, ends)) if r.actual else repeat(UNSET),
            gathered(r.replied, ends) if r.replied else repeat(False),
        )
        found = cast(list[Operation], [*map(_Outline, *fields)])
        for place in chosen([status == "info" for status in statuses], shape):  # which have no reply to gather
            found[place] = self[place]
        return found

    @cached_property
    def shapes(self) -> "tuple[list[Operation], Integers]":
        """One operation of each shape, and the shape of each operation.

        Operations of one shape have the same name and status. If they returned, they also agree on whether they have a
        version or an `actual`, and on whether the error is "mismatch".
        """
        r, ends = self.recording, self.ends
        called, ended, mismatch = (
            gathered(r.code, self.calls),
            gathered(r.code, ends),
            r.errors.get("mismatch", MISSING),
        )
        names = codes = computed(lambda f, code, end: f | code & TYPE | (end < 0) * INFO, called, ended, ends)
        for column, usual in ((r.version, NO_VERSION), (r.actual, UNSET_CODE), (r.error, mismatch)):
            if column is not None:
                names = computed(partial(_with_bit, usual), names, codes, gathered(column, ends))
        firsts = first_places(names)
        numbers = array("i", [0]) * (max((names[first] for first in firsts), default=0) + 1)
        for number, first in enumerate(firsts):
            numbers[names[first]] = number
        return [self[first] for first in firsts], gathered(numbers, names)

    @property
    def examples(self) -> Sequence[Operation]:
        return self.shapes[0]

    def without_simple_pair(self, f: str) -> Iterable[Operation]:
        """Return the operations of that name whose argument is anything but a list of two simple values."""
        r = self.recording
        if f not in r.names:
            return ()
        named, codes, values = r.names[f] << TYPE_BITS, gathered(r.code, self.calls), gathered(r.value, self.calls)
        return self.at(where(lambda code, value: (code == named) & (value & KIND != PAIR), codes, values))

    def keyed(self) -> "tuple[list[Key], Integers]":
        """Return the keys in order of their first calls, and which of them each operation is on."""
        r = self.recording
        if r.key is None:
            only: list[Key] = [None]
            return only[: len(self)], array("q", [0]) * len(self)
        numbers = Numbers()
        key = array("q", [numbers[r.key[call]] for call in self.calls])
        return [r.key_values[number] for number in numbers], key


def outlined(operations: Sequence[Operation]) -> Iterator[Operation]:
    """Return the operations one by one, for a reader that needs no more of them than a step does."""
    if not isinstance(operations, RecordedOperations):
        return paced(operations)
    stretches = (operations[start : start + OUTLINED] for start in range(0, len(operations), OUTLINED))
    return paced(chain.from_iterable(map(RecordedOperations.outlines, stretches)))


def _with_bit(usual: int, name: int, code: int, field: int) -> int:
    """Return the name of a shape with one more bit: whether there is a reply, and a field of it has that value."""
    return name << 1 | (code & TYPE != INFO) & (field == usual)


class _Selection(RecordedOperations):
    """Some operations of a recording. Their columns are gathered on first use, since few witnesses are ever read."""

    def __init__(self, whole: RecordedOperations, places: Sequence[int]) -> None:
        self.recording, self._whole, self._places = whole.recording, whole, places
        self._names, self._processes, self._errors = whole._names, whole._processes, whole._errors

    def __len__(self) -> int:
        return len(self._places)

    @cached_property
    def calls(self) -> "Integers":  # type: ignore[override]
        return gathered(self._whole.calls, self._places)

    @cached_property
    def ends(self) -> "Integers":  # type: ignore[override]
        return gathered(self._whole.ends, self._places)

    @cached_property
    def shapes(self) -> "tuple[list[Operation], Integers]":
        if "shapes" not in vars(self._whole):
            return super().shapes
        examples, shape = self._whole.shapes
        return examples, gathered(shape, self._places)
