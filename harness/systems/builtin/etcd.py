"""The system `etcd`: each key is a register or a directory, and reads may be linearizable or serializable.

Clients speak etcd's JSON gateway (https://etcd.io/docs/v3.4/dev-guide/api_grpc_gateway/), which needs no package.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import cached_property, partial
from http.client import HTTPConnection, HTTPException
from random import Random
from typing import ClassVar, TypeVar

from msgspec import Struct, convert, field, json, structs

from splitbrain.checkers.models.properties import WATCH_MODELS
from splitbrain.harness.clients import cas_objects
from splitbrain.harness.clients.base import COUNTED, Mismatch, Versioned
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.runtime import Connections
from splitbrain.harness.nodes.timeouts import SOCKET_TIMEOUT_S, choose_socket_timeout_s
from splitbrain.harness.systems.base import NodeStatus
from splitbrain.harness.systems.builtin import values
from splitbrain.harness.systems.builtin.etcd_watch import Entry, Stream, WatchOptions, select_directory
from splitbrain.harness.systems.builtin.values import MAX_VALUE_BYTES, decode_stored
from splitbrain.harness.systems.client_settings import BuiltInDatabase, TunableClient
from splitbrain.harness.systems.faults import Fault, SkipFault
from splitbrain.harness.systems.run_state import create_random

_ISOLATION_LEVELS = {"serializable": "strict-serializable", "snapshot-isolation": "strong-snapshot-isolation"}
_FLAGS: Mapping[tuple[str, object], Sequence[str]] = {
    ("sync", "no"): ["--unsafe-no-fsync"],
    # By default, etcd keeps 5,000 entries behind a snapshot, so a follower rarely needs one.
    ("snapshots", "frequent"): ["--snapshot-count=50", "--max-wals=2", "--snapshot-catchup-entries=10"],
    ("elections", "fast"): ["--heartbeat-interval=50", "--election-timeout=500"],  # half the defaults
    ("compaction", "frequent"): ["--auto-compaction-retention=1s"],
    ("batches", "tiny"): ["--compaction-batch-limit=1", "--backend-batch-interval=1s"],
    ("progress", "periodic"): ["--watch-progress-notify-interval=100ms"],
}
_RENAMED_FLAGS = ("--snapshot-catchup-entries", "--compaction-batch-limit", "--watch-progress-notify-interval")
_WITH_KNOWN_FLAGS = f"""\
knows() {{ "$0" "$1" --version >/dev/null 2>&1; }}
for flag; do
    shift
    case ${{flag%%=*}} in {"|".join(_RENAMED_FLAGS)})
        knows "$flag" || flag=--experimental-${{flag#--}}
    esac
    case $flag in --experimental-snapshot-catchup-entries=*)
        knows "$flag" || continue
    esac
    set -- "$@" "$flag"
done
exec "$0" "$@"
"""
"""Starts etcd with `_RENAMED_FLAGS` as it spells them: they need the prefix `experimental` before 3.6, and must not
have it from 3.7 on. Only the node's own program can tell, and `--help` does not list them reliably. Before 3.5.14,
snapshots can be frequent, but there is no flag for the entries behind them.
"""

_ADMIN_TIMEOUT_S = 1.0
_TINY_BATCHES_TIMEOUT_S = 20.0
"""etcd sleeps for 10 ms after each batch of a compaction."""

T = TypeVar("T")


class Compact(Fault):
    """An action that discards all revisions but the current revision, on every node."""

    # By default, a test's few revisions fit into one batch. Automatic compactions would leave even fewer.
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {"batches": ("tiny",), "compaction": ("never",)}

    def start(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        try:
            revision = _post(node, "maintenance/status", _Status).header.revision
            timeout_s = _TINY_BATCHES_TIMEOUT_S if self.system.tuning.get("batches") == "tiny" else _ADMIN_TIMEOUT_S
            with closing(EtcdClient(node, timeout_s=timeout_s)) as client:
                client.post("kv/compaction", object, revision=revision, physical=True)
        except (OSError, HTTPException) as error:  # the node has no majority, or nothing has changed
            raise SkipFault(error) from error
        return f"up to revision {revision}"


class Defrag(Fault):
    """An action that rewrites the node's database file without its free pages."""

    def start(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        try:
            before = _post(node, "maintenance/status", _Status).db_size
            _post(node, "maintenance/defragment", object)
            return f"from {before} to {_post(node, 'maintenance/status', _Status).db_size} bytes"
        except (OSError, HTTPException) as error:
            raise SkipFault(error) from error


class Etcd(BuiltInDatabase):
    """The system `etcd`. A serializable read is answered by the node itself, which may be behind.

    With `sync=no`, etcd never syncs its files, so a power failure loses acknowledged writes.
    """

    about = "the key-value store of Kubernetes"
    workloads: ClassVar[Sequence[str]] = (
        "cas-register",
        "register",
        *cas_objects.WORKLOADS,
        *values.WORKLOADS,
        *WATCH_MODELS,
    )
    versions = COUNTED
    settings: ClassVar[Mapping[str, Sequence[str]]] = {
        "reads": ("linearizable", "serializable"),
        "isolation": tuple(_ISOLATION_LEVELS),
        "sync": ("yes", "no"),
        "snapshots": ("rare", "frequent"),
        "elections": ("slow", "fast"),
        "compaction": ("never", "frequent"),
        "batches": ("large", "tiny"),
        "progress": ("no", "periodic", "asked"),
        "padding": ("0", "20000"),
        "siblings": ("0", "30"),
    }
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {
        "snapshots": ("frequent",),
        "elections": ("slow", "fast"),
        "compaction": ("never", "frequent"),  # it ends the streams that other bugs need
    }
    _client_settings = ("reads", "progress", "padding", "siblings")
    max_value_bytes: ClassVar[int | None] = MAX_VALUE_BYTES
    program_name = "etcd"
    packages: ClassVar[Sequence[str]] = ("etcd-server",)
    has_leader = True
    election = b"became leader at term"
    faults: ClassVar[Sequence[object]] = (Compact, Defrag)

    @classmethod
    def promised_isolation(cls, setting: str | None) -> str:
        return _ISOLATION_LEVELS[str(setting)]

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        clients = f"http://{node.address}:{node.port}"
        peers = _format_peer_url(node)
        cluster = ",".join(f"{peer.name}={_format_peer_url(peer)}" for peer in nodes)
        flags = [flag for setting in self.tuning.items() for flag in _FLAGS.get(setting, ())]
        has_renamed_flags = any(flag.startswith(_RENAMED_FLAGS) for flag in flags)
        return [
            *(["sh", "-c", _WITH_KNOWN_FLAGS] if has_renamed_flags else []),
            *("etcd", "--name", node.name, "--data-dir", node.data, "--initial-cluster", cluster),
            *("--listen-client-urls", clients, "--advertise-client-urls", clients),
            *("--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers),
            *(["--initial-cluster-state=existing"] if node.joins else []),
            "--strict-reconfig-check=false",  # or members can change only after 5 s without any fault
            *flags,
        ]

    def variables(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Mapping[str, str]:
        return {"ETCD_UNSUPPORTED_ARCH": "arm64"}  # etcd before 3.5 does not start on arm64 without this

    def status(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> NodeStatus:
        client = EtcdClient(node, timeout_s=choose_socket_timeout_s(self))
        names = {member.id: member.name for member in client.post("cluster/member/list", _Members).members}
        status = client.post("maintenance/status", _Status)
        client.close()
        leader = names.get(status.leader)
        return NodeStatus(leader == node.name, status.raft_term, leader, status.raft_index, members=(*names.values(),))

    @cached_property
    def _peer_random(self) -> Random:
        return create_random(self, "peers")

    def _find_member(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> tuple[NodeLocation, _Member | None]:
        """Return another node that is up to date, and the member that it knows on `node`."""
        peer = self._peer_random.choice([other for other in nodes if other != node])
        _post(peer, "kv/range", _Range, key=b"members")  # a linearizable read, because the list of members is local
        members = _post(peer, "cluster/member/list", _Members).members
        return peer, next((member for member in members if _format_peer_url(node) in member.peer_urls), None)

    def add_member(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> None:
        peer, member = self._find_member(node, nodes)
        if member is None:
            _post(peer, "cluster/member/add", object, peerURLs=[_format_peer_url(node)])

    def remove_member(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> None:
        peer, member = self._find_member(node, nodes)
        if member is not None:
            _post(peer, "cluster/member/remove", object, ID=member.id)

    def transfer(self, environment: Connections, member: str, timeout_s: float) -> bool:  # type: ignore[override]
        target = environment.location(member)
        status = _post(target, "maintenance/status", _Status)
        names = {other.id: other.name for other in _post(target, "cluster/member/list", _Members).members}
        leader = environment.location(names[status.leader])
        _post(leader, "maintenance/transfer-leadership", object, targetID=status.header.member_id)
        return True

    def query_version(self, node: NodeLocation) -> str:
        with closing(EtcdClient(node, timeout_s=choose_socket_timeout_s(self))) as client:
            return client.post("maintenance/status", _Status).version

    def read_command(self, node: NodeLocation, key: int) -> list[str]:
        """Return the command with which a bug report reads a key."""
        selection = ["--prefix", f"{key}/"] if "put" in self.workload_calls else [str(key)]
        return ["etcdctl", f"--endpoints={node.address}:{node.port}", "get", "--print-value-only", *selection]

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> EtcdClient:
        guards_reads = self.tuning.get("isolation") != "snapshot-isolation"
        return EtcdClient(
            node,
            serializable=self.tuning["reads"] == "serializable",
            guards_reads=guards_reads,
            timeout_s=choose_socket_timeout_s(self),
            watches=convert(self.tuning, WatchOptions, strict=False),
        )


def _format_peer_url(node: NodeLocation) -> str:
    return f"http://{node.address}:{node.peer_port}"


def _post(node: NodeLocation, method: str, answer: type[T], **request: object) -> T:
    with closing(EtcdClient(node, timeout_s=_ADMIN_TIMEOUT_S)) as client:
        return client.post(method, answer, **request)


class EtcdClient(TunableClient):
    """A client of one node. A register's version is the version that etcd counts since its key was created."""

    def __init__(
        self,
        node: NodeLocation,
        *,
        serializable: bool = False,
        guards_reads: bool = True,
        timeout_s: float = SOCKET_TIMEOUT_S,
        watches: WatchOptions = WatchOptions(),  # noqa: B008  (frozen)
    ) -> None:
        self._connection = HTTPConnection(node.address, node.port, timeout=timeout_s)
        self._connection.connect()
        self._serializable = serializable
        self._guards_reads = guards_reads
        self._open_stream = partial(Stream, (node.address, node.port), timeout_s)
        self._watches = watches
        self._streams: dict[int, Stream] = {}

    def _apply_settings(self, changed: Mapping[str, str], node: NodeLocation) -> None:
        if "reads" in changed:
            self._serializable = True
        if "isolation" in changed:
            self._guards_reads = changed["isolation"] != "snapshot-isolation"
        self._watches = convert({**structs.asdict(self._watches), **changed}, WatchOptions, strict=False)

    def read(self, key: object) -> Versioned:
        """Return the key's value and version; null at version 0 if it was never written."""
        return self.post("kv/range", _Range, key=json.encode(key), serializable=self._serializable).register

    def write(self, key: object, value: object) -> Versioned | Mismatch:
        """Write the value unconditionally, and return it with its new version."""
        return self._update(key, value)

    def cas(self, key: object, old: object, new: object) -> Versioned | Mismatch:
        """Write `new` if the key holds `old` (None: unwritten). Return the new register, or a `Mismatch`."""
        unwritten = {"target": "VERSION", "version": 0}
        same = {"target": "VALUE", "value": json.encode(old)}
        return self._update(key, new, {"key": json.encode(key), **(unwritten if old is None else same)})

    def erase(self, key: object) -> None:
        self.post("kv/deleterange", _Reply, key=json.encode(key))

    def transact(self, steps: values.Steps) -> values.Steps | bool:
        """Read all keys atomically, then write unless a guarded key has changed.

        Written keys are always guarded, and keys that are only read if `guards_reads` is set. Return the steps with
        their results, or False if a guarded key has changed.
        """
        names = {key: json.encode(key) for _, key, _ in steps}
        reads = [{"request_range": {"key": name, "serializable": self._serializable}} for name in names.values()]
        answers = self.post("kv/txn", _Transaction, success=reads).responses
        registers = {key: answer.response_range.register for key, answer in zip(names, answers, strict=True)}
        completed, changed = values.apply_steps(steps, {key: register.value for key, register in registers.items()})
        if not changed:
            return completed
        guarded = names if self._guards_reads else changed
        guards = [{"key": names[key], "target": "VERSION", "version": registers[key].version} for key in guarded]
        writes = [{"request_put": {"key": names[key], "value": json.encode(new)}} for key, new in changed.items()]
        return self.post("kv/txn", _Transaction, compare=guards, success=writes).succeeded and completed

    def put(self, key: object, name: str, value: str) -> int:
        return self.post("kv/put", _Reply, **self._encode_item(key, name, value)).header.revision

    def put_many(self, key: object, items: Sequence[tuple[str, str]]) -> int:
        writes = [{"request_put": self._encode_item(key, name, value)} for name, value in items]
        return self.post("kv/txn", _Reply, success=writes).header.revision

    def delete(self, key: object, name: str) -> int | bool:
        reply = self.post("kv/deleterange", _Reply, key=f"{key}/{name}".encode())
        return reply.deleted > 0 and reply.header.revision

    def scan(self, key: object) -> dict[str, object]:
        reply = self.post("kv/range", _Reply, **select_directory(key), serializable=self._serializable)
        items = [[entry.name, entry.content, entry.mod_revision] for entry in reply.kvs]
        return {"revision": reply.header.revision, "items": items}

    def watch(self, key: object, slot: int, after: int | None) -> dict[str, object]:
        if after is not None:
            if slot in self._streams:
                self._streams.pop(slot).close()
            self._streams[slot] = self._open_stream(self._watches, key, slot, after)
        return self._streams[slot].poll()

    def _encode_item(self, key: object, name: str, value: str) -> dict[str, bytes]:
        return {"key": f"{key}/{name}".encode(), "value": json.encode(value) + b" " * self._watches.padding}

    def _update(self, key: object, value: object, *conditions: Mapping[str, object]) -> Versioned | Mismatch:
        """Write the value if the conditions hold, and read the register in the same transaction."""
        write = {"request_put": {"key": json.encode(key), "value": json.encode(value)}}
        read = {"request_range": {"key": json.encode(key)}}
        response = self.post("kv/txn", _Transaction, compare=conditions, success=[write, read], failure=[read])
        register = response.responses[-1].response_range.register
        return register if response.succeeded else Mismatch(*register)

    def post(self, method: str, answer: type[T], **request: object) -> T:
        """Send a request to the JSON gateway and decode the response. After an error, the outcome is indeterminate."""
        self._connection.request("POST", f"/v3/{method}", json.encode(request))
        response = self._connection.getresponse()
        text = response.read()
        if response.status != 200:
            raise OSError(text.decode())
        return json.decode(text, type=answer, strict=False)

    def close(self) -> None:
        self._connection.close()
        while self._streams:
            self._streams.popitem()[1].close()


class _Entry(Struct):
    version: int
    value: bytes = b""  # the gateway omits an empty value


class _Range(Struct):
    kvs: list[_Entry] = []

    @property
    def register(self) -> Versioned:
        """The register that was asked for: null, at version 0, if it was never written."""
        return Versioned(decode_stored(self.kvs[0].value), self.kvs[0].version) if self.kvs else Versioned(None, 0)


class _Response(Struct):
    response_range: _Range = field(default_factory=_Range)


class _Transaction(Struct):
    responses: list[_Response] = []
    succeeded: bool = False


class _Member(Struct):
    id: int = field(name="ID")
    name: str = ""
    peer_urls: list[str] = field(default_factory=list, name="peerURLs")


class _Members(Struct):
    members: list[_Member]


class _Header(Struct, frozen=True):
    member_id: int = 0
    revision: int = 0


class _Reply(Struct):
    header: _Header
    kvs: list[Entry] = []
    deleted: int = 0


class _Status(Struct, rename="camel"):
    raft_term: int
    raft_index: int
    leader: int = 0
    version: str = ""
    db_size: int = 0
    header: _Header = _Header()
