"""Operations as Jepsen prints them: process, type, f, value and possibly an error, separated by tabs.

A value or an error may span several lines. Lines copied from a terminal have spaces instead of tabs.
`checkers.formats.history_txt` and `checkers.formats.jepsen_log` find such operations in files.
"""

import re
from collections.abc import Iterator
from typing import Any

from msgspec import UNSET

from splitbrain.checkers.formats.edn import Reader
from splitbrain.checkers.formats.edn_atoms import EdnError, Word
from splitbrain.checkers.formats.jepsen_edn import Clients, name
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.operation import NEMESIS, Event, HistoryError

Fields = tuple[str, Any, str | None]  # f, value and error
OPERATION = r"(?s)(\d+|:[^\s:]\S*)(\t| +):(invoke|ok|fail|info)(?:\t| +)(\S.*)"
LOOKS_LIKE_ONE = r"\s*(?:\d+|:nemesis)\s+:(?:invoke|ok|fail|info)\b"
COMPLETE = (")", "]", "}", '"', "nil", "true", "false")  # endings of complete values
NO_VALUE = "it has no value; it may be cut off"
SHOWN = 60  # characters of a line in a message


class CutOffError(HistoryError):
    """The last line of a file has no end, so that something may be missing."""


class OperationLines:
    """The lines of one operation."""

    def __init__(self, line: int, text: str) -> None:
        self.first = line, text
        self.more: list[tuple[int, str]] = []
        self._size = 0

    def add(self, line: int, text: str, limits: FileLimits) -> None:
        """Add a line, unless there are already more than a value may have."""
        if self._size <= limits.line_bytes:
            self.more.append((line, text))
            self._size += len(text) + 1


class Operations:
    """Turns the operations of one file into events."""

    def __init__(self, source: str, limits: FileLimits = DEFAULT_LIMITS) -> None:
        self._source, self._limits = source, limits
        self._clients = Clients()
        self._more: Iterator[tuple[int, str]] = iter(())

    def event(self, record: OperationLines, *, cut: bool = False) -> Event:
        """Return the event of an operation. Raises HistoryError.

        `cut` says that the file ends in its last line, before the end of that line.
        """
        line, first = record.first
        found = re.fullmatch(OPERATION, first)
        assert found is not None, "the first line of a record is an operation"
        process_text, between, kind, rest = found.groups()
        process = self._clients.process(int(process_text) if process_text.isdecimal() else name(process_text), kind)
        if process == NEMESIS:
            return Event(type="info", process=NEMESIS, f=NEMESIS)
        where, self._more = f"{self._source}:{line}", iter(record.more)
        try:
            f, value, error = self._tabbed(rest) if between == "\t" else self._spaced(rest, kind)
        except EdnError as mistake:
            raise HistoryError(f"{where}: {shown(first)}: {mistake}") from None
        ended = kind in ("fail", "info")
        if cut and not ended and error is None and not rest.endswith(COMPLETE):
            raise CutOffError(f"{where}: the last line may be cut off; add a newline, or use --truncated-tail drop")
        if ended and error is None and isinstance(value, Word) and value.text.startswith(":"):
            value, error = None, name(value)  # as in versions without errors
        return Event(
            type=kind,  # type: ignore[arg-type]
            process=process,
            f=f,
            value=value,
            error=UNSET if error is None else error.removeprefix(":"),
        )

    def left(self) -> tuple[int, str] | None:
        """Return the next line of the last operation that its value did not take, or None."""
        return next(self._more, None)

    def _tabbed(self, rest: str) -> Fields:
        f, *fields = rest.split("\t")
        if not fields:
            raise EdnError(NO_VALUE)
        value, behind = self._value(fields[0])
        if behind.startswith("\t"):  # the value ended in a later line, before the error
            fields[1:] = [behind[1:]]
        elif behind.strip():
            raise EdnError(f"{shown(fields[0])} has several values; an operation has one")
        return self._f(f), value, "\t".join(fields[1:]) if len(fields) > 1 else None

    def _spaced(self, rest: str, kind: str) -> Fields:
        f, _, text = rest.partition(" ")
        if not text.strip():
            raise EdnError(NO_VALUE)
        value, behind = self._value(text)
        if behind.strip() and kind in ("invoke", "ok"):
            raise EdnError(f"{shown(text.strip())} has several values; an operation has one")
        return self._f(f), value, behind.strip() or None

    def _f(self, text: str) -> str:
        found, behind = self._value(text)
        if behind.strip() or found is None:
            raise EdnError(f"{shown(text)} is not the name of an operation")
        return name(found)

    def _value(self, text: str) -> tuple[Any, str]:
        """Return the first form, which may span several lines, and what follows it in its last line."""
        reader = Reader(limits=self._limits)
        while True:
            for _, form in reader.feed(text, 1):
                return form, text[reader.stop :]
            if reader.held > self._limits.line_bytes:
                raise EdnError(f"a value of more than {self._limits.line_bytes:,} characters")
            _, following = next(self._more, (0, None))
            if following is None:
                reader.end()
                raise EdnError(NO_VALUE)
            text = f"\n{following}"
            if not is_text(text):
                raise EdnError("its value is not UTF-8 text")


def is_text(text: str) -> bool:
    """Return whether the text was valid UTF-8 before it was read with errors escaped."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def shown(text: str) -> str:
    """Return the beginning of a line, for messages."""
    return repr(text if len(text) <= SHOWN else f"{text[:SHOWN]}...")
