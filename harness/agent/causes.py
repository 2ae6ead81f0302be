"""Find the lines of a process's output that say why it exited, or what went wrong.

The last line rarely does: a stack trace, a usage text or a farewell follows the cause. Verdicts quote the line, and
it gives an exit its title if the output has no report in a known format; see `reports`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import islice

_MAX_LENGTH = 500
_RECENT_LINES = 30
"""How far back to look for an error."""
_CRASH_REPORT_LINES = 300
"""How far back to look for the start of a crash report."""
_HANDLER_LINES = 3000
"""How much a crash handler may print after it has named the fault. That of Redis lists all statistics and clients."""
_MAX_LINES_OF_OTHER_THREADS = 20
"""If more routine lines follow a fault, the process has survived it: it may have been that of a child."""
_MAX_LINES_FROM_ASSERTION = 5
"""Some programs cause a fault on purpose just after a failed assertion, to get a crash report."""
_USAGE_LINES = 1000
"""How far back to look for the start of a usage text."""

_LEVEL = r"\b(?:TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|FATAL|PANIC)\b"
# A line of a stack trace, such as `  at Main.run(Main.java:7)`, `#3 0x4f2a in main` or `goroutine 1 [running]:`.
_TRACE = (
    rf"\s+(?!\s|panic: |.*{_LEVEL})|[{{}}\]]$|#\d+ |\S+\(.*\)( ?\[0x\w+\])?$|\w+ +0x[0-9a-f]+$|\.\.\.|-+$|note: "
    r"|goroutine \d+ |created by |\[signal |exit status \d+$|Node\.js v|(?i:(runtime )?stack( ?(back)?trace)?:$)"
    r"|\*\*\* Check failure"
)
# For example `Usage: server [options]` or `Usage of etcd:`, but not "usage: 93%".
_USAGE = r"(?i)\s*usage(:(?! *\d)| of \S+:$|$)"
# A line that ends a usage text, such as `server: error: no such option` or `2026-07-01 10:00:00 starting`.
_AFTER_USAGE = rf"(?i:(\S+: )?(error|fatal|panic)\b|traceback|exception|thread ')|\d{{4}}[-/]\d\d|(?!\s|-).*{_LEVEL}"
# A last word that names no cause, such as `FATAL: server is shutting down`, but not "exiting due to a full disk".
_FAREWELL = (
    r"(?i)(^|[]:|#*\"-]|\b(error|fatal|warn))\s*([a-z]+ ){0,4}"
    r"(exit(ing|ed| code| status)|aborting|aborted|shut(ting|s)? ?down|stopp(ed|ing)|terminating|(good)?bye)\b"
    r"(?!.*(: [a-z/]+\b(?!=)|because|due to|\berr(or)?\"?[=:]))|--help|non-unwinding panic|that cannot unwind"
    r"|crash dump is being written"
)
# A level below that of a warning, such as `INFO`, `[INF]` or `"level":"debug"`.
_ROUTINE = (
    r"\b(?:TRACE|DEBUG|INFO|NOTICE|LOG)\b|\[(?:INF|DBG|Note|System)\]|level\"?[=:]\"?(?:info|debug)| [ID] \| | [IV]> "
)
# For example `cannot open wal`, `[FTL] bad state` or `E0701 10:00:00 bad state`.
_ERROR = (
    r"(?i:error|exception|fatal|panic|assert|\b(fail|corrupt|invalid|refus|denied|mismatch|cannot|can't|could not"
    r"|unable|no such|crit))|\[(ERR|FTL)\]| [CE] \| |^[EF]\d{4} |^[\w.]+\.[A-Z]\w+: "
)
# For example `ERROR`, `[ERR]`, `"level":"error"` or `Error: `.
_ERROR_LEVEL = (
    r"\b(?:ERROR|FATAL|PANIC|CRITICAL|SEVERE)\b|\[(?:ERR|FTL|error)\]|level\"?[=:] ?\"?(?:error|fatal)"
    r"| [CE] \| | [EF!]> |^[EF]\d{4,8} |^(?i:error|fatal)\b"
)
_WARNING = r"(?i:\bwarn)|\[WRN\]| W \| "
# For example `truncating the log` or `rolled back 3 entries`.
_ABOUT_DATA = r"(?i)truncat|corrupt|discard|conflict|mismatch|checksum|roll(ed|ing)? ?back|overwrit|\btorn\b|missing"
_CRASH_REPORTS = (
    r"(?i)\bpanic",
    r"(?i)assert|invariant|terminate called|check failed",
    r"(?i)\bfatal\b|(got|by) signal|sanitizer",
)
"""What programs print before they die of a signal, such as "Assertion failed", most telling first."""

# For example `Segmentation fault`, `#  SIGSEGV (0xb) at pc=0x7f`, `mysqld got signal 11` or `AddressSanitizer: SEGV`.
_FAULT = (
    r"(?i:segmentation (fault|violation)|segfault|\bbus error|illegal instruction|floating.point exception"
    r"|\b(got|by|caught|received|fatal) signal:? (4|7|8|11)\b)|\bSIG(SEGV|BUS|ILL|FPE)\b|(?<!Leak)Sanitizer: [A-Za-z]"
)
# For example `installed a handler for SIGSEGV`, `which can segfault too` or `Fatal signal 11 while backtracing`.
_ONLY_MENTIONS_FAULT = (
    r"(?i)\b(install|register)(ed|ing)\b|\b(can|may|might|could)\b.*(seg|sig)|while backtracing|nested bug"
)
_FAILED_ASSERTION = r"(?i)assert.*fail|\bpanic(ked|:)|terminate called|check failed"

_HEADER = r"(?m)(panicked at \S+:|^terminate called .*)\n(?!note: |stack backtrace:)\s*"
"""A header whose message is on the next line, such as "panicked at src/main.rs:7:5:"."""
_CAUSES = r"\n+Caused by:\n(?: +\d+: .*\n)*(?: +(?:\d+: )?)"
r"""All but the last text in a list of causes of Rust's `anyhow`, such as "\nCaused by:\n  0: no log\n  1: "."""


def find_cause(output: str, has_crashed: bool = False) -> str | None:
    """Return the line, or None if there is no output. `has_crashed` is set after a signal such as SIGABRT."""
    joined = re.sub(_CAUSES, ": ", re.sub(_HEADER, r"\1 ", output))
    lines = _drop_usage([line for line in joined.split("\n") if line.strip()])
    messages = (line[:_MAX_LENGTH].strip() for line in reversed(lines) if not re.match(_TRACE, line[:_MAX_LENGTH]))
    recent = list(islice(messages, _HANDLER_LINES))
    if fault := _find_fault(recent, has_crashed):
        return fault
    latest = [line for line in recent[:_CRASH_REPORT_LINES] if not re.search(_FAREWELL, line)]
    if has_crashed:
        for pattern in _CRASH_REPORTS:
            if reports := [line for line in latest if re.search(pattern, line) and not re.search(_ROUTINE, line)]:
                return reports[0]
    notable = [line for line in latest[:_RECENT_LINES] if not re.search(_ROUTINE, line)]
    error = next((line for line in notable if re.search(_ERROR, line)), None)
    if error is None:
        if candidates := notable or latest:
            return candidates[0]
        return lines[-1].strip()[:_MAX_LENGTH] if lines else None

    # A later line without a level may be a farewell, or the cause in words that are not known here.
    is_last = error is notable[0] or re.search(_LEVEL, notable[0])
    return error if is_last else f"{error[: _MAX_LENGTH // 2]} ... {notable[0]}"[:_MAX_LENGTH]


def _find_fault(latest: Sequence[str], has_crashed: bool) -> str | None:
    """Return the line that names a segmentation fault or the like, given the latest lines first.

    The exit status does not tell whether there was one, since a crash handler may abort, or exit with any status.
    """
    routine_lines_left = _MAX_LINES_OF_OTHER_THREADS if has_crashed else 0
    from_shell = None
    for index, line in enumerate(latest):
        if is_routine(line):
            routine_lines_left -= 1
            if routine_lines_left < 0:
                break
        elif re.search(_FAILED_ASSERTION, line):
            return None
        elif re.search(_FAULT, line) and not re.search(_ONLY_MENTIONS_FAULT, line):
            if "(core dumped)" in line:  # the program itself may have said more
                from_shell = line
                continue
            before = latest[index : index + 1 + _MAX_LINES_FROM_ASSERTION]
            return next((earlier for earlier in before if re.search(_FAILED_ASSERTION, earlier)), line)
    return from_shell


def has_error_level(line: str) -> bool:
    """Return whether the program itself calls the line an error. Mere words such as "failed" are too common."""
    return bool(re.search(_ERROR_LEVEL, line[:_MAX_LENGTH])) and not is_routine(line[:_MAX_LENGTH])


def is_routine(line: str) -> bool:
    """Return whether the line has a level below that of a warning."""
    return bool(re.search(_ROUTINE, line)) and not line.startswith("---")  # not a heading: `--- INFO OUTPUT ---`


def count_routine_lines(text: str) -> int:
    return sum(map(is_routine, text.split("\n")))


def is_farewell(line: str) -> bool:
    """Return whether the line says that the process ends, but not why."""
    return re.search(_FAREWELL, line) is not None


def looks_like_error(line: str) -> bool:
    return bool(re.search(_ERROR, line)) and not is_routine(line) and not is_farewell(line)


def rate_line(line: str) -> int:
    """Return how likely a line is to explain a failure: 0 in a stack trace, most for a crash or harm to data."""
    if not line.strip() or re.match(_TRACE, line):
        return 0
    rating = 1
    if re.search(f"{_WARNING}|{_ERROR}|{_FAULT}", line) and not re.search(_ROUTINE, line):
        rating += 1
    if re.search(f"{_ABOUT_DATA}|{_FAULT}", line):
        rating += 1
    return rating


def _drop_usage(lines: Sequence[str]) -> Sequence[str]:
    """Return the lines without the last usage text, whose description of options may mention errors."""
    recent = range(len(lines))[-_USAGE_LINES:]
    start = next((index for index in reversed(recent) if re.match(_USAGE, lines[index])), None)
    if start is None:
        return lines
    end = next((index for index in range(start, len(lines)) if re.match(_AFTER_USAGE, lines[index])), len(lines))
    return [*lines[:start], *lines[end:]] or [lines[start]]
