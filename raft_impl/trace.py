"""The trace: one record for each transition of a node, from which Raft's invariants are checked (Raft figure 3).

Records reach the sink before any message that depends on them leaves; the sink must have them out of the process by
then. `hash` chains over the log, H_i = h(H_{i-1}, term_i, data_i), so two logs that agree at one index agree before it;
`state_hash` is the register's own chain. Hashes have 48 bits: exact in every JSON reader.

What clients and leaders are told is recorded from outside service and core, so that neither can hide a wrong answer.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from hashlib import blake2b
from typing import Literal
from zlib import crc32

import msgspec

from splitbrain.raft_impl.codec import encode
from splitbrain.raft_impl.ready import Role, Transition
from splitbrain.raft_impl.types import (
    AppendReply,
    Configuration,
    Entry,
    HardState,
    HeartbeatReply,
    Message,
    Reply,
    Request,
    Snapshot,
)

Kind = Literal[
    "boot",
    "vote",
    "become_leader",
    "append",
    "truncate",
    "save",
    "ack",
    "commit",
    "apply",
    "reply",
    "refuse",
    "read",
    "config",
    "snapshot_save",
    "snapshot_install",
]


class TraceRecord(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """A transition, with the node's state after it. The fields after `kind` belong to some kinds only.

    boot: first (index held); index, entry_term and hash of the last entry; config; reads; clock; state_hash (snapshot).
    vote: candidate, vote_term. become_leader: index and hash of the last entry. append: index, entry_term, hash.
    truncate: index, the first one removed. save: index, entry_term: the entries of that term are durable up to there.
    commit: index, entry_term, config and outgoing (only leaders, and only the highest index of each advance). apply,
    snapshot_save, snapshot_install: index, entry_term, hash, state_hash. reply: index, entry_term of the last command
    whose client was told its outcome. refuse: index, entry_term of a command whose client was told that it never
    happens. read: asked_ns and asked_round, when the last of the reads served came in; round, the last one that a
    quorum has answered; answered_by, the nodes that have answered a round after asked_round, this one included.
    config: index of its entry, config, outgoing (the voters that a joint configuration leaves behind), learners.
    snapshot_save also has the config and outgoing that the snapshot holds. ack: acked_to, the peer that was answered as
    the leader of this term; index, entry_term of the last entry acknowledged, if any. reply also has session_outcomes:
    the session, the sequence number and a hash of the outcome of each command.
    """

    node: str
    boot: int
    seq: int
    term: int
    role: Role
    vote: str | None
    commit: int
    applied: int
    last: int
    kind: Kind
    index: int | None = None
    entry_term: int | None = None
    hash: int | None = None
    state_hash: int | None = None
    candidate: str | None = None
    vote_term: int | None = None
    first: int | None = None
    config: tuple[str, ...] | None = None
    outgoing: tuple[str, ...] | None = None
    learners: tuple[str, ...] | None = None
    round: int | None = None
    asked_round: int | None = None
    asked_ns: int | None = None
    answered_by: tuple[str, ...] | None = None
    reads: str | None = None
    clock: str | None = None
    time_ns: int | None = None
    acked_to: str | None = None
    session_outcomes: tuple[tuple[int, int, int], ...] | None = None


Sink = Callable[[TraceRecord], None]


class TraceClock(msgspec.Struct, frozen=True):
    """The clock that records are stamped with. Times of two nodes compare if their clocks have the same name."""

    name: str
    now_ns: Callable[[], int]


class SnapshotMark(msgspec.Struct, frozen=True):
    """The last entry in a snapshot, and the state after it. `hash` is None if the node that made it kept no trace."""

    index: int
    term: int
    hash: int | None
    state_hash: int


def mark_of(snapshot: Snapshot) -> SnapshotMark:
    """Return the part of a snapshot that the trace needs."""
    return SnapshotMark(snapshot.index, snapshot.term, snapshot.log_hash, snapshot.state.digest)


class _Asked(msgspec.Struct, frozen=True, gc=False):
    """A request that waits for its reply: a read, or the command in the entry (`index`, `term`)."""

    time_ns: int | None
    round: int = 0
    index: int = 0
    term: int = 0
    session: int | None = None
    sequence: int | None = None


def chain(previous: int, number: int, data: bytes) -> int:
    """Return the 48-bit hash of `data` and `number` on top of `previous`."""
    return _remembered_link(previous, number, data) if len(data) <= _SHORT_BYTES else _link(previous, number, data)


def _link(previous: int, number: int, data: bytes) -> int:
    head = previous.to_bytes(6, "big") + number.to_bytes(8, "big")
    return int.from_bytes(blake2b(head + data, digest_size=6).digest(), "big")


_SHORT_BYTES = 256  # a cache of longer data would hold what the log has dropped, up to a megabyte for each entry
_remembered_link = lru_cache(maxsize=1 << 14)(_link)  # in a simulation every node soon asks for the same links


class Tracer:
    """A tracer that turns what a node does into records. It keeps one hash and one term for each log entry held."""

    def __init__(
        self, node: str, boot: int, voters: tuple[str, ...], reads: str, sink: Sink, clock: TraceClock | None
    ) -> None:
        self._node = node
        self._boot = boot
        self._voters = voters
        self._outgoing: tuple[str, ...] | None = None
        self._reads = reads
        self._sink = sink
        self._clock = clock
        self._now_ns: Callable[[], int | None] = clock.now_ns if clock is not None else lambda: None
        self._seq = 0
        self._base = 0  # the index of the first hash and term kept: an entry before all that are held
        self._hashes: list[int | None] = [0]
        self._terms = [0]
        self._unsaved = 1  # the first index that no save has covered
        self._saving: dict[int, int] = {}
        self._asked: dict[tuple[int, int], _Asked] = {}
        self._confirmed_round: int | None = None
        self._answered: dict[str, int] = {}  # the last round that each peer has answered to this leader
        self._followed = (0, "")  # the term and the peer of the last ack
        self._state = Transition("commit", 0, "follower", None, 0, 0)
        self.applied = 0

    # The node's log and state

    def booted(self, hard_state: HardState, entries: Iterable[Entry], snapshot: SnapshotMark | None = None) -> None:
        """Record what the node remembered when it started."""
        if snapshot is not None:
            self._start_at(snapshot)
        for entry in entries:
            self._extend(entry)
        last = self._base + len(self._hashes) - 1
        self._unsaved = last + 1
        self._state = Transition("commit", hard_state.term, "follower", hard_state.vote, self._base, last)
        self._emit(
            "boot",
            index=last,
            entry_term=self._terms[-1],
            hash=self._hashes[-1],
            state_hash=snapshot.state_hash if snapshot is not None else None,
            first=self._base + 1,
            config=self._voters,
            outgoing=self._outgoing,
            reads=self._reads,
            clock=self._clock.name if self._clock is not None else None,
        )

    def happened(self, transition: Transition) -> None:
        """Record something the core did."""
        self._state = transition
        kind = transition.kind
        if kind == "append":
            for entry in transition.entries:
                self._emit("append", entry.index, entry.term, self._extend(entry))
        elif kind == "truncate":
            del self._hashes[transition.index - self._base :]
            del self._terms[transition.index - self._base :]
            self._unsaved = min(self._unsaved, transition.index)
            self._emit("truncate", transition.index)
        elif kind == "commit":
            if transition.role == "leader":  # a follower's next record shows it
                term = self._terms[transition.index - self._base]
                self._emit("commit", transition.index, term, config=self._voters, outgoing=self._outgoing)
        elif transition.configuration is not None:
            self.configured(transition.index, transition.configuration)
        elif transition.snapshot is not None:
            self.snapshot_installed(mark_of(transition.snapshot))
        else:
            self._confirmed_round = None
            self._answered.clear()
            self._emit("become_leader", transition.last, hash=self._hashes[transition.last - self._base])

    def save_began(self) -> None:
        """Note which entries the sync that begins now will make durable: the log may change before it ends."""
        terms = self._terms[self._unsaved - self._base :]
        self._saving = {term: index for index, term in enumerate(terms, self._unsaved)}  # the last index of each term
        self._unsaved += len(terms)

    def synced(self, term: int, role: Role, vote: str | None, votes: Sequence[tuple[int, str]]) -> None:
        """Record that these votes and entries are durable, even if the log in memory has changed.

        `term`, `role` and `vote` are those of the node now. It may have voted in a later term since.
        """
        self._state = Transition("commit", term, role, vote, self._state.commit, self._state.last)
        for vote_term, candidate in votes:
            self._emit("vote", candidate=candidate, vote_term=vote_term)
        for entry_term, index in self._saving.items():
            self._emit("save", index, entry_term)

    def sent(self, term: int, vote: str | None, messages: Sequence[tuple[str, Message]]) -> None:
        """Record the acknowledgements that a follower is about to send; of heartbeats, only a leader's first.

        Those of earlier terms are left out, since the log that they speak of may be gone.
        """
        acked: dict[str, int] = {}
        for peer, message in messages:
            if message.term != term:
                continue
            if isinstance(message, AppendReply) and message.success:
                acked[peer] = max(message.index, acked.get(peer, 0))
            elif isinstance(message, HeartbeatReply) and message.round and (term, peer) != self._followed:
                acked.setdefault(peer, 0)
        for peer, index in acked.items():
            self._followed = term, peer
            self._state = Transition("commit", term, "follower", vote, self._state.commit, self._state.last)
            is_held = index and 0 <= index - self._base < len(self._terms)
            self._emit("ack", index or None, self._terms[index - self._base] if is_held else None, acked_to=peer)

    def applied_entry(self, entry: Entry, state_hash: int) -> None:
        """Record that an entry was applied, and the state it led to."""
        self.applied = entry.index
        self._emit("apply", entry.index, entry.term, self._hashes[entry.index - self._base], state_hash)

    # Snapshots and configurations

    def mark(self, index: int, state_hash: int) -> SnapshotMark:
        """Return what a snapshot up to `index` must keep for the traces of nodes that start from it."""
        return SnapshotMark(index, self._terms[index - self._base], self._hashes[index - self._base], state_hash)

    def snapshot_saved(self, mark: SnapshotMark, configuration: Configuration) -> None:
        """Record that a snapshot is durable."""
        voters = configuration.voters
        outgoing = configuration.outgoing or None
        self._emit("snapshot_save", mark.index, mark.term, mark.hash, mark.state_hash, config=voters, outgoing=outgoing)

    def snapshot_installed(self, mark: SnapshotMark) -> None:
        """Record that a leader's snapshot has replaced the state, and the log if it conflicts."""
        position = mark.index - self._base
        if not (0 <= position < len(self._terms) and self._terms[position] == mark.term):
            self._start_at(mark)
        self.applied = mark.index
        self._emit("snapshot_install", mark.index, mark.term, mark.hash, mark.state_hash)

    def compacted(self, index: int) -> None:
        """Forget the entries before `index`, which the log has dropped. Leaves no record."""
        del self._hashes[: index - self._base]
        del self._terms[: index - self._base]
        self._base = index
        self._unsaved = max(self._unsaved, index + 1)

    def configured(self, index: int, configuration: Configuration) -> None:
        """Record the configuration that counts from now on, and the entry that holds it (0: the one started with)."""
        self._voters = configuration.voters
        self._outgoing = configuration.outgoing or None
        learners = configuration.learners or None
        self._emit("config", index, config=self._voters, outgoing=self._outgoing, learners=learners)

    # Clients

    def read_asked(self, client: int, request: int, round_begun: int) -> None:
        """Note that a read has come in, and the last round of heartbeats that had begun by then."""
        self._asked[client, request] = _Asked(self._now_ns(), round_begun)

    def proposed(self, client: int, request: Request, index: int, term: int) -> None:
        """Note that a client's command is in this entry."""
        self._asked[client, request.id] = _Asked(None, 0, index, term, request.session, request.sequence)

    def heard(self, peer: str, message: Message) -> None:
        """Note a message of the term that this node leads, whatever the core makes of it."""
        if isinstance(message, HeartbeatReply) and message.round > self._answered.get(peer, 0):
            self._answered[peer] = message.round

    def confirmed(self, round_answered: int) -> None:
        """Note that a quorum has answered a round of heartbeats."""
        self._confirmed_round = round_answered

    def answered(self, replies: Sequence[tuple[int, Reply]]) -> None:
        """Record the replies that are about to be sent, as one record for all that are sent together."""
        read = command = None
        outcomes = []
        for client, reply in replies:
            asked = self._asked.pop((client, reply.id), None)
            if asked is None:
                continue  # it was turned away
            if not asked.index:
                read = asked if reply.ok else read
            elif reply.ok or reply.error == "mismatch":
                command = asked if command is None or asked.index > command.index else command
                if asked.session is not None and asked.sequence is not None and reply.session is None:
                    outcome = crc32(encode((reply.ok, reply.value, reply.version)))
                    outcomes.append((asked.session, asked.sequence, outcome))
            elif reply.definite:
                self._emit("refuse", asked.index, asked.term)
        if command is not None:
            self._emit("reply", command.index, command.term, session_outcomes=tuple(outcomes) or None)
        if read is not None:
            nodes = (self._node, *[peer for peer, number in self._answered.items() if number > read.round])
            self._emit(
                "read", round=self._confirmed_round, asked_round=read.round, asked_ns=read.time_ns, answered_by=nodes
            )

    def _start_at(self, mark: SnapshotMark) -> None:
        """Begin the log after a snapshot."""
        self._base = mark.index
        self._hashes = [mark.hash]
        self._terms = [mark.term]
        self._unsaved = mark.index + 1
        self.applied = mark.index

    def _extend(self, entry: Entry) -> int | None:
        previous = self._hashes[-1]
        link = None if previous is None else chain(previous, entry.term, entry.data)
        self._hashes.append(link)
        self._terms.append(entry.term)
        return link

    def _emit(
        self,
        kind: Kind,
        index: int | None = None,
        entry_term: int | None = None,
        hash: int | None = None,  # noqa: A002
        state_hash: int | None = None,
        candidate: str | None = None,
        vote_term: int | None = None,
        first: int | None = None,
        config: tuple[str, ...] | None = None,
        outgoing: tuple[str, ...] | None = None,
        learners: tuple[str, ...] | None = None,
        round: int | None = None,  # noqa: A002
        asked_round: int | None = None,
        asked_ns: int | None = None,
        answered_by: tuple[str, ...] | None = None,
        reads: str | None = None,
        clock: str | None = None,
        acked_to: str | None = None,
        session_outcomes: tuple[tuple[int, int, int], ...] | None = None,
    ) -> None:
        self._seq += 1
        state = self._state
        self._sink(
            TraceRecord(
                self._node,
                self._boot,
                self._seq,
                state.term,
                state.role,
                state.vote,
                state.commit,
                self.applied,
                state.last,
                kind,
                index,
                entry_term,
                hash,
                state_hash,
                candidate,
                vote_term,
                first,
                config,
                outgoing,
                learners,
                round,
                asked_round,
                asked_ns,
                answered_by,
                reads,
                clock,
                self._now_ns(),
                acked_to,
                session_outcomes,
            )
        )
