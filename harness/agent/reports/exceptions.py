"""The weight of an exception, which depends on the line that introduces it. This is the same in all languages."""

from __future__ import annotations

import re

from .report import ERROR, NOTE, PROOF, WARNING

UNCAUGHT = (
    r"Exception in thread |[Uu]ncaught (?:exception|error)|Exception occurred from thread "
    r"|Task exception was never retrieved|^Process \S+:$"
)
"""What a runtime, or a handler that stands in for it, prints before an exception that has ended a thread."""

_BELOW_ERROR = r"\b(?:TRACE|DEBUG|INFO|WARN|WARNING)\b|^Exception occurred during processing of request"
_LOST_CONNECTION = r"(?i)broken ?pipe|connection ?(?:reset|refused|aborted)|socket closed"


def weigh_exception(introduction: str, name: str, message: str) -> str:
    """Return the weight of an exception with that class and message, which has followed the line `introduction`."""
    if not re.search(UNCAUGHT, introduction):
        return WARNING if re.search(_BELOW_ERROR, introduction) else ERROR
    if name == "AssertionError":
        return PROOF
    # Many servers have a thread for each connection, and let it end with that connection.
    return WARNING if re.search(_LOST_CONNECTION, f"{name}: {message}") else NOTE
