"""The rule in the signature of an exit or of a panic, which is the title of its report; see `agent.reports`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Literal

from msgspec import UNSET, UnsetType

from splitbrain.harness.agent.measurements import CRASH_SIGNALS, ProcessExit
from splitbrain.harness.agent.reports.report import GUESS, PROOF, SIGNAL, Report
from splitbrain.harness.agent.reports.title import format_title

PANIC: Final = "panic"
"""The title is that of a panic, an uncaught exception, a failed assertion, a sanitizer or a crash handler."""
LOGGED_ERROR: Final = "error"
"""The title is that of something that the program has logged and survived, or has logged before it gave up."""

TitleKind = Literal["panic", "error"]

Hide = Callable[[str], str]
"""Returns a text without its secrets."""


def name_exit(ending: ProcessExit) -> str:
    """Return the title of the report that explains the exit, or else how the process has ended."""
    if ending.report is not None:
        return format_title(ending.report)
    if ending.is_out_of_memory:
        return "a node ran out of memory"
    if ending.code in CRASH_SIGNALS:
        return f"a node crashed with {CRASH_SIGNALS[ending.code]}"
    return f"a node was ended by {ending.signal}" if ending.signal else f"a node exited with code {ending.code}"


def is_exit_symptom(rule: str) -> bool:
    """Return whether the rule says only how a process has ended. Earlier releases named every exit in that way."""
    return rule.startswith(("a node exited", "a node crashed", "a node was ended"))


def classify_report(report: Report) -> TitleKind:
    return PANIC if report.weight in (PROOF, SIGNAL) else LOGGED_ERROR


def classify_exit(ending: ProcessExit) -> TitleKind | UnsetType:
    """Return the kind of the exit's title. A line in an unknown format may not name the cause, so it has no kind."""
    if ending.report is None or ending.report.weight == GUESS:
        return UNSET
    return PANIC if ending.panic else classify_report(ending.report)


def begin_with_title(title: str, reason: str) -> str:
    """Return the title as a sentence of its own, followed by the reason. Names of nodes stay in lower case."""
    return f"{title}. {reason[0].upper() if reason.startswith('the ') else reason[0]}{reason[1:]}"


def hide_secrets(report: Report, hide: Hide) -> Report:
    """Return the report without secrets. In a title, which masks parts of words, they could not be recognized."""
    return report._replace(message=hide(report.message), source=hide(report.source))
