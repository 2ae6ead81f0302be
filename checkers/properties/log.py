"""The properties of a log, after `jepsen.tests.kafka`.

Offsets may have gaps, and a poll may lag behind the appends or return only some records. Transactions are checked
step by step, not for isolation.

The operations of a history are first sorted into the appends and polls of each log.

There are two forms. In the plain one, an operation has a key, `append` returns an offset, and `poll` takes one. In that
of Jepsen's and Maelstrom's `kafka` workloads, the value is a list of steps: [send key value], which returns as
[send key [offset value]], and [poll], which returns as [poll {key [[offset value] ...]}].
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import count, repeat
from typing import Any, cast

from msgspec import Struct

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import NEVER, History, Key
from splitbrain.checkers.history.columnar.arrays import gather
from splitbrain.checkers.history.columnar.lazy_tables import UnfrozenTable
from splitbrain.checkers.history.columnar.operations import RecordedOperations, iter_outlines
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import Operation, Process, Status
from splitbrain.checkers.history.values import PLAIN, Map, Word, freeze
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.properties.findings import Contradiction, Finding, Undecided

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


def _appends_return_offsets(history: History) -> bool | None:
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


_Source = Append | Poll
_ECHO_ADVICE = "append values that are not integers, or record null as the result if there is no offset"


def find_violations(history: History, model: Model) -> Iterator[Finding]:
    """Yield a finding for each log that is not known to be correct. Raises ModelError for a malformed operation."""
    has_offsets = _appends_return_offsets(history)
    yield from _check_logs(history, has_offsets=bool(has_offsets))
    if has_offsets is None:
        for finding in _check_logs(history, has_offsets=True):
            if isinstance(finding, Contradiction):
                doubt = f"every append returned its own value, and if that is its offset, then {finding.sentence}"
                yield Undecided(finding.key, f"{doubt}; {_ECHO_ADVICE}")


def _check_logs(history: History, *, has_offsets: bool) -> Iterator[Finding]:
    logs = Logs(history, has_offsets=has_offsets)
    for log in interruptible(logs.by_key.values()):
        if finding := _LogCheck(history, log, logs.first_unanswered_poll).run():
            yield finding
    if not any(log.polls or any(append.status == "ok" for append in log.appends) for log in logs.by_key.values()):
        yield Undecided(None, "no record was acknowledged or polled")


class _LogCheck:
    """The check of one log. Each step relies on the earlier ones having found nothing."""

    def __init__(self, history: History, log: Log, first_unanswered_poll: int) -> None:
        self._history, self._log, self._first_unanswered_poll = history, log, first_unanswered_poll
        self._appends: dict[object, Append] = {}
        self._records: dict[int, tuple[object, _Source]] = {}
        """By offset, the value and the first operation that reported it there."""
        self._offsets: dict[object, int] = {}
        self._polled: set[object] = set()

    def run(self) -> Finding | None:
        """Return the first finding, or None if the log is correct."""
        return (
            self._place_appends()
            or self._place_polls()
            or self._check_poll_order()
            or self._check_append_order()
            or self._check_unpolled()
        )

    def _place_appends(self) -> Contradiction | None:
        """Record the offsets that appends returned. Raises ModelError if a value may have been appended twice."""
        for append in interruptible(self._log.appends):
            other = self._appends.setdefault(append.value, append)
            if other.status == "fail":
                self._appends[append.value] = append
            elif other is not append and append.status != "fail":
                where, value = self._history.where(self._history.operations[append.index]), format_value(append.value)
                raise ModelError(f"{where}: {value} is appended to this key again; the model log needs unique values")
        for append in interruptible(self._log.appends):
            if append.offset is not None and (found := self._place(append.offset, append.value, append)):
                return found
        return None

    def _place_polls(self) -> Contradiction | None:
        """Record the offsets that polls returned, and find a record that cannot have been appended by then."""
        appends, offsets, polled = self._appends, self._offsets, self._polled
        for poll in interruptible(self._log.polls):
            for offset, value in poll.records:
                append = appends.get(value)
                if append is None or append.status == "fail" or append.call > poll.end or append.index == poll.index:
                    return self._report_unexpected(poll, offset, value, append)
                if offsets.get(value) != offset and (found := self._place(offset, value, poll)):
                    return found
                polled.add(value)
        return None

    def _report_unexpected(self, poll: Poll, offset: int, value: object, append: Append | None) -> Contradiction:
        what = f"polled {_describe(offset, value)}"
        if append is None:
            return self._report(AnomalyName.UNEXPECTED_VALUE, poll, f"{what}, which no process tried to append")
        if append.status == "fail":
            clause = f"{what}, although its append failed: an aborted read"
        elif append.index == poll.index:
            clause = f"{what} in the transaction that appended it, before that had committed"
        else:
            clause = f"{what} before its append was invoked"
        return self._report(AnomalyName.UNEXPECTED_VALUE, poll, clause, append)

    def _place(self, offset: int, value: object, source: _Source) -> Contradiction | None:
        """Record that the value is at the offset, unless another operation has contradicted that."""
        other_value, other = self._records.setdefault(offset, (value, source))
        other_offset = self._offsets.setdefault(value, offset)
        if other_value == value and other_offset == offset:
            return None
        what = f"{'polled' if isinstance(source, Poll) else 'appended'} {_describe(offset, value)}"
        if other_value != value:
            clause = f"{what}, but {format_value(other_value)} has that offset too: conflicting offsets"
            return self._report(AnomalyName.CONFLICTING_OFFSETS, source, clause, other)
        clause = f"{what}, but it is also at offset {other_offset}: a duplicated record"
        return self._report(AnomalyName.DUPLICATE, source, clause, self._records[other_offset][1])

    def _check_poll_order(self) -> Contradiction | None:
        """Find a poll whose records are not the consecutive ones from its start."""
        known = sorted(self._records)
        for poll in interruptible(self._log.polls):
            start, previous = poll.start, poll.previous
            has_rewound = previous is not None and previous.is_followed_by_assign and poll.records[0][0] == known[0]
            if start is None or has_rewound or (previous is not None and not _precedes(previous, poll)):
                start, previous = poll.records[0][0], None
            for position, (offset, value) in enumerate(poll.records, bisect_left(known, start)):
                if offset < start or known[position] != offset:
                    return self._report_jump(poll, previous, (offset, value), start, known[position:])
                start, previous = offset + 1, None
        return None

    def _report_jump(
        self, poll: Poll, previous: Poll | None, record: tuple[int, object], start: int, following: list[int]
    ) -> Contradiction:
        """Describe a record that is not the first of those `following` from the offset `start`."""
        what, earlier = f"was at offset {start} and polled {_describe(*record)}", [previous] if previous else []
        if record[0] < start:
            return self._report(AnomalyName.OUT_OF_ORDER, poll, f"{what}: out of order", *earlier)
        value, source = self._records[following[0]]
        clause = f"{what}, skipping {_describe(following[0], value)}"
        if value in self._polled:
            return self._report(AnomalyName.SKIPPED_RECORD, poll, clause, source, *earlier)
        clause += ", which no process polled: a lost write"
        return self._report(AnomalyName.LOST_WRITE, poll, clause, source, *earlier)

    def _check_append_order(self) -> Contradiction | None:
        """Find two acknowledged appends of one process whose offsets decrease."""
        latest: dict[Process, tuple[int, Append]] = {}
        for append in interruptible(self._log.appends):
            if append.status != "ok" or (offset := self._offsets.get(append.value)) is None:
                continue
            other_offset, other = latest.get(append.process, (offset, append))
            if offset < other_offset and _precedes(other, append):
                clause = f"appended {_describe(offset, append.value)} after {_describe(other_offset, other.value)}"
                sources = self._records[offset][1], self._records[other_offset][1]
                return self._report(AnomalyName.OUT_OF_ORDER, append, f"{clause}: out of order", other, *sources)
            latest[append.process] = offset, append
        return None

    def _check_unpolled(self) -> Finding | None:
        """Find an acknowledged record that no process polled. It is lost if a consumer began beyond it.

        A consumer begins where the system tells it to, and that may be after the records of an unanswered poll.
        """
        acknowledged = (append for append in self._log.appends if append.status == "ok")
        unpolled = [append for append in acknowledged if append.value not in self._polled]
        if not unpolled:
            return None
        polls, operations = self._log.polls, self._history.operations
        beginnings = (poll for poll in polls if poll.start is None and poll.end < self._first_unanswered_poll)
        poll = max(beginnings, key=lambda poll: poll.records[0][0], default=None)
        for append in unpolled:
            if poll is not None and append.offset is not None and append.offset < poll.records[0][0]:
                lost = _describe(append.offset, append.value)
                clause = f"polled {_describe(*poll.records[0])}, but no process polled {lost}: a lost write"
                return self._report(AnomalyName.LOST_WRITE, poll, clause, append)
        reason = f"no poll reached the record of [{operations[unpolled[0].index]}], so its loss would go undetected"
        return Undecided(self._log.key, reason)

    def _report(self, anomaly: AnomalyName, source: _Source, clause: str, *others: _Source) -> Contradiction:
        blocked, *window = (self._history.operations[step.index] for step in (source, *others))
        return Contradiction(self._log.key, anomaly, f"process {blocked.process} {clause}", blocked, window)


def _precedes(first: _Source, second: _Source) -> bool:
    """Return whether two steps of a process are in order. In Python, concurrent operations may share a process."""
    return first.index == second.index or first.end < second.call


def _describe(offset: int, value: object) -> str:
    return f"{format_value(value)} at offset {offset}"
