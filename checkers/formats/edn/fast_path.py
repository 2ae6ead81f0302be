"""The fast path for histories in EDN: a kernel reads the regular maps.

A map is regular if it is on one line, is an event of a numbered process, and has only fields that need no
`FieldMapper`, in any order. Everything else goes to the general parser in `jepsen.edn`, which reports all errors.

The transactions of a long list-append history are stored as JSON text, in the same columns as for JSON lines.
A keyword becomes a string that begins with a colon. Values that this would make ambiguous are stored as objects.
"""

import json
from array import array
from collections.abc import Iterable, Iterator, Sequence
from io import BytesIO

from msgspec import Raw

from splitbrain.checkers.formats.batches import Batch, singly
from splitbrain.checkers.formats.edn.kernels import maps as k
from splitbrain.checkers.formats.edn.kernels.json import TRANSACTION_DEPTH, create_writer
from splitbrain.checkers.formats.edn.kernels.values import create_scanner
from splitbrain.checkers.formats.edn.parser import FileReader
from splitbrain.checkers.formats.jepsen.edn import FormConverter
from splitbrain.checkers.formats.mapping.fields import FieldMapper
from splitbrain.checkers.history.columnar.codes import KIND, NONE_CODE
from splitbrain.checkers.history.columnar.lazy_tables import RAW_JSON, LazyJsonTable
from splitbrain.checkers.history.columnar.values import Code
from splitbrain.checkers.history.limits import FileLimits
from splitbrain.checkers.history.values import Word

STANDARD_FIELDS = {
    ":type": k.TYPE_FIELD,
    ":f": k.F_FIELD,
    ":process": k.PROCESS_FIELD,
    ":time": k.TIME_FIELD,
    ":index": k.INDEX_FIELD,
    ":value": k.VALUE_FIELD,
    ":key": k.KEY_FIELD,
    ":error": k.ERROR_FIELD,
}

NO_JSON_FORM = b"{}"  # stands for a value that is stored as an object; it makes `json_scan` give up


def parse_batches(blocks: Iterable[bytes], fields: FieldMapper, limits: FileLimits) -> Iterator[Batch]:
    """Yield the same events as `jepsen.edn.parse_events`, given blocks of whole lines. Raises HistoryError."""
    parser = _BlockParser(fields, limits)
    for block in blocks:
        yield from parser.parse(block)
    parser.reader.end_file()


class _BlockParser:
    """A parser that alternates between runs of regular maps and the general parser."""

    def __init__(self, fields: FieldMapper, limits: FileLimits) -> None:
        self.reader = FileReader(fields.source, limits)
        self._converter = FormConverter(fields)
        self._fields = fields
        self._line = 1
        self._field_numbers = dict(STANDARD_FIELDS)

    @property
    def _has_standard_fields(self) -> bool:
        """Whether the records are known to be events, whose fields mean what they do in Jepsen."""
        return self._fields.are_operations is False and not self._fields.must_see_every_record

    def parse(self, block: bytes) -> Iterator[Batch]:
        """Yield the events of the forms that end in this block."""
        try:
            text = block.decode()
        except UnicodeDecodeError:  # line by line, so that the first error in the file is reported
            for raw in BytesIO(block):
                yield from self._parse_text(self.reader.decode(raw, self._line))
        else:
            yield from self._parse_text(text)

    def _parse_text(self, text: str) -> Iterator[Batch]:
        """Yield the events of the forms that end in these whole lines."""
        scanner = create_scanner(text)
        writer = create_writer(len(text))
        position = line_start = line_end = 0
        while position < len(text):
            if self._has_standard_fields and self.reader.is_between_forms:
                run = k.MapRun([], [], position, self._line)
                k.read_maps(scanner, self._field_numbers, writer if self._fields.raw_values else None, run)
                if run.events:
                    position = run.end
                    self._line = run.line
                    self.reader.form_line = run.line
                    yield run.lines, run.events
                    continue
            if position >= line_end:  # once for each line, since a line may hold the whole history
                line_start = text.rfind("\n", 0, position) + 1
                line_end = text.find("\n", position) + 1 or len(text)
                line_text = text[line_start:line_end]
            if found := next(self.reader.read_line(line_text, self._line, position - line_start), None):
                line, form = found
                position = line_start + self.reader.form_end
                yield from singly(self._converter.convert(form, line))
                self._admit_ignored_fields(form)
            else:
                position = line_end
                self._line += 1

    def _admit_ignored_fields(self, form: object) -> None:
        """Let later maps take the fast path if they have the fields that the `FieldMapper` ignored in this one."""
        if not isinstance(form, dict):
            return
        for field in form:
            if field in self._converter.known_fields and type(field) is Word and field.text.startswith(":"):
                self._field_numbers.setdefault(field.text, len(self._field_numbers))


class LazyEdnTable(LazyJsonTable):
    """A table of parsed EDN values and the JSON that `kernels.json` writes."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        super().__init__(source, limits)
        self._object_codes: dict[Code, Code] = {}  # from the code of a NO_JSON_FORM to the code of its value
        super().codes([None])  # `json_scan` treats NONE_CODE as the number of a text

    def codes(self, values: Sequence[object]) -> "array[Code]":
        """Like `LazyJsonTable.codes`, but nil keeps NONE_CODE, by which a recording recognizes a missing argument."""
        codes = super().codes(values)
        for index in [index for index, value in enumerate(values) if type(value) is not Raw]:
            if values[index] is None:
                codes[index] = NONE_CODE
            elif codes[index] & KIND == RAW_JSON and self.text_of(codes[index]) == NO_JSON_FORM:
                self._object_codes[codes[index]] = self.code(values[index])
        return codes

    def _encode(self, value: object) -> bytes:
        has_json_form = _has_json_form(value, min(TRANSACTION_DEPTH, self.limits.nesting))
        return json.dumps(value, default=str).encode() if has_json_form else NO_JSON_FORM

    def value(self, code: Code) -> object:
        code = self._object_codes.get(code, code)
        return _freeze_with_keywords(json.loads(self.text_of(code))) if code & KIND == RAW_JSON else super().value(code)


def _has_json_form(value: object, depth: int) -> bool:
    """Return whether `_freeze_with_keywords` restores the value from its JSON, and it is at most `depth` lists deep."""
    if isinstance(value, list):
        return depth > 0 and all(type(item) is int or _has_json_form(item, depth - 1) for item in value)
    if type(value) is Word:
        return value.text.startswith(":")
    return value is None or type(value) is int or (type(value) is str and not value.startswith(":"))


def _freeze_with_keywords(value: object) -> object:
    """Return decoded JSON with its lists as tuples, and the strings that begin with a colon as keywords."""
    if type(value) is list:
        return tuple([item if type(item) is int else _freeze_with_keywords(item) for item in value])
    return Word(value) if type(value) is str and value.startswith(":") else value
