"""Sort the operations of a history into the appends and polls of each log.

There are two forms. In the plain form, an operation has a key, `append` returns an offset, and `poll` takes an offset.
In the form of Jepsen's and Maelstrom's `kafka` workloads, the value is a list of steps: [send key value], which returns
as [send key [offset value]], and [poll], which returns as [poll {key [[offset value] ...]}].
"""

from collections.abc import Sequence
from typing import Any, cast

from msgspec import Struct

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import NEVER, History, Key
from splitbrain.checkers.history.columnar.operations import iter_outlines
from splitbrain.checkers.history.operation import Operation, Process, Status
from splitbrain.checkers.history.steps import KEYS, SEEK, WITH_STEPS, normalize_action
from splitbrain.checkers.history.values import PLAIN, Map, as_integer, freeze
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.properties.rows import Row, list_rows

Records = Sequence[tuple[int, object]]
_LISTS = (tuple, list)
_MAPS = (Map, dict)
BEGINNING = -NEVER  # the offset to which a consumer seeks
_ANY_LOG = object()
_PLAIN_FORM = "append returns an integer offset, and poll takes an offset and returns [[offset, value], ...]"
_STEPS_FORM = (
    "steps are [send key value], which returns [offset value], and [poll], which returns {key [[offset value]]}"
)


class Append(Struct, gc=False):
    """An attempt to append. `index` is the place of its operation in the history, and `call` and `end` are ranks."""

    index: int
    call: int
    end: int
    process: Process
    status: Status
    value: object
    offset: int | None


class Poll(Struct, gc=False):
    """The records that a poll returned from one log. Without records, it only sets the position of its consumer.

    `start` is the offset at which it had to begin, if that is known: the requested offset, or the position after the
    `previous` poll of its consumer. With `may_be_rewound`, the next poll may instead begin at the first record of the
    log, since the file does not show whether an `assign` in between had `:seek-to-beginning?`.
    """

    index: int
    call: int
    end: int
    status: Status
    records: Records
    start: int | None
    previous: "Poll | None" = None
    may_be_rewound: bool = False


class Log(Struct):
    """The operations on one key, in call order. Each of the `polls` has records.

    `first_unanswered_poll` is the call rank of the first poll that may have consumed records without succeeding.
    """

    key: Key
    appends: list[Append] = []
    polls: list[Poll] = []
    first_unanswered_poll: int = NEVER


class Logs:
    """The logs of a history. Raises ModelError for a malformed operation.

    The result of an `append` is its offset if `has_offsets`, and is otherwise ignored.
    """

    def __init__(self, history: History, *, has_offsets: bool) -> None:
        self.by_key: dict[object, Log] = {}
        self.mixed: set[int] = set()
        """The indexes of the transactions that both send and poll."""
        self.unrecorded_poll: int | None = None
        """The index of a successful poll whose reply is missing."""
        self.has_subscribers = self.has_unknown_seeks = False
        self._last_polls: dict[Process, dict[object, Poll]] = {}
        self._assigned: dict[Process, list[object]] = {}
        self._unanswered: dict[object, int] = {}  # by the name of a log; under _ANY_LOG if the keys are unknown
        self._subscribers: set[Process] = set()
        self._has_offsets = has_offsets
        for op in list_rows(history):
            try:
                self._add(op)
            except (LookupError, TypeError, ValueError):
                whole = history.operations[op.index]
                form = _PLAIN_FORM if _is_plain(whole) else _STEPS_FORM
                raise ModelError(f"{history.where(whole)}: [{whole}] does not fit the model log: {form}") from None
        for name, log in self.by_key.items():
            log.first_unanswered_poll = min(self._unanswered.get(name, NEVER), self._unanswered.get(_ANY_LOG, NEVER))

    def _add(self, op: Row) -> None:
        """Add an operation. Raises LookupError, TypeError or ValueError if it is malformed."""
        f = op.f
        status = op.status
        process = op.process
        if status == "info":
            op.end = NEVER
        if f == "append":
            self._add_append(op, op.key, op.value, op.result if status == "ok" and self._has_offsets else None)
        elif f == "poll" and type(op.value) not in _LISTS:
            if status == "ok":
                self._add_poll(op, op.key, () if op.result is None else op.result, op.value)
            elif op.value is not None:  # the consumer may have moved to that offset
                self._last_polls.get(process, {}).pop(_name_log(op.key), None)
            elif status == "info":
                self._lose_position(op, [_name_log(op.key)])
        elif f in WITH_STEPS:
            self._add_steps(op)
        elif f == "assign" and status == "ok":
            self._assign(op)
        elif f == "crash" or (f in ("assign", "subscribe") and status != "fail"):
            # The consumer may now continue from a committed offset, or from the beginning.
            self._last_polls.pop(process, None)
            self._assigned.pop(process, None)
            if f == "subscribe":
                self._subscribers.add(process)
                self.has_subscribers = True

    def _assign(self, op: Row) -> None:
        """Seek to the beginning, or keep the positions of the keys that stay assigned, as Maelstrom's client does."""
        request = next((value for value in (op.value, op.result) if type(value) in _MAPS and SEEK in value), None)
        keys = op.value if request is None else request[KEYS]
        seeks = False if request is None else request[SEEK]
        last_polls = self._last_polls.pop(op.process, {})
        self._assigned.pop(op.process, None)
        if op.process in self._subscribers:
            self._subscribers.remove(op.process)
            last_polls = {}
        if not isinstance(keys, tuple | list | frozenset):
            return
        names = self._assigned[op.process] = [*map(_name_log, keys)]
        if seeks:
            last_polls = dict.fromkeys(names, Poll(op.index, op.call, op.end, op.status, (), BEGINNING))
        kept = self._last_polls[op.process] = {name: last_polls[name] for name in names if name in last_polls}
        if seeks is None:
            for poll in kept.values():
                poll.may_be_rewound = self.has_unknown_seeks = True

    def _add_steps(self, op: Row) -> None:
        steps = op.value
        sends = 0
        polls = 0
        replies = op.result if op.status == "ok" else _pad_replies(steps, op.result)
        if op.key is not None or len(steps) != len(replies):
            raise ValueError("each step has its own key and its own reply")
        for number, step in enumerate(steps):
            reply = replies[number]  # `zip(strict=True)` would take a second for a million operations
            action = normalize_action(step[0])
            if action == "send":
                _, key, value = step
                _, _, sent = reply
                offset, echo = (None, sent) if sent == value else sent
                if echo != value:
                    raise ValueError("the reply is for another value")
                self._add_append(op, key, value, offset)
                sends += 1
            elif action == "poll":
                self._add_poll_step(op, reply)
                polls += 1
            else:
                raise ValueError("no such step")
        if polls and sends:
            self.mixed.add(op.index)
        # Even after a failure: Maelstrom's consumer has advanced if only the commit of its offsets failed.
        if polls and op.status != "ok":
            self._lose_position(op, self._assigned.get(op.process))

    def _add_poll_step(self, op: Row, reply: Sequence[Any]) -> None:
        if len(reply) == 1:
            self._lose_position(op, self._assigned.get(op.process))
            if op.status == "ok":
                self.unrecorded_poll = op.index
        elif (polled := reply[1]) is not None:
            if type(polled) not in _MAPS:
                raise TypeError("no map of records")
            for key in polled:
                self._add_poll(op, key, polled[key], None)

    def _add_append(self, op: Row, key: Key, value: object, offset: object) -> None:
        if offset is not None and type(offset) is not int:
            offset = _parse_offset(offset)
        frozen = value if type(value) in PLAIN else freeze(value)
        append = Append(op.index, op.call, op.end, op.process, op.status, frozen, offset)
        self._find_log(key).appends.append(append)

    def _add_poll(self, op: Row, key: Key, records: Records, start: int | None) -> None:
        """Add a poll. Unless it has a `start`, it continues the previous one of its process."""
        if type(records) not in _LISTS:
            raise TypeError("no list of records")
        is_plain = True
        for record in records:
            if type(record) not in _LISTS or len(record) != 2:
                raise TypeError("no [offset value]")
            is_plain = is_plain and type(record[0]) is int and type(record[1]) in PLAIN
        if not records and start is None:
            return
        records = records if is_plain else [(_parse_offset(offset), freeze(value)) for offset, value in records]
        poll = Poll(op.index, op.call, op.end, op.status, records, None if start is None else _parse_offset(start))
        name = _name_log(key)
        last_polls = self._last_polls.setdefault(op.process, {})
        # A rebalance can move a subscriber at any time.
        if start is None and op.process not in self._subscribers and (previous := last_polls.get(name)):
            poll.start = previous.records[-1][0] + 1 if previous.records else previous.start
            poll.previous = previous
        last_polls[name] = poll
        if records:
            self._find_log(key).polls.append(poll)

    def _lose_position(self, op: Row, names: Sequence[object] | None) -> None:
        """Record that a poll may have consumed records of these logs, or of any if that is unknown."""
        self._last_polls.pop(op.process, None)
        if names is None:
            names = (_ANY_LOG,)
        for name in names:
            self._unanswered.setdefault(name, op.call)

    def _find_log(self, key: Key) -> Log:
        name = _name_log(key)
        return self.by_key.get(name) or self.by_key.setdefault(name, Log(cast(Key, freeze(key))))


def _parse_offset(value: object) -> int:
    offset = as_integer(value)
    if type(offset) is not int:
        raise TypeError("no offset")
    return offset


def _pad_replies(steps: Sequence[Any], reported: object) -> Sequence[Any]:
    """Return the replies of a transaction that did not succeed. A step that got none stands for its own."""
    replies = reported if isinstance(reported, tuple | list) else ()
    pairs = zip(steps, replies, strict=False)
    are_steps = all(type(reply) in _LISTS and reply and reply[0] == step[0] for step, reply in pairs)
    return [*replies, *steps[len(replies) :]] if are_steps else steps


def _name_log(key: object) -> object:
    """Return what identifies the log of a key. In JSON, the key 1 of a send is "1" in the map that a poll returns."""
    if type(key) is str:
        return key
    number = as_integer(key)
    return str(number) if type(number) is int else freeze(key)


def _is_plain(op: Operation) -> bool:
    return op.f == "append" or (op.f == "poll" and type(op.value) is not tuple)


def appends_return_offsets(history: History) -> bool | None:
    """Return whether appends return offsets, rather than repeat their arguments, as they do in some formats.

    Returns None if every append returns its argument and that is an integer, which can mean either.
    """
    if not any(op.f == "append" and op.status == "ok" for op in history.columns.examples):
        return False
    are_integers = True
    for op in interruptible(iter_outlines(history.operations)):
        if op.f == "append" and op.status == "ok":
            if not op.echoed:
                return True
            are_integers = are_integers and type(op.result) is int
    return None if are_integers else False
