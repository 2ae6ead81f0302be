"""Choose the report that explains why a process has exited.

The last report is the obvious choice, but it may be either too late or too early. It is too late if it is only the
consequence of another, like the stack trace that a crash handler prints after a failed assertion. It is too early if
the process has gone on after it, as it does after an exception that it has logged and handled.
"""

from __future__ import annotations

import re

from ..causes import count_routine_lines, is_farewell, is_routine, looks_like_error
from ..measurements import CRASH_SIGNALS, ProcessExit
from .formats import Found, find_reports
from .lines import read_message
from .report import ERROR, GUESS, PROOF, SIGNAL, Report

_MAX_SEARCHED_LINES = 5000
"""Enough for the longest crash dumps, and for any stack trace of a single thread."""
_MAX_LINES_OF_OTHER_THREADS = 20
"""If more routine lines follow a report, the process has survived it."""
_MAX_LINES_TO_CONSEQUENCE = 10
_SUPERVISOR_GIVES_UP = r"Kernel pid terminated|Crash dump is being written"
"""What Erlang prints when a process has crashed too often."""


def explain_exit(ending: ProcessExit, text: str, panic_start: int | None = None) -> Report | None:
    """Return the report that explains the exit, given the normalized output of its process.

    `panic_start` is the position of the report that is known to have ended the process, if any.
    """
    start = _find_start_of_last_lines(text[:panic_start])
    text = text[start:]
    reports = [found for found in find_reports(text) if not _says_nothing(found.report)]
    if panic_start is None:
        has_cause = bool(reports) and _has_ended_process(reports[-1], ending, text)
    else:
        reports = [found for found in reports if found.start <= panic_start - start]
        has_cause = bool(reports) and panic_start - start < reports[-1].end
    if not has_cause:
        return _guess(ending)
    return _find_origin(reports, text).report


def _find_start_of_last_lines(text: str) -> int:
    return len(text) - len("\n".join(text.rsplit("\n", _MAX_SEARCHED_LINES)[-_MAX_SEARCHED_LINES:]))


def _says_nothing(report: Report) -> bool:
    return report.weight == ERROR and not report.place and (not report.message or is_farewell(report.message))


def _has_ended_process(found: Found, ending: ProcessExit, text: str) -> bool:
    """Return whether the last report fits the exit, and nothing that follows it explains the exit better."""
    report = found.report
    later = text[found.end :]
    routine_lines = count_routine_lines(later)
    signal = CRASH_SIGNALS.get(ending.code)
    if routine_lines > _MAX_LINES_OF_OTHER_THREADS:
        return False
    if report.weight == SIGNAL or (report.weight == PROOF and signal == "SIGABRT"):
        return True
    if signal not in (None, "SIGABRT"):  # a program that aborts has usually said why, but such a signal surprises it
        return report.weight == PROOF and report.kind != "panic"
    last_cause = (ending.cause or "").rpartition(" ... ")[2]
    has_later_error = last_cause in later and looks_like_error(last_cause)
    if report.weight == ERROR:
        return not (routine_lines and has_later_error) or bool(re.search(_SUPERVISOR_GIVES_UP, later))
    return not has_later_error and (report.weight == PROOF or not routine_lines)


def _find_origin(reports: list[Found], text: str) -> Found:
    """Return the report of which the last report is a consequence, or else the last report."""
    origin = reports[-1]
    for earlier in reversed(reports[:-1]):
        if _is_consequence(origin.report, earlier.report, text[earlier.end : origin.start]):
            origin = earlier
        elif not origin.report.is_echo:
            break
    return origin


def _is_consequence(later: Report, earlier: Report, between: str) -> bool:
    if later.is_echo:
        return earlier.weight == PROOF
    if between.count("\n") > _MAX_LINES_TO_CONSEQUENCE:
        return False
    if later.weight == SIGNAL:
        is_deliberate = earlier.weight == ERROR and not earlier.place and later.kind == "SIGABRT"
        return earlier.weight in (PROOF, SIGNAL) or is_deliberate
    # PostgreSQL logs FATAL for each client that it refuses after a PANIC. Others log it after an exception.
    is_bare_line = later.kind == "fatal error" and not later.place
    follows_exception = bool(earlier.place) and not count_routine_lines(between)
    return is_bare_line and earlier.weight == ERROR and (earlier.kind == "panic" or follows_exception)


def _guess(ending: ProcessExit) -> Report | None:
    """Return the likeliest cause, unless it is merely whatever the process happened to print last."""
    cause = ending.cause
    signal = CRASH_SIGNALS.get(ending.code)
    if cause is None or signal not in (None, "SIGABRT") or is_routine(cause) or is_farewell(cause):
        return None
    message = ": ".join(map(read_message, cause.split(" ... ")))  # the cause may be two lines
    return Report(GUESS, signal or "exit", message=message)
