"""Unpack what Jepsen's workloads put into values besides keys: the steps of a transaction, or a version.

As with keys, the first operations of a file decide how all values are read, and whether transactions have
invocations.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from splitbrain.checkers.formats.batches import Batch, NumberedEvents
from splitbrain.checkers.formats.jepsen.independent import is_transaction
from splitbrain.checkers.history.operation import NEMESIS, Event, HistoryError, Process
from splitbrain.checkers.models.predicate import has_predicates

Unpack = Callable[[NumberedEvents], NumberedEvents]
REGISTER_OPERATIONS = frozenset({"read", "write", "cas"})


def choose_unpacker(sample: Sequence[tuple[int, Event]], source: str) -> Unpack | None:
    """Return a function that unpacks the events of a file that begins with `sample`, or None if none is needed."""
    calls = [event for _, event in sample if event.type == "invoke" and event.process != NEMESIS]
    if any(call.f != "txn" for call in calls) and all(is_transaction(call.value) for call in calls):
        # No Jepsen workload has other names for inserts and selects, so a custom model may rely on them.
        return None if has_predicates(call.value for call in calls) else _rename_to_txn
    if not all(call.f in REGISTER_OPERATIONS for call in calls):
        return None
    replies = [(call, reply.value) for call, reply in _pair_replies(sample) if reply.value is not None]
    if not all(_is_versioned(value) for _, value in replies) or all(value[0] is None for _, value in replies):
        return None
    if all(_is_versioned(call.value) and call.value[0] is None for call in calls):
        return partial(_extract_versions, source=source, in_calls=True)
    updates = [value[1] == call.value for call, value in replies if call.f != "read"]
    return partial(_extract_versions, source=source, in_calls=False) if updates and all(updates) else None


def completes_transaction(event: Event) -> bool:
    """Return whether the event is the completion of a transaction."""
    return event.type != "invoke" and (event.f == "txn" or is_transaction(event.value))


def add_invocations(batch: Batch, source: str) -> Batch:
    """Return the batch with an invocation just before each completion. Raises HistoryError if it has one already."""
    lines: list[int] = []
    events: list[Event] = []
    for line, event in zip(*batch, strict=True):
        if event.process == NEMESIS:
            continue
        if event.type == "invoke":
            problem = "an invocation, but the first transactions of the file have only completions"
            raise HistoryError(f"{source}:{line}: {problem}; record the invocations of all transactions, or of none")
        call = Event(
            index=event.index, type="invoke", process=event.process, f=event.f, key=event.key, value=event.value
        )
        lines += line, line
        events += call, event
    return lines, events


def _pair_replies(events: Sequence[tuple[int, Event]]) -> Iterator[tuple[Event, Event]]:
    """Yield (invocation, completion) for each successful operation."""
    invocations: dict[Process, Event] = {}
    for _, event in events:
        if event.type == "invoke":
            invocations[event.process] = event
        elif event.type == "ok" and event.process in invocations:
            yield invocations[event.process], event


def _rename_to_txn(events: NumberedEvents) -> NumberedEvents:
    """Rename transactions to `txn`. The long-fork workload, for example, calls them `read` and `write`."""
    renamed: dict[Process, str | None] = {}
    for line, event in events:
        if event.type == "invoke":
            renamed[event.process] = event.f if is_transaction(event.value) else None
        yield line, replace(event, f="txn") if renamed.get(event.process) == event.f else event


def _is_versioned(value: object) -> bool:
    """Return whether the value has the shape [version value], with an integer or nil as the version."""
    return isinstance(value, list) and len(value) == 2 and (value[0] is None or type(value[0]) is int)


def _extract_versions(events: NumberedEvents, source: str, in_calls: bool) -> NumberedEvents:
    """Yield the events with [version value] taken apart. Invocations have [nil value] if `in_calls`."""
    for line, event in events:
        if (event.type == "ok" or (in_calls and event.type == "invoke")) and event.value is not None:
            if not _is_versioned(event.value):
                raise HistoryError(
                    f"{source}:{line}: {event.value!r} is not a [version value], unlike the earlier values"
                )
            event = replace(event, version=event.value[0], value=event.value[1])
        yield line, event
