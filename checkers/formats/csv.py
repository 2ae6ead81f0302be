"""Read CSV files: a header that names the fields, then a row for each operation or event.

A cell is parsed as JSON if possible, and is a string otherwise. An empty cell is null.

Different strings among the keys and values, such as 1.1 and 1.10, can be equal numbers.

A last row that was cut inside its last cell may go unnoticed, since `12` cut to `1` is still a number.
"""

import csv
import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain

import msgspec

from splitbrain.checkers.formats.mapping.fields import OPERATION_ALIASES, REQUIRED_FIELDS_HINT, FieldMapper
from splitbrain.checkers.formats.mapping.names import matches_name
from splitbrain.checkers.history.limits import FileLimits
from splitbrain.checkers.history.operation import Event, HistoryError

UNUSUAL_NUMBER = r"\.\d*0\b|\d[eE][-+\d]|-0\b"  # in a list: one that is not in its shortest form

DELIMITERS = ",;\t|"
LITERALS = {"": None, "null": None, "nil": None, "none": None, "true": True, "false": False, "nan": float("nan")}


class NumberCells:
    """The numbers among the keys and values of one file. They are watched, or turned into strings if `as_text`."""

    def __init__(self, as_text: bool) -> None:
        self._as_text = as_text
        self._integer_styles: dict[str, bool] = {}  # by column, whether integers end in .0
        self.exist = False
        self.first_ambiguous: tuple[int, str] | None = None
        """The line and the text of a number that may equal another cell's although their texts differ."""

    def convert(self, record: dict[str, object], cells: Mapping[str, str], fields: FieldMapper, line: int) -> None:
        """Process a row, which is given both parsed and as text."""
        fields.learn_fields(record)
        names = [fields.names.get(role, "") for role in ("key", "value", "result", "actual")]
        for name in filter(record.__contains__, [*names, *fields.paths.parts]):
            value = record[name]
            cell = cells[name]
            if self._as_text and type(value) in (int, float, list) and not _is_row_count(record, name, fields):
                record[name] = json.loads(cell, parse_int=str, parse_float=str) if type(value) is list else cell
            elif type(value) is list and self.first_ambiguous is None and re.search(UNUSUAL_NUMBER, cell):
                self.first_ambiguous = line, cell
            elif type(value) in (int, float):
                self.exist = True
                has_point = type(value) is int and cell.endswith(".0")
                usual_spelling = f"{value}.0" if has_point else str(value)
                is_usual = cell == usual_spelling
                if type(value) is int and self._integer_styles.setdefault(name, has_point) != has_point:
                    is_usual = False
                self.first_ambiguous = self.first_ambiguous or (None if is_usual else (line, cell))


def _is_row_count(record: Mapping[str, object], name: str, fields: FieldMapper) -> bool:
    """Return whether the cell may be the 0 or 1 by which a cas says whether it succeeded."""
    is_cas = fields.rename(record.get(fields.names.get("f", "f"))) == "cas"
    return is_cas and name == fields.names.get("result") and record[name] in (0, 1)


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
        raise HistoryError(f"{fields.source}: two columns are called {repeated!r}; rename either column")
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
