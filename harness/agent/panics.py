"""Recognise the report that Go, Rust, the JVM or Python prints when a panic or an uncaught exception ends a process.

Programs print the same reports for errors that they survive. So a report counts only if the exit status fits it, and
the process printed it last, just before it exited. Where the report itself shows that it was fatal, less is required.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import NamedTuple

from .causes import find_cause
from .measurements import CRASH_SIGNALS, MAX_LAST_LINES, Panic, ProcessExit
from .reports.exits import explain_exit
from .reports.formats import has_outside_cause, is_about_memory, normalize

MAX_OUTPUT_BYTES = 4 << 20
"""How much of the end of its output is searched. Go may print the stacks of thousands of goroutines."""
_MAX_SILENCE_S = 1.0
_MAX_MESSAGE_LENGTH = 500

_INDENTED = r"(?:[ \t].*\n)*+"
_MESSAGE = r"(?:.*\n){1,30}?"
_LONG_MESSAGE = rf"{_MESSAGE}[ \t].*\n\Z"
"""More lines of a Python exception's message. They can be told from later output only if the last is indented."""
# One line, such as `goroutine 1 [running]:`, `main.run(0x1)` or `rax    0x0`.
_GO_STACK = r"[ \t].*|goroutine \d+ .*|\S+\(.*\)|created by .*|\.\.\..*|\w+ +0x[0-9a-f]+|-+|exit status \d+"
# A message, and then frames such as "\tat Main.run(Main.java:7)" or "\t... 3 more".
_JVM_STACK = rf"{_MESSAGE}[ \t]+(?:at |\.\.\. ).*\n{_INDENTED}"
_IGNORED_EXCEPTION = rf"^Exception ignored .*\nTraceback .*\n{_INDENTED}.*\n"
"""What Python prints for an error in a destructor, often while it exits: "Exception ignored in: ..." and a trace."""


class _Runtime(NamedTuple):
    """How a language's runtime reports a panic. The patterns match text without empty lines."""

    name: str
    header: str
    report: str
    """Matches all of it, from the header on. Its group `message`, if any, is more telling than the first line."""
    statuses: Collection[int]
    """Wrappers and the programs' own handlers usually exit with 1."""
    fatal_status: int
    fatal_report: str
    """With that status, a report that begins like this was fatal, however long the process took to exit."""
    later_lines: int = 0
    """How many lines other threads and shutdown hooks may then have printed."""


_RUNTIMES = (
    # panic: bad index
    # goroutine 1 [running]:
    # main.main()
    #     /src/main.go:7 +0x1d
    _Runtime(
        name="a Go panic",
        header=r"panic: |fatal error: |SIG(?:SEGV|BUS|ILL|FPE|ABRT|QUIT): ",
        report=rf"{_MESSAGE}(?:goroutine \d+ .*|runtime stack):\n(?:(?:{_GO_STACK})\n)*+",
        statuses=(1, 2),
        fatal_status=2,
        fatal_report="",
    ),
    # thread 'main' panicked at src/main.rs:7:5:
    # bad index
    # note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace
    _Runtime(
        name="a Rust panic",
        header=r"thread '.*' (?:\(\d+\) )?panicked at |memory allocation of \d+ bytes failed",
        report=rf"(?:{_MESSAGE}(?=note: |stack backtrace:)|.*:\n.*\n|.*\n)(?:(?:[ \t]|note: |stack backtrace:).*\n)*+",
        statuses=(1, 101),
        fatal_status=101,
        fatal_report="thread 'main'",
        later_lines=20,
    ),
    # Exception in thread "main" java.lang.IllegalStateException: bad index
    #     at Main.main(Main.java:7)
    # Caused by: java.io.EOFException
    #     ... 1 more
    _Runtime(
        name="an uncaught JVM exception",
        header=r'Exception in thread ".*" ',
        report=rf"(?:{_JVM_STACK}|.*\n)(?:(?=Caused by: )(?:{_JVM_STACK}|.*\n))*+",
        statuses=(0, 1),  # 0 if it ended the last thread, and that was not the main one
        fatal_status=1,
        fatal_report='Exception in thread "main"',
        later_lines=20,
    ),
    # Traceback (most recent call last):
    #   File "server.py", line 7, in <module>
    # ValueError: bad index
    _Runtime(
        name="an uncaught Python exception",
        header=r"(?: +\+ Exception Group )?Traceback \(most recent call last\):$",
        report=rf".*\n(?:[ \t].*\n)*?(?: +\| )?(?P<message>[\w.<>]+(?::.*)?)\n{_INDENTED}(?:{_LONG_MESSAGE})?",
        statuses=(1,),
        fatal_status=1,
        fatal_report=r'.*\n.*File ".*", line \d+, in (?:<module>|_run_module_as_main)$',
    ),
)


def add_output(ending: ProcessExit, output: str, silent_s: float = 0.0) -> ProcessExit:
    """Return the exit with what the end of that process's own output says, which it printed `silent_s` earlier."""
    whole = normalize(output)
    text = re.sub(_IGNORED_EXCEPTION, "", whole, flags=re.MULTILINE)
    last_lines = tuple(line.strip() for line in whole.split("\n")[-MAX_LAST_LINES - 1 : -1])
    ending = ending._replace(last_lines=last_lines, cause=find_cause(text, ending.code in CRASH_SIGNALS))
    if ending.is_foreign:
        return ending
    last = _find_last_report(text, ending.code, silent_s)
    if last is not None and is_about_memory(last.match[0]):
        return ending._replace(is_out_of_memory=True)
    if last is None or ending.code not in last.runtime.statuses or has_outside_cause(last.match[0]):
        return ending._replace(report=explain_exit(ending, text))
    panic = Panic(last.runtime.name, _quote(last.match))
    ending = ending._replace(panic=panic, cause=panic.message)
    return ending._replace(report=explain_exit(ending, text, last.start))


class _LastReport(NamedTuple):
    runtime: _Runtime
    start: int
    match: re.Match[str]


def _find_last_report(text: str, status: int, silent_s: float) -> _LastReport | None:
    """Return the last report of a runtime, unless the process has survived it."""
    headers = [(header.start(), each) for each in _RUNTIMES for header in re.finditer(f"(?m)^(?:{each.header})", text)]
    if not headers:
        return None
    start, runtime = max(headers, key=lambda header: header[0])
    match = re.match(runtime.report, text[start:])
    if match is None or _was_survived(runtime, match, status, silent_s):
        return None
    return _LastReport(runtime, start, match)


def _quote(report: re.Match[str]) -> str:
    message = report.groupdict().get("message") or re.sub(r"\A(.*):\n", r"\1: ", report[0]).partition("\n")[0]
    # Go may say only "fatal error: fault", and then "[signal SIGSEGV: segmentation violation code=0x1 ...]".
    if signal := re.match(r"fatal error: .*\n(\[signal .*)", report[0]):
        message += f" {signal[1]}"
    return message[:_MAX_MESSAGE_LENGTH]


def _was_survived(runtime: _Runtime, report: re.Match[str], status: int, silent_s: float) -> bool:
    """Return whether the process seems to have gone on after the report."""
    later_lines = report.string.count("\n", report.end())
    if status == runtime.fatal_status and re.match(runtime.fatal_report, report[0], re.MULTILINE):
        return later_lines > runtime.later_lines
    return later_lines > 0 or silent_s > _MAX_SILENCE_S
