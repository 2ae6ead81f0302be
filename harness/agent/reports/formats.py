"""Find the reports of all formats in a program's output."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

from . import erlang, go, jvm, lines, native, python, rust
from .report import MAX_MESSAGE_LENGTH, SIGNAL, Format, Report

LIVE_FORMATS = (
    *go.FORMATS,
    *rust.LIVE_FORMATS,
    *jvm.LIVE_FORMATS,
    *python.LIVE_FORMATS,
    *native.LIVE_FORMATS,
)
"""The formats whose reports matter even if the process lives. All output is searched for their headers."""
_EXIT_FORMATS = (
    *rust.EXIT_FORMATS,
    *jvm.EXIT_FORMATS,
    *python.EXIT_FORMATS,
    *native.EXIT_FORMATS,
    *erlang.FORMATS,
    *lines.FORMATS,
)

_COLOUR = r"\x1b\[[\d;]*m"
_MAX_LINE_LENGTH = 2000
_MAX_RECORD_LENGTH = 50_000
"""A line of JSON can be read only whole."""

# For example `fatal error: out of memory` or `memory allocation of 64 bytes failed`.
_OUT_OF_MEMORY = r"(?i:out of memory|cannot allocate memory)|MemoryError|AllocError|memory allocation of \d+ bytes"
_OUTSIDE_CAUSES = r"(?m)^SIGQUIT|^KeyboardInterrupt|^ModuleNotFoundError|(?i:address already in use)"
"""A signal from outside, such as "SIGQUIT: quit", or a machine on which the program cannot start."""


class Found(NamedTuple):
    """A report, and its position in the text."""

    start: int
    end: int
    report: Report


def normalize(output: str) -> str:
    """Return the output as the formats expect it: without colours and empty lines, and with a newline at its end."""
    stripped = map(_shorten_line, re.sub(_COLOUR, "", output).split("\n"))
    return "".join(f"{line}\n" for line in stripped if line)


def _shorten_line(line: str) -> str:
    return line[: _MAX_RECORD_LENGTH if line.startswith("{") else _MAX_LINE_LENGTH].rstrip()


def is_about_memory(report: str) -> bool:
    """Return whether the text of a report says that memory has run out."""
    without_source_code = re.sub(r"(?m)^[ \t]+[^ \t|].*", "", report)
    return re.search(_OUT_OF_MEMORY, without_source_code) is not None


def has_outside_cause(report: str) -> bool:
    """Return whether the text of a report blames a signal from outside, or the machine."""
    return re.search(_OUTSIDE_CAUSES, report) is not None


def read_first_report(text: str) -> Report | None:
    """Return the report of a live format with which a normalized text begins, unless the program is not to blame."""
    first_line = text.partition("\n")[0]
    for each in LIVE_FORMATS:
        if _compile(each.header).search(first_line) and (found := _read_at(each, text, 0)):
            report = text[: found.end]
            return None if is_about_memory(report) or has_outside_cause(report) else found.report
    return None


def find_reports(text: str) -> list[Found]:
    """Return the reports in a normalized text, in order. A part of a report, such as its cause, is not listed again."""
    candidates = [found for each in (*LIVE_FORMATS, *_EXIT_FORMATS) for found in _find_all(each, text)]
    reports = []
    end = 0
    for found in sorted(candidates, key=lambda found: (found.start, -found.end)):
        if found.start >= end:
            reports.append(found)
            # A stack trace may follow its signal at a distance, and other reports may lie in between.
            end = found.start + 1 if found.report.weight == SIGNAL else found.end
    return reports


def _find_all(each: Format, text: str) -> Iterator[Found]:
    position = 0
    while (header := _compile(each.header).search(text, position)) and header.start() < len(text):
        found = _read_at(each, text, text.rfind("\n", 0, header.start()) + 1)
        if found is not None:
            yield found
        position = found.end if found else text.index("\n", header.start()) + 1


def _read_at(each: Format, text: str, start: int) -> Found | None:
    """Read the report whose first line begins at `start`, if it is one."""
    body_start = text.index("\n", start) + 1
    body = _compile(each.body).match(text, body_start)
    report = each.read(text[start : body_start - 1], body[0]) if body else None
    if body is None or report is None:
        return None
    return Found(start, body.end(), report._replace(message=report.message[:MAX_MESSAGE_LENGTH]))


@cache
def _compile(pattern: str) -> re.Pattern[str]:
    return re.compile(pattern, re.MULTILINE)
