"""Read the operations of history.txt and jepsen.log. `jepsen.fast_path` says which lines are regular."""

from dataclasses import dataclass

from splitbrain.checkers.formats.batches import PositionalEvent
from splitbrain.checkers.formats.edn.kernels.json import JsonWriter, read_operation_value
from splitbrain.checkers.formats.edn.kernels.values import (
    COLON,
    NEWLINE,
    NINE,
    RETURN,
    SPACE,
    TAB,
    ZERO,
    Scanner,
    read_name,
    read_natural,
    require,
)
from splitbrain.checkers.history.operation import MISSING
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Object, Word


@cython.cclass
@dataclass(repr=False, eq=False)
class Prefixes:
    """What precedes the operations in their lines.

    A prefix is looked up in `masked`, the text with 0 for every digit, so that timestamps do not make it unique.
    `find_builder` takes it with the first separator, and returns the function that builds a failed or indeterminate
    event, or None if such a line is not regular. `builders` caches its results.
    """

    masked: bytes
    find_builder: Object
    builders: dict[bytes, Object]


@cython.ccall
def read_lines(scanner: Scanner, prefixes: Prefixes, writer: JsonWriter | None, offset: Word) -> Object:
    """Return the events of the consecutive regular lines at this offset."""
    events = []
    scanner.offset = offset
    try:
        while True:
            events.append(read_line(scanner, prefixes, writer))
            offset = scanner.offset
    except ValueError:
        scanner.offset = offset  # for the caller
    return events


@cython.cfunc
def read_line(scanner: Scanner, prefixes: Prefixes, writer: JsonWriter | None) -> Object:
    """Read an operation and its line break as an event."""
    start = scanner.offset
    skip_prefix(scanner)
    prefix = prefixes.masked[start : scanner.offset]
    process = read_natural(scanner)
    separator: Word = scanner.data[scanner.offset]
    cache_key = prefix + b"\t" if separator == TAB else prefix + b" "
    build_failure = prefixes.builders.get(cache_key)
    if build_failure is None:
        build_failure = prefixes.builders[cache_key] = prefixes.find_builder(prefix, separator == TAB)
    require(process >= 0 and build_failure is not None)
    skip_separator(scanner, separator)
    kind = read_name(scanner)
    skip_separator(scanner, separator)
    f = read_name(scanner)
    skip_separator(scanner, separator)
    value = read_operation_value(scanner, writer)
    if kind in ("invoke", "ok"):
        event = PositionalEvent(MISSING, MISSING, kind, process, f, None, value)
    else:
        require(kind in ("fail", "info"))
        event = build_failure(process, kind, f, value, read_error(scanner, separator))
    scanner.offset += 1 if scanner.data[scanner.offset] == RETURN else 0
    require(scanner.data[scanner.offset] == NEWLINE and scanner.offset < len(scanner.text))
    scanner.offset += 1
    return event


@cython.cfunc
def skip_prefix(scanner: Scanner) -> Word:
    """Skip to the first number in the line that is followed by white space and a colon."""
    start = end = scanner.offset
    while scanner.data[end] not in (COLON, NEWLINE) or end == start or not is_blank(scanner.data[end - 1]):
        require(scanner.data[end] != NEWLINE)
        end += 1
    while end > start and is_blank(scanner.data[end - 1]):
        end -= 1
    while end > start and ZERO <= scanner.data[end - 1] <= NINE:
        end -= 1
    scanner.offset = end
    return 0


@cython.cfunc
def is_blank(byte: Word) -> Bool:
    """Return whether the byte is a tab or a space."""
    return byte in (TAB, SPACE)


@cython.cfunc
def skip_separator(scanner: Scanner, separator: Word) -> Word:
    """Skip one tab, or any number of spaces."""
    require(is_blank(separator) and scanner.data[scanner.offset] == separator)
    scanner.offset += 1
    while separator == SPACE and scanner.data[scanner.offset] == SPACE:
        scanner.offset += 1
    return 0


@cython.cfunc
def read_error(scanner: Scanner, separator: Word) -> Object:
    """Read the rest of the line after a separator, or return None at the end of the line."""
    if scanner.data[scanner.offset] != separator:
        return None
    skip_separator(scanner, separator)
    start = scanner.offset
    while scanner.data[scanner.offset] >= SPACE:
        scanner.offset += 1
    error = scanner.text[start : scanner.offset]
    require(scanner.offset > start and error == error.strip())
    return error
