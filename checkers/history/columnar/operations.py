"""The operations of a recording, built on demand from its columns."""

from array import array
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property, partial
from itertools import chain, compress, repeat
from math import nan
from operator import ne
from typing import TYPE_CHECKING, cast, overload

from msgspec import UNSET, Struct
from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.arrays import (
    as_words,
    first_indexes,
    gather,
    indexes_where,
    map_columns,
    renumber,
    select_indexes,
)
from splitbrain.checkers.history.columnar.codes import (
    FAIL,
    INFO,
    KIND,
    NONE_CODE,
    OK,
    PAIR,
    TYPE,
    TYPE_BITS,
    UNSET_CODE,
)
from splitbrain.checkers.history.columnar.columns import LazyOperations
from splitbrain.checkers.history.columnar.events import NO_VERSION, Recording
from splitbrain.checkers.history.columnar.kernels import combine_codes
from splitbrain.checkers.history.operation import MISSING, Key, Operation, Status

if TYPE_CHECKING:
    Integers = array[int]

OUTLINE_BATCH_SIZE = 1 << 12  # operations
STATUS: dict[int, Status] = {OK: "ok", FAIL: "fail", INFO: "info"}


class _Outline(Struct, gc=False):
    """The fields of an operation that a step may read. Several times faster to build than an `Operation`."""

    f: str
    status: Status
    error: str | None
    value: object
    result: object
    key: object
    version: int | None
    actual: object
    replied: int
    recorded_as = ""  # nothing in a recording has been translated

    @property
    def echoed(self) -> bool:
        """Whether the non-null result equals the argument, and was not explicitly recorded as a reply."""
        return self.result is not None and self.result == self.value and not self.replied


class RecordedOperations(LazyOperations):
    """Operations in call order. Repeated access returns equal operations, not the same object.

    `calls` and `ends` hold the numbers of their events, which are also their ranks. An end is MISSING if the operation
    has no completion.
    """

    def __init__(self, recording: Recording, calls: "Integers", ends: "Integers") -> None:
        self.recording = recording
        self.calls = calls
        self.ends = ends
        self._names = [*recording.names]
        self._processes = [*recording.processes]
        self._errors: list[str | None] = [None, *list(recording.errors)[1:]]

    def __len__(self) -> int:
        return len(self.calls)

    @overload
    def __getitem__(self, index: int) -> Operation: ...
    @overload
    def __getitem__(self, index: slice) -> "RecordedOperations": ...
    def __getitem__(self, index: int | slice) -> "Operation | RecordedOperations":
        if isinstance(index, slice):
            return RecordedOperations(self.recording, self.calls[index], self.ends[index])
        return self._build_operation(self.calls[index], self.ends[index])

    def __iter__(self) -> Iterator[Operation]:
        return interruptible(map(self._build_operation, self.calls, self.ends))

    def at(self, indexes: Sequence[int]) -> "RecordedOperations":
        """Return the operations at these indexes, in that order."""
        return _Selection(self, indexes)

    def endpoints(self, timed: bool) -> tuple[list[float], list[float]]:
        """Return the calls and the returns, as times or else as ranks; NaN for an operation that never returned."""
        code = self.recording.code
        time: Sequence[int] = self.recording.time if timed else range(len(code))
        returned = [end if end >= 0 and code[end] & TYPE != INFO else MISSING for end in self.ends]
        return [time[call] for call in self.calls], [time[end] if end >= 0 else nan for end in returned]

    def outcomes(self) -> "tuple[list[tuple[str, Status]], list[int]]":
        """Return the distinct (name, status) pairs, and for each operation the index of its pair."""
        code = self.recording.code
        ends = zip(self.calls, self.ends, strict=True)
        numbers = [code[call] | (code[end] & TYPE if end >= 0 else INFO) for call, end in ends]
        index = {number: index for index, number in enumerate(dict.fromkeys(numbers))}
        kinds = [(self._names[number >> TYPE_BITS], STATUS[number & TYPE]) for number in index]
        return kinds, [index[number] for number in numbers]

    def until(self, count: int, rank: int) -> "RecordedOperations":
        """Return the first `count` operations as of `rank`, without later completions."""
        ends = self.ends[:count]
        for index in indexes_where(lambda end: end > rank, ends):
            ends[index] = MISSING
        return RecordedOperations(self.recording, self.calls[:count], ends)

    def _build_operation(self, call: int, end: int) -> Operation:
        """Return the operation made up of an invocation and its completion."""
        r = self.recording
        code = r.code[call]
        time = r.time[call]
        index = r.index
        table = r.table

        status = r.code[end] & TYPE if end >= 0 else INFO
        key = r.key_values[r.key[call]] if r.key is not None else None
        value = table.value(r.value[call])
        call_index = r.line[call] - 1 if index is None else index[call]
        name = self._names[code >> TYPE_BITS]
        process = self._processes[r.process[call]]
        error = self._errors[r.error[end]] if r.error is not None and end >= 0 else None
        lease = None if r.lease is None or r.lease[call] == MISSING else r.lease[call]

        if end < 0:
            return_index = MISSING
        elif index is None:
            return_index = r.line[end] - 1
        else:
            return_index = index[end]
        if status == INFO:
            return Operation(
                f=name, value=value, process=process, key=key, status="info", error=error,
                call_time=None if time == MISSING else time, call_rank=call, call_index=call_index,
                return_index=return_index, line=r.line[call], call_inferred=r.calls_inferred,
                reported=None if end < 0 else table.value(r.value[end]), lease=lease,
            )  # fmt: skip
        result = table.value(r.value[end])
        return_time = r.time[end]
        op = Operation(  # with more than 15 keywords, Python would pass them in a dict, at twice the cost
            f=name, value=value, result=result, process=process, key=key, status=STATUS[status],
            echoed=result is not None and result == value and not (r.replied and r.replied[end]),
            call_time=None if time == MISSING else time, return_time=None if return_time == MISSING else return_time,
            call_rank=call, return_rank=end, call_index=call_index, return_index=return_index, line=r.line[call],
            return_line=r.line[end],
        )  # fmt: skip
        if r.version is None and r.actual is None and error is None and lease is None and not r.calls_inferred:
            return op
        version = None if r.version is None or r.version[end] == NO_VERSION else r.version[end]
        actual = UNSET if r.actual is None else table.value(r.actual[end])
        return replace(op, version=version, actual=actual, error=error, call_inferred=r.calls_inferred, lease=lease)

    def outlines(self) -> list[Operation]:
        """Return stand-ins for the operations, with only the fields that a step may read."""
        r = self.recording
        calls = self.calls
        ends = self.ends
        examples, shape = self.shapes
        names = [op.f for op in examples]
        statuses = [op.status for op in examples]

        fields: tuple[Iterable[object], ...] = (
            [names[number] for number in shape],
            [statuses[number] for number in shape],
            [self._errors[number] for number in gather(r.error, ends)] if r.error else repeat(None),
            r.table.values(gather(r.value, calls)),
            r.table.values(gather(r.value, ends)),
            [r.key_values[number] for number in gather(r.key, calls)] if r.key else repeat(None),
            [None if number == NO_VERSION else number for number in gather(r.version, ends)]
            if r.version
            else repeat(None),
            r.table.values(gather(r.actual, ends)) if r.actual else repeat(UNSET),
            gather(r.replied, ends) if r.replied else repeat(False),
        )

        outlines = cast(list[Operation], [*map(_Outline, *fields)])
        # these have no completion to read from
        for index in select_indexes([status == "info" for status in statuses], shape):
            outlines[index] = self[index]
        return outlines

    @cached_property
    def shapes(self) -> "tuple[list[Operation], Integers]":
        """One operation of each shape, and the shape of each operation.

        Operations of one shape have the same name and status. If they returned, they also agree on whether they have a
        version or an `actual`, and on whether the error is "mismatch".
        """
        r = self.recording
        ends = self.ends
        mismatch = self.recording.errors.get("mismatch", MISSING)
        shape_keys = codes = array("i", [0]) * len(ends)
        combine_codes(r.code, self.calls, ends, codes)
        for column, expected in ((r.version, NO_VERSION), (r.actual, UNSET_CODE), (r.error, mismatch)):
            if column is not None:
                shape_keys = map_columns(partial(_append_shape_bit, expected), shape_keys, codes, gather(column, ends))
        shape, distinct = renumber(shape_keys)
        return [self[first] for first in first_indexes(shape, len(distinct))], shape

    def group_identical(self) -> "tuple[RecordedOperations, Integers]":
        r = self.recording
        calls = as_words(self.calls)
        ends = as_words(self.ends)
        columns: list[Iterable[object]] = [self.shapes[1]]
        columns += [r.table.identify(gather(r.value, events)) for events in (calls, ends)]
        columns += [gather(column, ends) for column in (r.version, r.actual, r.replied) if column is not None]
        if r.key is not None:
            columns.append(gather(r.key, calls))
        if r.error is not None:
            columns.append(map_columns(lambda error, end: error if end >= 0 else 0, gather(r.error, ends), ends))
        group, distinct = renumber(interruptible(zip(*columns, strict=True)))
        return self.at(first_indexes(group, len(distinct))), group

    def arguments(self, f: str) -> list[object]:
        """Return the arguments of the operations of that name."""
        return self._select_values([op.f == f for op in self.examples], self.calls)

    def results(self, f: str) -> list[object]:
        """Return the results of the successful operations of that name."""
        return self._select_values([op.f == f and op.status == "ok" for op in self.examples], self.ends)

    def has_own_results(self, f: str) -> bool:
        """Return whether an operation of that name returned anything but null or its argument."""
        wanted = select_indexes([op.f == f and op.status != "info" for op in self.examples], self.shapes[1])
        arguments, results = (
            gather(self.recording.value, gather(events, wanted)) for events in (self.calls, self.ends)
        )
        return arguments != results and not {NONE_CODE}.issuperset(compress(results, map(ne, arguments, results)))

    def _select_values(self, is_wanted: Sequence[bool], events: "Integers") -> list[object]:
        """Return the values of the events that belong to operations of the wanted shapes."""
        wanted_events = gather(events, select_indexes(is_wanted, self.shapes[1]))
        return self.recording.table.values(interruptible(gather(self.recording.value, wanted_events)))

    @property
    def examples(self) -> Sequence[Operation]:
        return self.shapes[0]

    def without_simple_pair(self, f: str) -> Iterable[Operation]:
        """Return the operations of that name whose argument is anything but a list of two simple values."""
        r = self.recording
        if f not in r.names:
            return ()
        named = r.names[f] << TYPE_BITS
        codes = gather(r.code, self.calls)
        values = gather(r.value, self.calls)
        return self.at(indexes_where(lambda code, value: (code == named) & (value & KIND != PAIR), codes, values))

    def key_column(self) -> "tuple[list[Key], Integers]":
        """Return the keys in order of their first calls, and for each operation the index of its key."""
        r = self.recording
        if r.key is None:
            only: list[Key] = [None]
            return only[: len(self)], array("q", [0]) * len(self)
        key, numbers = renumber(gather(r.key, self.calls))
        return [r.key_values[number] for number in numbers], key


def iter_outlines(operations: Sequence[Operation]) -> Iterator[Operation]:
    """Iterate over the operations cheaply, for callers that only need the fields that a step may read."""
    if not isinstance(operations, RecordedOperations):
        return interruptible(operations)
    batches = (
        operations[start : start + OUTLINE_BATCH_SIZE] for start in range(0, len(operations), OUTLINE_BATCH_SIZE)
    )
    return interruptible(chain.from_iterable(map(RecordedOperations.outlines, batches)))


def _append_shape_bit(expected: int, shape_key: int, code: int, field: int) -> int:
    """Append one bit to a shape key: whether the operation has a reply whose `field` equals `expected`."""
    return shape_key << 1 | (code & TYPE != INFO) & (field == expected)


class _Selection(RecordedOperations):
    """A subset of a recording's operations. Columns are gathered on first use, since most witnesses go unread."""

    def __init__(self, whole: RecordedOperations, indexes: Sequence[int]) -> None:
        self.recording = whole.recording
        self._whole = whole
        self._indexes = indexes
        self._names = whole._names
        self._processes = whole._processes
        self._errors = whole._errors

    def __len__(self) -> int:
        return len(self._indexes)

    @cached_property
    def calls(self) -> "Integers":  # type: ignore[override]
        """The event number of each selected operation's invocation."""
        return gather(self._whole.calls, self._indexes)

    @cached_property
    def ends(self) -> "Integers":  # type: ignore[override]
        """The event number of each selected operation's completion, or MISSING."""
        return gather(self._whole.ends, self._indexes)

    @cached_property
    def shapes(self) -> "tuple[list[Operation], Integers]":
        if "shapes" not in vars(self._whole):
            return super().shapes
        examples, shape = self._whole.shapes
        return examples, gather(shape, self._indexes)
