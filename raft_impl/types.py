"""The vocabulary of Raft: entries, hard state, configurations, peer messages, client requests and replies.

Peer messages are arrays on the wire, which makes them small and quick to decode. Client frames are maps, so that other
languages and other versions can speak them.
"""

from typing import Annotated

import msgspec

Number = Annotated[int, msgspec.Meta(ge=0, le=1 << 62)]
"""A term, an index, or a count. The bounds hold for what is decoded: adding 1 never overflows an encoding."""


Address = tuple[str, int]
"""A host and a port."""


def parse_address(text: str) -> Address:
    """Return (host, port) of HOST:PORT; raises ValueError."""
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise ValueError(f"{text!r} is not HOST:PORT")
    return host.strip("[]"), int(port)


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One slot of the replicated log (Raft 5.3). `data` is empty in the no-op that opens a term."""

    term: Number
    index: Number
    data: bytes


class HardState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A node's current term and its vote in that term, which must survive a restart (Raft figure 2)."""

    term: Number = 0
    vote: str | None = None


class Configuration(msgspec.Struct, frozen=True, array_like=True):
    """The members of a cluster (Raft 6).

    While `outgoing` is not empty the configuration is joint: every decision needs a majority of `voters` and a majority
    of `outgoing`. `planned` are the voters after the change that has begun; the planned voters that do not vote yet are
    learners. `addresses` maps members to HOST:PORT where they were added at run time; Raft itself does not read it.
    """

    voters: tuple[str, ...]
    outgoing: tuple[str, ...] = ()
    planned: tuple[str, ...] = ()
    addresses: dict[str, str] = {}

    @property
    def learners(self) -> tuple[str, ...]:
        return tuple(node for node in self.planned if node not in self.voters)

    @property
    def members(self) -> tuple[str, ...]:
        """Every node that receives the log, each once."""
        return tuple(dict.fromkeys((*self.voters, *self.outgoing, *self.planned)))


Latest = tuple[int, "CommandOutcome | None"]
"""A session's latest sequence number and its outcome."""


class CommandOutcome(msgspec.Struct, frozen=True, array_like=True):
    """The result of a command. `error` is a code from the table in `errors`, or None if the command succeeded."""

    value: object = None
    version: int = 0
    session: int | None = None
    error: str | None = None


class State(msgspec.Struct, frozen=True, array_like=True):
    """The whole state machine: its digest, registers (value and version), and client sessions."""

    digest: Number = 0
    registers: dict[str, tuple[object, int]] = {}
    sessions: dict[int, tuple[int, CommandOutcome | None]] = {}


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """The state machine after the entry (`index`, `term`), and the configuration at that entry (Raft 7).

    `log_hash` continues the trace's hash chain; None if the node that took the snapshot kept no trace.
    """

    index: Number
    term: Number
    configuration: Configuration
    state: State
    log_hash: Number | None = None


class PreVote(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """A request for a trial vote in `term`, which nobody has entered yet (dissertation 9.6).

    It asks whether the receiver would vote for the sender.
    """

    term: Number
    last_index: Number
    last_term: Number


class PreVoteReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """The answer to a `PreVote`. `term` is the term asked about if granted, else the term of the answering node."""

    term: Number
    granted: bool


class RequestVote(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """A request for a vote in `term` (Raft 5.2). The candidate is the sender."""

    term: Number
    last_index: Number
    last_term: Number


class ForcedVote(RequestVote, frozen=True, array_like=True, gc=False, tag=12):
    """A request for a vote on the leader's orders. Voters answer although they hear that leader (dissertation 3.10)."""


class VoteReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4):
    """The answer to a `RequestVote`. Sent only once the vote is durable."""

    term: Number
    granted: bool


class AppendEntries(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """A request to append the entries after (`prev_index`, `prev_term`), with the leader's commit index (Raft 5.3)."""

    term: Number
    prev_index: Number
    prev_term: Number
    entries: tuple[Entry, ...]
    commit: Number


class AppendReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6):
    """The answer to an `AppendEntries`. Sent only once the entries are durable.

    On success, `index` is the last entry known to match the leader's log. Otherwise `index` repeats the `prev_index`
    that did not match, and the hint is the last entry of the follower's log that could.
    """

    term: Number
    success: bool
    index: Number
    hint_index: Number = 0
    hint_term: Number = 0


class Heartbeat(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7):
    """A message that asserts leadership of `term`.

    `commit` never exceeds what the receiver is known to hold; `round` counts rounds.
    """

    term: Number
    commit: Number
    round: Number


class HeartbeatReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8):
    """A confirmation that the receiver knew of no later leader in `round`. Says nothing about the log."""

    term: Number
    round: Number


class InstallSnapshot(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=9):
    """One chunk of an encoded `Snapshot`, whose last entry is (`index`, `index_term`) (Raft 7).

    `size` and `checksum` describe the whole encoding and identify it: a transfer resumes only if they are the same.
    """

    term: Number
    index: Number
    index_term: Number
    size: Number
    checksum: Number
    offset: Number
    data: bytes


class SnapshotReply(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=10):
    """The answer to an `InstallSnapshot` that did not complete the snapshot. `received` is the offset expected next."""

    term: Number
    index: Number
    received: Number


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=11):
    """An order to start an election at once (dissertation 3.10)."""

    term: Number


Message = (
    PreVote
    | PreVoteReply
    | RequestVote
    | ForcedVote
    | VoteReply
    | AppendEntries
    | AppendReply
    | Heartbeat
    | HeartbeatReply
    | InstallSnapshot
    | SnapshotReply
    | TimeoutNow
)


class OpenSession(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """A request to open a client session, numbered by the index of its own entry."""


class Write(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A request to set the register `key`."""

    key: str
    value: object
    session: int | None = None
    sequence: int | None = None


class Cas(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A request to set the register `key` to `new` if it holds `old`."""

    key: str
    old: object
    new: object
    session: int | None = None
    sequence: int | None = None


class Read(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A request to read the register `key`, as part of a transaction."""

    key: str


class Transaction(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A request to execute all `steps` in order and at once, or none of them if a cas does not match."""

    steps: tuple[Read | Write | Cas, ...]
    session: int | None = None
    sequence: int | None = None


Command = OpenSession | Write | Cas | Transaction


class Hello(msgspec.Struct, frozen=True, tag_field="type", tag="hello"):
    """The first frame of a connection between peers, sent by whoever dialled.

    `to` is whom it expects: another member may have taken over the address.
    """

    node: str
    cluster: str = ""
    to: str = ""


class Request(msgspec.Struct, frozen=True, tag_field="type", tag="request"):
    """A client's request. The client chooses `id`, which the reply repeats."""

    id: int
    op: str
    key: str | None = None
    value: object = None
    old: object = None
    new: object = None
    session: int | None = None
    sequence: int | None = None


class StatusRequest(msgspec.Struct, frozen=True, tag_field="type", tag="status"):
    """A request for a node's status. Every node answers, in any role."""

    id: int


class Reply(msgspec.Struct, frozen=True, tag_field="type", tag="reply"):
    """The answer to a request. If `ok` is false, `error` is a code from the table in `errors`."""

    id: int
    ok: bool
    value: object = None
    version: int = 0
    session: int | None = None
    error: str | None = None
    definite: bool | None = None
    message: str | None = None
    leader: str | None = None


class Status(msgspec.Struct, frozen=True, tag_field="type", tag="status"):
    """A node's answer to a `StatusRequest`.

    `commit`, `applied`, `last` and `snapshot` are the last indexes committed, applied, in the log and in the snapshot
    (0 if there is none). During joint consensus, `outgoing` lists the voters of the old configuration.
    """

    id: int
    node: str
    role: str
    term: int
    leader: str | None
    commit: int
    applied: int
    last: int
    clock_ns: int
    boot: int
    pid: int
    mutant: str | None
    snapshot: int = 0
    voters: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()
