"""Read CSV files: a header that names the fields, then a row for each operation or event.

A cell is parsed as JSON if possible, and is a string otherwise. An empty cell is null.
"""

import csv
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain

import msgspec

from splitbrain.checkers.formats.csv_number_ambiguity import NumberCells
from splitbrain.checkers.formats.fields_to_events import (
    OPERATION_ALIASES,
    REQUIRED_FIELDS_HINT,
    FieldMapper,
    matches_name,
)
from splitbrain.checkers.history.file_limits import FileLimits
from splitbrain.checkers.history.operation import Event, HistoryError

DELIMITERS = ",;\t|"
LITERALS = {"": None, "null": None, "nil": None, "none": None, "true": True, "false": False, "nan": float("nan")}


def detect_delimiter(line: bytes, f: str = "f") -> str | None:
    """Return the delimiter if the line is a header of 3 or more columns, one for the operation's name; else None."""
    text = line.decode(errors="replace")
    delimiter = max(DELIMITERS, key=text.count)
    names = [name.strip().strip('"') for name in text.split(delimiter)]
    is_header = len(names) > 2 and any(name == f or matches_name(name, f"f|{OPERATION_ALIASES['f']}") for name in names)
    return delimiter if is_header else None


def parse_events(
    lines: Iterable[bytes], fields: FieldMapper, limits: FileLimits, numbers: NumberCells
) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. A title above the header and repeated headers are skipped. Raises HistoryError."""
    rows = _read_rows(iter(lines), fields, limits)
    _, header = next(rows)
    names = [name or f"column {number}" for number, name in enumerate(header, 1)]
    if len(set(names)) < len(names):
        [(repeated, _)] = Counter(names).most_common(1)
        raise HistoryError(f"{fields.source}: two columns are called {repeated!r}; rename one")
    keys = fields.overrides.get("key", "").split(",")
    parsers = [_parse_key if name in keys or matches_name(name, "key") else _parse_cell for name in names]
    for line, cells in rows:
        if not any(cells) or cells == header:
            continue
        if len(cells) < len(header) or any(cells[len(header) :]):
            problem = f"{len(cells)} cells under a header of {len(header)}"
            raise HistoryError(f"{fields.source}:{line}: {problem}; write all cells, and lists in quotes")
        columns = zip(names, parsers, cells, strict=False)
        record = {name: parse(cell) for name, parse, cell in columns if cell or name != "actual"}
        numbers.convert(record, dict(zip(names, cells, strict=False)), fields, line)
        for event in fields.to_events(record, line):
            yield line, event


def _read_rows(lines: Iterator[bytes], fields: FieldMapper, limits: FileLimits) -> Iterator[tuple[int, list[str]]]:
    """Yield the line number and the cells of each row, starting with the header.

    Skips the lines above the header, and increases the process-wide field size limit of `csv`. Raises HistoryError if
    there is no header or the text is malformed.
    """
    for lines_before_header, header in enumerate(lines):
        if delimiter := detect_delimiter(header, fields.overrides.get("f", "f")):
            csv.field_size_limit(max(csv.field_size_limit(), min(limits.line_bytes, 1 << 30)))
            decoded = (line.decode() for line in chain([header], lines))
            reader = csv.reader(decoded, delimiter=delimiter, skipinitialspace=True, strict=True)
            try:
                yield from ((lines_before_header + reader.line_num, [cell.strip() for cell in row]) for row in reader)
            except UnicodeDecodeError:
                raise HistoryError(
                    f"{fields.source}:{lines_before_header + reader.line_num + 1}: not UTF-8 text"
                ) from None
            except csv.Error as error:
                raise HistoryError(
                    f"{fields.source}:{lines_before_header + reader.line_num}: malformed CSV: {error}"
                ) from None
            return
    raise HistoryError(f"{fields.source}: no header such as process,f,key,value,start,end; {REQUIRED_FIELDS_HINT}")


def _parse_key(cell: str) -> object:
    """Parse a key, but not as a float: that would merge the keys 1.1 and 1.10, and the hashes 0e12 and 0e34."""
    value = _parse_cell(cell)
    return cell if type(value) is float else value


def _parse_cell(cell: str) -> object:
    """Return the cell as a JSON value, as one of `LITERALS`, or else as a string. `1.0` becomes the integer 1."""
    try:
        value = msgspec.json.decode(cell)
    except (msgspec.DecodeError, RecursionError):
        return LITERALS.get(cell.lower(), cell)
    return int(value) if type(value) is float and cell.endswith(".0") else value  # as pandas writes columns with gaps
