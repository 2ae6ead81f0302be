"""The fast path for histories in EDN: one regular expression splits a map into its fields.

A map is regular if it is on one line, is an event of a numbered process, and has only fields that need no
`FieldMapper`, in any order. Everything else goes to the general parser in `jepsen_edn`, which reports all errors.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from io import BytesIO
from itertools import accumulate, islice, takewhile

from msgspec import UNSET

from splitbrain.checkers.formats.batches import MIN_BATCH_SIZE, Batch, singly
from splitbrain.checkers.formats.edn_atoms import EdnError
from splitbrain.checkers.formats.edn_parser import FileReader
from splitbrain.checkers.formats.edn_transactions import parse_values_lazily
from splitbrain.checkers.formats.edn_values import INTEGER, NAME, VALUE, parse_values
from splitbrain.checkers.formats.field_mapping import FieldMapper
from splitbrain.checkers.formats.jepsen_edn import FormConverter
from splitbrain.checkers.history.file_limits import FileLimits
from splitbrain.checkers.history.hashable_values import Word, freeze
from splitbrain.checkers.history.operation import MISSING, Event

FIELD_PATTERNS = {
    ":type": ":(invoke|ok|fail|info)",
    ":f": f":({NAME})",
    ":process": f"({INTEGER})",
    ":time": f"({INTEGER})",
    ":index": f"({INTEGER})",
}
"""The fields that are captured first. All others may have any `VALUE`."""
MAX_OTHER_FIELDS = 12  # each new one means compiling a longer pattern


def parse_batches(blocks: Iterable[bytes], fields: FieldMapper, limits: FileLimits) -> Iterator[Batch]:
    """Yield the same events as `jepsen_edn.parse_events`, given blocks of whole lines. Raises HistoryError."""
    parser = _BlockParser(fields, limits)
    for block in blocks:
        yield from parser.parse(block)
    parser.reader.end_file()


@lru_cache(maxsize=32)
def _compile_map(other_fields: tuple[str, ...]) -> re.Pattern[str]:
    """Return the pattern of a regular map. Group 1 is the line break before it, if any; then each field has a group.

    Where there is no regular map, it matches the empty string, so that `finditer` does not skip anything.
    """
    patterns = FIELD_PATTERNS | dict.fromkeys(other_fields, f"({VALUE})")
    fields = "|".join(
        rf"{re.escape(name[1:])} ++(?({group})(?!)){pattern}"  # fails if the field has occurred before
        for group, (name, pattern) in enumerate(patterns.items(), 2)
    )
    required = "(?(2)|(?!))(?(3)|(?!))(?(4)|(?!))"
    tag = r"\#[A-Za-z][A-Za-z0-9._/-]*+ *+"
    return re.compile(rf"[ \t\r,]*+(\n?)[ \t,]*+(?:{tag})?\{{ *+(?::(?:{fields})(?:[ ,]++|(?=\}})))+\}}{required}|")


class _BlockParser:
    """Alternates between runs of regular maps and the general parser."""

    def __init__(self, fields: FieldMapper, limits: FileLimits) -> None:
        self.reader, self._converter, self._fields = FileReader(fields.source, limits), FormConverter(fields), fields
        self._line = 1
        self._is_malformed = False
        self._learned: set[object] = set()
        self._other_fields: tuple[str, ...] = ()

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
        position = line_start = line_end = 0
        while position < len(text):
            if matches := self._match_maps(text, position):
                try:
                    batch = self._convert_maps(matches)
                except EdnError:
                    self._is_malformed = True  # the general parser will come to that value, and report it
                else:
                    position = matches[-1].end()
                    yield batch
                continue
            if position >= line_end:  # once for each line, since a line may hold the whole history
                line_start, line_end = text.rfind("\n", 0, position) + 1, text.find("\n", position) + 1 or len(text)
                line_text = text[line_start:line_end]
            if found := next(self.reader.read_line(line_text, self._line, position - line_start), None):
                (line, form), position = found, line_start + self.reader.form_end
                yield from singly(self._converter.convert(form, line))
                self._learn_fields(form)
            else:
                position, self._line = line_end, self._line + 1

    def _learn_fields(self, form: object) -> None:
        """Admit a map's fields to the fast path. The pattern has only fields that occur, to be quick to compile."""
        if not isinstance(form, dict) or self._learned.issuperset(form):
            return
        for field in form:
            if field in self._converter.known_fields and field not in self._learned:
                self._learned.add(field)
                is_keyword = type(field) is Word and re.fullmatch(f":{NAME}", field.text)
                if is_keyword and field.text not in FIELD_PATTERNS and len(self._other_fields) < MAX_OTHER_FIELDS:
                    self._other_fields += (field.text,)

    def _match_maps(self, text: str, position: int) -> list[re.Match[str]]:
        """Return the consecutive regular maps at this position, or none if the general parser must continue."""
        if self._is_malformed or self._fields.are_operations is not False or not self.reader.is_between_forms:
            return []
        matches = _compile_map(self._other_fields).finditer(text, position)
        return list(takewhile(re.Match.group, islice(matches, MIN_BATCH_SIZE)))

    def _convert_maps(self, matches: Sequence[re.Match[str]]) -> Batch:
        """Return the events of regular maps, and count their lines. Raises EdnError, and then changes nothing."""
        line_breaks, kinds, names, processes, times, indexes, *others = zip(*map(re.Match.groups, matches), strict=True)
        columns = {}
        for name, texts in zip(self._other_fields, others, strict=True):  # ignored fields too, as they may be malformed
            parse = parse_values_lazily if name == ":value" and self._fields.raw_values else parse_values
            columns[name] = parse([text or "nil" for text in texts])
        values, keys, errors = (columns.get(name) or [None] * len(matches) for name in (":value", ":key", ":error"))
        events = [
            Event(
                index=int(index) if index else MISSING,
                time=int(time) if time else MISSING,
                type=kind,
                process=int(process),
                f=f,
                key=None if key is None else freeze(key),  # type: ignore[arg-type]
                value=value,
                error=UNSET if error is None else str(error),
            )
            for index, time, kind, process, f, key, value, error in zip(
                indexes, times, kinds, processes, names, keys, values, errors, strict=True
            )
        ]
        lines = list(accumulate(map(len, line_breaks), initial=self._line))[1:]
        self._line = self.reader.form_line = lines[-1]
        return lines, events
