"""Tables: a header that names the fields, then a row for each operation or event.

A cell is JSON if it can be read as such, and text otherwise. An empty one is null.
"""

import csv
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain

import msgspec

from splitbrain.checkers.formats.fields import FORMS, OF_OPERATIONS, Fields, is_called
from splitbrain.checkers.history.file_limits import FileLimits
from splitbrain.checkers.history.operation import Event, HistoryError

DELIMITERS = ",;\t|"
WORDS = {"": None, "null": None, "nil": None, "none": None, "true": True, "false": False, "nan": float("nan")}


def delimiter_of(line: bytes, f: str = "f") -> str | None:
    """Return what separates the cells if the line is a header, with a column for the name of the operation."""
    text = line.decode(errors="replace")
    delimiter = max(DELIMITERS, key=text.count)
    names = [name.strip().strip('"') for name in text.split(delimiter)]
    is_header = len(names) > 2 and any(name == f or is_called(name, f"f|{OF_OPERATIONS['f']}") for name in names)
    return delimiter if is_header else None


def events(lines: Iterable[bytes], fields: Fields, limits: FileLimits) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. A header may have a title above it, and be repeated. Raises HistoryError."""
    rows = _rows(iter(lines), fields, limits)
    _, header = next(rows)
    names = [name or f"column {number}" for number, name in enumerate(header, 1)]
    if len(set(names)) < len(names):
        [(repeated, _)] = Counter(names).most_common(1)
        raise HistoryError(f"{fields.source}: two columns are called {repeated!r}; rename one")
    readers = [_key if name == fields.given.get("key") or is_called(name, "key") else _value for name in names]
    for line, cells in rows:
        if not any(cells) or cells == header:
            continue
        if len(cells) < len(header) or any(cells[len(header) :]):
            problem = f"{len(cells)} cells under a header of {len(header)}"
            raise HistoryError(f"{fields.source}:{line}: {problem}; write all cells, and lists in quotes")
        columns = zip(names, readers, cells, strict=False)
        record = {name: read(cell) for name, read, cell in columns if cell or name != "actual"}
        for event in fields.events(record, line):
            yield line, event


def _rows(lines: Iterator[bytes], fields: Fields, limits: FileLimits) -> Iterator[tuple[int, list[str]]]:
    """Yield the line and the cells of each row, from the header on."""
    for above, first in enumerate(lines):
        if delimiter := delimiter_of(first, fields.given.get("f", "f")):
            csv.field_size_limit(max(csv.field_size_limit(), min(limits.line_bytes, 1 << 30)))
            texts = (line.decode() for line in chain([first], lines))
            reader = csv.reader(texts, delimiter=delimiter, skipinitialspace=True, strict=True)
            try:
                yield from ((above + reader.line_num, [cell.strip() for cell in row]) for row in reader)
            except UnicodeDecodeError:
                raise HistoryError(f"{fields.source}:{above + reader.line_num + 1}: not UTF-8 text") from None
            except csv.Error as error:
                raise HistoryError(f"{fields.source}:{above + reader.line_num}: malformed CSV: {error}") from None
            return
    raise HistoryError(f"{fields.source}: no header such as process,f,key,value,start,end; {FORMS}")


def _key(cell: str) -> object:
    """Return a key. As numbers, 1.1 and 1.10 would be one key, and so would the hashes 0e12 and 0e34."""
    value = _value(cell)
    return cell if type(value) is float else value


def _value(cell: str) -> object:
    try:
        value = msgspec.json.decode(cell)
    except (msgspec.DecodeError, RecursionError):
        return WORDS.get(cell.lower(), cell)
    return int(value) if type(value) is float and cell.endswith(".0") else value  # as pandas writes columns with gaps
