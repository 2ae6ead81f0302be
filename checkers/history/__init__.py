"""Histories: the operations that clients performed, validated and ordered."""

from splitbrain.checkers.history.history import History
from splitbrain.checkers.history.operation import (
    MISSING,
    NEMESIS,
    NEVER,
    Event,
    EventType,
    HistoryError,
    Key,
    Operation,
    Process,
    Status,
)

__all__ = [
    "MISSING",
    "NEMESIS",
    "NEVER",
    "Event",
    "EventType",
    "History",
    "HistoryError",
    "Key",
    "Operation",
    "Process",
    "Status",
]
