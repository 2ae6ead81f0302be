"""Known-bad variants of this Raft, by which a test harness is judged. None is on unless it is requested by id.

Each is a real bug that was reported somewhere, made by overriding one method of one part. Here are S, C, Q, G and T:
snapshots, clients, reads, membership and time. The other mutants are in `consensus_mutants`.
"""

from collections.abc import Callable
from functools import cached_property

from splitbrain.raft_impl.consensus_mutants import HalfRoundedDown
from splitbrain.raft_impl.core import RaftCore
from splitbrain.raft_impl.parts import MUTANTS, Mutant, UnknownMutantError, mutant
from splitbrain.raft_impl.quorum import Quorum
from splitbrain.raft_impl.readonly import ConfirmedRead
from splitbrain.raft_impl.register import Register
from splitbrain.raft_impl.service import Service, Waiter
from splitbrain.raft_impl.storage.recovery import Recovered
from splitbrain.raft_impl.storage.wal import Wal
from splitbrain.raft_impl.types import (
    Cas,
    Command,
    CommandOutcome,
    Configuration,
    Entry,
    HeartbeatReply,
    InstallSnapshot,
    Latest,
    OpenSession,
    Read,
    Snapshot,
    SnapshotReply,
    State,
    Transaction,
    Write,
)

__all__ = ["MUTANTS", "Mutant", "UnknownMutantError", "find"]


def find(mutant_id: str) -> Mutant:
    """Return the mutant with that id; raises UnknownMutantError."""
    if mutant_id not in MUTANTS:
        raise UnknownMutantError(f"unknown mutant {mutant_id!r}; known are {', '.join(MUTANTS)}")
    return MUTANTS[mutant_id]


# Snapshots


@mutant("S1", "a follower that lacks compacted entries is sent what is left, not a snapshot", "log matching")
class SnapshotNotSent(RaftCore):
    def _needs_snapshot(self, next_index: int) -> bool:
        return False


@mutant("S2", "entries that a snapshot covers are appended again", "state machine safety")
class CompactedAppended(RaftCore):
    def _accept(self, entries: tuple[Entry, ...]) -> bool:
        if entries and entries[0].index <= self.log.base_index:
            self._append(tuple(Entry(one.term, self.log.last_index + 1, one.data) for one in entries[:1]))
        return super()._accept(entries)


@mutant("S3", "installing a snapshot sets the term to the snapshot's", "monotonic term, election safety")
class SnapshotTerm(RaftCore):
    def _install(self, snapshot: Snapshot) -> None:
        super()._install(snapshot)
        self.term = snapshot.term


@mutant("S4", "a snapshot older than the state is installed", "state machine safety")
class OldSnapshotInstalled(RaftCore):
    def _is_stale(self, message: InstallSnapshot) -> bool:
        return False


@mutant("S5", "a snapshot is labelled with the entry before its last entry", "state machine safety")
class SnapshotMislabelled(Register):
    def snapshot(self) -> tuple[int, State]:
        index, state = super().snapshot()
        return index - 1, state


@mutant("S6", "a snapshot does not hold the sessions", "linearizability")
class SessionsNotSaved(Register):
    def _saved_sessions(self) -> dict[int, Latest]:
        return {}


@mutant("S7", "the leader ignores which chunk the follower expects", "liveness")
class ChunkOffsetIgnored(RaftCore):
    def _on_snapshot_reply(self, source: str, message: SnapshotReply) -> None:
        offset = message.received + self._config.max_batch_bytes
        super()._on_snapshot_reply(source, SnapshotReply(message.term, message.index, offset))


@mutant("S8", "the log is dropped before the snapshot is durable", "durability")
class LogDroppedFirst(Wal):
    def sync_target(self, snapshot: Snapshot | None = None) -> Callable[[], None]:
        if snapshot is not None:
            self.trim(snapshot.index)
        return super().sync_target(snapshot)


@mutant("S9", "a conflicting log survives the installation of a snapshot", "log matching")
class ConflictingLogKept(RaftCore):
    def _restore_log(self, snapshot: Snapshot) -> bool:
        if self.log.last_index <= snapshot.index:
            return super()._restore_log(snapshot)
        self.log.restore(snapshot.index, self.log.term_at(snapshot.index) or 0)
        return False


# Clients


@mutant("C1", "a proposal is answered before it is committed", "linearizability")
class ReplyOnAppend(Service):
    def _proposed(self, waiter: Waiter, entry: Entry, command: Command) -> None:
        if isinstance(command, OpenSession | Transaction):
            self._finish(waiter, CommandOutcome(session=entry.index))
        else:
            self._finish(waiter, CommandOutcome(version=self.register.read(command.key)[1] + 1))


@mutant("C2", "a client gets the result of whichever command is committed at its index", "linearizability")
class WaiterByIndex(Service):
    def applied(self, entry: Entry, outcome: CommandOutcome | None) -> None:
        for term, index in [waiting for waiting in self._proposals if waiting[1] == entry.index]:
            super().applied(Entry(term, index, b""), outcome or CommandOutcome(version=1))


@mutant("C3", "a leader that steps down reports its pending proposals as failed", "linearizability")
class StepDownDefinite(Service):
    def deposed(self) -> None:
        proposals = self._proposals
        self._proposals = {}
        for waiter in proposals.values():
            self._fail(waiter, "not_leader")
        super().deposed()


@mutant("C4", "a retried command is executed again", "linearizability")
class NoDedupe(Register):
    def _recall(self, session: int, sequence: int) -> CommandOutcome | None:
        return None


@mutant("C5", "session expiry depends on state that only one node has", "state machine safety")
class SessionsExpireLocally(Register):
    def read(self, key: str) -> tuple[object, int]:
        if len(self._sessions.latest) > 2:
            del self._sessions.latest[next(iter(self._sessions.latest))]
        return super().read(key)


# Reads


@mutant("Q1", "a leader answers reads from its own state", "linearizability")
class LocalRead(Service):
    def _start_read(self, waiter: Waiter, key: str) -> None:
        self._serve(waiter, key)


@mutant("Q2", "reads are served before an entry of the leader's term is committed", "linearizability")
class NoOwnTermRead(RaftCore):
    def _may_read(self) -> bool:
        return True


@mutant("Q3", "a confirmed read does not wait until its index is applied", "linearizability")
class ReadBeforeApply(Service):
    def _has_applied(self, read: ConfirmedRead) -> bool:
        return True


@mutant("Q4", "any heartbeat reply confirms a read", "linearizability")
class OldRoundConfirms(RaftCore):
    def _on_heartbeat_reply(self, source: str, message: HeartbeatReply) -> None:
        super()._on_heartbeat_reply(source, HeartbeatReply(message.term, self._reads.round))


@mutant("Q5", "reads are confirmed by a quorum of n // 2", "linearizability")
class ReadQuorumOneShort(RaftCore):
    def _read_quorum(self) -> Quorum:
        return HalfRoundedDown(self.configurations.latest.voters)


@mutant("Q6", "the expiry of a lease is based on the CheckQuorum timer (with --tuning reads=lease)", "linearizability")
class LeaseByTimer(RaftCore):
    def _has_lease(self) -> bool:
        return self._may_read() and self._elapsed < self._config.election_ticks


@mutant("Q7", "a lease is kept during a transfer of leadership (with --tuning reads=lease)", "linearizability")
class LeaseKeptInTransfer(RaftCore):
    def _drop_lease(self) -> None:
        """The next leader may be elected while this one still serves reads."""


@mutant("Q8", "a leader holds its lease without asking a quorum (with --tuning reads=lease)", "linearizability")
class LeaseWithoutQuorum(RaftCore):
    def _check_quorum(self) -> bool:
        self._lease.extend(self._now)
        return True


# Membership


@mutant("G1", "a membership change begins before an entry of the leader's term is committed", "leader completeness")
class ChangeBeforeOwnTerm(RaftCore):
    def _may_change(self) -> bool:
        return self.configurations.latest_index <= self.commit


@mutant("G2", "a configuration is proposed before the previous configuration is committed", "election safety")
class ChangesOverlap(RaftCore):
    def _may_change(self) -> bool:
        return self._may_read()


@mutant("G3", "a configuration counts even after its entry was truncated", "election safety")
class ChangeNotRolledBack(RaftCore):
    def _truncate_from(self, index: int) -> None:
        self.log.truncate_from(index)
        self._note("truncate", index)


@mutant("G4", "a restarted node has lost everything but its name", "leader completeness")
class WipedNodeKeepsName(Wal):
    def _recover(self) -> Recovered:
        for name in self._files.names():
            self._files.remove(name)
        return super()._recover()


@mutant("G5", "learners are counted as voters", "election safety, leader completeness")
class LearnersVote(RaftCore):
    def _quorum_of(self, configuration: Configuration) -> Quorum:
        return self._majority(configuration.members)


# Time


@mutant("T1", "of two writes to a key, the write with the later clock reading wins", "state machine safety")
class LastTimestampWins(Register):
    """A mutant whose store stamps each write with the node's clock, and keeps the newest by that stamp.

    Stores with multiple versions do this unless they are given a version, which here should be the entry's index. The
    two orders agree as long as the clock never goes back, so no other fault exposes the bug. Once it has gone back,
    writes succeed but stay hidden behind older writes until the clock catches up: a leader loses acknowledged writes,
    and a follower diverges.
    """

    @cached_property
    def _written_ns(self) -> dict[str, int]:
        """The timestamp of each key's value."""
        return {}

    def _change(self, command: Write | Cas | Transaction) -> CommandOutcome:
        steps = command.steps if isinstance(command, Transaction) else (command,)
        before = {step.key: self.read(step.key) for step in steps if not isinstance(step, Read)}
        outcome = super()._change(command)
        if outcome.error is not None:
            return outcome
        for key, previous in before.items():
            if self.clock_ns >= self._written_ns.get(key, self.clock_ns):
                self._written_ns[key] = self.clock_ns
            else:
                self._registers[key] = previous
        return outcome
