"""Translate a transaction from EDN to the JSON that `LazyEdnTable` stores, without creating its elements as objects."""

from dataclasses import dataclass

from msgspec import Raw

from splitbrain.checkers.formats.edn.kernels.values import (
    CLOSE_LIST,
    CLOSE_VECTOR,
    COLON,
    COMMA,
    MINUS,
    NINE,
    OPEN_LIST,
    OPEN_VECTOR,
    QUOTE,
    ZERO,
    Scanner,
    read_natural,
    read_value,
    skip_gap,
    skip_token,
)
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Object, Word, WritableBytes

UNDERSCORE, LETTER_A, LETTER_I, LETTER_L, LETTER_N, LETTER_U, LETTER_Z = b"_ailnuz"
LOWER_CASE_BIT = 32
TRANSACTION_DEPTH = 3


@cython.cclass
@dataclass(repr=False, eq=False)
class JsonWriter:
    """A buffer for the JSON of one value. `data` is a view of `buffer`."""

    buffer: Object
    data: WritableBytes
    size: Word


@cython.ccall
def create_writer(text_length: Word) -> JsonWriter:
    """Return a writer with room for any value in such a text, which at worst doubles: `:a[` becomes `":a",[`."""
    buffer = bytearray(2 * text_length + 2)
    return JsonWriter(buffer, buffer, 0)


@cython.cfunc
def read_operation_value(scanner: Scanner, writer: JsonWriter | None) -> Object:
    """Read a value. Given a writer, return a vector of integers, keywords, names and nil as `Raw` JSON."""
    start = scanner.offset
    if writer is not None and scanner.data[start] == OPEN_VECTOR:
        writer.size = 0
        if translate_items(scanner, writer, 1):
            return Raw(writer.buffer[: writer.size])
        scanner.offset = start
    return read_value(scanner, 0)


@cython.cfunc
def translate_items(scanner: Scanner, writer: JsonWriter, depth: Word) -> Bool:
    """Write a vector or list as an array. Return False if some part of it has no translation."""
    closing = CLOSE_VECTOR if scanner.data[scanner.offset] == OPEN_VECTOR else CLOSE_LIST
    scanner.offset += 1
    write_byte(writer, OPEN_VECTOR)
    empty_size = writer.size
    while skip_gap(scanner) != closing:
        if writer.size > empty_size:
            write_byte(writer, COMMA)
        if scanner.data[scanner.offset] not in (OPEN_VECTOR, OPEN_LIST):
            if not translate_atom(scanner, writer):
                return False
        elif depth == TRANSACTION_DEPTH or not translate_items(scanner, writer, depth + 1):
            return False
    scanner.offset += 1
    write_byte(writer, CLOSE_VECTOR)
    return True


@cython.cfunc
def translate_atom(scanner: Scanner, writer: JsonWriter) -> Bool:
    """Write a natural number, a simple keyword or string, or nil. Return False for anything else."""
    start = scanner.offset
    if read_natural(scanner) >= 0:
        copy_text(scanner, writer, start)
        return True
    if scanner.data[start] == QUOTE:
        end = find_end_of_name(scanner, start + 1)
        if scanner.data[end] != QUOTE:
            return False
        scanner.offset = end + 1
        copy_text(scanner, writer, start)
        return True
    end = skip_token(scanner)
    if scanner.data[start] == COLON and start + 1 < end == find_end_of_name(scanner, start + 1):
        write_byte(writer, QUOTE)
        copy_text(scanner, writer, start)
        write_byte(writer, QUOTE)
        return True
    if end != start + 3 or scanner.data[start] != LETTER_N:
        return False
    for byte in (LETTER_N, LETTER_U, LETTER_L, LETTER_L):
        write_byte(writer, byte)
    return scanner.data[start + 1] == LETTER_I and scanner.data[start + 2] == LETTER_L


@cython.cfunc
def find_end_of_name(scanner: Scanner, offset: Word) -> Word:
    """Return the offset after a run of letters, digits, hyphens and underscores."""
    while True:
        byte: Word = scanner.data[offset]
        if not (LETTER_A <= byte | LOWER_CASE_BIT <= LETTER_Z or ZERO <= byte <= NINE or byte in (MINUS, UNDERSCORE)):
            return offset
        offset += 1


@cython.cfunc
def copy_text(scanner: Scanner, writer: JsonWriter, start: Word) -> Word:
    """Write the text from `start` to the scanner's offset."""
    for offset in range(start, scanner.offset):
        write_byte(writer, scanner.data[offset])
    return 0


@cython.cfunc
def write_byte(writer: JsonWriter, byte: Word) -> Word:
    """Append a byte."""
    writer.data[writer.size] = byte
    writer.size += 1
    return 0
