"""The inner loops that store events in columns, pair them, and work on whole columns."""

from dataclasses import dataclass

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.codes import (
    INFO,
    INTEGER,
    INVOKE,
    KIND_BITS,
    MAX_INLINE_INTEGER,
    NONE_CODE,
    TYPE,
    TYPE_BITS,
)
from splitbrain.checkers.history.operation import MISSING
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, HalfWords, Object, Word, Words, make_array


@cython.ccall
def read_integers(events: Object, field: str, output: Words) -> Bool:
    """Write a field of each event to `output`. Return false unless all are integers that fit into a word."""
    try:
        for number in range(len(output)):
            value = getattr(events[number], field)
            if type(value) is not int:
                return False
            output[number] = value
    except OverflowError:
        return False
    return True


@cython.ccall
def read_names(events: Object, field: str, numbers: Object, output: HalfWords) -> Bool:
    """Write `numbers[name]` for a field of each event. Return false unless all names are integers, strings or None."""
    for number in range(len(output)):
        name = getattr(events[number], field)
        if type(name) is not str and type(name) is not int and name is not None:
            return False
        output[number] = numbers[name]
    return True


@cython.ccall
def is_always(events: Object, field: str, value: object) -> Bool:
    """Return whether a field of every event is this very object."""
    for event in events:  # noqa: SIM110 - a generator is several times slower
        if getattr(event, field) is not value:
            return False
    return True


@cython.ccall
def add_types(code: HalfWords, types: HalfWords) -> None:
    """Turn the number of each event's name into its code."""
    for number in range(len(code)):
        code[number] = code[number] << TYPE_BITS | types[number]


@cython.ccall
def list_values(events: Object, code: HalfWords, process: HalfWords, nemesis: Word) -> list[object]:
    """Return the values of the events. Those of an `info` or the nemesis may be anything, and become None."""
    return [
        None if code[number] & TYPE == INFO or process[number] == nemesis else events[number].value
        for number in range(len(code))
    ]


@cython.ccall
def encode_values(values: Object, numbers: Object, interned: Object, encode_other: Object, output: Words) -> None:
    """Write the codes of values, as `ValueTable.code` would. That is called only for those that are less common."""
    for number in range(len(output)):
        value = values[number]
        if value is None:
            output[number] = NONE_CODE
        elif type(value) is int and -MAX_INLINE_INTEGER <= value < MAX_INLINE_INTEGER:
            integer: Word = value
            output[number] = integer << KIND_BITS | INTEGER
        elif type(value) is str:
            index: Word = numbers.setdefault(value, len(interned))
            if index == len(interned):
                interned.append(value)
            output[number] = index << KIND_BITS
        else:
            output[number] = encode_other(value)


@cython.ccall
def is_ascending(column: Words, previous: Word) -> Bool:
    """Return whether every element is greater than the one before it, and the first is greater than `previous`."""
    for element in column:
        if element <= previous:
            return False
        previous = element
    return True


@cython.ccall
def is_one_less(first: Words, second: Words) -> Bool:
    """Return whether each element of the first column is one less than that of the second."""
    for number in range(len(first)):  # noqa: SIM110 - a generator is several times slower
        if first[number] != second[number] - 1:
            return False
    return True


@cython.cclass
@dataclass(repr=False, eq=False)
class Pairing:
    """The state of pairing. `calls`, `ends` and `events` are as in `events.Pairs`, with room to spare."""

    code: HalfWords
    process: HalfWords
    key: HalfWords  # empty if there are no keys
    nemesis: Word
    pending: Words  # the open operation of each process, or MISSING
    calls: HalfWords
    ends: HalfWords
    events: Words
    operation_count: Word = 0
    event_count: Word = 0


@cython.ccall
def pair_events(pairing: Pairing, begin: Word, end: Word) -> Word:
    """Pair the events from `begin` to `end`. Return the first one that does not fit its process, or MISSING."""
    code, key, pending = pairing.code, pairing.key, pairing.pending
    for number in range(begin, end):
        process = pairing.process[number]
        if process == pairing.nemesis:
            continue
        operation = pending[process]
        if (operation == MISSING) != (code[number] & TYPE == INVOKE):
            return number
        if operation == MISSING:
            pairing.calls[pairing.operation_count] = number
            pending[process] = pairing.events[pairing.event_count] = pairing.operation_count
            pairing.operation_count += 1
            pairing.event_count += 1
            continue
        call = pairing.calls[operation]
        if code[call] >> TYPE_BITS != code[number] >> TYPE_BITS or (len(key) and key[call] != key[number]):
            return number
        pending[process], pairing.ends[operation] = MISSING, number
        if code[number] & TYPE != INFO:
            pairing.events[pairing.event_count] = ~operation
            pairing.event_count += 1
    return MISSING


@cython.ccall
def combine_codes(code: HalfWords, calls: HalfWords, ends: HalfWords, output: HalfWords) -> None:
    """Write the code that each operation's completion has, or would have if it were an `info`."""
    for number in range(len(calls)):
        output[number] = code[ends[number]] if ends[number] != MISSING else code[calls[number]] | INFO


@cython.ccall
def gather_words(column: Words, indexes: Words, output: Words) -> None:
    """Write the elements at these indexes to `output`. As in Python, index -1 is the last element."""
    for position in range(len(indexes)):
        index = indexes[position]
        output[position] = column[index if index >= 0 else index + len(column)]


@cython.ccall
def gather_half_words(column: HalfWords, indexes: Words, output: HalfWords) -> None:
    """Like `gather_words`, for a narrower column."""
    for position in range(len(indexes)):
        index = indexes[position]
        output[position] = column[index if index >= 0 else index + len(column)]


@cython.ccall
def widen(column: HalfWords, output: Words) -> None:
    """Copy a narrow column to a wide one."""
    for index in range(len(column)):
        output[index] = column[index]


@cython.ccall
def find_wanted(wanted: Words, column: Words, output: Words) -> Word:
    """Write the indexes of the elements n for which `wanted[n]` is not 0, and return how many there are."""
    count = 0
    for index in range(len(column)):
        if wanted[column[index]]:
            output[count] = index
            count += 1
    return count


@cython.ccall
def find_first_indexes(numbers: Words, output: Words) -> None:
    """Write the index of the first occurrence of each number."""
    for index in range(len(numbers) - 1, -1, -1):
        output[numbers[index]] = index


@cython.ccall
def find_pending(events: Words, operations: Word) -> list[int]:
    """Return the operations that have no return among the events."""
    returned = make_array(operations)
    for code in interruptible(events):
        if code < 0:
            returned[~code] = 1
    return [operation for operation in range(operations) if not returned[operation]]


@cython.ccall
def count_by_key(key: Words, events: Words, operation_counts: Words, event_counts: Words) -> None:
    """Count the operations and the events of each key."""
    for code in interruptible(events):
        number = key[max(code, ~code)]
        operation_counts[number] += code >= 0
        event_counts[number] += 1


@cython.ccall
def distribute_by_key(
    key: Words, events: Words, first_operation: Words, first_event: Words, operations: Words, key_events: Words
) -> None:
    """Write the operations and the events of each key from the given offsets on, renumbering the events from 0."""
    local_index, called, written = make_array(len(key)), make_array(len(first_event)), make_array(len(first_event))
    for code in interruptible(events):
        operation = max(code, ~code)
        number = key[operation]
        if code >= 0:
            operations[first_operation[number] + called[number]], local_index[operation] = operation, called[number]
            called[number] += 1
        key_events[first_event[number] + written[number]] = (
            local_index[operation] if code >= 0 else ~local_index[operation]
        )
        written[number] += 1


@cython.ccall
def select_events(events: Words, indexes: Words, operations: Word, output: Words) -> Word:
    """Write the events of the operations at these indexes, renumbered from 0, and return how many there are."""
    number, count = make_array(operations, -1), 0
    for position in range(len(indexes)):
        number[indexes[position]] = position
    for code in interruptible(events):
        new = number[max(code, ~code)]
        if new >= 0:
            output[count] = new if code >= 0 else ~new
            count += 1
    return count
