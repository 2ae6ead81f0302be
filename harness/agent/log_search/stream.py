"""Search a log that arrives in chunks, which may end in the middle of a line."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from .excerpts import Excerpt, LoggedReport, ReportSearch
from .literals import LinePattern, Lines

CHUNK_BYTES = 1 << 20
MAX_LINE_BYTES = 16 << 20
"""A longer line is searched in pieces, and the result says that a match across two pieces would be missed."""
MAX_MATCHES = 10_000
"""How many lines are kept for each pattern and log. A fault may excuse the first lines, so one is not enough."""
ELLIPSIS = "..."
"""This replaces the parts of a line that are left out. It also keeps a piece of a line from matching `^` or `$`."""
_MAX_TEXT_LENGTH = 1000
_LENGTH_BEFORE_MATCH = 100


class MatchedLine(NamedTuple):
    """A line that matches a pattern. `offset` counts the bytes before it, including any that were removed since.

    A line of the journal has no offset.

    `text` is the line or, of a long line, the part around the match. The match begins at `column` of that text.
    """

    pattern: str
    offset: int | None
    text: str
    column: int


class SearchedLog(NamedTuple):
    """The result of a search. Each of the `omissions` says which part of the log was not searched, and why."""

    matches: Sequence[MatchedLine] = ()
    omissions: Sequence[str] = ()
    reports: Sequence[LoggedReport] = ()

    def add_omissions(self, omissions: Iterable[str]) -> SearchedLog:
        return self._replace(omissions=[*self.omissions, *omissions])


class Stream:
    """The position of a search in one sequence of bytes. A log that is rotated consists of several streams."""

    def __init__(self, offset: int = 0) -> None:
        self.offset = offset
        """The offset of `unfinished`."""
        self.unfinished = bytearray()
        """The last line, whose newline has not arrived yet."""
        self.excerpt: Excerpt | None = None
        """The last report, if the next lines may still belong to it."""


class LogSearch:
    """A search of one log, which takes time in proportion to the log's length, and bounded memory."""

    def __init__(self, patterns: Iterable[str]) -> None:
        self._patterns = [LinePattern(pattern) for pattern in dict.fromkeys(patterns)]
        self._matches: list[MatchedLine] = []
        self._counts: Counter[str] = Counter()
        self._omissions: dict[str, None] = {}
        self._reports = ReportSearch(self.omit)

    def add_chunk(self, stream: Stream, chunk: bytes) -> None:
        """Search the lines that the next chunk of the stream completes."""
        end = chunk.rfind(b"\n") + 1
        if end:
            lines = Lines(b"".join([stream.unfinished, memoryview(chunk)[:end]]))
            self._keep(self._search(lines, stream.offset))
            stream.excerpt = self._reports.add_lines(stream.excerpt, lines, stream.offset)
            stream.offset += len(lines.data)
            stream.unfinished.clear()
        stream.unfinished += chunk[end:]

        if len(stream.unfinished) > MAX_LINE_BYTES:
            self.omit(f"a line of more than {MAX_LINE_BYTES >> 20} MiB was searched only in pieces")
            stream.unfinished += ELLIPSIS.encode()
            self.finish(stream)
            stream.offset -= 2 * len(ELLIPSIS)
            stream.unfinished += ELLIPSIS.encode()

    def finish(self, stream: Stream) -> None:
        """Search the last line of a stream, which will get no newline."""
        self._keep(self._search_unfinished(stream))
        self._finish_reports(self._reports, stream)
        stream.excerpt = None
        stream.offset += len(stream.unfinished)
        stream.unfinished.clear()

    def omit(self, omission: str) -> None:
        """Note that a part of the log cannot be searched."""
        self._omissions[omission] = None

    def report(self, streams: Iterable[Stream]) -> SearchedLog:
        """Return the result so far, as if these streams ended now. The search can continue."""
        last_lines = []
        reports = self._reports.copy()
        for stream in streams:
            last_lines += self._search_unfinished(stream)
            self._finish_reports(reports, stream)
        return SearchedLog([*self._matches, *last_lines], list(self._omissions), reports.list_reports())

    def _search_unfinished(self, stream: Stream) -> list[MatchedLine]:
        return self._search(Lines(bytes(stream.unfinished) + b"\n"), stream.offset) if stream.unfinished else []

    @staticmethod
    def _finish_reports(reports: ReportSearch, stream: Stream) -> None:
        reports.close(reports.add_lines(stream.excerpt, Lines(bytes(stream.unfinished) + b"\n"), stream.offset))

    def _search(self, lines: Lines, offset: int) -> list[MatchedLine]:
        return [_describe(match, offset + start) for start, match in self._find_new_matches(lines)]

    def _find_new_matches(self, lines: Lines) -> Iterator[tuple[int, re.Match[str]]]:
        for pattern in self._patterns:
            room = MAX_MATCHES - self._counts[pattern.expression.pattern]
            yield from islice(pattern.search(lines), room)

    def _keep(self, matches: Sequence[MatchedLine]) -> None:
        self._matches += matches
        for match in matches:
            self._counts[match.pattern] += 1
            if self._counts[match.pattern] == MAX_MATCHES:
                self.omit(f"the search for a pattern ended after {MAX_MATCHES} matching lines")


def _describe(match: re.Match[str], offset: int) -> MatchedLine:
    line = match.string
    start = max(0, match.start() - _LENGTH_BEFORE_MATCH) if len(line) > _MAX_TEXT_LENGTH else 0
    prefix = ELLIPSIS if start else ""
    text = prefix + line[start : start + _MAX_TEXT_LENGTH]
    return MatchedLine(match.re.pattern, offset, text, len(prefix) + match.start() - start)
