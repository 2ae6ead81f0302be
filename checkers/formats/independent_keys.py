"""Split the [key value] pairs that `jepsen.independent` writes.

A register may also hold vectors of two elements, and the two readings can lead to different verdicts. So only the
invocations decide. With keys, operations without an argument, such as a read, are invoked with [key nil]; without, they
are invoked with nil. [key] counts too, if the reply is [key value]. A cas has [key [old new]] or [key old new]. A key
may be anything.
"""

from collections.abc import Iterable, Iterator
from enum import Enum, auto
from itertools import chain
from typing import Literal

from msgspec.structs import replace

from splitbrain.checkers.formats.edn import Pair
from splitbrain.checkers.formats.jsonl import Batch
from splitbrain.checkers.history.operation import NEMESIS, Event, HistoryError, Key, Process

Keyed = Literal["auto", "yes", "no"]
Numbered = Iterator[tuple[int, Event]]
LOOK = 1000  # invocations that decide what values are
NO_ARGUMENT = frozenset({"read", "get", "dequeue", "pop", "acquire", "release", "drain", "peek", "size"})
STEPS = frozenset({"r", "w", "read", "write", "append"})  # first elements of the steps of a transaction
KEYED_HINT = "use --keyed yes or --keyed no"


class KeyEvidence(Enum):
    """What the value of an invocation says about keys."""

    WHOLE = auto()  # it is not a [key value]
    KEYED = auto()  # it is one
    LIKELY = auto()  # it is one, unless a register holds values of different types
    FILLED = auto()  # an argument where none is expected
    NAMED = auto()  # [key], or an argument
    NOTHING = auto()


def is_keyed(first: Iterable[tuple[int, Event]], source: str) -> bool:
    """Return whether the values of these events are [key value]. Raises HistoryError if that is ambiguous."""
    found: dict[KeyEvidence, tuple[int, Event]] = {}
    asked: dict[Process, tuple[int, Event]] = {}
    for line, event in first:
        if event.type == "invoke":
            found.setdefault(_key_evidence(event), (line, event))
            asked[event.process] = line, event
        elif event.type == "ok" and event.process in asked and _answers(asked[event.process][1], event):
            found.setdefault(KeyEvidence.KEYED, asked[event.process])
    return _concluded(found, source)


def _concluded(found: dict[KeyEvidence, tuple[int, Event]], source: str) -> bool:
    """Return the same, given the first event that shows each thing."""
    if (KeyEvidence.WHOLE in found or KeyEvidence.NAMED in found) and KeyEvidence.KEYED not in found:
        return False
    if KeyEvidence.WHOLE in found:
        line, event = found[KeyEvidence.WHOLE]
        raise HistoryError(f"{source}:{line}: {_shown(event)} has no key, but others seem to; {KEYED_HINT}")
    if KeyEvidence.FILLED not in found and (KeyEvidence.KEYED in found or KeyEvidence.LIKELY in found):
        return True
    for doubtful in (KeyEvidence.FILLED, KeyEvidence.NOTHING):
        if doubtful in found:
            line, event = found[doubtful]
            raise HistoryError(f"{source}:{line}: {_shown(event)} may be [key value] or one value; {KEYED_HINT}")
    return False


def split(events: Numbered, source: str, keyed: Keyed) -> tuple[bool, Numbered]:
    """Return whether values are split, and the events with their keys.

    With "auto", the first `LOOK` invocations decide, and a later one that contradicts them raises HistoryError. Events
    of the nemesis are dropped.
    """
    if keyed == "no":
        return False, events
    events = (pair for pair in events if pair[1].process != NEMESIS)
    if keyed == "yes":
        return True, _apart(events, source, sure=True)
    first, everything = peek(events)
    if not is_keyed(first, source):
        return False, _whole(everything, source)
    return True, _apart(everything, source, sure=False)


def peek(events: Numbered) -> tuple[list[tuple[int, Event]], Numbered]:
    """Return the events of clients up to invocation number `LOOK`, and all events."""
    first = list(_up_to_invocations(events, LOOK))
    return [pair for pair in first if pair[1].process != NEMESIS], chain(first, events)


def whole_batches(batches: Iterable[Batch], source: str) -> Iterator[Batch]:
    """Yield the batches as they are. Raises HistoryError for an event that certainly has a key."""
    for numbers, events in batches:
        if list in {type(event.value) for event in events if event.key is None}:
            for _ in _whole(zip(numbers, events, strict=True), source):
                pass
        yield numbers, events


def _up_to_invocations(events: Numbered, count: int) -> Numbered:
    for pair in events:
        yield pair
        count -= pair[1].type == "invoke"
        if not count:
            return


def _whole(events: Iterable[tuple[int, Event]], source: str) -> Numbered:
    """Yield the events as they are. Raises HistoryError for one that certainly has a key."""
    for line, event in events:
        if isinstance(event.value, list) and event.type == "invoke" and _key_evidence(event) is KeyEvidence.KEYED:
            raise HistoryError(
                f"{source}:{line}: {_shown(event)} seems to have a key, unlike those before; {KEYED_HINT}"
            )
        yield line, event


def _apart(events: Numbered, source: str, sure: bool) -> Numbered:
    """Yield the events with their keys. Raises HistoryError for one without and, unless `sure`, for contradictions."""
    keys: dict[Process, Key] = {}
    for line, event in events:
        pair = _pair(event)
        if event.type == "invoke":
            if pair is not None:
                keys[event.process] = pair[0]
            if not sure and _key_evidence(event) in (KeyEvidence.WHOLE, KeyEvidence.FILLED):
                raise HistoryError(
                    f"{source}:{line}: {_shown(event)}, unlike those before, may be one value; {KEYED_HINT}"
                )
        elif pair is None and event.type != "ok" and event.process in keys:
            pair = keys[event.process], event.value  # only the error was recorded
        if pair is None:
            where = f"{source}:{line}: value {event.value!r}"
            raise HistoryError(f"{where} is not a [key value], unlike those of other events; {KEYED_HINT}")
        yield line, replace(event, key=pair[0], value=pair[1])


def _pair(event: Event) -> tuple[Key, object] | None:
    """Return the key and the value, or None."""
    value = event.value
    if event.key is not None or not isinstance(value, list):
        return None
    if event.f == "cas" and len(value) == 3:
        return value[0], value[1:]
    if len(value) == 1 and (event.f == "delete" or (event.f in NO_ARGUMENT and event.type != "ok")):
        return value[0], None
    return (value[0], value[1]) if len(value) == 2 else None


def _key_evidence(event: Event) -> KeyEvidence:
    pair = _pair(event)
    if pair is None or are_steps(event.value):
        return KeyEvidence.WHOLE
    key, value = pair
    if len(event.value) == 1:
        return KeyEvidence.NAMED
    if isinstance(event.value, Pair) or are_steps(value):
        return KeyEvidence.KEYED
    if event.f == "cas":
        if len(event.value) == 3:
            return KeyEvidence.KEYED
        if not (isinstance(value, list) and len(value) == 2):
            return KeyEvidence.WHOLE
        is_no_key = key is None or isinstance(key, list | dict | set | frozenset)
        return KeyEvidence.NOTHING if is_no_key else KeyEvidence.LIKELY
    if event.f == "txn":
        if _is_step(key) and _is_step(value):
            return KeyEvidence.WHOLE
        return KeyEvidence.KEYED if isinstance(value, list) and all(map(_is_step, value)) else KeyEvidence.NOTHING
    if event.f in NO_ARGUMENT:
        return KeyEvidence.KEYED if value in (None, [None, None]) else KeyEvidence.FILLED
    return KeyEvidence.NOTHING


def are_steps(value: object) -> bool:
    """Return whether the value can only be the steps of a transaction."""
    return isinstance(value, list) and bool(value) and all(_is_step(step) and len(step) == 3 for step in value)


def _is_step(value: object) -> bool:
    """Return whether the value is a step of a transaction, such as [:r 1 nil]."""
    return isinstance(value, list) and len(value) in (2, 3) and str(value[0]).removeprefix(":") in STEPS


def _answers(call: Event, answer: Event) -> bool:
    """Return whether [key nil] was answered with [key v]."""
    asked, answered = _pair(call), _pair(answer)
    if asked is None or answered is None or call.f == "cas":
        return False
    return asked[0] == answered[0] and asked[1] is None and answer.value != call.value


def _shown(event: Event) -> str:
    return f"{event.f} of {event.value!r}"
