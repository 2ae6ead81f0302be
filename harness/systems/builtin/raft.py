"""The adapter for the built-in Raft service in `raft_impl`.

It provides the command line of a node, and a client for the documented wire protocol (raft_impl/README.md). It imports
nothing from `raft_impl`, so the service is tested as a black box.

A client is bound to one node and follows its redirects. If the reply to an update is lost, the client resends the
update to the next node with the same session and sequence number, so that it takes effect only once. The outcome is
indeterminate only if the operation times out.

Its bank is built on transactions. Each account is a register, and another lists the accounts.

The total is constant only if transactions are atomic, including transactions that fail at their second step.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.harness.clients import cas_objects
from splitbrain.harness.clients.base import COUNTED, Client, Definite, Indefinite, Mismatch, Versioned
from splitbrain.harness.clients.cas_objects import CONTENDED, MAX_CAS_ATTEMPTS
from splitbrain.harness.clients.deletes import find_defined_deletes
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.location import NodeLocation, member_node
from splitbrain.harness.nodes.runtime import CallFailed, ConnectFailed, Connection, Connections, Node
from splitbrain.harness.systems.base import NodeStatus, Problem, System
from splitbrain.harness.systems.builtin.raft_tuning import (
    DIFFERENT_IF_SIMULATED,
    KNOWN_SETTINGS,
    parse_tuning,
    random_tuning,
)
from splitbrain.harness.systems.builtin.values import WORKLOADS, transact_with_cas
from splitbrain.harness.systems.checks import MIN_VALUE_BYTES, HasCaveats
from splitbrain.raft_impl.mutants import MUTANTS

_MAX_HOPS: Final = 4
"""The maximum number of attempts as long as none can have taken effect. After that, the client assumes there is no
leader.
"""

_HOPS_BETWEEN_PAUSES: Final = 32
"""During a leadership transfer, two nodes redirect to each other. A simulated admin request takes no time, so it must
pause.
"""

_TIMEOUT_SHARE_PER_NODE: Final = 0.25
"""The share of an update's time that one node gets to answer before the next one is asked."""

_SESSION_EXPIRED: Final = "session_expired"

_EXPIRED_RETRY_NS: Final = 1_000_000_000
"""How long real nodes are asked again for a session that has expired. It stays expired however long the timeout is."""

_RETRY_DELAY_S: Final = 0.1
"""The pause before asking again while there is no leader."""

_MAX_LEASE_STEP_MS: Final = 15
"""A lease ends 60 ms before any election can begin. Rounding to ticks takes up to 20 ms of that, and two steps may add
up, since a clock steps back when its fault ends. For the same reason no wrong rate is safe: the error accumulates.
"""

_MAX_VALUE_BYTES: Final = 5000
"""More than a page. With stress settings, every few entries cause a snapshot of all values."""

_encode = msgspec.msgpack.Encoder().encode

Steps = Sequence[Sequence[object]]
_ACCOUNT_LIST_KEY = "accounts"


class _Request(msgspec.Struct, tag_field="type", tag="request", kw_only=True):
    """A request to the service; unset fields are not sent. Each attempt has an `id` of its own."""

    id: int = 0
    op: str
    key: str | UnsetType = UNSET
    value: object = UNSET
    old: object = UNSET
    new: object = UNSET
    session: int | UnsetType | None = UNSET
    sequence: int | UnsetType = UNSET


class _Reply(msgspec.Struct):
    """A reply of the service; which fields matter depends on the request."""

    id: int
    ok: bool = True
    value: object = None
    version: int | None = None
    session: int | None = None
    error: str | None = None
    definite: bool | None = None
    leader: str | None = None
    role: str = ""
    term: int = 0
    last: int = 0
    clock_ns: int = 0
    applied: int = 0
    node: str = ""
    voters: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()


_decode = msgspec.msgpack.Decoder(_Reply).decode


def _decode_reply(node: Node, frame: bytes) -> _Reply:
    """Decode a reply frame. Raises `CallFailed` if it is malformed, since the outcome is then unknown."""
    try:
        return _decode(frame)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise CallFailed(f"{node}: not an answer: {error}") from error


class Raft(System, HasCaveats):
    """The system `raft`. `mutant`, `tuning`, the two timeouts and `clock_base` go to every node's command line."""

    name = "raft"
    about = "the built-in Raft register service"
    workloads = ("cas-register", "register", *cas_objects.WORKLOADS, *WORKLOADS)
    versions = COUNTED
    followers_may_read = False
    settings = KNOWN_SETTINGS
    mutants = tuple(MUTANTS)
    has_leader = True
    election = b'"kind":"become_leader"'
    has_raft_traces = True
    logs = ("node.log", "trace.jsonl")
    lacks = frozenset()
    supports_simulation = True
    node_exit_is_failure = True

    def __init_subclass__(cls) -> None:
        """Raise `UsageError` for a method `client` that would never be called."""
        super().__init_subclass__()
        if cls.client is not Raft.client and cls.open_client is Raft.open_client:
            raise UsageError(f"--system {cls.name}: Raft does not call `client`; override `open_client` instead")

    def __init__(
        self,
        *,
        mutant: str | None = None,
        heartbeat_ms: int = 100,
        election_ms: int = 600,
        clock_base: str = "monotonic",
        tuning: Mapping[str, int | str] = MappingProxyType({}),
    ) -> None:
        self.mutant = mutant
        self.heartbeat_ms = heartbeat_ms
        self.election_ms = election_ms
        self.clock_base = clock_base
        self.tuning = tuning

    @classmethod
    def parse_tuning(cls, text: str | None) -> Mapping[str, str | int]:
        return parse_tuning(text)

    @classmethod
    def tuning_defaults(cls) -> Mapping[str, str]:
        return {name: value for name, value in super().tuning_defaults().items() if name not in DIFFERENT_IF_SIMULATED}

    @classmethod
    def draw_tuning(cls, random: Random, clients: int) -> Mapping[str, str | int]:
        return random_tuning(random, clients)

    @classmethod
    def find_caveat(cls, tuning: Mapping[str, str | int], fault: str, request: Mapping[str, object]) -> str | None:
        """Warn of lost data, and of a fault that may change a clock by more than leases tolerate."""
        if fault in ("wipe", "damage"):
            return "Raft does not tolerate a node that forgets its log or its vote. Try membership:replace."
        step_ms = request.get("step")
        is_small_step = isinstance(step_ms, int | float) and abs(step_ms) <= _MAX_LEASE_STEP_MS
        if tuning.get("reads") != "lease" or fault != "clock" or is_small_step:
            return None
        return "Leases and clock faults do not go together: even correct nodes may serve stale reads. Try reads=quorum."

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        member = node.member or node.name
        address = f"{node.address}:{node.port}"
        peers = [f"{peer.name}={peer.address}:{peer.port}" for peer in nodes if peer != node]
        founders = ",".join(sorted(peer.name for peer in nodes))
        return [
            *(node.python, "-m", "splitbrain.raft_impl", "--id", member, "--listen", address),
            *(word for peer in peers for word in ("--peer", peer)),
            *(("--join", "--cluster", founders) if node.member else ()),
            *("--data", node.data, "--trace", node.trace, "--clock", node.clock, "--disk", node.disk),
            *("--log", node.log),
            *("--heartbeat-ms", str(self.heartbeat_ms), "--election-ms", str(self.election_ms)),
            *("--clock-base", self.clock_base),
            *(("--mutant", self.mutant) if self.mutant else ()),
            *(word for name, value in self.tuning.items() for word in (f"--{name.replace('_', '-')}", str(value))),
        ]

    async def join(self, environment: Connections) -> None:
        """Do nothing: the nodes know their peers from the start."""

    def read_command(self, node: NodeLocation, key: int) -> list[str]:
        """Return the command with which a bug report reads a key."""
        return [node.python, "-m", f"{__package__}.raft_read", node.name, node.address, str(node.port), str(key)]

    def open_client(self, environment: Connections, node: Node, timeout_s: float) -> RaftClient:
        return RaftClient(environment, node, timeout_s)

    async def ask_status(self, environment: Connections, node: Node, timeout_s: float) -> NodeStatus | None:
        try:
            connection = await environment.connect(node, timeout_s)
        except ConnectFailed:
            return None
        asked_ns = environment.now_ns()
        try:
            reply = _decode_reply(node, await connection.call(_encode({"type": "status", "id": 0}), timeout_s))
        except CallFailed:
            return None
        finally:
            connection.close()
        # The node read its clock at some time between the request and the response.
        half_ns = (environment.now_ns() - asked_ns) // 2
        return NodeStatus(
            leads=reply.role == "leader",
            term=reply.term,
            leader=None if reply.leader is None else member_node(reply.leader),
            last=reply.last,
            clock_ns=reply.clock_ns,
            time_ns=asked_ns + half_ns,
            error_ns=half_ns,
            applied=reply.applied,
            member=reply.node,
            # Until a change is complete, losing one more node may cost a majority of the voters on one of its sides.
            members=() if reply.outgoing or reply.learners else reply.voters,
        )

    async def change_members(
        self, environment: Connections, first: Node, members: Mapping[str, str], timeout_s: float
    ) -> bool:
        return await _send_admin_request(environment, first, timeout_s, _Request(op="change_membership", value=members))

    async def transfer(self, environment: Connections, member: str, timeout_s: float) -> bool:
        return await _send_admin_request(
            environment, member_node(member), timeout_s, _Request(op="transfer", key=member)
        )

    @property
    def max_value_bytes(self) -> int:  # type: ignore[override]
        """A value is no larger than a chunk, or a snapshot in tiny chunks would take thousands of round trips."""
        chunk_bytes = int(self.tuning.get("chunk_bytes", _MAX_VALUE_BYTES))
        return max(MIN_VALUE_BYTES, min(chunk_bytes, _MAX_VALUE_BYTES))

    @property
    def stall_limit_s(self) -> float | None:
        """How long clients may fail while no fault is active; None if the nodes are tuned to lag behind."""
        return None if self.tuning.get("apply_per_tick") else max(5.0, 8 * self.election_ms / 1000)

    async def probe_after_recovery(self, environment: Connections, limit_s: float) -> Problem | None:
        """Retry a write until it succeeds, or return the problem after `limit_s`.

        The final reads commit nothing, so they do not show that the cluster can write.
        """
        deadline_ns = environment.now_ns() + int(limit_s * 1e9)
        while not await _send_admin_request(
            environment, environment.nodes[0], limit_s, _Request(op="write", key="last write")
        ):
            if environment.now_ns() >= deadline_ns:
                return Problem("it serves reads, but no write", "the cluster serves reads but no write")
            await environment.sleep(_RETRY_DELAY_S)
        return None


async def _send_admin_request(environment: Connections, first: Node, timeout_s: float, request: _Request) -> bool:
    """Send a request to the leader, found by following redirects from `first`. Return whether it succeeded."""
    client = RaftClient(environment, first, timeout_s)
    try:
        await client.request(request)
    except (Definite, Indefinite):
        return False
    finally:
        client.close()
    return True


class RaftClient(Client):
    """One logical client: its session, its connections, and the number of its last update."""

    def __init__(self, environment: Connections, node: Node, timeout_s: float) -> None:
        self._environment = environment
        self._node = node
        self._timeout_s = timeout_s
        self._connections: dict[Node, Connection] = {}
        self._session: int | None = None
        self._sequence = 0
        self._next_id = 0
        self._bank = RaftBank(self.transaction)

    async def open(self) -> None:
        """Open a session for this client's updates. Raises `Definite` if that fails."""
        # If the answer is lost, the service evicts the unused session: opening one is never indefinite.
        try:
            reply = await self.request(_Request(op="open_session"))
        except Indefinite as error:
            raise Definite(f"no session: {error}") from error
        if reply.session is None:
            raise Definite("no session: the answer names none")
        self._session = reply.session

    async def list_deletes(self) -> Collection[str]:
        return find_defined_deletes(self)

    async def call(self, operation: str, *arguments: object) -> object:
        """Dispatch to the bank, to an object that is built on `read` and `cas`, or to the method of that name."""
        if operation in ("transfer", "balances"):
            return await getattr(self._bank, operation)(*arguments)
        if operation in cas_objects.TRANSITIONS:
            return await cas_objects.execute_with_cas(self.call, operation, *arguments)
        return await getattr(self, operation)(*arguments)

    async def read(self, key: object) -> Versioned:
        """Return the key's value and version."""
        reply = await self.request(_Request(op="read", key=str(key)))
        return Versioned(reply.value, reply.version)

    async def write(self, key: object, value: object) -> Versioned:
        """Write the value under this client's session, and return it with its new version."""
        session = self._session
        sequence = self._advance_sequence()
        request = _Request(op="write", key=str(key), value=value, session=session, sequence=sequence)
        reply = await self.request(request)
        return Versioned(value, reply.version)

    async def cas(self, key: object, old: object, new: object) -> Versioned | Mismatch:
        """Write `new` if the key holds `old`. Return it with its version, or a `Mismatch` with the actual value."""
        session = self._session
        sequence = self._advance_sequence()
        request = _Request(op="cas", key=str(key), old=old, new=new, session=session, sequence=sequence)
        reply = await self.request(request)
        return Versioned(new, reply.version) if reply.ok else Mismatch(reply.value, reply.version)

    async def erase(self, key: object) -> None:
        """Write null, which is what an absent register holds. The version does not restart."""
        await self.write(key, None)

    async def transact(self, steps: Steps) -> Steps | bool:
        """Execute the steps atomically. Return them with their results, or False if a list changed concurrently."""
        if len(steps) == 1 and steps[0][0] == "r":  # a plain read bypasses the log, so it can expose stale reads
            return [("r", steps[0][1], (await self.read(steps[0][1])).value)]
        return await transact_with_cas(self.transaction, steps)

    async def transaction(self, steps: Steps) -> list[Any] | None:
        """Execute the steps atomically and return the value of each. Return None, without effect, if a cas fails.

        A lost or malformed reply raises `Indefinite`, or `Definite` if the steps only read.
        """
        request = _Request(op="transaction", value=steps)
        only_reads = all(step[0] == "read" for step in steps)
        if not only_reads:
            request.session = self._session
            request.sequence = self._advance_sequence()
        try:
            reply = await self.request(request)
            if not reply.ok:
                return None
            results = msgspec.convert(reply.value, list[tuple[Any, int]])
            return [value for _, (value, _) in zip(steps, results, strict=True)]
        except (Indefinite, msgspec.ValidationError, ValueError) as error:
            raise (Definite if only_reads else Indefinite)(str(error)) from error

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()

    def _advance_sequence(self) -> int:
        """Increment and return the sequence number of this session's commands."""
        self._sequence += 1
        return self._sequence

    async def request(self, request: _Request) -> _Reply:
        """Send the request and return the conclusive reply: a success or a cas mismatch.

        Raises `Definite` only if no attempt can have taken effect. Once an attempt may have, the request is retried
        until a conclusive reply arrives or it times out with `Indefinite`. While none can have taken effect, at most
        `_MAX_HOPS` attempts are made.
        """
        environment = self._environment
        deadline_ns = environment.now_ns() + int(self._timeout_s * 1e9)
        target = self._node
        silent: set[Node] = set()
        uncertain = False
        has_expired = False
        problem = "no leader"
        hops = 0
        while (remaining_s := (deadline_ns - environment.now_ns()) / 1e9) > 0 and (uncertain or hops < _MAX_HOPS):
            hops += 1
            if hops % _HOPS_BETWEEN_PAUSES == 0:
                await environment.sleep(min(remaining_s, _RETRY_DELAY_S))
                continue
            attempt_timeout_s = self._choose_attempt_timeout_s(request, was_silent=target in silent)
            try:
                reply = await self._attempt(target, request, min(remaining_s, attempt_timeout_s))
            except ConnectFailed:
                problem = "unreachable"
                target = self._next_node(target)
                # A refusal is immediate: without a pause, followers that still name a dead leader are asked in a loop.
                await environment.sleep(min(remaining_s, _RETRY_DELAY_S))
                continue
            except CallFailed as failure:
                problem = str(failure)
                silent.add(target)
                target = self._next_node(target)
                uncertain = True
                continue
            if reply.ok or (reply.error == "mismatch" and request.op in ("cas", "transaction")):
                return reply
            problem = reply.error or "error"
            has_expired = has_expired or problem == _SESSION_EXPIRED
            if has_expired and environment.policy.depends_on_load:
                deadline_ns = min(deadline_ns, environment.now_ns() + _EXPIRED_RETRY_NS)
            uncertain = uncertain or not reply.definite
            leader = None if reply.leader is None else member_node(reply.leader)
            if leader in environment.nodes and leader != target:
                target = leader
            elif uncertain:
                target = self._next_node(target)
                await environment.sleep(min(remaining_s, _RETRY_DELAY_S))
            else:
                break
        if has_expired and environment.policy.depends_on_load:
            # The deadline often cuts the last attempt short. Its timeout would make a working cluster look stalled.
            problem = _SESSION_EXPIRED
        raise Indefinite(problem) if uncertain else Definite(problem)

    def _choose_attempt_timeout_s(self, request: _Request, was_silent: bool) -> float:
        """Return how long a node gets to answer. `was_silent` says that it has left this request unanswered before."""
        share_s = self._timeout_s * _TIMEOUT_SHARE_PER_NODE
        if request.op == "read":  # a partitioned node is where a stale reply would come from
            return self._timeout_s
        if not self._environment.policy.depends_on_load:  # the histories of simulated seeds must not change
            return share_s
        if request.op == "open_session":  # each attempt opens another session, which may evict that of another client
            return self._timeout_s
        # If the other nodes lead back to a silent node, it is probably a slow leader. With only a share for each
        # attempt, no update would succeed once a commit takes longer than that.
        return self._timeout_s if was_silent else share_s

    def _next_node(self, target: Node) -> Node:
        """Return the next node to try: the one after this, in the cluster's order."""
        nodes = self._environment.nodes
        return nodes[(nodes.index(target) + 1) % len(nodes)]

    async def _attempt(self, node: Node, request: _Request, timeout_s: float) -> _Reply:
        """Send the request to one node and return its reply. Raises `ConnectFailed` or `CallFailed`.

        Connects if necessary, and gives the request a new `id`. A failed call drops the connection.
        """
        connection = self._connections.get(node)
        if connection is None:
            connection = self._connections[node] = await self._environment.connect(node, timeout_s)
        self._next_id += 1
        request.id = self._next_id
        try:
            reply = _decode_reply(node, await connection.call(_encode(request), timeout_s))
        except CallFailed:
            self._disconnect(node)
            raise
        if reply.id != request.id:
            self._disconnect(node)
            raise CallFailed(f"{node}: an answer to another question")
        return reply

    def _disconnect(self, node: Node) -> None:
        """Close and forget the cached connection to the node."""
        self._connections.pop(node).close()


class RaftBank:
    """One client's access to the bank, by `RaftClient.transaction`."""

    def __init__(self, transaction: Callable[[Steps], Awaitable[list[Any] | None]]) -> None:
        self._transaction = transaction
        self._names: list[str] = []

    async def transfer(self, source: str, target: str, amount: int) -> None:
        """Move the amount atomically, opening accounts as needed. Raises `Definite` after too many conflicts."""
        changes = {source: -amount, target: amount} if source != target else {source: 0}
        for _ in range(MAX_CAS_ATTEMPTS):
            names, balances = await self._read([*changes])
            steps: list[Sequence[object]] = [
                ("cas", _account_key(name), balance, (balance or 0) + changes[name])
                for name, balance in balances.items()
            ]
            if opened := [name for name in changes if name not in (names or ())]:
                steps.append(("cas", _ACCOUNT_LIST_KEY, names, [*(names or ()), *opened]))
            if await self._transaction(steps) is not None:
                return
        raise Definite(CONTENDED)

    async def balances(self) -> dict[str, int | None]:
        """Return an atomic snapshot of all balances. Raises `Definite` if the account list keeps changing."""
        for _ in range(MAX_CAS_ATTEMPTS):
            names, balances = await self._read(self._names)
            self._names = names or []
            if self._names == [*balances]:
                return balances
        raise Definite(CONTENDED)

    async def _read(self, accounts: Sequence[str]) -> tuple[list[str] | None, dict[str, int | None]]:
        """Atomically read the list of all accounts and the balances of the given ones."""
        values = await self._transaction([("read", key) for key in (_ACCOUNT_LIST_KEY, *map(_account_key, accounts))])
        if values is None:
            raise Definite("a mismatch in a transaction that only reads")
        return values[0], dict(zip(accounts, values[1:], strict=True))


def _account_key(account: str) -> str:
    """Return the key under which an account's balance is stored."""
    return f"account/{account}"
