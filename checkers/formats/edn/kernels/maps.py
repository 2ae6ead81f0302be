"""Read the operation maps of a history in EDN. `edn.fast_path` says which maps are regular."""

from dataclasses import dataclass

from msgspec import UNSET

from splitbrain.checkers.formats.batches import MIN_BATCH_SIZE, PositionalEvent
from splitbrain.checkers.formats.edn.kernels.json import (
    LETTER_A,
    LETTER_Z,
    LOWER_CASE_BIT,
    JsonWriter,
    read_operation_value,
)
from splitbrain.checkers.formats.edn.kernels.values import (
    CLOSE_MAP,
    HASH,
    NEWLINE,
    OPEN_MAP,
    RETURN,
    TAB,
    Scanner,
    read_atom,
    read_name,
    read_token,
    read_value,
    require,
    skip_gap,
)
from splitbrain.checkers.history.operation import MISSING
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import ONE, Object, Word

TYPE_FIELD, F_FIELD, PROCESS_FIELD, TIME_FIELD, INDEX_FIELD, VALUE_FIELD, KEY_FIELD, ERROR_FIELD = range(8)
REQUIRED_FIELDS = 1 << TYPE_FIELD | 1 << F_FIELD | 1 << PROCESS_FIELD
MAX_FIELDS = 63  # so that a word has a bit for each


@cython.cclass
@dataclass(repr=False, eq=False)
class MapRun:
    """Consecutive maps: their events and line numbers, and the offset and line at which the last map ends."""

    events: list[Object]
    lines: list[Object]
    end: Word
    line: Word


@cython.ccall
def read_maps(scanner: Scanner, fields: dict[str, Object], writer: JsonWriter | None, run: MapRun) -> None:
    """Add a batch of maps to the run, up to the first irregular one. `fields` numbers the keys that they may have."""
    scanner.offset, line, length = run.end, run.line, len(scanner.text)
    try:
        for _ in range(MIN_BATCH_SIZE):
            while skip_gap(scanner) in (NEWLINE, RETURN, TAB) and scanner.offset < length:
                line += 1 if scanner.data[scanner.offset] == NEWLINE else 0
                scanner.offset += 1
            run.events.append(read_map(scanner, fields, writer))
            run.lines.append(line)
            run.end, run.line = scanner.offset, line
    except ValueError:
        return


@cython.cfunc
def read_map(scanner: Scanner, fields: dict[str, Object], writer: JsonWriter | None) -> Object:
    """Read a map, or a record such as `#jepsen.history.Op{...}`, as an event."""
    if scanner.data[scanner.offset] == HASH:
        require(LETTER_A <= scanner.data[scanner.offset + 1] | LOWER_CASE_BIT <= LETTER_Z)
        scanner.offset += 1
        tag = read_token(scanner)
        require(tag.isascii() and "#" not in tag)
    require(skip_gap(scanner) == OPEN_MAP)
    scanner.offset += 1
    kind: Object = None
    f: Object = None
    process: Object = None
    time: Object = MISSING
    index: Object = MISSING
    value: Object = None
    key: Object = None
    error: Object = None
    seen: Word = 0
    while skip_gap(scanner) != CLOSE_MAP:
        field: Word = fields.get(read_token(scanner), MAX_FIELDS)
        require(field < MAX_FIELDS and not seen & ONE << field)
        seen |= ONE << field
        skip_gap(scanner)
        if field == TYPE_FIELD:
            kind = read_name(scanner)
        elif field == F_FIELD:
            f = read_name(scanner)
        elif field == PROCESS_FIELD:
            process = read_integer(scanner)
        elif field == TIME_FIELD:
            time = read_integer(scanner)
        elif field == INDEX_FIELD:
            index = read_integer(scanner)
        elif field == VALUE_FIELD:
            value = read_operation_value(scanner, writer)
        elif field == KEY_FIELD:
            key = read_value(scanner, 0)
        elif field == ERROR_FIELD:
            error = read_value(scanner, 0)
        else:
            read_value(scanner, 0)  # an ignored field may still be malformed
    scanner.offset += 1
    require(seen & REQUIRED_FIELDS == REQUIRED_FIELDS and kind in ("invoke", "ok", "fail", "info"))
    if key is not None and type(key) is not int and type(key) is not str:
        key = freeze(key)
    return PositionalEvent(index, time, kind, process, f, key, value, UNSET if error is None else str(error))


@cython.cfunc
def read_integer(scanner: Scanner) -> Object:
    """Read an integer."""
    require(scanner.data[scanner.offset] != HASH)
    number = read_atom(scanner)
    require(type(number) is int)
    return number
