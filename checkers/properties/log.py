"""The properties of a log, after `jepsen.tests.kafka`.

Offsets may have gaps, and a poll may lag behind the appends or return only some records. Consumers see only committed
records, so what a poll returned counts even if its transaction then aborted or timed out. The order of writes says
nothing about transactions, since Kafka interleaves them.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import accumulate, groupby, pairwise
from operator import attrgetter

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import Process
from splitbrain.checkers.history.steps import SEEK
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.properties.findings import Caveat, Contradiction, Finding, Undecided, require_written_type
from splitbrain.checkers.properties.log_operations import BEGINNING, Append, Log, Logs, Poll, appends_return_offsets

_Source = Append | Poll
_ECHO_ADVICE = "append values that are not integers, or record null as the result if there is no offset"


def find_violations(history: History, model: Model) -> Iterator[Finding | Caveat]:
    """Yield a finding for each log that is not known to be correct. Raises ModelError for a malformed operation."""
    has_offsets = appends_return_offsets(history)
    yield from _check_logs(history, has_offsets=bool(has_offsets))
    if has_offsets is None:
        for finding in _check_logs(history, has_offsets=True):
            if isinstance(finding, Contradiction):
                doubt = f"every append returned its own value, and if that is its offset, then {finding.sentence}"
                yield Undecided(finding.key, f"{doubt}; {_ECHO_ADVICE}")


def _check_logs(history: History, *, has_offsets: bool) -> Iterator[Finding | Caveat]:
    logs = Logs(history, has_offsets=has_offsets)
    is_consistent = True
    proofs = _find_commit_proofs(logs)
    if logs.unrecorded_poll is not None:
        where = history.where(history.operations[logs.unrecorded_poll])
        advice = "for Maelstrom, keep the history.txt of the store next to its history.edn"
        yield Undecided(None, f"{where}: the poll succeeded, but what it returned was not recorded; {advice}")
    for log in interruptible(logs.by_key.values()):
        if finding := _LogCheck(history, logs, log, proofs).run():
            is_consistent &= isinstance(finding, Undecided)
            yield finding
    if is_consistent and (cycle := _find_cycle(history, logs)):
        yield cycle
    if not any(log.polls or any(append.status == "ok" for append in log.appends) for log in logs.by_key.values()):
        yield Undecided(None, "no record was acknowledged or polled", lacks_operations=True)
    if logs.mixed:
        yield Caveat("no transactions polled each other's records, but isolation was not checked otherwise")
    if any(_has_unpolled_records(log, proofs) for log in logs.by_key.values() if proofs):
        yield Caveat("some records of indeterminate transactions that committed were never polled")
    if logs.has_subscribers:
        yield Caveat("a subscriber may have skipped or repeated records between polls")
    if logs.has_unknown_seeks:
        yield Caveat(f"any assign may have rewound its consumer, since this format omits :{SEEK}")


def _find_commit_proofs(logs: Logs) -> dict[int, Poll]:
    """Return, by the index of each indeterminate operation that took effect, a poll of one of its records."""
    proofs: dict[int, Poll] = {}
    for log in interruptible(logs.by_key.values()):
        senders = {append.value: append.index for append in log.appends if append.status == "info"}
        if senders:
            for poll in interruptible(log.polls):
                proofs |= {senders[value]: poll for _, value in poll.records if value in senders}
    return proofs


def _has_unpolled_records(log: Log, proofs: dict[int, Poll]) -> bool:
    values = {append.value for append in log.appends if append.index in proofs}
    return bool(values and values.difference(value for poll in log.polls for _, value in poll.records))


def _find_cycle(history: History, logs: Logs) -> Contradiction | None:
    """Find transactions of which each polled a record of the one before it, so that none can have committed first."""
    if not logs.mixed:
        return None

    polled: dict[int, dict[int, object]] = {}  # by the indexes of the poller and the sender
    for log in logs.by_key.values():
        senders = {a.value: a.index for a in log.appends if a.index in logs.mixed and a.status != "fail"}
        for poll in interruptible(log.polls):
            if poll.index not in logs.mixed:
                continue
            for _, value in poll.records:
                if value in senders:
                    polled.setdefault(poll.index, {})[senders[value]] = value
    try:
        TopologicalSorter(polled).prepare()
    except CycleError as error:
        cycle = error.args[1]  # the first and the last are the same
        value = polled[cycle[1]][cycle[0]]
        blocked, *others = (history.operations[i] for i in cycle[1:])
        relation = "each other's records" if len(others) == 1 else "the records of one another in a cycle"
        sentence = (
            f"process {blocked.process} polled {format_value(value)} of process {others[-1].process}, and "
            f"{len(others) + 1} transactions polled {relation}, so none can have committed first: G1c"
        )
        return Contradiction(None, AnomalyName.G1C, sentence, blocked, others)
    return None


class _LogCheck:
    """The check of one log. Each step relies on the earlier steps having found nothing."""

    def __init__(self, history: History, logs: Logs, log: Log, proofs: dict[int, Poll]) -> None:
        self._history = history
        self._logs = logs
        self._log = log
        self._proofs = proofs
        self._committed = [
            append
            for append in log.appends
            if append.status == "ok" or (append.status == "info" and append.index in proofs)
        ]
        self._appends: dict[object, Append] = {}
        self._records: dict[int, tuple[object, _Source]] = {}
        """By offset, the value and the first operation that reported it there."""
        self._offsets: dict[object, int] = {}
        self._polled: set[object] = set()
        """The values that successful polls returned."""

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
        """Record the offsets of committed appends. Raises ModelError if a value may have been appended twice."""
        for append in interruptible(self._log.appends):
            other = self._appends.setdefault(append.value, append)
            if other.status == "fail":
                self._appends[append.value] = append
            elif other is not append and append.status != "fail":
                where = self._history.where(self._history.operations[append.index])
                value = format_value(append.value)
                raise ModelError(f"{where}: {value} is appended to this key again; the model log needs unique values")
        for append in interruptible(self._committed):
            if append.offset is not None and (found := self._place(append.offset, append.value, append)):
                return found
        return None

    def _place_polls(self) -> Contradiction | None:
        """Record the offsets that polls returned, and find a record that cannot have been appended by then."""
        appends = self._appends
        offsets = self._offsets
        polled = self._polled
        for poll in interruptible(self._log.polls):
            for offset, value in poll.records:
                append = appends.get(value)
                if append is None or append.status == "fail" or append.call > poll.end or append.index == poll.index:
                    return self._report_unexpected(poll, offset, value, append)
                if offsets.get(value) != offset and (found := self._place(offset, value, poll)):
                    return found
                if poll.status == "ok":
                    polled.add(value)
        return None

    def _report_unexpected(self, poll: Poll, offset: int, value: object, append: Append | None) -> Contradiction:
        what = f"polled {_describe(offset, value)}"
        if append is None:
            logs = self._logs.by_key.values()
            written = (append.value for log in logs for append in log.appends)
            returned = (record[1] for log in logs for other in log.polls for record in other.records)
            require_written_type(self._history, self._history.operations[poll.index], value, written, returned)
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
            start = poll.start
            previous = poll.previous
            has_rewound = previous is not None and previous.may_be_rewound and poll.records[0][0] == known[0]
            if start is None or has_rewound or (previous is not None and not _precedes(previous, poll)):
                start = poll.records[0][0]
                previous = None
            for position, (offset, value) in enumerate(poll.records, bisect_left(known, start)):
                if offset < start or known[position] != offset:
                    return self._report_jump(poll, previous, (offset, value), start, known[position:])
                start = offset + 1
                previous = None
        return None

    def _report_jump(
        self, poll: Poll, previous: Poll | None, record: tuple[int, object], start: int, following: list[int]
    ) -> Contradiction:
        """Describe a record that is not the first of those `following` from the offset `start`."""
        position = "the beginning" if start == BEGINNING else f"offset {start}"
        what = f"was at {position} and polled {_describe(*record)}"
        earlier = [previous] if previous else []
        if record[0] < start:
            return self._report(AnomalyName.OUT_OF_ORDER, poll, f"{what}: out of order", *earlier)
        value, source = self._records[following[0]]
        clause = f"{what}, skipping {_describe(following[0], value)}"
        if value in self._polled:
            return self._report(AnomalyName.SKIPPED_RECORD, poll, clause, source, *earlier)
        clause += ", which no successful poll returned: a lost write"
        return self._report(AnomalyName.LOST_WRITE, poll, clause, source, *earlier)

    def _check_append_order(self) -> Contradiction | None:
        """Find two committed appends of one process whose offsets decrease.

        An indeterminate one may take effect after later ones, so it is followed only by those of its own transaction.
        """
        latest: dict[Process, tuple[int, Append]] = {}
        previous: tuple[int, Append] | None = None
        for append in interruptible(self._committed):
            if (offset := self._offsets.get(append.value)) is None:
                continue
            if previous is None or previous[1].index != append.index:
                previous = latest.get(append.process, (offset, append))
            other_offset, other = previous
            if offset < other_offset and _precedes(other, append):
                clause = f"appended {_describe(offset, append.value)} after {_describe(other_offset, other.value)}"
                sources = self._records[offset][1], self._records[other_offset][1]
                return self._report(AnomalyName.OUT_OF_ORDER, append, f"{clause}: out of order", other, *sources)
            previous = offset, append
            if append.status == "ok":
                latest[append.process] = previous
        return None

    def _check_unpolled(self) -> Finding | None:
        """Find a committed record that no process polled. It is lost if a consumer began beyond it.

        A consumer begins where the system tells it to, and that may be after the records of an unanswered poll.
        """
        log = self._log
        operations = self._history.operations
        unpolled = [append for append in self._committed if append.value not in self._polled]
        if not unpolled:
            return None
        beginnings = (poll for poll in log.polls if poll.start is None and poll.end < log.first_unanswered_poll)
        poll = max(beginnings, key=lambda poll: poll.records[0][0], default=None)
        for append in unpolled:
            if poll is not None and append.offset is not None and append.offset < poll.records[0][0]:
                lost = _describe(append.offset, append.value)
                clause = f"polled {_describe(*poll.records[0])}, but no process polled {lost}: a lost write"
                return self._report(AnomalyName.LOST_WRITE, poll, clause, append)
        if lost_between := self._find_lost_between(unpolled):
            return lost_between
        if acknowledged := next((append for append in unpolled if append.status == "ok"), None):
            reason = (
                f"no poll reached the record of [{operations[acknowledged.index]}], so its loss would go undetected"
            )
            return Undecided(log.key, reason, lacks_operations=True)
        return None

    def _find_lost_between(self, unpolled: Sequence[Append]) -> Contradiction | None:
        """Find a record without an offset that was sent between two records which leave no offset for it."""
        unplaced = [append for append in unpolled if append.status == "ok" and append.value not in self._offsets]
        if not unplaced:
            return None
        neighbours = _Neighbours(self._committed, self._offsets)
        crossings = self._find_crossed_gaps()
        gaps = [low for low, high in pairwise(sorted(self._records)) if high > low + 1 and low not in crossings]
        for append in interruptible(unplaced):
            low, high = neighbours.find(append)
            if low is None or high is None or low >= high or bisect_left(gaps, low) < bisect_left(gaps, high):
                continue
            (before, low_source), (after, high_source) = self._records[low], self._records[high]
            order = f"after {_describe(low, before)} and before {_describe(high, after)}"
            clause = f"appended {format_value(append.value)} {order}, but no offset between them has it: a lost write"
            polls = (poll for offset, poll in crossings.items() if low <= offset < high)
            others = self._appends[before], self._appends[after], low_source, high_source, *polls
            return self._report(AnomalyName.LOST_WRITE, append, clause, *others)
        return None

    def _find_crossed_gaps(self) -> dict[int, Poll]:
        """Return a poll that shows a gap in the offsets to be empty, by the offset before the gap."""
        return {
            low: poll
            for poll in interruptible(self._log.polls)
            for (low, _), (high, _) in pairwise(poll.records)
            if high > low + 1
        }

    def _report(self, anomaly: AnomalyName, source: _Source, clause: str, *others: _Source) -> Contradiction:
        steps = (source, *others)
        # An indeterminate append counts only together with the poll that shows it committed.
        proofs = [self._proofs[step.index] for step in steps if type(step) is Append and step.index in self._proofs]
        blocked, *window = (self._history.operations[step.index] for step in (*steps, *proofs))
        return Contradiction(self._log.key, anomaly, f"process {blocked.process} {clause}", blocked, window)


class _Neighbours:
    """An index of the appends whose offsets are known, by when they took place."""

    def __init__(self, appends: Sequence[Append], offsets: Mapping[object, int]) -> None:
        self._offsets = offsets
        self._by_operation = {index: list(steps) for index, steps in groupby(appends, attrgetter("index"))}
        placed = [append for append in interruptible(appends) if append.value in offsets]
        by_end = sorted(placed, key=attrgetter("end"))
        self._ends = [append.end for append in by_end]
        self._highest_until = list(accumulate((offsets[append.value] for append in by_end), max))
        self._calls = [append.call for append in placed]
        self._lowest_from = list(accumulate((offsets[append.value] for append in reversed(placed)), min))[::-1]

    def find(self, append: Append) -> tuple[int | None, int | None]:
        """Return the highest offset of the appends that precede this append, and the lowest of those that follow."""
        ended = bisect_left(self._ends, append.call)
        later = bisect_left(self._calls, append.end)
        lower = self._highest_until[max(ended - 1, 0) : ended]
        higher = self._lowest_from[later : later + 1]

        steps = self._by_operation[append.index]  # the steps of one transaction are in order too
        position = steps.index(append)
        lower += [self._offsets[step.value] for step in steps[:position] if step.value in self._offsets]
        higher += [self._offsets[step.value] for step in steps[position + 1 :] if step.value in self._offsets]
        return max(lower, default=None), min(higher, default=None)


def _precedes(first: _Source, second: _Source) -> bool:
    """Return whether two steps of a process are in order. In Python, concurrent operations may share a process."""
    return first.index == second.index or first.end < second.call


def _describe(offset: int, value: object) -> str:
    return f"{format_value(value)} at offset {offset}"
