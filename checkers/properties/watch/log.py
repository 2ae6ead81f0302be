"""The log of one directory: which write has each revision, according to acknowledgements, scans and events."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence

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
    Value,
    Write,
)

_MAX_SHOWN_EVENTS = 3


class Log:
    """The known revisions, those that streams have covered, and the first violation of each kind."""

    def __init__(self, directory: Directory) -> None:
        self.directory = directory
        self.violations: dict[AnomalyName, Contradiction] = {}
        self.writes: dict[int, Write] = {}
        self.unclaimed_deletes: list[Write] = []
        """The delete events that no acknowledgement accounts for. They have no call, only a `proof`."""
        self._build()
        self.revisions = sorted(self.writes)
        self.spans: list[list[int]] = []
        """The disjoint intervals (low, high] that streams have covered."""
        for low, high in sorted((stream.after, stream.position) for stream in directory.streams):
            if self.spans and low <= self.spans[-1][1]:
                self.spans[-1][1] = max(self.spans[-1][1], high)
            elif low < high:
                self.spans.append([low, high])
        self._skips: dict[int, int] = {}

    def report(
        self, anomaly: AnomalyName, blocked: Call, clause: str, *others: Call | None, at: int = UNBOUNDED
    ) -> None:
        """Record a violation, unless there is one of its kind. `clause` follows the process of `blocked`.

        Of a long reply, the counterexample keeps only the events around the revision `at`.
        """
        if anomaly not in self.violations:
            calls = [(call.proof if call.begin < 0 and call.proof else call, at) for call in (blocked, *others) if call]
            calls += [(call.proof, call.revision) for call, _ in calls if call.proof]
            operations = self.directory.history.operations
            op, *window = (_abridge(operations[call.index], call, revision) for call, revision in calls)
            sentence = f"process {op.process} {clause}: {anomaly}"
            self.violations[anomaly] = Contradiction(op.key, anomaly, sentence, op, window)

    def count_between(self, low: int, high: int) -> int:
        """Return the number of known revisions in (low, high]."""
        return len(slice_between(self.revisions, low, high))

    def find_gap(self, low: int) -> int:
        """Return the first revision above `low` that an unseen write may have: no stream covers it, and it is free."""
        revision, path = low + 1, list[int]()
        while True:
            index = bisect_right(self.spans, [revision - 1, UNBOUNDED])
            covered = self.spans[index - 1][1] if index else 0
            following = max(self._skips.get(revision, 0), covered + 1, revision + (revision in self.writes))
            if following == revision:
                self._skips.update(dict.fromkeys(path, revision))
                return revision
            path.append(revision)
            revision = following

    def fill_gap(self, revision: int) -> None:
        self._skips[revision] = revision + 1

    def find_covering_poll(self, low: int, high: int) -> Poll | None:
        """Return a poll by which a stream had passed as much of (low, high] as any did."""
        streams = [stream for stream in self.directory.streams if max(stream.after, low) < min(stream.position, high)]
        if not streams:
            return None
        stream = max(streams, key=lambda stream: min(stream.position, high) - max(stream.after, low))
        return next(poll for poll in stream.polls if poll.revision >= min(stream.position, high))

    def _build(self) -> None:
        writes = self.writes
        for write in interruptible(self.directory.writes):
            if write.revision and (other := writes.setdefault(write.revision, write)) is not write:
                clause = f"wrote revision {write.revision}, which another write has too"
                self.report(AnomalyName.CONFLICTING_REVISIONS, write, clause, other)
        for read, changes in interruptible(self._list_reads()):
            for revision, name, value in changes:
                known = writes.get(revision)
                if known is None or known.changes.get(name, ...) != value or known.begin > read.end:
                    self._learn(read, revision, name, value)

    def _list_reads(self) -> Iterator[tuple[Call, Sequence[Change]]]:
        for call in self.directory.calls:
            if type(call) is Poll:
                yield call, call.reply.events
            elif type(call) is Scan:
                yield call, [(revision, name, value) for name, value, revision in call.items]

    def _learn(self, read: Call, revision: int, name: Name, value: Value | None) -> None:
        """Add a change that a read shows and the log lacks, or report why that is not possible."""
        known = self.writes.get(revision)
        if value is not None:
            write = self.directory.puts.get((name, value))
        else:
            write = known if known and known.deleted_name == name else Write(-1, -1, NEVER, changes={name: None})
        if write is None or write.begin > read.end:
            self._report_invention(read, (revision, name, value), write)
        elif write.revision not in (0, revision):
            clause = f"saw {describe(revision, name, value)}, but that write also has revision {write.revision}"
            self.report(AnomalyName.CONFLICTING_REVISIONS, read, clause, write, at=revision)
        elif known is not None:
            clause = f"saw {describe(revision, name, value)}, but another write has that revision"
            self.report(AnomalyName.CONFLICTING_REVISIONS, read, clause, known, at=revision)
        else:
            self.writes[revision], write.revision, write.proof = write, revision, read
            if value is None:
                self.unclaimed_deletes.append(write)

    def _report_invention(self, read: Call, change: Change, write: Write | None) -> None:
        anomaly = AnomalyName.INVENTED_EVENT if type(read) is Poll else AnomalyName.UNEXPECTED_VALUE
        directory, (_, name, value), cause = self.directory, change, " before it was written"
        if write is None and value is not None and anomaly not in self.violations:
            written = (value for _, value in (*directory.puts, *directory.failed_puts))
            returned = (change[2] for _, changes in self._list_reads() for change in changes)
            require_written_type(directory.history, directory.history.operations[read.index], value, written, returned)
            write = directory.failed_puts.get((name, value))
            cause = ", although that write failed" if write else ", which no process wrote"
        self.report(anomaly, read, f"saw {describe(*change)}{cause}", write, at=change[0])


def _abridge(op: Operation, call: Call, at: int) -> Operation:
    """Return the operation, with "..." for the events of a poll that are far from the revision `at`."""
    if type(call) is not Poll or len(events := call.reply.events) <= _MAX_SHOWN_EVENTS + 1:
        return op
    nearest = sorted(range(len(events)), key=lambda index: abs(events[index][0] - at))
    kept = {*nearest[:_MAX_SHOWN_EVENTS], max(nearest[0] - 1, 0), nearest[0] + 1}
    shown = [event if i in kept else Word("...") for i, event in enumerate(events) if not i or {i - 1, i} & kept]
    reply = asdict(call.reply) | {"events": shown}
    return replace(op, result=freeze({field: value for field, value in reply.items() if value is not None}))


def slice_between(revisions: Sequence[int], low: int, high: int) -> range:
    """Return the indexes of those sorted revisions that lie in (low, high]."""
    return range(bisect_right(revisions, low), bisect_right(revisions, high))


def describe(revision: int, name: Name, value: Value | None) -> str:
    change = f"the delete of {format_value(name)}" if value is None else f"{format_value(name)} = {format_value(value)}"
    return f"{change} at revision {revision}" if revision else change
