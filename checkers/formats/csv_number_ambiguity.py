"""Numbers among the keys and values of a CSV file. Different strings, such as 1.1 and 1.10, can be equal numbers."""

import json
import re
from collections.abc import Mapping

from splitbrain.checkers.formats.fields_to_events import FieldMapper

UNUSUAL_NUMBER = r"\.\d*0\b|\d[eE][-+\d]|-0\b"  # in a list: one that is not in its shortest form


class NumberCells:
    """Watches the numbers among the keys and values of one file, or turns them into strings if `as_text`."""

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
            value, cell = record[name], cells[name]
            if self._as_text and type(value) in (int, float, list) and not _is_row_count(record, name, fields):
                record[name] = json.loads(cell, parse_int=str, parse_float=str) if type(value) is list else cell
            elif type(value) is list and self.first_ambiguous is None and re.search(UNUSUAL_NUMBER, cell):
                self.first_ambiguous = line, cell
            elif type(value) in (int, float):
                self.exist, has_point = True, type(value) is int and cell.endswith(".0")
                is_usual = cell == f"{value}{'.0' * has_point}"
                if type(value) is int and self._integer_styles.setdefault(name, has_point) != has_point:
                    is_usual = False
                self.first_ambiguous = self.first_ambiguous or (None if is_usual else (line, cell))


def _is_row_count(record: Mapping[str, object], name: str, fields: FieldMapper) -> bool:
    """Return whether the cell may be the 0 or 1 by which a cas says whether it succeeded."""
    is_cas = fields.rename(record.get(fields.names.get("f", "f"))) == "cas"
    return is_cas and name == fields.names.get("result") and record[name] in (0, 1)
