"""Find the reports that matter even if their process lives, such as the panic of one thread; see `agent.reports`.

A report has many lines, which may arrive in several chunks. So the lines from a header on are collected, until the next
header begins or no report could be longer, and are only then read.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import cache
from typing import NamedTuple

from ..reports.formats import LIVE_FORMATS, normalize, read_first_report
from ..reports.report import NOTE, PROOF, Report
from ..reports.title import format_title
from .literals import LinePattern, Lines

MAX_TITLES = 100
"""How many distinct reports of each weight are kept for a log."""
MAX_OFFSETS = 10_000
"""How many positions are kept for a report. A fault may excuse the first ones, so one is not enough."""
_MAX_EXCERPT_BYTES = 1 << 18


class LoggedReport(NamedTuple):
    """The first of a log's reports with one title. `offsets` has the position of each, unless the log is a journal."""

    report: Report
    offsets: Sequence[int]


class Excerpt(NamedTuple):
    """The lines of a log from a header on."""

    offset: int
    data: bytes = b""

    def extend(self, lines: memoryview) -> Excerpt:
        return self._replace(data=self.data + lines[: _MAX_EXCERPT_BYTES - len(self.data)])


class ReportSearch:
    """The reports of one log so far. `omit` is called with the reason if a proof of a bug cannot be kept."""

    def __init__(self, omit: Callable[[str], None]) -> None:
        self._omit = omit
        self._reports: dict[tuple[str, str], tuple[Report, list[int]]] = {}
        """The first report and all offsets, by weight and title."""

    def add_lines(self, excerpt: Excerpt | None, lines: Lines, offset: int) -> Excerpt | None:
        """Search the lines that follow the excerpt, if there is one. Return the excerpt that later lines may extend."""
        data = memoryview(lines.data)
        position = 0
        for start in sorted({start for header in _compile_headers() for start, _ in header.search(lines)}):
            self.close(excerpt and excerpt.extend(data[position:start]))
            excerpt = Excerpt(offset + start)
            position = start
        excerpt = excerpt and excerpt.extend(data[position:])
        if excerpt is not None and len(excerpt.data) == _MAX_EXCERPT_BYTES:
            self.close(excerpt)
            return None
        return excerpt

    def close(self, excerpt: Excerpt | None) -> None:
        """Read an excerpt that gets no further lines."""
        report = excerpt and read_first_report(normalize(excerpt.data.decode(errors="replace")))
        if excerpt is None or report is None or report.weight not in (PROOF, NOTE):
            return
        key = report.weight, format_title(report)
        if key not in self._reports and Counter(weight for weight, _ in self._reports)[report.weight] < MAX_TITLES:
            self._reports[key] = report, []
        if key in self._reports and len(offsets := self._reports[key][1]) < MAX_OFFSETS:
            offsets.append(excerpt.offset)
        elif report.weight == PROOF:
            self._omit("it has more panics than can be kept")

    def copy(self) -> ReportSearch:
        copied = ReportSearch(self._omit)
        copied._reports = {key: (report, [*offsets]) for key, (report, offsets) in self._reports.items()}
        return copied

    def list_reports(self) -> list[LoggedReport]:
        return [LoggedReport(report, offsets) for report, offsets in self._reports.values()]


@cache
def _compile_headers() -> list[LinePattern]:
    return [LinePattern(header) for header in dict.fromkeys(each.header for each in LIVE_FORMATS)]
