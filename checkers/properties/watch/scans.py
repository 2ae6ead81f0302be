"""Replay the log past the scans, and find a delete for every name that has vanished."""

from collections import defaultdict, deque
from collections.abc import Sequence
from heapq import heappop, heappush
from operator import attrgetter
from typing import NamedTuple

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.properties.watch.log import Log, describe, slice_between
from splitbrain.checkers.properties.watch.operations import Call, Name, Scan, Write


class Absence(NamedTuple):
    """A sign that a name was deleted at a revision in (low, high]."""

    name: Name | None
    low: int
    high: int
    source: Call
    """A scan that lacks the name, or a delete event that no acknowledgement accounts for."""
    evidence: Sequence[Call | None] = ()
    """For a scan, the calls that show that the name was there before."""


def check_scans(log: Log) -> list[Absence]:
    """A scan equals the state of the directory at its revision.

    Missing names are returned instead of reported, since a delete that the log lacks may explain them.
    """
    replay = _Replay(log)
    for scan in interruptible(sorted(log.directory.scans, key=attrgetter("revision"))):
        replay.compare(scan)
    return replay.absences


class _Replay:
    """The state of a directory, which advances from scan to scan in the order of their revisions."""

    def __init__(self, log: Log) -> None:
        self.absences: list[Absence] = []
        self._log = log
        self._state: dict[Name, int] = {}
        """The revision of each name that exists. The log has already compared the values."""
        self._last_writes: dict[Name, Write] = {}
        self._previous_scan: Scan | None = None
        self._previous_revision = 0

    def compare(self, scan: Scan) -> None:
        """Advance to the revision of the scan, and record how the scan differs from the state."""
        self._apply_writes_through(scan.revision)

        scanned = {name: revision for name, _, revision in scan.items}
        if len(scanned) < len(scan.items):
            self._log.report(AnomalyName.TORN_SCAN, scan, f"scanned revision {scan.revision} and found a name twice")
        if scanned != self._state:
            self._report_wrong_items(scan)
            missing = [name for name in self._state if name not in scanned]
            for name in missing:
                self._note_absence(name, scan)

        self._previous_scan = scan
        self._previous_revision = scan.revision

    def _apply_writes_through(self, revision: int) -> None:
        log = self._log
        for index in slice_between(log.revisions, self._previous_revision, revision):
            write = log.writes[log.revisions[index]]
            for name, value in write.changes.items():
                self._last_writes[name] = write
                if value is None:
                    self._state.pop(name, None)
                else:
                    self._state[name] = write.revision

    def _report_wrong_items(self, scan: Scan) -> None:
        for name, value, revision in scan.items:
            if self._state.get(name) == revision:
                continue
            last_write = self._last_writes.get(name)
            if last_write is None or revision > scan.revision:
                cause = "did not exist yet"
                evidence = None
            else:
                cause = "had been replaced or deleted by then"
                # If the log has no later write of the name, only an earlier scan shows that it was gone.
                evidence = self._previous_scan if last_write.revision == revision else last_write
            clause = f"scanned revision {scan.revision} and found {describe(revision, name, value)}, which {cause}"
            self._log.report(AnomalyName.TORN_SCAN, scan, clause, evidence, self._log.writes.get(revision))

    def _note_absence(self, name: Name, scan: Scan) -> None:
        """Assume that the name was deleted between the last sign of it and this scan."""
        last_present = self._state.pop(name)
        evidence: list[Call | None] = [self._last_writes[name]]
        if self._previous_revision >= last_present:
            last_present = self._previous_revision
            evidence.append(self._previous_scan)
        self.absences.append(Absence(name, last_present, scan.revision, scan, evidence))


def check_deletes_were_requested(log: Log, absences: Sequence[Absence], silent_deletes: Sequence[Write]) -> None:
    """Each time a name vanishes, from a scan or by an event, a separate call of `delete` can have removed it.

    Deletes that returned a revision are in the log already. This hands out the others, the `silent_deletes`. An absence
    from a scan also needs a gap in the log. Earliest deadline first is optimal for both deletes and gaps.
    """
    supplies = defaultdict[Name | None, _DeleteSupply](_DeleteSupply)
    for delete in silent_deletes:
        supplies[delete.deleted_name].add(delete)
    events = [Absence(event.deleted_name, event.revision - 1, event.revision, event) for event in log.unclaimed_deletes]

    for absence in interruptible(sorted([*events, *absences], key=attrgetter("high"))):
        floor = supplies[absence.name].take(absence.low, absence.high)
        if floor is None:
            _report_unexplained(log, absence)
        elif type(absence.source) is Scan:
            _check_delete_has_room(log, absence, floor)


class _DeleteSupply:
    """The deletes of one name that did not return a revision. Each can explain one absence."""

    def __init__(self) -> None:
        self._waiting: deque[Write] = deque()
        """The deletes that began too late for all absences so far."""
        self._ceilings: list[int] = []
        """A heap with the ceilings of the other deletes that are still unused."""
        self._floors: deque[int] = deque()

    def add(self, delete: Write) -> None:
        """Add a delete. They must come in the order of their calls, which is also the order of their floors."""
        self._waiting.append(delete)
        self._floors.append(delete.floor)

    def take(self, low: int, high: int) -> int | None:
        """Use up a delete that may lie in (low, high]. Return a floor for it, or None if there is no such delete.

        `high` must not decrease from one call to the next.
        """
        while self._waiting and self._waiting[0].floor < high:
            heappush(self._ceilings, self._waiting.popleft().ceiling)
        while self._ceilings:
            ceiling = heappop(self._ceilings)
            if ceiling > low:
                # Whichever deletes are chosen, the nth to take effect lies above the nth lowest floor.
                return self._floors.popleft()
        return None


def _check_delete_has_room(log: Log, absence: Absence, floor: int) -> None:
    """A delete that only a scan shows has a revision of its own, which no stream has passed."""
    low = max(absence.low, floor)
    high = absence.high
    gap = log.find_gap(low)
    if gap <= high:
        log.fill_gap(gap)
        return

    # A stream can be blamed only if the known writes leave a revision for the delete.
    has_free_revision = log.count_between(low, high) < high - low
    poll = log.find_covering_poll(low, high) if has_free_revision else None
    if poll is None:
        _report_unexplained(log, absence)
    else:
        missing = f"the delete of {format_value(absence.name)} that a scan shows"
        clause = f"watched to revision {poll.revision} without {missing}"
        log.report(AnomalyName.LOST_DELETE, poll, clause, absence.source, *absence.evidence, at=high)


def _report_unexplained(log: Log, absence: Absence) -> None:
    anomaly = AnomalyName.TORN_SCAN if type(absence.source) is Scan else AnomalyName.INVENTED_EVENT
    clause = f"found {format_value(absence.name)} gone at revision {absence.high}, but no delete can have removed it"
    log.report(anomaly, absence.source, clause, *absence.evidence, at=absence.high)
