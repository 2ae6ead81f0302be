"""The adapter for Redis: a primary with replicas and, optionally, Sentinel for failover.

Replication is asynchronous, so replicas may be stale, and a failover may lose acknowledged writes.
With `sync=no`, Redis syncs its log once a second instead of before each reply, so a power failure loses writes too.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Any, ClassVar

from msgspec import json

from splitbrain.harness.clients import cas_objects
from splitbrain.harness.clients.base import Mismatch
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.timeouts import SOCKET_TIMEOUT_S, choose_socket_timeout_s
from splitbrain.harness.systems.base import NodeStatus
from splitbrain.harness.systems.builtin import values
from splitbrain.harness.systems.builtin.values import MAX_VALUE_BYTES, decode_stored
from splitbrain.harness.systems.client_settings import BuiltInDatabase, TunableClient
from splitbrain.harness.systems.faults import AddedAction, SkipFault

_SENTINEL = """
port {node.peer_port}
protected-mode no
sentinel monitor registers {first.address} {first.port} {quorum}
sentinel down-after-milliseconds registers 1000
sentinel failover-timeout registers 5000
"""

_CAS = """
local found = redis.call("GET", KEYS[1]) or "null"
if found == ARGV[1] then redis.call("SET", KEYS[1], ARGV[2]) end
return found
"""


class RedisError(Exception):
    """An error reply from Redis, which has not executed the command."""


class RewriteLog(AddedAction):
    """An action that has the node replace its append-only file with a compact file, in the background."""

    def start(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        try:
            with closing(RedisConnection(node.address, node.port, choose_socket_timeout_s(self.system))) as connection:
                return connection.execute("BGREWRITEAOF")
        except (OSError, RedisError) as error:  # the node is down, or is rewriting already
            raise SkipFault(error) from error


class Redis(BuiltInDatabase):
    """The system `redis`. The first node is the primary, unless Sentinel chooses another node."""

    about = "a primary with asynchronous replicas"
    workloads: ClassVar[Sequence[str]] = (
        "register",
        "cas-register",
        *cas_objects.WORKLOADS,
        *values.WORKLOADS,
    )
    settings: ClassVar[Mapping[str, Sequence[str]]] = {
        "reads": ("primary", "replica"),
        "failover": ("no", "sentinel"),
        "sync": ("yes", "no"),
        "rewrites": ("rare", "frequent"),
    }
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {"rewrites": ("frequent",)}
    _client_settings = ("reads",)
    max_value_bytes: ClassVar[int | None] = MAX_VALUE_BYTES
    program_name = "redis-server"
    packages: ClassVar[Sequence[str]] = ("redis-server",)
    has_leader = True
    has_failover = False
    faults: ClassVar[Sequence[object]] = (RewriteLog,)
    election = b" MODE enabled ("  # after MASTER in Redis, and after PRIMARY in Valkey
    definite = (RedisError, ConnectionRefusedError)

    @classmethod
    def has_failover_with(cls, tuning: Mapping[str, str | int]) -> bool:
        return cls.has_failover or tuning.get("failover") == "sentinel"

    def files(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Mapping[str, str]:
        first = nodes[0]
        appendfsync = "everysec" if self.tuning.get("sync") == "no" else "always"
        lines = [f"port {node.port}", "bind *", "protected-mode no"]
        lines += ["dir data", "appendonly yes", f"appendfsync {appendfsync}"]
        if self.tuning.get("rewrites") == "frequent":
            lines.append("auto-aof-rewrite-min-size 2kb")
        lines += ["repl-diskless-sync-delay 0"]  # else a primary waits for 5 s before it copies itself to a replica
        lines += [] if node == first else [f"replicaof {first.address} {first.port}"]
        sentinel = _SENTINEL.format(node=node, first=first, quorum=len(nodes) // 2 + 1)
        # Sentinel asks the primary for its replicas only every 10 s, and can promote none that it has not heard of.
        sentinel += "".join(f"sentinel known-replica registers {peer.address} {peer.port}\n" for peer in nodes[1:])
        return {"redis.conf": "\n".join([*lines, ""]), "sentinel.conf": sentinel}

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        if self.tuning["failover"] == "no":
            return ["redis-server", "redis.conf"]
        return ["sh", "-c", "redis-server sentinel.conf --sentinel & exec redis-server redis.conf"]

    def form(self, nodes: Sequence[NodeLocation]) -> None:
        """Raise until each Sentinel knows all others and all replicas. Before that, there can be no failover."""
        if self.tuning["failover"] != "sentinel":
            return
        for node in nodes:
            with closing(RedisConnection(node.address, node.peer_port, choose_socket_timeout_s(self))) as sentinel:
                peers = sentinel.execute("SENTINEL", "sentinels", "registers")
                replicas = sentinel.execute("SENTINEL", "replicas", "registers")
            flags = [dict(zip(known[::2], known[1::2], strict=True))[b"flags"] for known in (*peers, *replicas)]
            if min(flags.count(b"sentinel"), flags.count(b"slave")) < len(nodes) - 1:
                raise ConnectionError(f"the Sentinel of {node.name} is not connected to all other nodes yet")

    def status(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> NodeStatus | None:
        """Return the node's role and its primary; None for a replica that is not connected to it."""
        connection = RedisConnection(node.address, node.port, choose_socket_timeout_s(self))
        role, *details = connection.execute("ROLE")
        connection.close()
        if role == b"master":
            return NodeStatus(leads=True, leader=node.name)
        host, port, state, _ = details
        names = {(peer.address, peer.port): peer.name for peer in nodes}
        return NodeStatus(leader=names[host.decode(), port]) if state == b"connected" else None

    def query_version(self, node: NodeLocation) -> str:
        with closing(RedisConnection(node.address, node.port, choose_socket_timeout_s(self))) as connection:
            lines = connection.execute("INFO", "server").decode().splitlines()
        info: dict[str, str] = dict(line.partition(":")[::2] for line in lines)
        # Valkey always claims to be Redis 7.2.4, and its own version numbers overlap with those of Redis.
        return f"Valkey {info['valkey_version']}" if "valkey_version" in info else info["redis_version"]

    def read_command(self, node: NodeLocation, key: int) -> list[str]:
        """Return the command with which a bug report reads a key."""
        return ["redis-cli", "-e", "-h", node.address, "-p", str(node.port), "GET", str(key)]

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> RedisClient:
        return RedisClient(node, reads_here=self.tuning["reads"] == "replica", timeout_s=choose_socket_timeout_s(self))


class RedisClient(TunableClient):
    """A client of one node, which it asks for the primary before each operation that needs it."""

    def __init__(self, node: NodeLocation, *, reads_here: bool, timeout_s: float = SOCKET_TIMEOUT_S) -> None:
        self._timeout_s = timeout_s
        self._local = RedisConnection(node.address, node.port, timeout_s)
        self._remote_primary: RedisConnection | None = None
        self._reads_here = reads_here

    def _apply_settings(self, changed: Mapping[str, str], node: NodeLocation) -> None:
        if "reads" in changed:
            self._reads_here = True

    def read(self, key: object) -> object:
        """Return the key's decoded value from the primary, or from this client's node if reads are local."""
        connection = self._local if self._reads_here else self._connect_to_primary()
        return decode_stored(connection.execute("GET", key))

    def write(self, key: object, value: object) -> None:
        self._connect_to_primary().execute("SET", key, json.encode(value))

    def cas(self, key: object, old: object, new: object) -> Mismatch | bool:
        """Compare and set in a Lua script on the primary. Return True, or a `Mismatch` with the actual value."""
        expected = json.encode(old)
        actual = self._connect_to_primary().execute("EVAL", _CAS, 1, key, expected, json.encode(new))
        # Compare bytes, as the script did. In Python, True equals 1, and a tuple never equals a list.
        return actual == expected or Mismatch(decode_stored(actual))

    def erase(self, key: object) -> None:
        self._connect_to_primary().execute("DEL", key)

    def transact(self, steps: values.Steps) -> values.Steps:
        """Run the steps between MULTI and EXEC, and return them with the results of their reads.

        They run on the primary, or on this client's node if they only read and reads are local.
        """
        only_reads = all(action == "r" for action, _, _ in steps)
        connection = self._local if self._reads_here and only_reads else self._connect_to_primary()
        answers = connection.execute_atomically([_step_command(*step) for step in steps])
        return [
            (action, key, values.decode_value(answer) if action == "r" else value)
            for (action, key, value), answer in zip(steps, answers, strict=True)
        ]

    def _connect_to_primary(self) -> RedisConnection:
        """Return a connection to the primary that the node follows, or to the node itself if it is the primary."""
        role, *details = self._local.execute("ROLE")
        if role == b"master":
            return self._local
        address = details[0].decode(), details[1]
        if self._remote_primary is None or self._remote_primary.address != address:
            former = self._remote_primary
            self._remote_primary = RedisConnection(*address, self._timeout_s)
            if former is not None:
                former.close()
        return self._remote_primary

    def close(self) -> None:
        for connection in filter(None, (self._local, self._remote_primary)):
            connection.close()


def _step_command(action: str, key: object, value: object) -> Sequence[object]:
    """Return the Redis command (GET, APPEND or SET) for one step of a transaction."""
    if action == "r":
        return "GET", key
    return ("APPEND", key, b"," + json.encode(value)) if action == "append" else ("SET", key, json.encode(value))


class RedisConnection:
    """A connection that speaks Redis' own protocol, RESP 2 (https://redis.io/docs/latest/develop/reference/protocol-spec/)."""

    def __init__(self, host: str, port: int, timeout_s: float = SOCKET_TIMEOUT_S) -> None:
        self.address = host, port
        self._socket = socket.create_connection(self.address, timeout_s)
        self._replies = self._socket.makefile("rb")

    def execute(self, *words: object) -> Any:  # noqa: ANN401 - depends on the command
        """Send a command and return its reply. Raises `RedisError`, or `OSError` if the outcome is indeterminate."""
        encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        bulk = b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in encoded)
        self._socket.sendall(b"*%d\r\n%s" % (len(encoded), bulk))
        return self._read_reply()

    def execute_atomically(self, commands: Sequence[Sequence[object]]) -> list[Any]:
        """Run the commands between MULTI and EXEC, and return their replies. Raises the same errors as `execute`.

        An error from EXEC is an `OSError`, because some commands may have taken effect.
        """
        self.execute("MULTI")
        try:
            for command in commands:
                self.execute(*command)
        except RedisError:
            self.execute("DISCARD")
            raise
        try:
            return list(self.execute("EXEC"))
        except RedisError as error:  # Redis does not roll back the commands before one that fails
            raise OSError(str(error)) from error

    def _read_reply(self) -> object:
        """Read and decode one RESP reply. Raises `RedisError` for an error reply, or `ConnectionResetError`."""
        line = self._replies.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionResetError("connection closed")
        kind = line[:1]
        text = line[1:].strip()
        if kind == b"-":
            raise RedisError(text.decode())
        if kind == b"*":
            return [self._read_reply() for _ in range(int(text))]
        if kind == b"$":
            return None if text == b"-1" else self._read_bulk_string(int(text))
        return int(text) if kind == b":" else text

    def _read_bulk_string(self, size: int) -> bytes:
        """Read a string of `size` bytes and its CRLF, and return the string. Raises `ConnectionResetError`."""
        data = self._replies.read(size + 2)
        if len(data) < size + 2:
            raise ConnectionResetError("connection closed in the middle of an answer")
        return data[:-2]

    def close(self) -> None:
        self._replies.close()
        self._socket.close()
