"""Known-bad elections, replication and durability: E, R and D.

Each is a real bug that was reported somewhere, made by overriding one method of one part. Where the reported bug
would be harmless here, the mutant is the closest variant that does cause harm. The following bugs were reported:

- E13, no PreVote. Voters ignore candidates while they hear from a leader, so it costs one election after a partition.
- R4, a follower commits up to its own last entry. Once it has accepted a request, it has no conflicting entries left.
- R7, a stale acknowledgement lowers only the match index. The next heartbeat corrects it.
- R10, late acknowledgements from an earlier term count. The leader would first have to lose entries and be re-elected.
- R14, a rejection always suggests the follower's last entry. Going back one entry at a time is slow but terminates.
- D7, a new term is written after its entries. One sync makes both durable together.
"""

from collections.abc import Sequence

from splitbrain.raft_impl.core import RaftCore
from splitbrain.raft_impl.parts import mutant
from splitbrain.raft_impl.progress import Progress
from splitbrain.raft_impl.quorum import Majority
from splitbrain.raft_impl.storage.marks import Position
from splitbrain.raft_impl.storage.wal import Wal
from splitbrain.raft_impl.types import (
    AppendEntries,
    AppendReply,
    Entry,
    HardState,
    HeartbeatReply,
    Message,
    PreVote,
    RequestVote,
    VoteReply,
)

# Elections


@mutant("E1", "votedFor is not reloaded after a restart", "election safety")
class VoteForgotten(RaftCore):
    def _reload(self, hard_state: HardState) -> tuple[int, str | None]:
        return hard_state.term, None


@mutant("E2", "the term is not reloaded after a restart, except from the last entry", "leader completeness")
class TermForgotten(RaftCore):
    def _reload(self, hard_state: HardState) -> tuple[int, str | None]:
        return self.log.last_term, None


@mutant("E3", "a vote is sent before it is durable", "election safety")
class VoteBeforeSync(RaftCore):
    def _promise(self, peer: str, message: Message) -> None:
        if isinstance(message, VoteReply):
            self._send(peer, message)
        else:
            super()._promise(peer, message)


@mutant("E4", "a vote is saved in one write and its term in the next", "election safety")
class VoteBeforeTerm(Wal):
    def append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        if hard_state is not None:
            super().append(HardState(self._hard_state.term, hard_state.vote), ())
        super().append(hard_state, entries)


@mutant("E5", "stepping down within a term clears the vote", "election safety")
class StepDownForgetsVote(RaftCore):
    def _enter_term(self, term: int) -> None:
        self.term = term
        self.vote = None


@mutant("E6", "votes of an earlier term are counted", "election safety")
class OldVotesCount(RaftCore):
    def _refuse_stale(self, source: str, message: Message) -> None:
        if isinstance(message, VoteReply):
            self._on_vote_reply(source, message)
        else:
            super()._refuse_stale(source, message)


@mutant("E7", "votes are counted, not voters", "election safety")
class DuplicateVotesCount(RaftCore):
    def _record_vote(self, voter: str, granted: bool) -> None:
        fresh = [node for node in (voter, *self._others) if node not in self._votes]
        super()._record_vote(fresh[0] if granted and fresh else voter, granted)


@mutant("E8", "votes are granted without comparing logs", "leader completeness")
class NoLogCheck(RaftCore):
    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        return True


@mutant("E9", "logs are compared by index before term", "leader completeness")
class IndexBeforeTerm(RaftCore):
    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        return (message.last_index, message.last_term) >= (self.log.last_index, self.log.last_term)


@mutant("E10", "a candidate's log must be at least as long, whatever its last term", "liveness")
class LengthAndTerm(RaftCore):
    """A mutant of elections.

    It blocks an election only if a bare majority is available, and includes a deposed leader with the longest log.
    """

    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        return message.last_term >= self.log.last_term and message.last_index >= self.log.last_index


class HalfRoundedDown(Majority):
    """A quorum of n // 2."""

    def _size(self, count: int) -> int:
        return max(count // 2, 1)


@mutant("E11", "a quorum is n // 2", "election safety, leader completeness")
class MajorityOneShort(RaftCore):
    def _majority(self, voters: tuple[str, ...]) -> Majority:
        return HalfRoundedDown(voters)


@mutant("E12", "every node has the same election timeout", "liveness")
class FixedElectionTimeout(RaftCore):
    def _random_timeout(self) -> int:
        return self._config.election_ticks


@mutant("E13", "a leader that no longer hears a majority does not step down", "liveness")
class NoCheckQuorum(RaftCore):
    def _check_quorum(self) -> bool:
        return True


# Replication


@mutant("R1", "the term of the preceding entry is not checked", "log matching, state machine safety")
class PreviousTermUnchecked(RaftCore):
    def _fits(self, message: AppendEntries) -> bool:
        return message.prev_index <= self.log.last_index


@mutant("R2", "the log is truncated after the preceding entry, conflict or not", "leader completeness")
class TruncateAlways(RaftCore):
    def _accept(self, entries: tuple[Entry, ...]) -> bool:
        if entries and self.log.base_index < entries[0].index <= self.log.last_index:
            self._truncate_from(entries[0].index)
        return super()._accept(entries)


@mutant("R3", "conflicting entries are never removed", "log matching")
class NoConflictTruncation(RaftCore):
    def _accept(self, entries: tuple[Entry, ...]) -> bool:
        missing = tuple(entry for entry in entries if entry.index > self.log.last_index)
        if missing:
            self._append(missing)
        return True


@mutant("R4", "a follower adopts the commit index before checking that its entries match", "state machine safety")
class CommitBeforeComparison(RaftCore):
    def _on_append_entries(self, source: str, message: AppendEntries) -> None:
        if self._fits(message):
            self._commit_to(message.commit)
        super()._on_append_entries(source, message)


@mutant("R5", "heartbeats announce a commit index beyond the follower's match index", "state machine safety")
class HeartbeatCommitUncapped(RaftCore):
    def _commit_for(self, progress: Progress) -> int:
        return self.commit


@mutant("R6", "the commit index may decrease", "monotonic commit index")
class CommitDecreases(RaftCore):
    def _commit_to(self, index: int) -> None:
        if index < self.commit:
            self.commit = index
            self._note("commit", index)
        super()._commit_to(index)


@mutant(
    "R7",
    "a stale acknowledgement lowers the match index and the commit index",
    "monotonic commit index",
)
class MatchDecreases(RaftCore):
    def _on_append_reply(self, source: str, message: AppendReply) -> None:
        super()._on_append_reply(source, message)
        if self.role == "leader" and message.success and source in self._peers:
            self._peers[source].match = message.index
            held = {self.node: self._own_match(), **{peer: one.match for peer, one in self._peers.items()}}
            self.commit = min(self.commit, self.quorum.reached(held))


@mutant("R8", "the hint in a rejection is taken for an acknowledgement", "leader completeness")
class HintAcknowledges(RaftCore):
    def _on_append_reply(self, source: str, message: AppendReply) -> None:
        index = message.index if message.success else message.hint_index
        super()._on_append_reply(source, AppendReply(message.term, True, index))


@mutant("R9", "a heartbeat's reply acknowledges everything that was sent", "leader completeness")
class HeartbeatAcknowledges(RaftCore):
    def _on_heartbeat_reply(self, source: str, message: HeartbeatReply) -> None:
        super()._on_heartbeat_reply(source, message)
        if self.role == "leader":
            self._on_append_reply(source, AppendReply(self.term, True, self._peers[source].next_index - 1))


@mutant("R10", "a leader counts what was acknowledged when it led before", "leader completeness, linearizability")
class OldAcksCount(RaftCore):
    def _become_leader(self) -> None:
        peers = self._peers
        reads = self._reads
        super()._become_leader()
        self._reads._answered.update(reads._answered)
        for peer in self._peers.keys() & peers.keys():
            self._peers[peer].match = peers[peer].match


@mutant("R11", "entries of older terms are committed by counting replicas", "leader completeness")
class NoOwnTermCommit(RaftCore):
    def _may_commit(self, index: int) -> bool:
        return True


@mutant("R12", "counting replicas stops at an entry of an older term", "liveness")
class OldEntryStopsCommit(RaftCore):
    def _may_commit(self, index: int) -> bool:
        return self.log.term_at(self.commit + 1) == self.term


@mutant("R13", "the entries that replace conflicting entries are not saved", "log matching, state machine safety")
class ReplacementNotSaved(Wal):
    def append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        super().append(hard_state, [entry for entry in entries if entry.index > self._last[0]])


@mutant("R14", "the search for the last common entry begins again if it is more than 50 entries back", "liveness")
class SearchBeginsAgain(RaftCore):
    def _on_append_reply(self, source: str, message: AppendReply) -> None:
        super()._on_append_reply(source, message)
        progress = self._peers.get(source)
        if progress is not None and not message.success and self.log.last_index - progress.next_index > 50:
            progress.next_index = self.log.last_index + 1


# Durability


@mutant("D1", "entries are acknowledged before they are durable", "leader completeness")
class AppendNotSynced(RaftCore):
    def _promise(self, peer: str, message: Message) -> None:
        if isinstance(message, AppendReply):
            self._send(peer, message)
        else:
            super()._promise(peer, message)


@mutant("D2", "a repeated request is acknowledged before the first request is durable", "leader completeness")
class RetransmissionNotSynced(RaftCore):
    def _promise(self, peer: str, message: Message) -> None:
        if isinstance(message, AppendReply) and not self.log.has_unsaved:
            self._send(peer, message)
        else:
            super()._promise(peer, message)


@mutant("D3", "the leader counts its own entries before they are durable", "leader completeness")
class LeaderUnsynced(RaftCore):
    def _own_match(self) -> int:
        return self.log.last_index


@mutant("D4", "the directory is not synced after a new segment", "durability")
class DirectoryNotSynced(Wal):
    def _sync_directory(self) -> None:
        """The segment may be durable, but not its name."""


@mutant("D5", "an interrupted write is left in the log, and later writes follow it", "durability")
class TornTailKept(Wal):
    def _cut(self, name: str, size: int) -> None:
        """The next record is appended after the damaged one, where nobody will read it."""


@mutant("D6", "any damage in the last segment is taken for an interrupted write", "durability")
class DamageIgnored(Wal):
    def _durable_position(self) -> Position | None:
        return (0, 0) if self._files.names() else None


@mutant("D7", "a term is saved only with a vote, so entries may be durable before their term", "leader completeness")
class EntriesBeforeTerm(Wal):
    def append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        super().append(hard_state if hard_state is not None and hard_state.vote is not None else None, entries)
