"""The inner loops that store events in columns and pair them."""

from dataclasses import dataclass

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
from splitbrain.checkers.kernels import cython_shims as cython
from splitbrain.checkers.kernels.c_types import Bool, HalfWords, Object, Word, Words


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
