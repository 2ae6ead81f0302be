"""Translate the value that a system returns for an empty queue or a missing key, such as -1, to null."""

from collections.abc import Iterator
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.formats.batches import Batch
from splitbrain.checkers.history.operation import Event, HistoryError
from splitbrain.checkers.history.values import Word

RETURNS_ONE_VALUE = frozenset({"read", "get", "dequeue", "pop"})
OVERWRITES = frozenset({"write", "put", "set"})
INSERTIONS = frozenset({"enqueue", "push"})


class EmptyMarker:
    """The argument of `--empty`. It is read as JSON if possible, and also matches a string or keyword of that text."""

    def __init__(self, text: str, source: str) -> None:
        self._text = text
        self._source = source
        self._forms: list[object] = [text, Word(f":{text.removeprefix(':')}")]
        with suppress(msgspec.DecodeError, RecursionError):
            self._forms.append(msgspec.json.decode(text))

    def translate(self, batch: Batch) -> Batch:
        """Return the events with null for the marker. Raises HistoryError if the marker is also put into a queue."""
        lines, events = batch
        return lines, [*self._translate_events(zip(lines, events, strict=True))]

    def _translate_events(self, events: Iterator[tuple[int, Event]]) -> Iterator[Event]:
        for line, event in events:
            if event.f in INSERTIONS and event.type == "invoke" and self._matches(event.value):
                problem = f"{event.f} of {self._text}, which then cannot also mean that the queue is empty"
                raise HistoryError(f"{self._source}:{line}: {problem}; omit --empty, or record an empty queue as null")
            if event.f == "cas" and isinstance(event.value, list):
                yield replace(event, value=[*map(self._erase, event.value)], actual=self._erase(event.actual))
            elif (
                event.f == "cas"
                or event.f in RETURNS_ONE_VALUE
                or event.f in OVERWRITES
                or event.f in ("delete", "del", "erase")
            ):
                yield replace(event, value=self._erase(event.value), actual=self._erase(event.actual))
            else:
                yield event

    def _erase(self, value: object) -> object:
        return None if self._matches(value) else value

    def _matches(self, value: object) -> bool:
        """Return whether the value is the marker. The marker 0 is not false."""
        return any(value == form and isinstance(value, bool) == isinstance(form, bool) for form in self._forms)
