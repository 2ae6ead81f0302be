"""What holds in every role: a server's state, terms, roles and commit index ("State" and "All Servers" in figure 2).

The other columns of figure 2 build on it, each in a file that may use the files before it:

    replica -> following -> leading -> electing -> core
"""

import random

import msgspec

from splitbrain.raft_impl.log import Log
from splitbrain.raft_impl.membership import Configurations
from splitbrain.raft_impl.progress import Progress
from splitbrain.raft_impl.quorum import JointMajority, Majority, Quorum
from splitbrain.raft_impl.readonly import Lease, ReadQueue
from splitbrain.raft_impl.ready import Ready, Role, Transition, TransitionKind
from splitbrain.raft_impl.transfer import SnapshotChunks
from splitbrain.raft_impl.types import Configuration, Entry, HardState, Message, Snapshot


class CoreConfig(msgspec.Struct, frozen=True):
    """Settings of a core. `election_ticks` is the shortest election timeout.

    `voters` are the members until the log holds a configuration.
    `read_lease` lets a leader serve reads from a lease, which is safe only while clocks run at similar rates.
    `checks_itself` refuses to truncate committed entries; off only in mutants, whose bugs it would mask.
    """

    node: str
    voters: tuple[str, ...]
    election_ticks: int = 40
    heartbeat_ticks: int = 5
    max_batch_bytes: int = 256 * 1024
    max_batch_entries: int = 1024
    window: int = 64
    max_in_flight_bytes: int = 4 * 1024 * 1024
    read_lease: bool = False
    checks_itself: bool = True


class Replica:
    """State of one member of a Raft group."""

    # CPython calls methods slowly on objects with 30 attributes or more, unless these are slots.
    __slots__ = (
        "_chunks",
        "_config",
        "_delivered",
        "_elapsed",
        "_heartbeat_commit",
        "_lease",
        "_now",
        "_others",
        "_out",
        "_peers",
        "_reads",
        "_rng",
        "_saved",
        "_since_heartbeat",
        "_timeout",
        "_transfer_ends",
        "_transferee",
        "_votes",
        "commit",
        "configurations",
        "leader",
        "log",
        "node",
        "quorum",
        "refused_truncations",
        "role",
        "snapshot",
        "term",
        "vote",
    )

    def __init__(
        self,
        config: CoreConfig,
        hard_state: HardState,
        log: Log,
        rng: random.Random,
        snapshot: Snapshot | None = None,
    ) -> None:
        self.node = config.node
        self.log = log
        self.term, self.vote = self._reload(hard_state)
        self.role: Role = "follower"
        self.leader: str | None = None
        self.commit = log.base_index
        self.snapshot = snapshot
        self._config = config
        self._rng = rng
        self._out = Ready()
        self._saved = HardState(self.term, self.vote)
        self._delivered = self.commit
        self.refused_truncations = 0
        """How often a leader asked for the removal of a committed entry, which no correct leader does."""
        self._chunks: SnapshotChunks | None = None

        # Time, in ticks
        self._now = 0  # since this node started
        self._elapsed = 0  # since it last heard a leader; as a leader, since the last CheckQuorum
        self._since_heartbeat = 0
        self._timeout = self._random_timeout()

        # As a candidate or leader
        self._votes: dict[str, bool] = {}
        self._peers: dict[str, Progress] = {}
        self._reads = ReadQueue(self.node)
        self._lease = self._new_lease()
        self._heartbeat_commit = 0  # the commit index at the last heartbeat
        self._transferee: str | None = None
        self._transfer_ends = 0

        # Membership
        initial = snapshot.configuration if snapshot is not None else Configuration(config.voters)
        self.configurations = Configurations(log.base_index, initial)
        self.configurations.add(log.between(log.base_index + 1, log.last_index))
        self._others: tuple[str, ...]
        self.quorum: Quorum
        self._reconfigure()

    def _reload(self, hard_state: HardState) -> tuple[int, str | None]:
        return hard_state.term, hard_state.vote

    # Output

    def _send(self, peer: str, message: Message) -> None:
        self._out.messages.append((peer, message))

    def _promise(self, peer: str, message: Message) -> None:
        self._out.promises.append((peer, message))

    def _note(
        self,
        kind: TransitionKind,
        index: int = 0,
        entries: tuple[Entry, ...] = (),
        configuration: Configuration | None = None,
        snapshot: Snapshot | None = None,
    ) -> None:
        last = self.log.last_index
        self._out.transitions.append(
            Transition(
                kind, self.term, self.role, self.vote, self.commit, last, index, entries, configuration, snapshot
            )
        )

    # Terms and roles (5.1)

    def _enter_term(self, term: int) -> None:
        if term > self.term:
            self.term = term
            self.vote = None

    def _become_follower(self, term: int, leader: str | None) -> None:
        self._enter_term(term)
        if self.role == "leader":
            self._out.deposed = True
            self._transferee = None
        self.role = "follower"
        self.leader = leader
        self._restart_timer()

    def _restart_timer(self) -> None:
        self._elapsed = 0
        self._timeout = self._random_timeout()

    def _random_timeout(self) -> int:
        shortest = self._config.election_ticks
        return shortest + int(self._rng.random() * shortest)

    # The log (5.3)

    def _append(self, entries: tuple[Entry, ...]) -> None:
        self.log.append(entries)
        self._note("append", entries=entries)
        if self.configurations.add(entries):
            self._change_configuration()

    def _commit_to(self, index: int) -> None:
        if self.commit < index and self.commit < self.log.last_index:
            self.commit = min(index, self.log.last_index)
            self._note("commit", self.commit)

    def _new_lease(self) -> Lease:
        """Return a lease that ends before a voter that has just heard this node would elect another."""
        return Lease(self._config.election_ticks * 9 // 10)

    # Membership (6)

    @property
    def may_campaign(self) -> bool:
        """Return whether this node may be needed as leader.

        A node that is about to be removed still is: perhaps only its log has the entry that removes it, and until that
        is committed the others may need this node's vote (dissertation 4.2.2).
        """
        possible = self.configurations.since(self.commit)
        return any(self.node in (*configuration.voters, *configuration.outgoing) for configuration in possible)

    def _change_configuration(self) -> None:
        """Act on a change of the latest configuration of the log, committed or not."""
        self._note("configure", self.configurations.latest_index, configuration=self.configurations.latest)
        self._reconfigure()

    def _reconfigure(self) -> None:
        latest = self.configurations.latest
        self.quorum = self._quorum_of(latest)
        self._others = tuple(member for member in latest.members if member != self.node)

    def _quorum_of(self, configuration: Configuration) -> Quorum:
        incoming = self._majority(configuration.voters)
        if not configuration.outgoing:
            return incoming
        return JointMajority(incoming, self._majority(configuration.outgoing))

    def _majority(self, voters: tuple[str, ...]) -> Majority:
        return Majority(voters)
