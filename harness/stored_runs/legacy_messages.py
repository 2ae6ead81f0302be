"""Recover the facts that earlier releases recorded only in the words of their messages.

Current runs store each fact in a field, so their messages are free to change. The texts here are frozen: changing them
would change how stored runs are judged. For the signatures of version 0.1.0, see `failures.signature`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from splitbrain.harness.checks.outcome import LogPosition
from splitbrain.harness.gaps import WarningRow

RECOVERY_HINT = "If it needs longer, raise `recovery_timeout_s` or --recovery-timeout."
"""The advice in the reason of a liveness violation that has no field `hint`."""

_LOST_VIOLATION_PHRASES = (
    "it exited as invalid, but left no results",
    "its results cannot be read",
    "it is invalid, but its row was not saved",
    "it was killed while its history was being checked",
)


def may_have_lost_violation(reason: str) -> bool:
    """Return whether the reason of a crashed run says that a violation may have been lost with the results."""
    return any(phrase in reason for phrase in _LOST_VIOLATION_PHRASES)


def is_out_of_memory(reason: str) -> bool:
    """Return whether the reason of a run says that its checker ran out of memory."""
    return reason.startswith("out of memory")


def find_deciding_check(reason: str, reasons_by_check: Mapping[str, str]) -> str:
    """Return the check with whose reason the reason of the run begins, or else the first check."""
    for name, check_reason in reasons_by_check.items():
        if reason.startswith(check_reason):
            return name
    return next(iter(reasons_by_check))


def parse_last_point(reason: str) -> str | None:
    """Return the point in a reason such as "... The last crash point was `after truncate wal` on n1 ..."."""
    match = re.search(r"The last crash point was `([^`]*)`", reason)
    return match[1] if match else None


def parse_warnings(warnings: Mapping[str, str]) -> list[WarningRow]:
    """Return a row for each topic. Its text includes any advice."""
    return [WarningRow(topic, topic == "damage" or "which is damage" in text, text) for topic, text in warnings.items()]


def parse_fatal_line(reason: str) -> LogPosition | None:
    """Return the position in a reason such as "a log line matches the fatal pattern `panic`: n1/node.log:12: ..."."""
    match = re.search(r"`: (?P<node>[^/\s]+)/(?P<log>[^/:\0]{1,200}):(?P<number>[1-9][0-9]{0,9}): ", reason)
    return LogPosition(match["node"], match["log"], int(match["number"])) if match else None
