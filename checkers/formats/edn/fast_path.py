"""The fast path for histories in EDN: a kernel reads the regular maps.

A map is regular if it is on one line, is an event of a numbered process, and has only fields that need no
`FieldMapper`, in any order. Everything else goes to the general parser in `jepsen.edn`, which reports all errors.
"""

from collections.abc import Iterable, Iterator
from io import BytesIO

from splitbrain.checkers.formats.batches import Batch, singly
from splitbrain.checkers.formats.edn.kernels import maps as k
from splitbrain.checkers.formats.edn.kernels.json import create_writer
from splitbrain.checkers.formats.edn.kernels.values import create_scanner
from splitbrain.checkers.formats.edn.parser import FileReader
from splitbrain.checkers.formats.jepsen.edn import FormConverter
from splitbrain.checkers.formats.mapping.fields import FieldMapper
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


def parse_batches(blocks: Iterable[bytes], fields: FieldMapper, limits: FileLimits) -> Iterator[Batch]:
    """Yield the same events as `jepsen.edn.parse_events`, given blocks of whole lines. Raises HistoryError."""
    parser = _BlockParser(fields, limits)
    for block in blocks:
        yield from parser.parse(block)
    parser.reader.end_file()


class _BlockParser:
    """Alternates between runs of regular maps and the general parser."""

    def __init__(self, fields: FieldMapper, limits: FileLimits) -> None:
        self.reader, self._converter, self._fields = FileReader(fields.source, limits), FormConverter(fields), fields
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
        scanner, writer = create_scanner(text), create_writer(len(text))
        position = line_start = line_end = 0
        while position < len(text):
            if self._has_standard_fields and self.reader.is_between_forms:
                run = k.MapRun([], [], position, self._line)
                k.read_maps(scanner, self._field_numbers, writer if self._fields.raw_values else None, run)
                if run.events:
                    position, self._line, self.reader.form_line = run.end, run.line, run.line
                    yield run.lines, run.events
                    continue
            if position >= line_end:  # once for each line, since a line may hold the whole history
                line_start, line_end = text.rfind("\n", 0, position) + 1, text.find("\n", position) + 1 or len(text)
                line_text = text[line_start:line_end]
            if found := next(self.reader.read_line(line_text, self._line, position - line_start), None):
                (line, form), position = found, line_start + self.reader.form_end
                yield from singly(self._converter.convert(form, line))
                self._admit_ignored_fields(form)
            else:
                position, self._line = line_end, self._line + 1

    def _admit_ignored_fields(self, form: object) -> None:
        """Let later maps take the fast path if they have the fields that the `FieldMapper` ignored in this one."""
        for field in form if isinstance(form, dict) else ():
            if field in self._converter.known_fields and type(field) is Word and field.text.startswith(":"):
                self._field_numbers.setdefault(field.text, len(self._field_numbers))
