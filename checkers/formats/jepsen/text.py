"""Operations as Jepsen prints them: process, type, f, value and possibly an error, separated by tabs.

A value or an error may span several lines. Lines copied from a terminal have spaces instead of tabs.
`log` finds such operations in Jepsen's log.

`history.txt` consists of such lines: `0 :invoke :read nil`. Errors and the values of the nemesis are printed verbatim,
and may span several lines. There are no times: events are in order of lines.
"""

import re
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any

from msgspec import UNSET

from splitbrain.checkers.formats.edn.atoms import EdnError
from splitbrain.checkers.formats.edn.parser import Reader
from splitbrain.checkers.formats.jepsen.edn import ClientTracker, keyword_name
from splitbrain.checkers.formats.jsonl import TruncatedTail
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.operation import NEMESIS, Event, HistoryError, Process
from splitbrain.checkers.history.values import Word

EventBuilder = Callable[[Process, str, str, object, str | None], Event]  # like `build_event`
OperationFields = tuple[str, Any, str | None]  # f, value and error
# Both match a line such as `3 :ok :read 5`, with tabs or spaces.
OPERATION = r"(?s)(\d+|:[^\s:]\S*)(\t| +):(invoke|ok|fail|info)(?:\t| +)(\S.*)"
LOOKS_LIKE_OPERATION = r"\s*(?:\d+|:nemesis)\s+:(?:invoke|ok|fail|info)\b"
COMPLETE_VALUE_ENDINGS = (")", "]", "}", '"', "nil", "true", "false")
NO_VALUE = "it has no value; it may be cut off"
MAX_EXCERPT_LENGTH = 60  # characters of a line in a message

EXAMPLE_LINE = "0\\t:invoke\\t:read\\tnil"


class TruncatedLineError(HistoryError):
    """An error for a line that was cut off. The last line of a file has no newline, and part of it may be missing."""


def is_fragment(line: bytes) -> bool:
    """Return whether a line lacks its newline, and ends inside a character or before the name of its operation."""
    if line.endswith(b"\n"):
        return False
    try:
        # For example `3`, `:neme` or `3 :inv`.
        return re.fullmatch(r"(\d+|:[\w-]*)(\s+(:[a-z]*\s*)?)?", line.decode()) is not None
    except UnicodeDecodeError as error:
        return error.end == len(line)


class OperationLines:
    """The lines of one operation."""

    def __init__(self, line: int, text: str) -> None:
        self.first = line, text
        self.continuation: list[tuple[int, str]] = []
        self._size = 0

    def add(self, line: int, text: str, limits: FileLimits) -> None:
        """Add a continuation line, unless the lines so far already exceed the size limit of a value."""
        if self._size <= limits.line_bytes:
            self.continuation.append((line, text))
            self._size += len(text) + 1


class OperationParser:
    """A parser that turns the operations of one file into events."""

    def __init__(self, source: str, limits: FileLimits = DEFAULT_LIMITS) -> None:
        self._source = source
        self._limits = limits
        self._clients = ClientTracker()
        self._continuation: deque[tuple[int, str]] = deque()

    def parse(self, record: OperationLines, *, is_truncated: bool = False) -> Event:
        """Return the event that the lines describe. Raises HistoryError.

        `is_truncated` means that they are the last lines of the file, and lack a final newline. If the value may then
        be incomplete, the error is a TruncatedLineError. A process that is not a client gives a bare nemesis event.
        """
        line, first = record.first
        match = re.fullmatch(OPERATION, first)
        assert match is not None, "the first line of a record is an operation"
        process_text, separator, kind, rest = match.groups()
        process = self._clients.classify(
            int(process_text) if process_text.isdecimal() else keyword_name(process_text), kind
        )
        if process == NEMESIS:
            return Event(type="info", process=NEMESIS, f=NEMESIS)
        where = f"{self._source}:{line}"
        self._continuation = deque(record.continuation)
        try:
            if separator == "\t":
                f, value, error = self._parse_tab_separated(rest)
            else:
                f, value, error = self._parse_space_separated(rest, kind)
        except EdnError as edn_error:
            problem = f"{where}: {format_excerpt(first)}: {edn_error}"
            if is_truncated and not self._continuation:
                raise TruncatedLineError(f"{problem}; --truncated-tail drop ignores a cut-off last line") from None
            raise HistoryError(problem) from None
        is_truncated &= not self._continuation  # otherwise the value ended before the last line
        may_have_error = kind in ("fail", "info")
        if is_truncated and not may_have_error and error is None and not rest.endswith(COMPLETE_VALUE_ENDINGS):
            raise TruncatedLineError(
                f"{where}: the last line may be cut off; add a newline, or use --truncated-tail drop"
            )
        return build_event(process, kind, f, value, error)

    def next_unused_line(self) -> tuple[int, str] | None:
        """Return the next continuation line of the last operation that was not part of its value, or None."""
        return self._continuation.popleft() if self._continuation else None

    def _parse_tab_separated(self, rest: str) -> OperationFields:
        """Parse the tab-separated rest of a line into (name, value, error or None). Raises EdnError."""
        f, *fields = rest.split("\t")
        if not fields:
            raise EdnError(NO_VALUE)
        value, trailing = self._parse_form(fields[0])
        if trailing.startswith("\t"):  # the value ended in a later line, before the error
            fields[1:] = [trailing[1:]]
        elif trailing.strip():
            raise EdnError(f"{format_excerpt(fields[0])} has several values; an operation has only one value")
        return self._parse_name(f), value, "\t".join(fields[1:]) if len(fields) > 1 else None

    def _parse_space_separated(self, rest: str, kind: str) -> OperationFields:
        """Parse the space-separated rest of a line into (name, value, error or None). Raises EdnError."""
        f, _, text = rest.partition(" ")
        if not text.strip():
            raise EdnError(NO_VALUE)
        value, trailing = self._parse_form(text)
        if trailing.strip() and kind in ("invoke", "ok"):
            raise EdnError(f"{format_excerpt(text.strip())} has several values; an operation has only one value")
        return self._parse_name(f), value, trailing.strip() or None

    def _parse_name(self, text: str) -> str:
        """Return the operation name in `text`, without its colon. Raises EdnError unless it is one non-nil form."""
        form, trailing = self._parse_form(text)
        if trailing.strip() or form is None:
            raise EdnError(f"{format_excerpt(text)} is not the name of an operation")
        return keyword_name(form)

    def _parse_form(self, text: str) -> tuple[Any, str]:
        """Return the first form, which may span several lines, and what follows it in its last line."""
        reader = Reader(limits=self._limits)
        while True:
            for _, form in reader.feed(text, 1):
                return form, text[reader.form_end :]
            if reader.form_length > self._limits.line_bytes:
                raise EdnError(f"a value of more than {self._limits.line_bytes:,} characters")
            _, following = self.next_unused_line() or (0, None)
            if following is None:
                reader.end()
                raise EdnError(NO_VALUE)
            text = f"\n{following}"
            if not is_valid_utf8(text):
                raise EdnError("its value is not UTF-8 text")


def build_event(process: Process, kind: str, f: str, value: object, error: str | None) -> Event:
    """Return the event of a client, given the fields of its line."""
    if error is None and kind in ("fail", "info") and isinstance(value, Word) and value.text.startswith(":"):
        # Jepsen versions without an error column put the error in place of the value.
        error = keyword_name(value)
        value = None
    return Event(
        type=kind,  # type: ignore[arg-type]
        process=process,
        f=f,
        value=value,
        error=UNSET if error is None else error.removeprefix(":"),
    )


def is_valid_utf8(text: str) -> bool:
    """Return whether a string that was decoded with `surrogateescape` came from valid UTF-8."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def format_excerpt(text: str) -> str:
    """Return the beginning of a line, for messages."""
    return repr(text if len(text) <= MAX_EXCERPT_LENGTH else f"{text[:MAX_EXCERPT_LENGTH]}...")


class HistoryTxtParser:
    """A parser that turns the lines of a history.txt into events. See `fast_path.LineParser`."""

    def __init__(self, source: str, truncated_tail: TruncatedTail, limits: FileLimits) -> None:
        self._source = source
        self._truncated_tail = truncated_tail
        self._limits = limits
        self._parser = OperationParser(source, limits)
        self._record: OperationLines | None = None
        self._has_newline = True

    def feed(self, number: int, raw: bytes) -> Iterator[tuple[int, Event]]:
        """Process a line. If it starts an operation, yield the event of the previous one."""
        if self._truncated_tail == "drop" and is_fragment(raw):
            return
        try:
            text = raw.decode()
        except UnicodeDecodeError:
            raise HistoryError(f"{self._source}:{number}: not UTF-8 text") from None
        self._has_newline = text.endswith("\n")
        text = text.rstrip("\r\n")
        if re.match(OPERATION, text):
            yield from self.flush()
            self._record = OperationLines(number, text)
        elif self._record and not re.match(LOOKS_LIKE_OPERATION, text):
            self._record.add(number, text, self._limits)
        elif text.strip():
            raise _not_an_operation_error(self._source, number, text)

    def flush(self, *, is_truncated: bool = False) -> Iterator[tuple[int, Event]]:
        """Yield the event of the current operation, if any, and clear it."""
        record = self._record
        self._record = None
        if record:
            yield record.first[0], _parse_operation(self._parser, record, self._source, is_truncated=is_truncated)

    def find_builder(self, prefix: bytes, has_tabs: bool) -> EventBuilder | None:
        """Return `build_event`, unless something precedes the operation in its line."""
        return None if prefix else build_event

    def end(self) -> Iterator[tuple[int, Event]]:
        """Yield the last event. If its line may be cut off, it is dropped if `truncated_tail` is "drop"."""
        try:
            yield from self.flush(is_truncated=not self._has_newline)
        except TruncatedLineError:
            if self._truncated_tail == "error":
                raise


def _parse_operation(
    parser: OperationParser, record: OperationLines, source: str, *, is_truncated: bool = False
) -> Event:
    """Parse an operation. Raises HistoryError if lines remain that belong to neither its value nor an error."""
    event = parser.parse(record, is_truncated=is_truncated)
    if event.type in ("invoke", "ok") and event.error is UNSET:
        while unused := parser.next_unused_line():
            if unused[1].strip():
                raise _not_an_operation_error(source, *unused)
    return event


def _not_an_operation_error(source: str, line: int, text: str) -> HistoryError:
    return HistoryError(f"{source}:{line}: {format_excerpt(text)} is not an operation such as `{EXAMPLE_LINE}`")
