"""Check that each stream delivers the log: every change, once, in order, and in the end."""

from collections.abc import Container, Iterator, Mapping, Sequence
from typing import NamedTuple

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import Process
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.properties.watch.log import Log, describe, slice_between
from splitbrain.checkers.properties.watch.operations import Call, Change, Poll, Stream


def check_streams(log: Log, redelivers: bool) -> None:
    """A stream delivers exactly the part of the log that it has passed.

    Each stream takes time in proportion to its events, however many changes it skips.
    """
    expectations = _list_expectations(log)
    for stream in interruptible(log.directory.streams):
        watcher = _Watcher(log, stream, redelivers)
        for poll in interruptible(stream.polls):
            watcher.receive(poll)
        _check_reliable(log, stream, watcher.delivered, expectations)


class _Watcher:
    """What one stream has delivered and promised so far, and the guarantees that its next reply must keep."""

    def __init__(self, log: Log, stream: Stream, redelivers: bool) -> None:
        self._log = log
        self._stream = stream
        self._redelivers = redelivers
        self.delivered: dict[Change, Poll] = {}
        """The poll that first delivered each event."""
        self._newest = stream.after
        """The highest revision of an event."""
        self._newest_poll = stream.polls[0]
        self._promised = stream.after
        """The highest `through`."""
        self._promising_poll = stream.polls[0]

    def receive(self, poll: Poll) -> None:
        """Check the next reply of the stream. An event is reported only for the first guarantee that it breaks."""
        reply = poll.reply
        for event in reply.events:
            revision = event[0]
            # Most events advance the stream, and so cannot break any of these guarantees.
            if revision <= self._newest or revision <= self._promised:
                is_new = self._check_unique(poll, event) and self._check_resumable(poll, event)
                if not is_new:  # it has been reported, unless the store is allowed to redeliver
                    continue
                is_in_place = self._check_ordered(poll, event) and self._check_atomic(poll, event)
                if is_in_place:
                    self._check_progress_was_true(poll, event)

            self.delivered[event] = poll
            if revision >= self._newest:
                self._newest = revision
                self._newest_poll = poll

        # The poll that brought the stream to its position is the evidence against a wrong claim below.
        advanced_by = self._newest_poll if self._newest > self._promised else self._promising_poll
        # With `through`, the store promises that no event up to that revision is still to come.
        if reply.through is not None and self._check_progress_advances(poll, reply.through, advanced_by):
            self._promised = reply.through
            self._promising_poll = poll
        if reply.expired is not None:  # the store has ended the stream, having compacted up to that revision
            self._check_expiry_is_needed(poll, reply.expired, advanced_by)

    def _check_unique(self, poll: Poll, event: Change) -> bool:
        """A stream delivers no event twice, unless the store redelivers. Return whether the event is new."""
        if event not in self.delivered:
            return True
        if not self._redelivers:
            clause = f"received {describe(*event)} again"
            self._log.report(AnomalyName.REPEATED_EVENT, poll, clause, self.delivered[event], at=event[0])
        return False

    def _check_resumable(self, poll: Poll, event: Change) -> bool:
        """A stream begins after the requested revision, unless the store redelivers.

        Return whether the event comes after that revision.
        """
        revision = event[0]
        if revision > self._stream.after:
            return True
        if not self._redelivers:
            clause = f"received {describe(*event)} on a stream that began after {self._stream.after}"
            self._log.report(AnomalyName.REPEATED_EVENT, poll, clause, self._stream.polls[0], at=revision)
        return False

    def _check_ordered(self, poll: Poll, event: Change) -> bool:
        """An event never follows an event with a higher revision. Return whether that holds."""
        revision = event[0]
        if revision >= self._newest:
            return True
        clause = f"received {describe(*event)} after revision {self._newest}"
        self._log.report(AnomalyName.REORDERED_EVENT, poll, clause, self._newest_poll, at=revision)
        return False

    def _check_atomic(self, poll: Poll, event: Change) -> bool:
        """All events of a revision come in the same reply. Return whether that holds."""
        revision = event[0]
        if revision != self._newest or poll is self._newest_poll:
            return True
        clause = f"received {describe(*event)} apart from the rest of that revision"
        write = self._log.writes.get(revision)
        self._log.report(AnomalyName.SPLIT_REVISION, poll, clause, self._newest_poll, write, at=revision)
        return False

    def _check_progress_was_true(self, poll: Poll, event: Change) -> None:
        """After progress through a revision, no new event has that revision or a lower one."""
        revision = event[0]
        if revision <= self._promised:
            clause = f"received {describe(*event)} after progress through {self._promised}"
            self._log.report(AnomalyName.EARLY_PROGRESS, poll, clause, self._promising_poll, at=revision)

    def _check_progress_advances(self, poll: Poll, through: int, advanced_by: Poll) -> bool:
        """Progress is never behind the stream, unless the store redelivers. Return whether it is up to date."""
        position = max(self._newest, self._promised)
        if through >= position:
            return True
        if not self._redelivers:
            clause = f"received progress through {through} on a stream that was at revision {position}"
            self._log.report(AnomalyName.PROGRESS_GOES_BACK, poll, clause, advanced_by)
        return False

    def _check_expiry_is_needed(self, poll: Poll, expired: int, advanced_by: Poll) -> None:
        """A stream expires only if compaction has removed a revision that the stream has not passed yet."""
        position = max(self._newest, self._promised)
        if expired <= position:
            clause = f"lost a stream at revision {position}, although all revisions after {expired} were still kept"
            self._log.report(AnomalyName.NEEDLESS_EXPIRY, poll, clause, advanced_by)


class _Expectation(NamedTuple):
    """Changes in the order of the log, their revisions for bisection, and the anomaly of losing a change."""

    changes: list[Change]
    revisions: list[int]
    anomaly: AnomalyName


def _list_expectations(log: Log) -> list[_Expectation]:
    """Return the puts, and then the deletes: to lose nothing but deletes is a bug of its own, typical of compaction."""
    puts = _Expectation([], [], AnomalyName.LOST_EVENT)
    deletes = _Expectation([], [], AnomalyName.LOST_DELETE)
    for revision in log.revisions:
        for name, value in log.writes[revision].changes.items():
            expected = deletes if value is None else puts
            expected.changes.append((revision, name, value))
            expected.revisions.append(revision)
    return [puts, deletes]


def _check_reliable(
    log: Log, stream: Stream, delivered: Container[Change], expectations: Sequence[_Expectation]
) -> None:
    """A stream delivers every change between its beginning and its position."""
    for changes, revisions, anomaly in expectations:
        for index in slice_between(revisions, stream.after, stream.position):
            if changes[index] not in delivered:
                _report_loss(log, stream, changes[index], anomaly)
                return


def _report_loss(log: Log, stream: Stream, lost: Change, anomaly: AnomalyName) -> None:
    """Report the first poll that reached the lost change, along with the last poll that showed an earlier revision."""
    revision = lost[0]
    previous = None
    for poll in stream.polls:
        if poll.revision >= revision:
            clause = f"watched from after revision {stream.after} to {poll.revision} without {describe(*lost)}"
            log.report(anomaly, poll, clause, log.writes[revision], previous, stream.polls[0], at=revision)
            return
        if poll.revision:
            previous = poll


class _FinalPoll(NamedTuple):
    """A final poll, the position of its stream afterwards, and the write that it should have reached."""

    process: Process
    poll: Poll
    position: int
    due_write: Call

    @property
    def has_caught_up(self) -> bool:
        return self.position >= self.due_write.revision


def check_streams_catch_up(log: Log, due_writes: Mapping[Call, Call]) -> str:
    """By its final poll, a stream has reached the last write that was acknowledged before that poll began.

    A stall is not reported if the write reached other processes but no stream of this one, whose node may just be cut
    off. Return the reason for an unknown verdict if any stream is behind; otherwise "".
    """
    finals = list(_list_final_polls(log, due_writes))
    caught_up = {(final.due_write, final.process): final.poll for final in finals if final.has_caught_up}
    reached_writes = {write for write, _ in caught_up}

    problem = ""
    for final in finals:
        if final.has_caught_up:
            continue
        clause = f"waited in vain for the last write, on a stream that stayed at revision {final.position}"
        poll_of_same_process = caught_up.get((final.due_write, final.process))
        may_be_cut_off = final.due_write in reached_writes and poll_of_same_process is None
        if not may_be_cut_off:
            log.report(AnomalyName.STALLED_STREAM, final.poll, clause, final.due_write, poll_of_same_process)
        problem = f"process {final.process} {clause}; other processes received it, so its node may have been cut off"
    return problem


def _list_final_polls(log: Log, due_writes: Mapping[Call, Call]) -> Iterator[_FinalPoll]:
    """Yield the polls for which a write is due, unless compaction has ended their stream."""
    for stream in log.directory.streams:
        position = stream.after
        for poll in stream.polls:
            if poll.revision > position:
                position = poll.revision
            if poll in due_writes and poll.reply.expired is None:
                yield _FinalPoll(stream.process, poll, position, due_writes[poll])
