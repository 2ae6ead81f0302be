"""The log of one directory: which write has each revision, according to acknowledgements, scans and events."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import asdict, replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import NEVER, Operation
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.values import Word, freeze
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.properties.findings import Contradiction, require_written_type
from splitbrain.checkers.properties.watch.operations import (
    UNBOUNDED,
    Call,
    Change,
    Directory,
    Name,
    Poll,
    Scan,
    Stream,
    Value,
    Write,
)

_MAX_SHOWN_EVENTS = 3
"""How many events near a violation a counterexample shows, since a reply can be arbitrarily long."""
_NO_CALL = -1
"""The index and the rank of a delete that is known only from its event."""
_UNCHANGED = object()
"""Stands for the value of a name that a write does not touch, since None means a delete."""


class Log:
    """The known revisions, the spans that streams have covered, and the first violation of each kind.

    Building the log checks that acknowledgements, events and scans agree about each revision.
    """

    def __init__(self, directory: Directory) -> None:
        self.directory = directory
        self.violations: dict[AnomalyName, Contradiction] = {}
        self.writes: dict[int, Write] = {}
        """The write that has each known revision."""
        self.unclaimed_deletes: list[Write] = []
        """The delete events that no acknowledgement accounts for. They have no call, only a `proof`."""
        self.watched_spans = _merge_spans(directory.streams)
        self._skips: dict[int, int] = {}
        """Leads from a revision to a higher one, if there is no gap before the latter."""

        self._check_acknowledged_revisions_differ()
        self._learn_from_reads()
        self.revisions = sorted(self.writes)

    def report(
        self, anomaly: AnomalyName, blocked: Call, clause: str, *others: Call | None, at: int = UNBOUNDED
    ) -> None:
        """Record that the call `blocked` contradicts the `others`, unless there already is a violation of this kind.

        `clause` continues a sentence that begins with the blocked process, such as "process 3". Of a long reply, the
        counterexample keeps only the events around the revision `at`.
        """
        if anomaly in self.violations:
            return
        calls = [_get_recorded_call(call) for call in (blocked, *others) if call]
        shown = [self._abridge(call, at) for call in calls]
        proofs = [self._abridge(call.proof, call.revision) for call in calls if call.proof]
        op, *window = shown + proofs
        sentence = f"process {op.process} {clause}: {anomaly}"
        self.violations[anomaly] = Contradiction(op.key, anomaly, sentence, op, window)

    def count_between(self, low: int, high: int) -> int:
        """Return the number of known revisions in (low, high]."""
        return len(slice_between(self.revisions, low, high))

    def find_gap(self, low: int) -> int:
        """Return the first revision above `low` that an unseen write may have: no stream covers it, and it is free."""
        revision = low + 1
        passed: list[int] = []
        while True:
            spans_begun = bisect_right(self.watched_spans, (revision - 1, UNBOUNDED))
            watched_until = self.watched_spans[spans_begun - 1][1] if spans_begun else 0
            past_write = revision + 1 if revision in self.writes else revision
            candidate = max(past_write, watched_until + 1, self._skips.get(revision, 0))
            if candidate == revision:
                break
            passed.append(revision)
            revision = candidate

        # As with path compression in union-find, later searches jump straight to the result.
        self._skips.update(dict.fromkeys(passed, revision))
        return revision

    def fill_gap(self, revision: int) -> None:
        """Keep `find_gap` from returning this revision again."""
        self._skips[revision] = revision + 1

    def find_covering_poll(self, low: int, high: int) -> Poll | None:
        """Return a poll by which a stream had passed as much of (low, high] as any stream did."""

        def measure_overlap(stream: Stream) -> int:
            return min(stream.position, high) - max(stream.after, low)

        stream = max(self.directory.streams, key=measure_overlap, default=None)
        if stream is None or measure_overlap(stream) <= 0:
            return None
        overlap_end = min(stream.position, high)
        return next(poll for poll in stream.polls if poll.revision >= overlap_end)

    def _check_acknowledged_revisions_differ(self) -> None:
        """No two writes return the same revision. The first write to claim a revision enters the log."""
        for write in interruptible(self.directory.writes):
            if not write.revision:
                continue
            owner = self.writes.setdefault(write.revision, write)
            if owner is not write:
                clause = f"wrote revision {write.revision}, which another write has too"
                self.report(AnomalyName.CONFLICTING_REVISIONS, write, clause, owner)

    def _learn_from_reads(self) -> None:
        """Go through the changes that polls and scans show, and learn those that the log does not explain yet."""
        writes = self.writes
        for read, changes in interruptible(self._list_reads()):
            for revision, name, value in changes:
                owner = writes.get(revision)
                if owner is None or owner.changes.get(name, _UNCHANGED) != value or owner.begin > read.end:
                    self._learn(read, (revision, name, value))

    def _list_reads(self) -> Iterator[tuple[Call, Sequence[Change]]]:
        """Yield each poll and scan with the changes that it shows."""
        for call in self.directory.calls:
            if type(call) is Poll:
                yield call, call.reply.events
            elif type(call) is Scan:
                yield call, [(revision, name, value) for name, value, revision in call.items]

    def _learn(self, read: Call, change: Change) -> None:
        """Add a change that a read shows and the log lacks, or report why that is not possible."""
        write = self._check_change_was_written(read, change)
        if write is None or not self._check_revisions_agree(read, change, write):
            return

        revision, _, value = change
        self.writes[revision] = write
        write.revision = revision
        write.proof = read
        if value is None:
            self.unclaimed_deletes.append(write)

    def _check_change_was_written(self, read: Call, change: Change) -> Write | None:
        """A read shows only changes of writes that began before it returned, and did not fail.

        Return the write that made the change, or None after a violation.
        """
        revision, name, value = change
        if value is not None:
            write = self.directory.puts.get((name, value))
        else:
            write = self.writes.get(revision)
            if write is None or write.deleted_name != name:
                # A delete has no unique value to identify it. `check_deletes_were_requested` looks for its call.
                return Write(_NO_CALL, _NO_CALL, NEVER, changes={name: None})

        if write is None or write.begin > read.end:
            self._report_invention(read, change, write)
            return None
        return write

    def _check_revisions_agree(self, read: Call, change: Change, write: Write) -> bool:
        """A write has only one revision, and a revision only one write. Return whether that holds."""
        revision = change[0]
        if write.revision not in (0, revision):
            clause = f"saw {describe(*change)}, but that write also has revision {write.revision}"
            self.report(AnomalyName.CONFLICTING_REVISIONS, read, clause, write, at=revision)
            return False
        if revision in self.writes:
            clause = f"saw {describe(*change)}, but another write has that revision"
            self.report(AnomalyName.CONFLICTING_REVISIONS, read, clause, self.writes[revision], at=revision)
            return False
        return True

    def _report_invention(self, read: Call, change: Change, write: Write | None) -> None:
        """Report a change whose write began too late, or is None because it failed or does not exist."""
        anomaly = AnomalyName.INVENTED_EVENT if type(read) is Poll else AnomalyName.UNEXPECTED_VALUE
        if anomaly in self.violations:
            return  # Comparing the types takes a pass over the whole directory.

        revision, name, value = change
        if write is None and value is not None:
            self._require_written_type(read, value)
            write = self.directory.failed_puts.get((name, value))
            cause = ", although that write failed" if write else ", which no process wrote"
        else:
            cause = " before it was written"
        self.report(anomaly, read, f"saw {describe(*change)}{cause}", write, at=revision)

    def _require_written_type(self, read: Call, unexpected: Value) -> None:
        """Raise ModelError if the client seems to return values in another type than it writes them."""
        history = self.directory.history
        written = (value for _, value in (*self.directory.puts, *self.directory.failed_puts))
        returned = (value for _, changes in self._list_reads() for _, _, value in changes)
        require_written_type(history, history.operations[read.index], unexpected, written, returned)

    def _abridge(self, call: Call, at: int) -> Operation:
        """Return the call's operation, with "..." for the events of a poll that are far from the revision `at`."""
        op = self.directory.history.operations[call.index]
        # To replace a single event by dots would not shorten the list.
        if type(call) is not Poll or len(call.reply.events) <= _MAX_SHOWN_EVENTS + 1:
            return op
        reply = {field: value for field, value in asdict(call.reply).items() if value is not None}
        reply["events"] = _abridge_events(call.reply.events, at)
        return replace(op, result=freeze(reply))


def _abridge_events(events: Sequence[Change], at: int) -> list[Change | Word]:
    """Return the events around the revision `at`, with one "..." for each run of other events."""
    by_distance = sorted(range(len(events)), key=lambda index: abs(events[index][0] - at))
    nearest = by_distance[0]
    # The neighbours in the reply show a hole or a wrong order, however distant their revisions are.
    kept = {*by_distance[:_MAX_SHOWN_EVENTS], nearest - 1, nearest + 1}

    shown: list[Change | Word] = []
    for index, event in enumerate(events):
        if index in kept:
            shown.append(event)
        elif index == 0 or index - 1 in kept:
            shown.append(Word("..."))
    return shown


def _get_recorded_call(call: Call) -> Call:
    """Return the call itself or, for a delete that is known only from its event, the poll that delivered it."""
    return call.proof if call.index == _NO_CALL and call.proof else call


def _merge_spans(streams: Iterable[Stream]) -> list[tuple[int, int]]:
    """Return the revisions that the streams have covered, as sorted and disjoint intervals (low, high]."""
    spans: list[tuple[int, int]] = []
    for low, high in sorted((stream.after, stream.position) for stream in streams):
        if spans and low <= spans[-1][1]:
            last_low, last_high = spans[-1]
            spans[-1] = (last_low, max(last_high, high))
        elif low < high:
            spans.append((low, high))
    return spans


def slice_between(revisions: Sequence[int], low: int, high: int) -> range:
    """Return the indexes of those sorted revisions that lie in (low, high]."""
    return range(bisect_right(revisions, low), bisect_right(revisions, high))


def describe(revision: int, name: Name, value: Value | None) -> str:
    """Return a phrase such as `"a" = "x" at revision 3`. The revision 0 is unknown, and is left out."""
    change = f"the delete of {format_value(name)}" if value is None else f"{format_value(name)} = {format_value(value)}"
    return f"{change} at revision {revision}" if revision else change
