"""Sort the operations of a history into the appends and polls of each log.

There are two forms. In the plain one, an operation has a key, `append` returns an offset, and `poll` takes one. In that
of Jepsen's and Maelstrom's `kafka` workloads, the value is a list of steps: [send key value], which returns as
[send key [offset value]], and [poll], which returns as [poll {key [[offset value] ...]}].
"""

from collections.abc import Iterator, Sequence
from itertools import count, repeat
from typing import Any, cast

from msgspec import Struct

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import NEVER, History, Key
from splitbrain.checkers.history.columnar.bulk_array_helpers import gather
from splitbrain.checkers.history.columnar.lazy_list_table import UnfrozenTable
from splitbrain.checkers.history.columnar.lazy_operations import RecordedOperations, iter_outlines
from splitbrain.checkers.history.hashable_values import PLAIN, Map, Word, freeze
from splitbrain.checkers.history.operation import Operation, Process, Status
from splitbrain.checkers.models import ModelError

Records = Sequence[tuple[int, object]]
_LISTS = (tuple, list)
_SEND, _POLL = (frozenset({name, f":{name}", Word(f":{name}")}) for name in ("send", "poll"))
_PLAIN_FORM = "append returns an integer offset, and poll takes an offset and returns [[offset, value], ...]"
_STEPS_FORM = (
    "steps are [send key value], which returns [offset value], and [poll], which returns {key [[offset value]]}"
)


class _Row(Struct, gc=False):
    """An operation, perhaps with unfrozen lists, and its index. Only if ok has it an `end` and a `result`."""

    index: int
    call: int
    end: int
    process: Process
    f: str
    status: Status
    key: Key
    value: Any
    result: Any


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
    """The records that a successful poll returned from one log, of which there is at least one.

    `start` is the offset at which it had to begin, if that is known: the one requested, or the one after the records of
    the `previous` poll of its consumer. If it `is_followed_by_assign`, the next poll may instead begin at the first
    record of the log, since the history does not show whether the `assign` had `:seek-to-beginning?`.
    """

    index: int
    call: int
    end: int
    records: Records
    start: int | None
    previous: "Poll | None" = None
    is_followed_by_assign: bool = False


class Log(Struct):
    """The operations on one key, in call order."""

    key: Key
    appends: list[Append] = []
    polls: list[Poll] = []


class Logs:
    """The logs of a history. Raises ModelError for a malformed operation.

    The result of an `append` is its offset if `has_offsets`, and is otherwise ignored.
    """

    def __init__(self, history: History, *, has_offsets: bool) -> None:
        self.by_key: dict[object, Log] = {}
        self.first_unanswered_poll = NEVER
        """The call rank of the first poll that may have consumed records without reporting them."""
        self._last_polls: dict[Process, dict[object, Poll]] = {}
        self._subscribers: set[Process] = set()
        self._has_offsets = has_offsets
        for op in _list_rows(history):
            try:
                self._add(op)
            except (LookupError, TypeError, ValueError):
                whole = history.operations[op.index]
                form = _PLAIN_FORM if _is_plain(whole) else _STEPS_FORM
                raise ModelError(f"{history.where(whole)}: [{whole}] does not fit the model log: {form}") from None

    def _add(self, op: _Row) -> None:
        """Add an operation. Raises LookupError, TypeError or ValueError if it is malformed."""
        f, status, process = op.f, op.status, op.process
        if f == "append":
            self._add_append(op, op.key, op.value, op.result if status == "ok" and self._has_offsets else None)
        elif f == "poll" and type(op.value) not in _LISTS:
            if status == "ok" and op.result is not None:
                self._add_poll(op, op.key, op.result, op.value)
            elif status == "info" and op.value is None:
                self._lose_position(op)
        elif f in ("send", "poll", "txn"):
            self._add_steps(op)
        elif f == "assign" and status == "ok":
            self._assign(process, op.value)
        elif f == "crash" or (f in ("assign", "subscribe") and status != "fail"):
            # The consumer may now continue from a committed offset, or from the beginning.
            self._last_polls.pop(process, None)
            if f == "subscribe":
                self._subscribers.add(process)

    def _assign(self, process: Process, keys: object) -> None:
        """Keep the positions of the keys that stay assigned, as Jepsen's checker and Maelstrom's client do."""
        last_polls = self._last_polls.pop(process, {})
        if process in self._subscribers:
            self._subscribers.remove(process)
        elif isinstance(keys, tuple | list | frozenset):
            kept = self._last_polls[process] = {}
            for key in keys:
                if (log := self.by_key.get(_name_log(key))) and (poll := last_polls.get(log.key)):
                    kept[log.key], poll.is_followed_by_assign = poll, True

    def _add_steps(self, op: _Row) -> None:
        is_ok = op.status == "ok"
        steps, replies = op.value, op.result if is_ok else op.value
        if op.key is not None or len(steps) != len(replies):
            raise ValueError("each step has its own key and its own reply")
        for number, step in enumerate(steps):
            reply = replies[number]  # `zip(strict=True)` would take a second for a million operations
            if step[0] in _SEND:
                (_, key, value), (_, _, sent) = step, reply
                offset, echo = (None, sent) if sent == value else sent
                if echo != value:
                    raise ValueError("the reply is for another value")
                self._add_append(op, key, value, offset)
            elif step[0] not in _POLL:
                raise ValueError("no such step")
            elif is_ok:
                polled = reply[1] if len(reply) > 1 and reply[1] is not None else {}
                if type(polled) not in (Map, dict):
                    raise TypeError("no map of records")
                for key in polled:
                    self._add_poll(op, key, polled[key], None)
            else:  # even after a failure: Maelstrom's consumer has advanced if only the commit of its offsets failed
                self._lose_position(op)

    def _add_append(self, op: _Row, key: Key, value: object, offset: object) -> None:
        if offset is not None and type(offset) is not int:
            raise TypeError("no offset")
        frozen = value if type(value) in PLAIN else freeze(value)
        append = Append(op.index, op.call, op.end, op.process, op.status, frozen, offset)
        self._find_log(key).appends.append(append)

    def _add_poll(self, op: _Row, key: Key, records: Records, start: int | None) -> None:
        """Add a poll if it has records. Unless it has a `start`, it continues the previous one of its process."""
        if type(records) not in _LISTS or (start is not None and type(start) is not int):
            raise TypeError("no list of records, or no offset")
        is_plain = True
        for record in records:
            if type(record) not in _LISTS or len(record) != 2 or type(record[0]) is not int:
                raise TypeError("no [offset value]")
            is_plain = is_plain and type(record[1]) in PLAIN
        if not records:
            return
        poll = Poll(op.index, op.call, op.end, records if is_plain else cast(Records, freeze(records)), start)
        log, last_polls = self._find_log(key), self._last_polls.setdefault(op.process, {})
        # A rebalance can move a subscriber at any time.
        if start is None and op.process not in self._subscribers and (previous := last_polls.get(log.key)):
            poll.start, poll.previous = previous.records[-1][0] + 1, previous
        last_polls[log.key] = poll
        log.polls.append(poll)

    def _lose_position(self, op: _Row) -> None:
        self._last_polls.pop(op.process, None)
        self.first_unanswered_poll = min(self.first_unanswered_poll, op.call)

    def _find_log(self, key: Key) -> Log:
        name = _name_log(key)
        return self.by_key.get(name) or self.by_key.setdefault(name, Log(cast(Key, freeze(key))))


def _name_log(key: object) -> object:
    """Return what identifies the log of a key. In JSON, the key 1 of a send is "1" in the map that a poll returns."""
    return key if type(key) is str else str(key) if type(key) is int else freeze(key)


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


def _list_rows(history: History) -> Iterator[_Row]:
    """Yield a row for each operation, without building the operations of a long history."""
    operations = history.operations
    if not isinstance(operations, RecordedOperations):
        return (
            _Row(index, op.call_rank, op.return_rank, op.process, op.f, op.status, op.key, op.value, op.result)
            for index, op in enumerate(history)
        )
    r, calls, ends, (examples, shape) = operations.recording, operations.calls, operations.ends, operations.shapes
    decode = r.table.parsed_values if isinstance(r.table, UnfrozenTable) else r.table.values
    columns = (
        map([*r.processes].__getitem__, gather(r.process, calls)),
        map([op.f for op in examples].__getitem__, shape),
        map([op.status for op in examples].__getitem__, shape),
        map(r.key_values.__getitem__, gather(r.key, calls)) if r.key else repeat(None),
        decode(gather(r.value, calls)),
        decode(gather(r.value, ends)),
    )
    return interruptible(map(_Row, count(), calls, ends, *columns))
