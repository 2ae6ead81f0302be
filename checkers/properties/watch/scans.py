"""Replay the log past the scans, and find a delete for every name that has vanished."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from operator import attrgetter
from typing import NamedTuple

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.properties.watch.log import Log, describe, slice_between
from splitbrain.checkers.properties.watch.operations import Call, Name, Write


class Absence(NamedTuple):
    """`read` shows a delete in (low, high]. If it is a scan, `evidence` shows that the name was there before."""

    name: Name | None
    low: int
    high: int
    read: Call
    evidence: Sequence[Call | None] = ()


def replay_scans(log: Log) -> Iterator[Absence]:
    """Report the scans that differ from the log, except that a missing name is yielded: a delete may explain it."""
    state: dict[Name, int] = {}
    latest: dict[Name, Write] = {}
    position, previous = 0, None
    for scan in interruptible(sorted(log.directory.scans, key=attrgetter("revision"))):
        for index in slice_between(log.revisions, position, scan.revision):
            write = log.writes[log.revisions[index]]
            for name, value in write.changes.items():
                state[name], latest[name] = write.revision, write
                if value is None:
                    del state[name]
        items = {name: revision for name, _, revision in scan.items}
        if len(items) < len(scan.items):
            log.report(AnomalyName.TORN_SCAN, scan, f"scanned revision {scan.revision} and found a name twice")
        if items != state:
            for name, value, revision in scan.items:
                if state.get(name) != revision:
                    known = latest.get(name) if revision <= scan.revision else None
                    cause = "had been replaced or deleted by then" if known else "did not exist yet"
                    clause = f"scanned revision {scan.revision} and found {describe(revision, name, value)}"
                    other = previous if known and known.revision == revision else known
                    log.report(AnomalyName.TORN_SCAN, scan, f"{clause}, which {cause}", other, log.writes.get(revision))
            for name in [name for name in state if name not in items]:
                evidence = latest[name], previous if position >= state[name] else None
                yield Absence(name, max(state.pop(name), position), scan.revision, scan, evidence)
        position, previous = scan.revision, scan


def match_deletes(log: Log, absences: Sequence[Absence], deletes: Sequence[Write]) -> None:
    """Give each absence and each unclaimed delete event one of the `deletes`, which did not return a revision.

    An absence also needs a gap in the log. Earliest deadline first is optimal for both.
    """
    events = [Absence(event.deleted_name, event.revision - 1, event.revision, event) for event in log.unclaimed_deletes]
    waiting, floors = defaultdict[Name | None, list[Write]](list), defaultdict[Name | None, list[int]](list)
    for delete in reversed(deletes):
        waiting[delete.deleted_name].append(delete)
        floors[delete.deleted_name].append(delete.floor)
    ceilings = defaultdict[Name | None, list[int]](list)
    for name, low, high, read, evidence in interruptible(sorted([*events, *absences], key=attrgetter("high"))):
        calls, begun = waiting[name], ceilings[name]
        while calls and calls[-1].floor < high:
            heappush(begun, calls.pop().ceiling)
        while begun and begun[0] <= low:
            heappop(begun)
        if begun:
            heappop(begun)
            low = max(low, floors[name].pop())
            if not evidence:
                continue
            if (gap := log.find_gap(low)) <= high:
                log.fill_gap(gap)
                continue
            if log.count_between(low, high) < high - low and (poll := log.find_covering_poll(low, high)):
                clause = f"watched to revision {poll.revision} without the delete of {format_value(name)}"
                log.report(AnomalyName.LOST_DELETE, poll, f"{clause} that a scan shows", read, *evidence, at=high)
                continue
        clause = f"found {format_value(name)} gone at revision {high}, but no delete can have removed it"
        log.report(AnomalyName.TORN_SCAN if evidence else AnomalyName.INVENTED_EVENT, read, clause, *evidence, at=high)
