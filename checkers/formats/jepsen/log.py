"""Jepsen's log and console output: operations among everything else that a test logs.

An operation has one of these forms, with tabs or spaces:

    INFO  jepsen.util - 0	:invoke	:read	nil
    INFO [2017-03-30 22:38:51,892] jepsen worker 0 - jepsen.util 0	:invoke	:read	nil
    INFO	[jepsen worker 0] jepsen.util: 0	:invoke	:read	nil
    2022-07-28 07:52:55,480{GMT}	INFO	[jepsen worker 0] jepsen.util: 0	:invoke	:read	nil
    {"@timestamp":"...","message":"0 :invoke :read nil","logger_name":"jepsen.util","level":"INFO"}

All other lines are ignored, unless they look like operations, which is an error. Events are in order of lines. In the
first form, a failed cas without an error found another value, as in Porcupine's etcd histories. In all other forms, the
reason of the failure is unknown.
"""

import re
from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.formats.jepsen.text import (
    LOOKS_LIKE_OPERATION,
    OPERATION,
    EventBuilder,
    OperationLines,
    OperationParser,
    TruncatedLineError,
    build_event,
    format_excerpt,
    is_fragment,
    is_valid_utf8,
)
from splitbrain.checkers.formats.jsonl import TruncatedTail
from splitbrain.checkers.formats.mapping.fields import FieldMapper
from splitbrain.checkers.history.limits import FileLimits
from splitbrain.checkers.history.operation import Event, HistoryError, is_mismatch

LEVEL = r"(?:TRACE|DEBUG|INFO|WARN|ERROR|FATAL)"
# For example `2016-05-01 10:00:00,123{GMT}` or `2016-05-01T10:00:00Z`.
TIMESTAMP = r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(?:[.,]\d+)?(?:\{\w+\}|Z|[+-]\d\d:?\d\d)?"
LOGGER = r"[\w.$/*+!?<>-]+"
# Each group is the name of the logger in one layout:
#   of_2015: `INFO  jepsen.util - `
#   of_2016: `2016-05-01 10:00:00,123 INFO [jepsen worker 0] jepsen.util: `
#   of_unilog: `INFO [2020-05-01 10:00:00,123] jepsen worker 0 - jepsen.util `
LOG_PREFIX = (
    rf"\s*(?:(?:{TIMESTAMP}\s+)?{LEVEL}\s+(?:(?P<of_2015>{LOGGER}) - +|\[[^\]]*\] +(?P<of_2016>{LOGGER}): +)"
    rf"|{LEVEL}\s+\[[^\]]*\] [^\t\"]*? - (?P<of_unilog>{LOGGER})(?:$|:? +))"
)
OPERATION_LOGGERS = frozenset({"jepsen.util", "jepsen.print"})
# For example "3\t:invoke\t", anywhere in a line.
EMBEDDED_OPERATION = r"(?:^|\s)(?:\d+|:nemesis)\t:(?:invoke|ok|fail|info)\t"
TEST_START = r"Running test\b|Relative time begins now|Worker 0 starting|Test version "
EXAMPLE_LINE = "INFO\\t[jepsen worker 0] jepsen.util: 0\\t:invoke\\t:read\\tnil"
IGNORED = "ignored"
MISMATCH = "mismatch"


class JsonLine(msgspec.Struct):
    """A line of a log in JSON."""

    message: str
    logger_name: str = ""


class LogParser:
    """A parser that extracts the operations from the lines of a log. See `fast_path.LineParser`."""

    def __init__(
        self, source: str, truncated_tail: TruncatedTail, limits: FileLimits, fields: FieldMapper | None = None
    ) -> None:
        self._source = source
        self._truncated_tail = truncated_tail
        self._limits = limits
        self._parser = OperationParser(source, limits)
        self._decode_json = msgspec.json.Decoder(JsonLine).decode
        self._record: OperationLines | None = None
        self._is_2015_format = False
        self._has_operation = self._has_second_test = False
        self._is_empty = self._has_newline = True
        self._fields = fields or FieldMapper(source)

    def feed(self, number: int, raw: bytes) -> Iterator[tuple[int, Event]]:
        """Process a line. If it starts a log entry, yield the event of the previous entry, if that was an operation.

        Raises HistoryError for a malformed operation, or for one that belongs to a second test.
        """
        if self._truncated_tail == "drop" and is_fragment(raw):
            return
        self._has_newline = raw.endswith(b"\n")
        if raw.isspace():
            return
        self._is_empty = False
        text = raw.decode(errors="surrogateescape").rstrip("\r\n")
        prefix = re.match(LOG_PREFIX, text)
        entry = self._parse_json_line(text) if prefix is None and text.startswith("{") else None
        if prefix is None and entry is None:
            self._add_continuation(number, text)
            return
        yield from self.flush()
        if entry is not None:
            logger = entry.logger_name
            message = entry.message
            self._is_2015_format = False
        else:
            assert prefix is not None, "the line has a log prefix or is JSON"
            logger = prefix[prefix.lastgroup or 0]
            message = text[prefix.end() :]
            self._is_2015_format = prefix.lastgroup == "of_2015"
        if self._is_operation(number, logger, message):
            first, *more = message.split("\n")
            if not is_valid_utf8(first):
                raise HistoryError(f"{self._source}:{number}: not UTF-8 text")
            self._record = OperationLines(number, first)
            for continuation in more:
                self._record.add(number, continuation, self._limits)
        elif self._has_operation and re.match(TEST_START, message):
            self._has_second_test = True

    def _parse_json_line(self, text: str) -> JsonLine | None:
        """Decode an entry of a JSON log, or return None if the line is not one."""
        try:
            return self._decode_json(text)
        except (msgspec.DecodeError, UnicodeEncodeError, RecursionError):
            return None

    def _add_continuation(self, number: int, text: str) -> None:
        """Add a line without a log prefix to the current operation, if there is one.

        Raises HistoryError if the line itself looks like an operation.
        """
        if re.match(LOOKS_LIKE_OPERATION, text) or re.search(EMBEDDED_OPERATION, text):
            raise HistoryError(
                f"{self._source}:{number}: {format_excerpt(text)} looks like an operation, but not `{EXAMPLE_LINE}`"
            )
        if self._record is not None:
            self._record.add(number, text, self._limits)

    def _is_operation(self, number: int, logger: str, message: str) -> bool:
        """Return whether the message is an operation.

        Raises HistoryError if it belongs to a second test, or only looks like an operation. If such a line is cut
        off, `truncated_tail` decides.
        """
        match = re.match(OPERATION, message)
        if match is not None and (logger in OPERATION_LOGGERS or match[2] == "\t"):
            if self._has_second_test:
                raise HistoryError(f"{self._source}:{number}: a second test begins before this line; split the log")
            return True
        if re.search(EMBEDDED_OPERATION, message) or (
            logger in OPERATION_LOGGERS and re.match(LOOKS_LIKE_OPERATION, message)
        ):
            if not self._has_newline:
                if self._truncated_tail == "drop":
                    return False
                raise TruncatedLineError(
                    f"{self._source}:{number}: the last line is cut off; use --truncated-tail drop to ignore it"
                )
            raise HistoryError(
                f"{self._source}:{number}: {format_excerpt(message)} looks like an operation, but not `{EXAMPLE_LINE}`"
            )
        return False

    def flush(self, *, is_truncated: bool = False) -> Iterator[tuple[int, Event]]:
        """Yield the event of the current operation, if any, and clear it. A failed cas gets a normalized error."""
        record = self._record
        self._record = None
        if record is not None:
            event = self._parser.parse(record, is_truncated=is_truncated)
            self._has_operation = True
            may_lack_error = is_truncated and not record.continuation and event.type == "fail" and not event.error
            if may_lack_error and self._is_2015_format and event.f == "cas":
                # Without its error, a cas that timed out would count as a mismatch.
                if self._truncated_tail == "drop":
                    return
                self._fields.unterminated_cas_line = record.first[0]
            yield record.first[0], _normalize_cas_error(event, self._is_2015_format)

    def find_builder(self, prefix: bytes, has_tabs: bool) -> EventBuilder | None:
        """Return the builder for the format of this prefix, or None unless the message after it is an operation."""
        match = re.match(LOG_PREFIX, f"{prefix.decode()}0")  # with the first digit of the process
        if match is None or match.end() != len(prefix) or b"?" in prefix:
            return None
        if not has_tabs and match[match.lastgroup or 0] not in OPERATION_LOGGERS:
            return None
        is_2015_format = match.lastgroup == "of_2015"
        return lambda *fields: _normalize_cas_error(build_event(*fields), is_2015_format)

    def end(self) -> Iterator[tuple[int, Event]]:
        """Yield the last event. If its line may be cut off, it is dropped if `truncated_tail` is "drop".

        Raises HistoryError if no line was an operation, unless the file is blank.
        """
        try:
            yield from self.flush(is_truncated=not self._has_newline)
        except TruncatedLineError:
            if self._truncated_tail == "error":
                raise
        if not (self._has_operation or self._is_empty):
            raise HistoryError(
                f"{self._source}: a Jepsen log in which no line is an operation such as `{EXAMPLE_LINE}`"
            )


def _normalize_cas_error(event: Event, is_2015_format: bool) -> Event:
    """Give a failed cas an error such that only a known mismatch counts as one. Return other events unchanged."""
    if event.type != "fail" or event.f != "cas":
        return event
    error = event.error or ""
    if is_2015_format:
        return replace(event, error=error or MISMATCH)
    return replace(event, error=IGNORED if not error or is_mismatch(error) else error)
