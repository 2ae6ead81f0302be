"""Check that revisions follow real time, and find room for the writes that were acknowledged without a revision."""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from operator import attrgetter

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import NEVER
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.properties.watch.log import Log, describe, slice_between
from splitbrain.checkers.properties.watch.operations import UNBOUNDED, Call, Name, Poll, Scan, Write

_START = Call(index=-1, begin=-1, end=-1)
"""Stands for the empty store, at revision 0, before any call."""
_END = Call(index=-1, begin=NEVER, end=NEVER)
"""Begins after all calls have returned, so that the sweep also visits the last returns."""
_NEW_SESSION = (0, _START)


class Order:
    """A sweep through real time, which sets each write's floor.

    When a write without a known revision returns, it gets the earliest revision that is possible. That leaves the most
    room for the operations that follow it, so if they have none, no other choice would help.
    """

    def __init__(self, log: Log, session_scans: bool) -> None:
        self.due_writes: dict[Call, Call] = {}
        """For each final poll, the last write that had been acknowledged when it began."""
        self.unseen_count = 0
        """The number of acknowledged writes that fit only where no client has looked."""

        self._log = log
        self._session_scans = session_scans
        self._returned = sorted((call for call in log.directory.calls if call.end != NEVER), key=attrgetter("end"))
        self._highest_call = _START
        """The call with the highest revision, among those that have returned so far."""
        self._highest_write = _START
        """The same among the writes."""
        self._session_floors: dict[object, tuple[int, Call]] = {}
        """The highest revision that each session has written or seen so far, and the call in which it did."""

        has_writes_to_place = any(not write.revision and write.end != NEVER for write in log.directory.writes)
        if has_writes_to_place:
            self._set_ceilings()
            self._room = _Room(log)

    def check(self) -> None:
        """Compare each call with the calls that had returned when it began, and report violations to the log."""
        to_return = self._returned[::-1]
        for call in interruptible([*self._log.directory.calls, _END]):
            while to_return and to_return[-1].end < call.begin:
                self._note_return(to_return.pop())

            if type(call) is Write:
                call.floor = self._highest_call.revision
                self._check_revision_increases(call)
            elif type(call) is Scan:
                self._check_scan_is_fresh(call)
            elif type(call) is Poll and call.is_final and self._highest_write.revision:
                self.due_writes[call] = self._highest_write

    def _note_return(self, call: Call) -> None:
        """Raise the floors for the calls that begin from now on."""
        reached = call.revision
        if type(call) is Write:
            if not call.revision:
                reached = self._check_write_has_room(call)
            if call.revision > self._highest_write.revision:
                self._highest_write = call
        if call.revision > self._highest_call.revision:
            self._highest_call = call

        if self._session_scans:
            session_floor, _ = self._session_floors.get(call.session, _NEW_SESSION)
            if reached > session_floor:
                self._session_floors[call.session] = (reached, call)

    def _check_revision_increases(self, write: Write) -> None:
        """A write has a higher revision than every operation that returned before it began."""
        if not write.revision or write.revision > write.floor:
            return

        earlier = self._highest_write if write.revision <= self._highest_write.revision else self._highest_call
        if type(earlier) is Poll and earlier.reply.newest < write.revision:
            # The write contradicts only the poll's `through`, and none of its events.
            clause = f"received progress through {earlier.revision} before revision {write.revision} was written"
            self._log.report(AnomalyName.EARLY_PROGRESS, earlier, clause, write)
        else:
            clause = f"wrote revision {write.revision} after the store had reached {earlier.revision}"
            self._log.report(AnomalyName.REVISION_GOES_BACK, write, clause, earlier)

    def _check_scan_is_fresh(self, scan: Scan) -> None:
        """A scan is no older than any operation that returned before it began.

        With session scans, only the operations of the scan's own session count.
        """
        if self._session_scans:
            floor, earlier = self._session_floors.get(scan.session, _NEW_SESSION)
            who = "its own session"
        else:
            earlier = self._highest_call
            floor = earlier.revision
            who = "the store"
        if scan.revision < floor:
            clause = f"scanned revision {scan.revision} after {who} had reached at least {floor}"
            self._log.report(AnomalyName.STALE_SCAN, scan, clause, earlier)

    def _check_write_has_room(self, write: Write) -> int:
        """A write that was acknowledged without a revision fits into the log between its floor and its ceiling.

        The write gets the earliest revision that fits: a gap or, for a delete, an event that no other delete has
        claimed. Return a lower bound that holds however concurrent writes are placed, or 0 after a violation.
        """
        gap, opposing_scan = self._room.find_gap(write)
        events = self._room.delete_events[write.deleted_name]
        candidates = slice_between(events, write.floor, min(gap, write.ceiling))
        # Even a claimed event bounds the revision, since the delete that claimed it may really have come second.
        lower_bound = events[candidates[0]] if candidates else gap

        for index in candidates:
            revision = events[index]
            if revision not in self._room.claimed_events:
                self._room.claimed_events.add(revision)
                write.revision = revision
                write.proof = self._log.writes[revision].proof
                return lower_bound
        if gap <= write.ceiling:
            write.revision = gap
            self.unseen_count += 1
            return lower_bound

        self._report_missing_write(write, opposing_scan)
        # With the ceiling in place, a later event of this write would also be reported, as invented.
        write.ceiling = UNBOUNDED
        return 0

    def _report_missing_write(self, write: Write, opposing_scan: Scan | None) -> None:
        """Blame a write's lack of room on a scan if possible, else on a stream, and else on its successor."""
        name, value = next(iter(write.changes.items()))
        missing = f"{describe(0, name, value)}, which was acknowledged"

        if opposing_scan is None and type(write.successor) is Scan and write.ceiling <= write.floor:
            opposing_scan = write.successor
        if opposing_scan is not None:
            clause = f"scanned revision {opposing_scan.revision} without {missing}"
            self._log.report(AnomalyName.STALE_SCAN, opposing_scan, clause, write, write.successor)
            return

        anomaly = AnomalyName.LOST_EVENT if write.deleted_name is None else AnomalyName.LOST_DELETE
        if anomaly in self._log.violations:
            return  # Finding a poll takes a pass over all streams.
        if poll := self._log.find_covering_poll(write.floor, write.ceiling + 1):
            clause = f"watched to revision {poll.revision} without {missing}"
            self._log.report(anomaly, poll, clause, write, write.successor, at=write.floor)
        else:
            clause = f"got a revision that leaves none for {missing} earlier"
            self._log.report(AnomalyName.LOST_WRITE, write.successor or write, clause, write)

    def _set_ceilings(self) -> None:
        """Bound each write by the writes and scans that began after it had returned, going backwards in time."""
        calls = list(self._log.directory.calls)
        ceiling = UNBOUNDED
        successor: Call | None = None
        for returned in interruptible(reversed(self._returned)):
            while calls and calls[-1].begin > returned.end:
                later = calls.pop()
                if type(later) is Write and 0 < later.revision <= ceiling:
                    ceiling = later.revision - 1
                    successor = later
                elif type(later) is Scan and not self._session_scans and later.revision < ceiling:
                    ceiling = later.revision
                    successor = later
            if type(returned) is Write:
                returned.ceiling = ceiling
                returned.successor = successor


class _Room:
    """Where a write may have taken effect without any client learning its revision."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self._scans = sorted(log.directory.scans, key=attrgetter("revision"))

        self.claimed_events: set[int] = set()
        """The revisions in `delete_events` that have since been given to a delete."""
        self.delete_events = defaultdict[Name | None, list[int]](list)
        """By name, the sorted revisions of the delete events that no acknowledgement accounts for."""
        for event in sorted(log.unclaimed_deletes, key=attrgetter("revision")):
            self.delete_events[event.deleted_name].append(event.revision)

        self._revisions_by_name = defaultdict[Name, list[int]](list)
        for revision in log.revisions:
            for name in log.writes[revision].changes:
                self._revisions_by_name[name].append(revision)

        self._delete_times = defaultdict[Name | None, list[tuple[int, int]]](lambda: [(_START.begin, _START.end)])
        """By name, a pair for each delete without a revision: when it began, and the latest end of any so far."""
        for write in log.directory.writes:
            if not write.revision:
                times = self._delete_times[write.deleted_name]
                _, latest_end = times[-1]
                times.append((write.begin, max(write.end, latest_end)))

    def find_gap(self, write: Write) -> tuple[int, Scan | None]:
        """Return the first gap in the log that no scan rules out, and the last scan that ruled out an earlier gap.

        If the write has no room, the gap is above its ceiling.
        """
        gap = self._log.find_gap(write.floor)
        opposing_scan = None
        while gap <= write.ceiling:
            next_scan = bisect_left(self._scans, gap, key=attrgetter("revision"))
            if next_scan == len(self._scans) or self._agrees_with_scan(write, gap, self._scans[next_scan]):
                break
            opposing_scan = self._scans[next_scan]
            gap = self._log.find_gap(opposing_scan.revision)
        return gap, opposing_scan

    def _agrees_with_scan(self, write: Write, gap: int, scan: Scan) -> bool:
        """Return whether the write can have the revision `gap`, although the scan shows no value from it."""
        present = {name for name, _, _ in scan.items}
        for name in write.changes:
            overwrites = slice_between(self._revisions_by_name[name], gap, scan.revision)
            if overwrites:
                continue
            if name in present or not self._may_be_deleted(name, write.begin, scan.end):
                return False
        return True

    def _may_be_deleted(self, name: Name, begin: int, end: int) -> bool:
        """Return whether a delete of the name, without a revision, was under way at some time between two ranks."""
        times = self._delete_times[name]
        begun_count = bisect_right(times, (end,))
        _, latest_end = times[begun_count - 1]
        return latest_end > begin
