"""The adapter for NATS: each register is a key in a JetStream bucket that is replicated on every node.

For the workload `log` there is a plain stream instead. Each log is a subject, and offsets are sequence numbers.
`watch` uses that stream too, with a subject for each name, and reads it through ordered consumers as a bucket's watch
does.

The leader of the bucket or stream serves reads. With `reads=direct`, any replica may serve them, and may be stale.

NATS 2.9 acknowledges a write before it syncs it, so by design a power failure loses writes.
"""

from __future__ import annotations

import asyncio
import math
import socket
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, ClassVar
from urllib.request import ProxyHandler, build_opener

from msgspec import Struct, json

from splitbrain.checkers.models.properties import WATCH_MODELS
from splitbrain.harness.clients import cas_objects
from splitbrain.harness.clients.base import Definite, Mismatch
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.libraries import require_supported
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.timeouts import SOCKET_TIMEOUT_S, choose_socket_timeout_s
from splitbrain.harness.systems.base import NodeStatus
from splitbrain.harness.systems.builtin.values import MAX_VALUE_BYTES, decode_stored
from splitbrain.harness.systems.client_settings import BuiltInDatabase, TunableClient

if TYPE_CHECKING:
    from nats.aio.client import Client as Connection
    from nats.js import JetStreamContext
    from nats.js.api import RawStreamMsg
    from nats.js.kv import KeyValue

_DIRECT_READ_SHARE = 0.04
"""The share of the socket timeout that a direct read gets. It goes to any replica, even a partitioned one, so it is
better to give up early and try another.
"""
_BUCKET = "registers"
_STREAM = f"KV_{_BUCKET}"
_SUBJECT_PREFIX = f"$KV.{_BUCKET}."
_LOG_STREAM = "logs"
_LOG_PREFIX = "logs."
_LOG_CONFIG: Mapping[str, Any] = {"name": _LOG_STREAM, "subjects": [f"{_LOG_PREFIX}>"]}
_BUCKET_CONFIG: Mapping[str, Any] = {
    "name": _STREAM,
    "subjects": [f"{_SUBJECT_PREFIX}>"],
    "max_msgs_per_subject": 1,
    "discard": "new",
    "allow_rollup_hdrs": True,
    "deny_delete": True,
}
"""The stream that `create_key_value` would create. That method cannot set `max_msgs`."""
_MAX_POLLED_RECORDS = 16
"""Each takes a request, and a poll must end within the timeout of an operation."""
_MAX_WATCHED_EVENTS = 500
_WATCH_WAIT_S = 0.02
_HEARTBEAT_S = 1
_NO_MESSAGE_FOUND = 10037
"""JetStream's error code for a key that was never written. Others, such as "stream not found", have status 404 too."""
_MAX_REPLICAS = 5
"""JetStream's limit."""
_SMALL_BLOCKS = {"max_msgs": 2**62, "max_msg_size": 2**20 - 2}
"""Limits that are never reached, and give a stream the smallest block files, of 32 kB.

NATS has no setting for the size of a block. It takes a quarter of the stream's capacity, so an ordinary limit would
have the stream refuse writes after 128 kB. With these limits, the capacity that it computes wraps around to 0.
"""

_READ = """\
import asyncio, contextlib, sys, nats, nats.js.errors
async def read(url, stream, subject, which):
    manager = (await nats.connect(url, allow_reconnect=False, max_reconnect_attempts=1, reconnect_time_wait=0)).jsm()
    await manager.stream_info(stream)
    values, sequence = [], 1
    with contextlib.suppress(nats.js.errors.NotFoundError):
        while True:
            message = await manager.get_msg(stream, seq=sequence, subject=subject, next=True)
            values.append((message.data or b"").decode())
            sequence = message.seq + 1
    print(*(values if which == "all" else values[-1:]), sep="\\n")
asyncio.run(read(*sys.argv[1:]))"""
"""The command-line client of NATS is a separate download, so this uses its Python library."""

_CONFIGURATION = """
server_name: {node.name}
listen: "0.0.0.0:{node.port}"
http: "0.0.0.0:{monitor}"
jetstream {{ store_dir: "{node.data}" }}
"""
_CLUSTER = """
cluster {{ name: registers, listen: "0.0.0.0:{node.peer_port}", routes: [{routes}] }}
"""


class Nats(BuiltInDatabase):
    """The system `nats`."""

    about = "buckets and streams of NATS JetStream"
    workloads: ClassVar[Sequence[str]] = ("register", "cas-register", *cas_objects.WORKLOADS, *WATCH_MODELS)
    settings: ClassVar[Mapping[str, Sequence[str]]] = {
        "reads": ("leader", "direct"),
        "blocks": ("large", "small"),
        "padding": ("0", "300", "1000"),  # spaces after each value, which fill the blocks sooner
    }
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {"blocks": ("small",), "padding": ("300", "1000")}
    exclude_faults = ("disk",)
    _client_settings = ("padding",)
    max_value_bytes: ClassVar[int | None] = MAX_VALUE_BYTES
    program_name = "nats-server"
    packages: ClassVar[Sequence[str]] = ("nats-server",)
    libraries: ClassVar[Sequence[str]] = ("nats",)
    has_leader = True
    election = b"JetStream cluster new stream leader for"

    def __init__(self, **options: Any) -> None:  # noqa: ANN401  # passed to the base class
        super().__init__(**options)
        require_supported("nats-py")

    def files(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Mapping[str, str]:
        """Return `nats.conf`. Raises `UsageError` if there are more nodes than a bucket can have replicas."""
        if len(nodes) > _MAX_REPLICAS:
            raise UsageError(f"--system nats: a bucket has at most {_MAX_REPLICAS} copies: --nodes {_MAX_REPLICAS}")
        text = _CONFIGURATION.format(node=node, monitor=_monitoring_port(node))
        if len(nodes) > 1:
            routes = ", ".join(f'"nats://{peer.address}:{peer.peer_port}"' for peer in nodes if peer != node)
            text += _CLUSTER.format(node=node, routes=routes)
        return {"nats.conf": text}

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        return ["nats-server", "-c", "nats.conf"]

    def form(self, nodes: Sequence[NodeLocation]) -> None:
        """Create the one stream that the workload needs, so that faults that target the leader hit its leader."""
        is_direct = self.tuning["reads"] == "direct"
        has_logs = bool({"poll", "put"} & {*self.workload_calls})
        limits = _SMALL_BLOCKS if self.tuning.get("blocks") == "small" else {}
        asyncio.run(_create_stream(nodes, choose_socket_timeout_s(self), limits, direct=is_direct, has_logs=has_logs))

    def status(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> NodeStatus | None:
        """Return the stream's leader as this node knows it, and the last sequence number that the node has."""
        with _OPENER.open(
            f"http://{node.address}:{_monitoring_port(node)}/jsz?streams=true", timeout=choose_socket_timeout_s(self)
        ) as answer:
            accounts = json.decode(answer.read(), type=_JetStream).account_details
        for stream in (stream for account in accounts for stream in account.stream_detail):
            leader = stream.cluster.leader if len(nodes) > 1 else node.name
            return NodeStatus(leader == node.name, leader=leader or None, last=stream.state.last_seq)
        return None

    def query_version(self, node: NodeLocation) -> str:
        with socket.create_connection((node.address, node.port), choose_socket_timeout_s(self)) as connection:
            greeting = connection.makefile("rb").readline()
        return str(json.decode(greeting.removeprefix(b"INFO"))["version"])

    def read_command(self, node: NodeLocation, key: int) -> list[str] | None:
        """Return the command with which a bug report reads a register, or all records of a log."""
        if "put" in self.workload_calls:
            return None
        is_log = "poll" in self.workload_calls
        stream, prefix = (_LOG_STREAM, _LOG_PREFIX) if is_log else (_STREAM, _SUBJECT_PREFIX)
        url = f"nats://{node.address}:{node.port}"
        return [node.python, "-c", _READ, url, stream, f"{prefix}{key}", "all" if is_log else "last"]

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> NatsClient:
        is_direct = self.tuning["reads"] == "direct"
        padding = int(self.tuning.get("padding", 0))
        return NatsClient(node, direct=is_direct, timeout_s=choose_socket_timeout_s(self), padding=padding)


_OPENER = build_opener(ProxyHandler({}))


def _monitoring_port(node: NodeLocation) -> int:
    """Return the port of the node's HTTP monitoring endpoint."""
    return node.peer_port + 1


async def _connect(node: NodeLocation, timeout_s: float) -> Connection:
    """Open a connection to one node, without reconnection."""
    import nats

    async def ignore(error: Exception) -> None:
        """The call that fails raises the same error."""

    address = f"nats://{node.address}:{node.port}"
    return await nats.connect(address, connect_timeout=math.ceil(timeout_s), allow_reconnect=False, error_cb=ignore)


async def _create_stream(
    nodes: Sequence[NodeLocation], timeout_s: float, limits: Mapping[str, int], *, direct: bool, has_logs: bool
) -> None:
    """Create the stream of logs or the key-value bucket, with a replica on every node. `direct` enables direct gets."""
    config = {**(_LOG_CONFIG if has_logs else _BUCKET_CONFIG), **limits}
    connection = await _connect(nodes[0], timeout_s)
    try:
        await connection.jetstream(timeout=timeout_s).add_stream(num_replicas=len(nodes), allow_direct=direct, **config)
    finally:
        await connection.close()


async def _subscribe(jetstream: JetStreamContext, subject: str, after: int) -> JetStreamContext.PushSubscription:
    """Return an ordered consumer of the subject's messages after that sequence number."""
    from nats.js.api import ConsumerConfig, DeliverPolicy

    config = ConsumerConfig(deliver_policy=DeliverPolicy.BY_START_SEQUENCE, opt_start_seq=after + 1)
    subscription = await jetstream.subscribe(
        subject, stream=_LOG_STREAM, config=config, ordered_consumer=True, idle_heartbeat=_HEARTBEAT_S
    )
    # When heartbeats or messages go missing, nats-py asks for a new consumer that starts after the last message. Until
    # there is one, it takes that position for 0, and has no public way to set it. Filtering the events instead would
    # hide a server that repeats them.
    position = subscription._sub._jsi
    assert position is not None, "every subscription of JetStream has this state"
    if not position._sseq:
        position._sseq = after
    return subscription


class NatsClient(TunableClient):
    """A client of one node, which hands requests on to the leader."""

    def __init__(
        self, node: NodeLocation, *, direct: bool, timeout_s: float = SOCKET_TIMEOUT_S, padding: int = 0
    ) -> None:
        self._node = node
        self._padding = b" " * padding
        self._timeout_s = timeout_s
        self._direct = direct
        self._connection: Connection | None = None
        self._jetstream: JetStreamContext | None = None
        self._streams: dict[int, JetStreamContext.PushSubscription] = {}

    def _apply_settings(self, changed: Mapping[str, str], node: NodeLocation) -> None:
        if "reads" in changed:
            self._direct = True
        if "padding" in changed:
            self._padding = b" " * int(changed["padding"])

    async def read(self, key: object) -> object:
        """Return the key's decoded value, or None if it was never written."""
        return decode_stored((await self._find(key))[0])

    async def write(self, key: object, value: object) -> None:
        await (await self._open_bucket()).put(str(key), json.encode(value) + self._padding)

    async def cas(self, key: object, old: object, new: object) -> Mismatch | bool:
        """Return True once `old` is replaced, or a `Mismatch`. Raises `Definite` after too many conflicts."""
        from nats.js.errors import KeyWrongLastSequenceError

        bucket = await self._open_bucket()
        for _ in range(cas_objects.MAX_CAS_ATTEMPTS):
            raw, revision = await self._find(key)
            if raw.removesuffix(self._padding) != json.encode(old):
                return Mismatch(decode_stored(raw))
            try:
                await bucket.update(str(key), json.encode(new) + self._padding, last=revision)
            except KeyWrongLastSequenceError:
                continue
            return True
        raise Definite(cas_objects.CONTENDED)

    async def erase(self, key: object) -> None:
        await (await self._open_bucket()).delete(str(key))

    async def append(self, key: object, value: object) -> int:
        """Publish the value to the log's subject, and return its sequence number in the stream."""
        return (await (await self._open()).publish(f"{_LOG_PREFIX}{key}", json.encode(value) + self._padding)).seq

    async def poll(self, key: object, offset: int) -> list[tuple[int, object]]:
        """Return the log's next few messages from that sequence number on, each with its own."""
        records: list[tuple[int, object]] = []
        while len(records) < _MAX_POLLED_RECORDS:
            if (message := await self._get_message(_LOG_STREAM, f"{_LOG_PREFIX}{key}", max(offset, 1))) is None:
                break
            records.append((message.seq or 0, decode_stored(message.data or b"")))
            offset = records[-1][0] + 1
        return records

    async def put(self, key: object, name: str, value: object) -> int:
        return await self.append(f"{key}.{name}", value)

    async def delete(self, key: object, name: str) -> int:
        """Publish a tombstone, as a bucket does, even if the name is absent."""
        return await self.put(key, name, None)

    async def scan(self, key: object) -> dict[str, object]:
        """Read each name's last message. That is not atomic, so also read what was published in the meantime."""
        jetstream = await self._open()
        prefix = f"{_LOG_PREFIX}{key}."
        state = (await jetstream.stream_info(_LOG_STREAM, f"{prefix}*")).state
        reads = (self._get_message(_LOG_STREAM, subject) for subject in state.subjects or ())
        messages = [message for message in await asyncio.gather(*reads) if message is not None]
        revision = max([state.last_seq, *(message.seq or 0 for message in messages)])
        newer = range(state.last_seq + 1, revision + 1)
        messages += await asyncio.gather(*(jetstream.get_msg(_LOG_STREAM, number) for number in newer))
        items = [
            [subject.removeprefix(prefix), value, message.seq]
            for subject, message in {str(message.subject): message for message in messages}.items()
            if subject.startswith(prefix) and (value := decode_stored(message.data or b"")) is not None
        ]
        return {"revision": revision, "items": items}

    async def watch(self, key: object, slot: int, after: int | None) -> dict[str, object]:
        jetstream = await self._open()
        prefix = f"{_LOG_PREFIX}{key}."
        if self._connection is None or self._connection.is_closed:  # its subscriptions would just stay silent
            raise ConnectionResetError("the connection is closed")
        if after is not None:
            if slot in self._streams:
                await self._streams.pop(slot).unsubscribe()
            self._streams[slot] = await _subscribe(jetstream, f"{prefix}*", after)
        stream = self._streams[slot]
        events = list[object]()
        if not stream.pending_msgs:
            await asyncio.sleep(_WATCH_WAIT_S)
        for _ in range(min(stream.pending_msgs, _MAX_WATCHED_EVENTS)):
            message = await stream.next_msg(timeout=None)
            name = message.subject.removeprefix(prefix)
            events.append([message.metadata.sequence.stream, name, decode_stored(message.data)])
        return {"events": events}

    async def _find(self, key: object) -> tuple[bytes, int]:
        """Return the encoded value of a key and the bucket revision that wrote it; null and 0 if it was never written.

        This reads the bucket's stream, because `KeyValue.get` reports every error with status 404 as a missing key.
        """
        message = await self._get_message(_STREAM, f"{_SUBJECT_PREFIX}{key}")
        if message is None:
            return b"null", 0
        if (message.headers or {}).get("KV-Operation") == "DEL":  # a tombstone
            return b"null", message.seq or 0
        return message.data or b"", message.seq or 0

    async def _get_message(self, stream: str, subject: str, first: int | None = None) -> RawStreamMsg | None:
        """Return the subject's last message, or its next one from the sequence number `first`; None if there is none.

        Raises `Definite` on a timeout, another "not found" error, or a reply for another subject.
        """
        from nats.js.errors import NotFoundError

        jetstream = await self._open()
        try:
            async with asyncio.timeout(self._timeout_s * _DIRECT_READ_SHARE if self._direct else None):
                message = await jetstream.get_msg(stream, first, subject, direct=self._direct, next=first is not None)
        except TimeoutError as error:
            raise Definite("no copy answered") from error
        except NotFoundError as error:
            # The reply to a direct read has no error code, but only a server that has the stream sends one.
            if self._direct or error.err_code == _NO_MESSAGE_FOUND:
                return None
            raise Definite(str(error.description)) from error
        if message.subject != subject:
            raise Definite("the reply is for another key")
        return message

    async def _open_bucket(self) -> KeyValue:
        """Return a handle for the bucket, without looking it up.

        Only the bucket's leader answers a lookup, so the clients of a partitioned node would be idle.
        """
        from nats.js.kv import KeyValue

        return KeyValue(_BUCKET, _STREAM, _SUBJECT_PREFIX, await self._open(), self._direct)

    async def _open(self) -> JetStreamContext:
        """Connect on first use. A failure raises `Definite`: without a connection, no operation can have begun."""
        if self._jetstream is None:
            try:
                self._connection = await _connect(self._node, self._timeout_s)
            except Exception as error:
                raise Definite(f"not connected: {error!r}") from error
            self._jetstream = self._connection.jetstream(timeout=self._timeout_s)
        return self._jetstream

    async def close(self) -> None:
        if self._connection is not None:
            await self._connection.close()


class _State(Struct):
    last_seq: int = 0


class _Group(Struct, frozen=True):
    leader: str = ""


class _Stream(Struct):
    state: _State
    cluster: _Group = _Group()


class _Account(Struct):
    stream_detail: list[_Stream] = []


class _JetStream(Struct):
    account_details: list[_Account] = []
