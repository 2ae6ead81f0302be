"""What the histories of Jepsen's and Maelstrom's `kafka` workloads keep outside the values of their events.

`:seek-to-beginning?` is a field of its own, which `history.txt` and logs omit. And the `history.edn` of Maelstrom has
its final polls as they were generated, even in their completions: only `history.txt` has the records.
"""

from collections.abc import Iterator
from itertools import islice

from msgspec.structs import replace

from splitbrain.checkers.formats.batches import Batch, NumberedEvents
from splitbrain.checkers.history.operation import NEMESIS, Event, HistoryError
from splitbrain.checkers.history.steps import KEYS, SEEK, has_log_steps


def add_seek(assign: Event, seeks: bool | None) -> Event:
    """Return an event of an `assign` with the flag as a part of its value."""
    return replace(assign, value={KEYS: assign.value, SEEK: seeks})


def mark_unknown_seeks(batch: Batch) -> Batch:
    """Return a batch from a format that does not say whether an `assign` seeks."""
    lines, events = batch
    return lines, [add_seek(event, None) if event.f == "assign" else event for event in events]


def restore_polls(batches: Iterator[Batch], text: NumberedEvents, source: str, text_source: str) -> Iterator[Batch]:
    """Yield the batches, with the replies that polls lack taken from the `text` of the same history.

    `text` is read only as far as needed. Raises HistoryError if it has another event at the place of such a poll.
    """
    printed = (event for _, event in text if event.process != NEMESIS)
    skipped = 0
    for lines, events in batches:
        restored = list(events)
        for position, event in enumerate(events):
            if not _lacks_reply(event):
                if event.process != NEMESIS:
                    skipped += 1
                continue
            other = next(islice(printed, skipped, None), None)
            skipped = 0
            if other is None or (other.process, other.type, other.f) != (event.process, event.type, event.f):
                problem = f"the poll has no reply, and {text_source} does not have this poll"
                raise HistoryError(f"{source}:{lines[position]}: {problem}; copy both files from the same test")
            restored[position] = replace(event, value=other.value)
        yield lines, restored


def _lacks_reply(event: Event) -> bool:
    """Return whether the event is the successful completion of a poll, with a step that is still `[:poll]`."""
    if event.f != "poll" or event.type != "ok" or not has_log_steps(event.value):
        return False
    return any(isinstance(step, list) and len(step) == 1 for step in event.value)
