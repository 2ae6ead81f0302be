"""Events with their line numbers, one at a time or in batches. Batches spare long files a generator step per event."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from msgspec import UNSET, UnsetType

from splitbrain.checkers.history.operation import Event, EventType, Key, Process

NumberedEvents = Iterator[tuple[int, Event]]
Batch = tuple[Sequence[int], Sequence[Event]]
MIN_BATCH_SIZE = 1024  # events


class PositionalEvent(Event, frozen=True, gc=False):
    """An event with positional arguments, which a kernel passes several times as fast as keywords."""

    index: int
    time: int
    type: EventType
    process: Process
    f: str
    key: Key
    value: Any
    error: str | UnsetType = UNSET


def flatten(batches: Iterable[Batch]) -> NumberedEvents:
    """Iterate over the (line, event) pairs of all batches."""
    return (pair for lines, events in batches for pair in zip(lines, events, strict=True))


def singly(events: NumberedEvents) -> Iterator[Batch]:
    """Return each event as a batch of its own."""
    return (((line,), (event,)) for line, event in events)


def merge_small(batches: Iterable[Batch]) -> Iterator[Batch]:
    """Yield the same events in batches of at least `MIN_BATCH_SIZE`, except for the last."""
    lines: list[int] = []
    events: list[Event] = []
    for more_lines, more_events in batches:
        lines += more_lines
        events += more_events
        if len(events) >= MIN_BATCH_SIZE:
            yield lines, events
            lines = []
            events = []
    if events:
        yield lines, events
