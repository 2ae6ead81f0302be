"""The system `zookeeper`: each register is a znode, and has the version of the znode.

Every server answers reads from its own copy, which may be behind. A `sync` before the read lets it catch up.

ZooKeeper 3.8.0 can lose acknowledged writes when a follower that rejoins is sent the transactions it has missed
(docs/bugs-found.md). With `rejoin=snapshot` it is sent a snapshot instead.
"""

from __future__ import annotations

import logging
import re
import socket
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from msgspec import json

from splitbrain.harness.clients import cas_objects
from splitbrain.harness.clients.base import COUNTED, Definite, Mismatch, Versioned
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.timeouts import SOCKET_TIMEOUT_S, choose_socket_timeout_s
from splitbrain.harness.systems.base import NodeStatus
from splitbrain.harness.systems.builtin.values import MAX_VALUE_BYTES, decode_stored
from splitbrain.harness.systems.checks import HasCaveats
from splitbrain.harness.systems.client_settings import BuiltInDatabase, TunableClient

_SRVR_SHARE = 0.2
"""The share of the status timeout that one `srvr` command gets, since a status call may query several servers."""

_CONFIGURATION = """
tickTime=500
initLimit=20
syncLimit=4
dataDir={node.data}
clientPort={node.port}
maxClientCnxns=0
admin.enableServer=false
"""

_JARS = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"

_READ = (
    f"output=$(java -cp {_JARS} -Dorg.slf4j.simpleLogger.defaultLogLevel=off org.apache.zookeeper.ZooKeeperMain "
    '-server "$1" get "$2" 2>&1); status=$?; case $output in *"Node does not exist"*) exit 0;; esac; '
    "printf '%s\\n' \"$output\" | grep -Ev '^(Connecting to|WATCHER|WatchedEvent|SLF4J|$)'; exit $status"
)
"""This is `zkCli.sh get`, without its greetings, and without its error for a znode that does not exist."""

_FREQUENT_SNAPSHOTS = ("-Dzookeeper.snapCount=50", "-Dzookeeper.preAllocSize=16")
"""Each snapshot begins a new log file, which by default takes 64 MB instead of 16 kB."""


class ZooKeeper(BuiltInDatabase, HasCaveats):
    """The system `zookeeper`. A local read is answered by the server itself, which may be behind."""

    about = "the coordination service of Kafka, HBase and others"
    workloads: ClassVar[Sequence[str]] = ("cas-register", "register", *cas_objects.WORKLOADS)
    versions = COUNTED
    settings: ClassVar[Mapping[str, Sequence[str]]] = {
        "reads": ("sync", "local"),
        "rejoin": ("diff", "snapshot"),
        "snapshots": ("rare", "frequent"),
    }
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {"snapshots": ("frequent",)}
    _client_settings = ("reads",)
    max_value_bytes: ClassVar[int | None] = MAX_VALUE_BYTES
    program_name = "zookeeper.jar"
    packages: ClassVar[Sequence[str]] = ("zookeeper",)
    libraries: ClassVar[Sequence[str]] = ("kazoo",)
    has_leader = True
    election = b"LEADING - LEADER ELECTION TOOK"

    @classmethod
    def find_caveat(cls, tuning: Mapping[str, str | int], fault: str, request: Mapping[str, object]) -> str | None:
        """Warn of a fault after which a deposed leader may still answer a `sync`, which involves no quorum."""
        if tuning.get("reads") == "local" or fault not in ("partition", "packets", "pause", "slow", "clock", "events"):
            return None
        return "ZooKeeper does not promise that sync and a read are linearizable: a stale read alone is not a bug."

    def files(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Mapping[str, str]:
        servers = [
            f"server.{n}={peer.address}:{peer.peer_port}:{peer.peer_port + 1}" for n, peer in enumerate(nodes, 1)
        ]
        configuration = _CONFIGURATION.format(node=node) + "\n".join([*servers, ""])
        return {"zoo.cfg": configuration, "data/myid": f"{nodes.index(node) + 1}\n"}

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        fast_start = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]  # starts faster on few cores
        rejoin = ["-Dzookeeper.forceSnapshotSync=true"] if self.tuning["rejoin"] == "snapshot" else []
        return [
            "java",
            *fast_start,
            *rejoin,
            *(_FREQUENT_SNAPSHOTS if self.tuning.get("snapshots") == "frequent" else ()),
            "-cp",
            _JARS,
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            "zoo.cfg",
        ]

    def status(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> NodeStatus | None:
        """Return what the node reports, with its leader: a follower does not name it, so the others are asked.

        A new leader reports the first zxid of its epoch, which is no transaction. Its followers keep reporting their
        last transaction, but they answer only once they have all that the leader had at that zxid.
        """
        timeout_s = self.status_timeout_s * _SRVR_SHARE
        mode, last = _query_server(node, timeout_s)
        if mode != "follower":  # a single server is `standalone`
            return NodeStatus(leads=True, term=last >> 32, leader=node.name, last=last)
        for peer in nodes:
            if peer != node and (epoch := _query_leader_epoch(peer, timeout_s)) is not None:
                return NodeStatus(term=epoch, leader=peer.name, last=max(last, epoch << 32))
        return NodeStatus(term=last >> 32, last=last)

    def query_version(self, node: NodeLocation) -> str:
        return str(re.findall(r"version: ([\d.]+)", _send_srvr(node, choose_socket_timeout_s(self)))[0])

    def read_command(self, node: NodeLocation, key: int) -> list[str]:
        """Return the command with which a bug report reads a key."""
        return ["sh", "-c", _READ, "sh", f"{node.address}:{node.port}", _path(key)]

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> ZooKeeperClient:
        return ZooKeeperClient(node, syncs=self.tuning["reads"] == "sync", timeout_s=choose_socket_timeout_s(self))


def _send_srvr(node: NodeLocation, timeout_s: float) -> str:
    with socket.create_connection((node.address, node.port), timeout_s) as connection:
        connection.sendall(b"srvr")
        with connection.makefile("r") as answer:
            return answer.read()


def _query_server(node: NodeLocation, timeout_s: float) -> tuple[str, int]:
    """Return a server's mode and its last zxid, whose upper 32 bits are the epoch. Raises `OSError`."""
    text = _send_srvr(node, timeout_s)
    match = re.search(r"^Zxid: 0x(\w+)$.*^Mode: (\w+)$", text, re.MULTILINE | re.DOTALL)
    if match is None:
        raise ConnectionError(text)
    return match[2], int(match[1], 16)


def _query_leader_epoch(node: NodeLocation, timeout_s: float) -> int | None:
    """Return the epoch in which the server leads; None if it does not, or cannot be reached."""
    try:
        mode, last = _query_server(node, timeout_s)
    except OSError:
        return None
    return last >> 32 if mode == "leader" else None


class ZooKeeperClient(TunableClient):
    """A client of one server. A register's version counts the updates since its znode was created."""

    def __init__(self, node: NodeLocation, *, syncs: bool, timeout_s: float = SOCKET_TIMEOUT_S) -> None:
        from kazoo.client import KazooClient

        logging.getLogger("kazoo").setLevel(logging.CRITICAL)  # it reports each connection that a fault has cut
        self._client = KazooClient(f"{node.address}:{node.port}", timeout=4.0)
        self._client.start(timeout_s)
        self._timeout_s = timeout_s
        self._syncs = syncs

    def _apply_settings(self, changed: Mapping[str, str], node: NodeLocation) -> None:
        if "reads" in changed:
            self._syncs = False

    def read(self, key: object) -> Versioned:
        """Return the key's decoded value and its version."""
        raw, version = self._get(key)
        return Versioned(decode_stored(raw), version)

    def _get(self, key: object) -> tuple[bytes, int]:
        """Return the encoded value of a register and its version; null and 0 if it was never written.

        With `syncs`, the server first catches up with its leader.
        """
        if self._syncs:
            self._client.sync_async("/").get(timeout=self._timeout_s)
        znode = _wait_for_result(self._client.get_async(_path(key)), self._timeout_s)
        return (znode[0] or b"", znode[1].version + 1) if znode else (b"null", 0)

    def write(self, key: object, value: object) -> Versioned:
        """Set or create the key's znode, retrying until one succeeds. Return the value with its new version."""
        while (written := self._replace(key, value, -1) or self._create(key, value)) is None:
            pass  # another client has just created it
        return written

    def cas(self, key: object, old: object, new: object) -> Versioned | Mismatch:
        """Return `new` with its version, or a `Mismatch`. Raises `Definite` after too many conflicts."""
        for _ in range(cas_objects.MAX_CAS_ATTEMPTS):
            raw, version = self._get(key)
            if raw != json.encode(old):
                return Mismatch(decode_stored(raw), version)
            if written := self._replace(key, new, version - 1) if version else self._create(key, new):
                return written
        raise Definite(cas_objects.CONTENDED)

    def erase(self, key: object) -> None:
        _wait_for_result(self._client.delete_async(_path(key)), self._timeout_s)

    def _create(self, key: object, value: object) -> Versioned | None:
        """Create the key's znode, and return the value with its version; None if the znode exists already."""
        path = _wait_for_result(self._client.create_async(_path(key), json.encode(value)), self._timeout_s)
        return Versioned(value, 1) if path else None

    def _replace(self, key: object, value: object, version: int) -> Versioned | None:
        """Set the znode if it has this version (-1: any). Return the value with its new version; otherwise None."""
        stat = _wait_for_result(self._client.set_async(_path(key), json.encode(value), version), self._timeout_s)
        return Versioned(value, stat.version + 1) if stat else None

    def close(self) -> None:
        self._client.stop()
        self._client.close()


def _path(key: object) -> str:
    """Return the path of the znode that stores the key."""
    return f"/register-{key}"


def _wait_for_result(request: Any, timeout_s: float) -> Any:  # noqa: ANN401 - kazoo has no types
    """Wait for a request's result. Return None if the znode is missing, already exists, or has another version."""
    from kazoo.exceptions import BadVersionError, NodeExistsError, NoNodeError

    try:
        return request.get(timeout=timeout_s)
    except (BadVersionError, NodeExistsError, NoNodeError):
        return None
