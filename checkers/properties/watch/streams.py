"""Check that each stream delivers the log: every change, once, in order, and in the end."""

from collections.abc import Mapping
from itertools import filterfalse

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.properties.watch.log import Log, describe, slice_between
from splitbrain.checkers.properties.watch.operations import Call, Change, Poll, Stream


def check_streams(log: Log, redelivers: bool) -> None:
    """Report the violations of all streams. Each takes time in proportion to its events, however many it skips."""
    changes = [(revision, *change) for revision in log.revisions for change in log.writes[revision].changes.items()]
    # To lose nothing but deletes is a bug of its own, typical of compaction.
    kinds = [
        (anomaly, expected, [change[0] for change in expected])
        for anomaly, expected in (
            (AnomalyName.LOST_EVENT, [change for change in changes if change[2] is not None]),
            (AnomalyName.LOST_DELETE, [change for change in changes if change[2] is None]),
        )
    ]
    for stream in interruptible(log.directory.streams):
        delivered = _check_order(log, stream, redelivers)
        for anomaly, expected, revisions in kinds:
            due = map(expected.__getitem__, slice_between(revisions, stream.after, stream.position))
            if lost := next(filterfalse(delivered.__contains__, due), None):
                index, poll = next(pair for pair in enumerate(stream.polls) if pair[1].revision >= lost[0])
                previous = next((poll for poll in reversed(stream.polls[:index]) if poll.revision), None)
                clause = f"watched from after revision {stream.after} to {poll.revision} without {describe(*lost)}"
                log.report(anomaly, poll, clause, log.writes[lost[0]], previous, stream.polls[0], at=lost[0])
                break


def _check_order(log: Log, stream: Stream, redelivers: bool) -> Mapping[Change, Poll]:
    """Report events and progress that come at the wrong time. Return the poll that first delivered each event."""
    delivered: dict[Change, Poll] = {}
    newest = promised = stream.after
    opener = newest_poll = promising_poll = stream.polls[0]
    for poll in interruptible(stream.polls):
        for event in poll.reply.events:
            revision = event[0]
            if revision <= stream.after or event in delivered:
                if not redelivers:
                    how = "again" if event in delivered else f"on a stream that began after {stream.after}"
                    clause = f"received {describe(*event)} {how}"
                    log.report(AnomalyName.REPEATED_EVENT, poll, clause, delivered.get(event, opener), at=revision)
                continue
            delivered[event] = poll
            if revision < newest:
                clause = f"received {describe(*event)} after revision {newest}"
                log.report(AnomalyName.REORDERED_EVENT, poll, clause, newest_poll, at=revision)
                continue
            if revision == newest and newest_poll is not poll:
                clause = f"received {describe(*event)} apart from the rest of that revision"
                log.report(AnomalyName.SPLIT_REVISION, poll, clause, newest_poll, log.writes.get(revision), at=revision)
            elif revision <= promised:
                clause = f"received {describe(*event)} after progress through {promised}"
                log.report(AnomalyName.EARLY_PROGRESS, poll, clause, promising_poll, at=revision)
            newest, newest_poll = revision, poll
        position, latest = (newest, newest_poll) if newest > promised else (promised, promising_poll)
        through, expired = poll.reply.through, poll.reply.expired
        if through is not None and through >= position:
            position, promised, promising_poll = through, through, poll
        elif through is not None and not redelivers:
            clause = f"received progress through {through} on a stream that was at revision {position}"
            log.report(AnomalyName.PROGRESS_GOES_BACK, poll, clause, latest)
        if expired is not None and expired <= position:
            clause = f"lost a stream at revision {position}, although all revisions after {expired} were still kept"
            log.report(AnomalyName.NEEDLESS_EXPIRY, poll, clause, latest)
    return delivered


def check_stalls(log: Log, due: Mapping[Call, Call]) -> str:
    """Report a stream whose final poll has not reached the write that is `due`. Return why that is undecided, if so.

    If only one process receives nothing, it may just be cut off.
    """
    behind, served = [], {}
    for stream in log.directory.streams:
        position = stream.after
        for poll in stream.polls:
            position = max(position, poll.revision)
            if poll.is_final and poll.reply.expired is None and (write := due.get(poll)):
                if position < write.revision:
                    behind.append((stream.process, poll, position, write))
                else:
                    served[write, stream.process] = poll
    reached, problem = {write for write, _ in served}, ""
    for process, poll, position, write in behind:
        clause = f"waited in vain for the last write, on a stream that stayed at revision {position}"
        if write not in reached or (write, process) in served:
            log.report(AnomalyName.STALLED_STREAM, poll, clause, write, served.get((write, process)))
        problem = f"process {process} {clause}; other processes received it, so its node may have been cut off"
    return problem
