"""A report that a program has printed about its own failure, and the description of a format of reports."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

# The weights of reports.
PROOF: Final = "proof"
"""A panic, a failed assertion or the report of a sanitizer. It shows a bug, even if the process lives."""
NOTE: Final = "note"
"""An exception that has ended one thread, or a panic that was recovered. It may explain why a node does not work."""
SIGNAL: Final = "signal"
"""What a crash handler prints. Like the following weights, it counts only if it explains an exit."""
ERROR: Final = "error"
"""A fatal line, or an exception that was logged as an error. Healthy nodes print these too."""
WARNING: Final = "warning"
"""An exception that was logged as something less than an error."""
GUESS: Final = "guess"
"""A line in no known format, which is merely the likeliest cause of an exit."""

MAX_MESSAGE_LENGTH = 2000


class Report(NamedTuple):
    """The parts of a report. The `message` still has its values, so that secrets can be recognized in it."""

    weight: str
    kind: str
    """For example `panic`, `KeyError` or `SIGSEGV`."""
    place: str = ""
    """The innermost function of the program itself, or else its source file. It is empty if the report has neither."""
    message: str = ""
    source: str = ""
    """The source code that has failed. It has no values, so it takes the place of the message in a title."""
    is_echo: bool = False
    """Whether a thread prints such a report when it finds that another thread has panicked."""


class Format(NamedTuple):
    """A format of reports. Its patterns are applied to text without colours and empty lines."""

    header: str
    """Matches somewhere in the first line of a report."""
    body: str
    """Matches the lines that follow the first."""
    read: Callable[[str, str], Report | None]
    """Takes the first line and the body. Returns None if they are no report after all."""
