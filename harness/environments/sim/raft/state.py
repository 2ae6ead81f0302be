"""A copy of a simulated node's state, taken without changing the node."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from splitbrain.raft_impl.node import Node as RaftNode
from splitbrain.raft_impl.types import Configuration, Entry, Snapshot

_MAX_ENTRIES = 1000


class NodeState(msgspec.Struct, frozen=True, kw_only=True):
    """What a node holds in memory. `entries` are the last entries of its log, which begins after the entry `base`.

    Only a candidate has `votes`, and only a leader has `match_index` and `next_index`. `registers` maps keys to a value
    and a version, and `sessions` maps sessions to their latest sequence number.
    """

    member: str
    role: str
    term: int
    vote: str | None
    leader: str | None
    commit: int
    applied: int
    base: tuple[int, int]
    last: tuple[int, int]
    """The index and the term of an entry, as is `base`."""
    durable: int
    entries: tuple[Entry, ...]
    configuration: Configuration
    snapshot: Snapshot | None
    votes: tuple[str, ...]
    match_index: Mapping[str, int]
    next_index: Mapping[str, int]
    registers: Mapping[str, tuple[object, int]]
    sessions: Mapping[int, int]

    def has_removed_entries_of(self, earlier: NodeState) -> bool:
        """Return whether the last entry of the earlier log is gone, other than by compaction."""
        return any(entry.index > self.base[0] and entry not in reversed(self.entries) for entry in earlier.entries[-1:])


def copy_state(node: RaftNode) -> NodeState:
    """Return the node's state. It reads private fields, because a mutant may override any method with side effects."""
    core = node.core
    log = node.core.log
    register = node.register
    peers = core._peers if core.role == "leader" else {}
    votes = core._votes if core.role == "candidate" else {}
    return NodeState(
        member=core.node,
        role=core.role,
        term=core.term,
        vote=core.vote,
        leader=core.leader,
        commit=core.commit,
        applied=register.applied,
        base=(log.base_index, log.base_term),
        last=(log.last_index, log.last_term),
        durable=log.persisted,
        entries=log.between(max(log.base_index, log.last_index - _MAX_ENTRIES) + 1, log.last_index),
        configuration=core.configurations.latest,
        snapshot=core.snapshot,
        votes=tuple(sorted(voter for voter, is_granted in votes.items() if is_granted)),
        match_index={peer: progress.match for peer, progress in peers.items()},
        next_index={peer: progress.next_index for peer, progress in peers.items() if progress.probing},
        registers=dict(register._registers),
        sessions={session: sequence for session, (sequence, _) in register._sessions.latest.items()},
    )
