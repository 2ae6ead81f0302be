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

from splitbrain.checkers.formats.batches import Batch, NumberedEvents
from splitbrain.checkers.formats.edn.parser import Pair
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import NEMESIS, Event, HistoryError, Key, Process
from splitbrain.checkers.history.steps import has_log_steps, normalize_action
from splitbrain.checkers.models.properties import WATCH_POLLS

Keyed = Literal["auto", "yes", "no"]
SAMPLE_INVOCATIONS = 1000  # how many invocations decide whether values are keyed
NO_ARGUMENT = frozenset({"read", "get", "dequeue", "pop", "acquire", "release", "renew", "drain", "peek", "size"})
STEP_ACTIONS = frozenset({"r", "w", "read", "write", "append", "select", "insert"})  # how steps of a transaction begin
TAKE_KEYS = frozenset({"assign", "subscribe", "debug-topic-partitions"})  # their argument is a list of keys
KEYED_HINT = "use --keyed yes or --keyed no"


class KeyEvidence(Enum):
    """What the value of an invocation says about keys."""

    UNKEYED = auto()  # not a [key value]
    KEYED = auto()  # certainly a [key value]
    LIKELY_KEYED = auto()  # a [key value], unless a register holds values of different types
    UNEXPECTED_ARGUMENT = auto()  # a pair whose second element should be nil, but is not
    KEY_OR_ARGUMENT = auto()  # an argument unless others have keys: [key], or a watch's [slot after]
    INCONCLUSIVE = auto()


def is_keyed(sample: Iterable[tuple[int, Event]], source: str) -> bool:
    """Return whether the values of these events are [key value]. Raises HistoryError if that is ambiguous."""
    evidence: dict[KeyEvidence, tuple[int, Event]] = {}
    invocations: dict[Process, tuple[int, Event]] = {}
    for line, event in sample:
        if event.type == "invoke":
            evidence.setdefault(_classify_invocation(event), (line, event))
            invocations[event.process] = line, event
        elif (
            event.type == "ok"
            and event.process in invocations
            and _is_keyed_reply(invocations[event.process][1], event)
        ):
            evidence.setdefault(KeyEvidence.KEYED, invocations[event.process])
    return _decide_from_evidence(evidence, source)


def _decide_from_evidence(evidence: dict[KeyEvidence, tuple[int, Event]], source: str) -> bool:
    """Return whether values are keyed, given the first event of each kind of evidence. Raises HistoryError."""
    if (
        KeyEvidence.UNKEYED in evidence or KeyEvidence.KEY_OR_ARGUMENT in evidence
    ) and KeyEvidence.KEYED not in evidence:
        return False
    if KeyEvidence.UNKEYED in evidence:
        line, event = evidence[KeyEvidence.UNKEYED]
        raise HistoryError(
            f"{source}:{line}: {_describe_event(event)} has no key, but other events seem to have keys; {KEYED_HINT}"
        )
    if KeyEvidence.UNEXPECTED_ARGUMENT not in evidence and (
        KeyEvidence.KEYED in evidence or KeyEvidence.LIKELY_KEYED in evidence
    ):
        return True
    for ambiguous in (KeyEvidence.UNEXPECTED_ARGUMENT, KeyEvidence.INCONCLUSIVE):
        if ambiguous in evidence:
            line, event = evidence[ambiguous]
            raise HistoryError(
                f"{source}:{line}: {_describe_event(event)} may be [key value] or one value; {KEYED_HINT}"
            )
    return False


def split_keys(events: NumberedEvents, source: str, keyed: Keyed) -> tuple[bool, NumberedEvents]:
    """Return whether values are [key value] pairs, and the events with any keys moved to their `key` field.

    With "auto", the first `SAMPLE_INVOCATIONS` invocations decide, and a later one that contradicts them raises
    HistoryError. Nemesis events are dropped, except with "no".
    """
    if keyed == "no":
        return False, events
    events = (pair for pair in events if pair[1].process != NEMESIS)
    if keyed == "yes":
        return True, _extract_keys(events, source, is_forced=True)
    sample, all_events = peek_sample(events)
    if not is_keyed(sample, source):
        return False, _require_unkeyed(all_events, source)
    return True, _extract_keys(all_events, source, is_forced=False)


def peek_sample(events: NumberedEvents) -> tuple[list[tuple[int, Event]], NumberedEvents]:
    """Return the client events up to invocation number `SAMPLE_INVOCATIONS`, and an iterator over all events."""
    sample = list(_take_invocations(events, SAMPLE_INVOCATIONS))
    return [pair for pair in sample if pair[1].process != NEMESIS], chain(sample, events)


def require_unkeyed_batches(batches: Iterable[Batch], source: str) -> Iterator[Batch]:
    """Yield the batches unchanged. Raises HistoryError for an event whose value is certainly a [key value]."""
    for lines, events in batches:
        if not {list, Pair}.isdisjoint([type(event.value) for event in events if event.key is None]):
            for line, event in zip(lines, events, strict=True):
                if event.type == "invoke" and isinstance(event.value, list):
                    _require_no_key(line, event, source)
        yield lines, events


def _take_invocations(events: NumberedEvents, count: int) -> NumberedEvents:
    """Yield the events, completions too, up to and including invocation number `count`."""
    for pair in events:
        yield pair
        _, event = pair
        if event.type == "invoke":
            count -= 1
        if not count:
            return


def _require_unkeyed(events: Iterable[tuple[int, Event]], source: str) -> NumberedEvents:
    """Yield the events unchanged. Raises HistoryError for an event whose value is certainly a [key value]."""
    for line, event in events:
        if event.type == "invoke" and isinstance(event.value, list):
            _require_no_key(line, event, source)
        yield line, event


def _require_no_key(line: int, call: Event, source: str) -> None:
    """Raise HistoryError if the list that is the value of an invocation is certainly a [key value]."""
    value = call.value
    is_plain_pair = type(value) is list and len(value) == 2 and type(value[1]) is int  # as in most cas
    if not is_plain_pair and _classify_invocation(call) is KeyEvidence.KEYED:
        raise HistoryError(
            f"{source}:{line}: {_describe_event(call)} seems to have a key, unlike the earlier events; {KEYED_HINT}"
        )


def _extract_keys(events: NumberedEvents, source: str, is_forced: bool) -> NumberedEvents:
    """Yield the events with [key value] split into `key` and `value`.

    Raises HistoryError for a value that is not a pair and, unless `is_forced`, for an invocation that seems to be
    unkeyed. A `fail` or `info` completion without a pair gets the key of its invocation instead.
    """
    keys: dict[Process, Key] = {}
    for line, event in events:
        pair = _split_value(event)
        if event.type == "invoke":
            if pair is not None:
                keys[event.process] = pair[0]
            if not is_forced and _classify_invocation(event) in (KeyEvidence.UNKEYED, KeyEvidence.UNEXPECTED_ARGUMENT):
                raise HistoryError(
                    f"{source}:{line}: {_describe_event(event)} may be a single value, unlike the earlier events; "
                    f"{KEYED_HINT}"
                )
        elif pair is None and event.type != "ok" and event.process in keys:
            pair = keys[event.process], event.value  # only the error was recorded
        if pair is None:
            where = f"{source}:{line}: value {format_value(event.value)}"
            advice = "correct it, or use --keyed no if the values have no keys"
            raise HistoryError(f"{where} is not a [key value], unlike the values of other events; {advice}")
        yield line, replace(event, key=pair[0], value=pair[1])


def _split_value(event: Event) -> tuple[Key, object] | None:
    """Return the event's value as (key, value), or None if it cannot be read that way."""
    value = event.value
    if event.key is not None or not isinstance(value, list):
        return None
    if event.f == "cas" and len(value) == 3:
        return value[0], value[1:]
    if len(value) == 1 and (event.f in ("delete", "erase") or (event.f in NO_ARGUMENT and event.type != "ok")):
        return value[0], None
    return (value[0], value[1]) if len(value) == 2 else None


def _classify_invocation(event: Event) -> KeyEvidence:
    """Return how strongly the shape of an invocation's value suggests that it is a [key value] pair."""
    pair = _split_value(event)
    if pair is None or is_transaction(event.value) or has_log_steps(event.value) or event.f in TAKE_KEYS:
        return KeyEvidence.UNKEYED
    key, value = pair
    if len(event.value) == 1:
        return KeyEvidence.KEY_OR_ARGUMENT
    if isinstance(event.value, Pair) or is_transaction(value):
        return KeyEvidence.KEYED
    if event.f == "cas":
        if len(event.value) == 3:
            return KeyEvidence.KEYED
        if not (isinstance(value, list) and len(value) == 2):
            return KeyEvidence.UNKEYED
        is_no_key = key is None or isinstance(key, list | dict | set | frozenset)
        return KeyEvidence.INCONCLUSIVE if is_no_key else KeyEvidence.LIKELY_KEYED
    if event.f == "txn":
        if _is_step(key) and _is_step(value):
            return KeyEvidence.UNKEYED
        return KeyEvidence.KEYED if isinstance(value, list) and all(map(_is_step, value)) else KeyEvidence.INCONCLUSIVE
    if event.f in WATCH_POLLS and isinstance(value, int | float | str):
        return KeyEvidence.KEY_OR_ARGUMENT
    if event.f in NO_ARGUMENT:
        return KeyEvidence.KEYED if value in (None, [None, None]) else KeyEvidence.UNEXPECTED_ARGUMENT
    return KeyEvidence.INCONCLUSIVE


def is_transaction(value: object) -> bool:
    """Return whether the value can only be the steps of a transaction."""
    if not (isinstance(value, list) and value and isinstance(value[0], list)):  # avoids a generator for most values
        return False
    return all(_is_step(step) and len(step) == 3 for step in value)


def _is_step(value: object) -> bool:
    """Return whether the value is a step of a transaction, such as [:r 1 nil]."""
    return isinstance(value, list) and len(value) in (2, 3) and normalize_action(value[0]) in STEP_ACTIONS


def _is_keyed_reply(call: Event, reply: Event) -> bool:
    """Return whether [key nil] was answered with [key v]."""
    call_pair = _split_value(call)
    reply_pair = _split_value(reply)
    if call_pair is None or reply_pair is None or call.f == "cas":
        return False
    return call_pair[0] == reply_pair[0] and call_pair[1] is None and reply.value != call.value


def _describe_event(event: Event) -> str:
    """Return "<operation name> of <value>", for error messages."""
    return f"{event.f} of {event.value!r}"
