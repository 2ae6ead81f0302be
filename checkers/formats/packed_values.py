"""What Jepsen's workloads pack into values, besides keys: the steps of a transaction, or a version.

As with keys, the first operations of a file decide.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from splitbrain.checkers.formats.independent_keys import Numbered, are_steps
from splitbrain.checkers.history.operation import NEMESIS, Event, HistoryError, Process

Unpack = Callable[[Numbered], Numbered]
OF_REGISTERS = frozenset({"read", "write", "cas"})


def unpacker(first: Sequence[tuple[int, Event]], source: str) -> Unpack | None:
    """Return what turns the events of a file that begins like this into ours, or None if they are."""
    calls = [event for _, event in first if event.type == "invoke" and event.process != NEMESIS]
    if any(call.f != "txn" for call in calls) and all(are_steps(call.value) for call in calls):
        return _as_transactions
    if not all(call.f in OF_REGISTERS for call in calls):
        return None
    replies = [(call, reply.value) for call, reply in _answered(first) if reply.value is not None]
    if not all(_is_versioned(value) for _, value in replies) or all(value[0] is None for _, value in replies):
        return None
    if all(_is_versioned(call.value) and call.value[0] is None for call in calls):
        return partial(_with_versions, source=source, in_calls=True)
    updates = [value[1] == call.value for call, value in replies if call.f != "read"]
    return partial(_with_versions, source=source, in_calls=False) if updates and all(updates) else None


def _answered(events: Sequence[tuple[int, Event]]) -> Iterator[tuple[Event, Event]]:
    asked: dict[Process, Event] = {}
    for _, event in events:
        if event.type == "invoke":
            asked[event.process] = event
        elif event.type == "ok" and event.process in asked:
            yield asked[event.process], event


def _as_transactions(events: Numbered) -> Numbered:
    """Yield the events as `txn`. The long-fork workload, for one, calls its transactions `read` and `write`."""
    renamed: dict[Process, str | None] = {}
    for line, event in events:
        if event.type == "invoke":
            renamed[event.process] = event.f if are_steps(event.value) else None
        yield line, replace(event, f="txn") if renamed.get(event.process) == event.f else event


def _is_versioned(value: object) -> bool:
    return isinstance(value, list) and len(value) == 2 and (value[0] is None or type(value[0]) is int)


def _with_versions(events: Numbered, source: str, in_calls: bool) -> Numbered:
    """Yield the events with [version value] taken apart. Invocations have [nil value] if `in_calls`."""
    for line, event in events:
        if (event.type == "ok" or (in_calls and event.type == "invoke")) and event.value is not None:
            if not _is_versioned(event.value):
                raise HistoryError(f"{source}:{line}: {event.value!r} is not a [version value], unlike those before")
            event = replace(event, version=event.value[0], value=event.value[1])
        yield line, event
