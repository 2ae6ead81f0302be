"""Check that revisions follow real time, and find room for the writes that were acknowledged without one."""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from operator import attrgetter

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import NEVER
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.properties.watch.log import Log, describe, slice_between
from splitbrain.checkers.properties.watch.operations import UNBOUNDED, Call, Name, Poll, Scan, Write

_NOTHING = Call(-1, -1, -1)


class Order:
    """A sweep through real time, which sets each write's floor.

    When a write without a known revision returns, it gets the earliest that is possible. That leaves the most room for
    the operations that follow it, so if they have none, no other choice would help.
    """

    def __init__(self, log: Log, session_scans: bool) -> None:
        self._log, self._session_scans = log, session_scans
        self.due: dict[Call, Call] = {}
        """For each final poll, the last write that had been acknowledged when it began."""
        self.unseen = 0
        """The number of acknowledged writes that fit only where no client has looked."""
        self._sessions: dict[object, tuple[int, Call]] = {}
        self._returned = sorted((call for call in log.directory.calls if call.end != NEVER), key=attrgetter("end"))
        if any(not write.revision and write.end != NEVER for write in log.directory.writes):
            self._set_ceilings()
            self._room = _Room(log)

    def check(self) -> None:
        returned, count, highest, last_write = self._returned, 0, _NOTHING, _NOTHING
        for call in interruptible([*self._log.directory.calls, Call(-1, NEVER, NEVER)]):
            while count < len(returned) and (done := returned[count]).end < call.begin:
                count, seen = count + 1, done.revision
                if type(done) is Write:
                    seen = seen or self._place(done)
                    last_write = done if done.revision > last_write.revision else last_write
                highest = done if done.revision > highest.revision else highest
                if self._session_scans and seen > self._sessions.get(done.session, (0,))[0]:
                    self._sessions[done.session] = seen, done
            if type(call) is Write:
                call.floor = highest.revision
                if 0 < call.revision <= call.floor:
                    self._report_low_write(call, last_write if call.revision <= last_write.revision else highest)
            elif type(call) is Scan:
                floor, source = highest.revision, highest
                if self._session_scans:
                    floor, source = self._sessions.get(call.session, (0, _NOTHING))
                if call.revision < floor:
                    who = "its own session" if self._session_scans else "the store"
                    clause = f"scanned revision {call.revision} after {who} had reached at least {floor}"
                    self._log.report(AnomalyName.STALE_SCAN, call, clause, source)
            elif type(call) is Poll and call.is_final and last_write.revision:
                self.due[call] = last_write

    def _report_low_write(self, write: Write, source: Call) -> None:
        if type(source) is Poll and source.reply.newest < write.revision:
            clause = f"received progress through {source.revision} before revision {write.revision} was written"
            self._log.report(AnomalyName.EARLY_PROGRESS, source, clause, write)
        else:
            clause = f"wrote revision {write.revision} after the store had reached {source.revision}"
            self._log.report(AnomalyName.REVISION_GOES_BACK, write, clause, source)

    def _set_ceilings(self) -> None:
        """Bound each write by the writes and scans that began after it had returned."""
        later, ceiling, successor = [*self._log.directory.calls], UNBOUNDED, _NOTHING
        for done in interruptible(self._returned[::-1]):
            while later and later[-1].begin > done.end:
                call = later.pop()
                if type(call) is Write and 0 < call.revision <= ceiling:
                    ceiling, successor = call.revision - 1, call
                elif type(call) is Scan and not self._session_scans and call.revision < ceiling:
                    ceiling, successor = call.revision, call
            if type(done) is Write and successor is not _NOTHING:
                done.ceiling, done.successor = ceiling, successor

    def _place(self, write: Write) -> int:
        """Give the write its earliest revision. Return a lower bound that holds however concurrent ones are placed."""
        log, (gap, scan) = self._log, self._room.find_gap(write)
        events = self._room.delete_events[write.deleted_name]
        candidates = slice_between(events, write.floor, min(gap, write.ceiling))
        if event := next((events[index] for index in candidates if events[index] not in self._room.claimed), 0):
            self._room.claimed.add(event)
            write.revision, write.proof = event, log.writes[event].proof
            return events[candidates[0]]
        if gap <= write.ceiling:
            write.revision, self.unseen = gap, self.unseen + 1
            return events[candidates[0]] if candidates else gap
        what = f"{describe(0, *next(iter(write.changes.items())))}, which was acknowledged"
        lost = AnomalyName.LOST_EVENT if write.deleted_name is None else AnomalyName.LOST_DELETE
        if scan is None and type(write.successor) is Scan and write.ceiling <= write.floor:
            scan = write.successor
        if scan is not None:
            clause = f"scanned revision {scan.revision} without {what}"
            log.report(AnomalyName.STALE_SCAN, scan, clause, write, write.successor)
        elif lost not in log.violations:
            if poll := log.find_covering_poll(write.floor, write.ceiling + 1):
                clause = f"watched to revision {poll.revision} without {what}"
                log.report(lost, poll, clause, write, write.successor, at=write.floor)
            else:
                clause = f"got a revision that leaves none for {what} earlier"
                log.report(AnomalyName.LOST_WRITE, write.successor or write, clause, write)
        write.ceiling = UNBOUNDED  # or its event, if it has one, would also be reported as invented
        return 0


class _Room:
    """Where a write may have taken effect without any client learning its revision."""

    def __init__(self, log: Log) -> None:
        self._log, self._scans = log, sorted(log.directory.scans, key=attrgetter("revision"))
        self.claimed: set[int] = set()
        self.delete_events = defaultdict[Name | None, list[int]](list)
        for event in sorted(log.unclaimed_deletes, key=attrgetter("revision")):
            self.delete_events[event.deleted_name].append(event.revision)
        self._revisions = defaultdict[Name, list[int]](list)
        for revision in log.revisions:
            for name in log.writes[revision].changes:
                self._revisions[name].append(revision)
        self._deletes = defaultdict[Name | None, list[tuple[int, int]]](lambda: [(-1, -1)])
        """By name, when each delete without a revision began, and when the last of those up to it returned."""
        for write in log.directory.writes:
            if not write.revision:
                earlier = self._deletes[write.deleted_name]
                earlier.append((write.begin, max(write.end, earlier[-1][1])))

    def find_gap(self, write: Write) -> tuple[int, Scan | None]:
        """Return the first gap in the log that no scan rules out, and the last scan that ruled out an earlier one."""
        gap, scan = self._log.find_gap(write.floor), None
        while gap <= write.ceiling:
            index = bisect_left(self._scans, gap, key=attrgetter("revision"))
            if index == len(self._scans) or self._is_hidden(write, gap, self._scans[index]):
                break
            scan = self._scans[index]
            gap = self._log.find_gap(scan.revision)
        return gap, scan

    def _is_hidden(self, write: Write, gap: int, scan: Scan) -> bool:
        """Return whether each change may have been replaced by the time of the scan, or is a delete that it shows."""
        present = {item[0] for item in scan.items}
        for name in write.changes:
            deletes = self._deletes[name]
            may_be_deleted = deletes[bisect_right(deletes, (scan.end,)) - 1][1] > write.begin
            if not slice_between(self._revisions[name], gap, scan.revision) and (name in present or not may_be_deleted):
                return False
        return True
