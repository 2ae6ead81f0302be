"""A node as a server: the only place with sockets, clocks and threads.

One event loop feeds the node and does what it returns. Disk syncs run in a thread beside it, so the node accepts
requests while a sync is under way, which is where batches come from. Every duration that Raft knows is counted in ticks
of the node's own clock, which may be wrong on purpose; the loop's timer only decides when that clock is read.
"""

import asyncio
import os
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any, TextIO

import msgspec

from splitbrain.raft_impl import codec
from splitbrain.raft_impl.clock import NodeClock, Ticker
from splitbrain.raft_impl.fault_files import ClockFile
from splitbrain.raft_impl.links import Incoming, PeerLink
from splitbrain.raft_impl.metrics import Counters, render
from splitbrain.raft_impl.node import Effects, Node
from splitbrain.raft_impl.tracefile import TraceFile
from splitbrain.raft_impl.types import (
    Address,
    AppendReply,
    Configuration,
    HeartbeatReply,
    Hello,
    Message,
    PreVoteReply,
    Request,
    SnapshotReply,
    StatusRequest,
    VoteReply,
    parse_address,
)

_REPLIES = (AppendReply, HeartbeatReply, PreVoteReply, SnapshotReply, VoteReply)


class DiskFailedError(Exception):
    """An error for a write or a sync that has failed. Nobody knows what is durable now, and a retry would not tell."""


class EventLog:
    """A log with one JSON object per line, for people and scripts. It is meant for a few events per second."""

    def __init__(self, stream: TextIO, node: str) -> None:
        self._stream = stream
        self._node = node

    def event(self, name: str, **fields: object) -> None:
        line = {"time_ns": time.time_ns(), "node": self._node, "event": name, **fields}
        self._stream.write(msgspec.json.encode(line).decode() + "\n")
        self._stream.flush()


class SyncThread:
    """A thread that runs sync targets one after another.

    After each target, it calls `done` on the loop, with the error if the target failed.

    Leaner than an executor, which costs two more turns of the loop for each sync.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, done: Callable[[OSError | None], None]) -> None:
        self._loop = loop
        self._done = done
        self._targets: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._work, name="sync", daemon=True)
        self._thread.start()

    def run(self, target: Callable[[], None]) -> None:
        self._targets.put(target)

    def close(self) -> None:
        """Finish the targets that were handed over, and end the thread."""
        self._targets.put(None)
        self._thread.join()

    def _work(self) -> None:
        while (target := self._targets.get()) is not None:
            error: OSError | None = None
            try:
                target()
            except OSError as failure:
                error = failure
            self._loop.call_soon_threadsafe(self._done, error)


class ServerConfig(msgspec.Struct, frozen=True):
    """Where a server listens, where its peers listen, and how long a tick and a heartbeat are."""

    listen: Address
    peers: dict[str, Address]
    tick_ms: int = 10
    heartbeat_ms: int = 50


class Server:
    """A server that runs one node until it is told to stop or its disk fails."""

    def __init__(
        self,
        config: ServerConfig,
        node: Node,
        log: EventLog,
        true_now_ns: Callable[[], int],
        trace: TraceFile | None = None,
        clock_file: Path | None = None,
    ) -> None:
        self._config = config
        self._node = node
        self._log = log
        self._trace = trace
        self._true_now_ns = true_now_ns
        self._clock = NodeClock()
        self._clock_file = ClockFile(clock_file, self._clock) if clock_file is not None else None
        self._ticker = Ticker(config.tick_ms * 1_000_000, node.config.election_ticks)
        self._counters = Counters()
        self._connections: dict[int, Incoming] = {}
        self._inbound: dict[str, Incoming] = {}
        self._links: dict[str, PeerLink] = {}
        self._configuration: Configuration | None = None
        self._next_token = 0
        self._scheduled = False
        self._role: tuple[str, int, str | None] = ("follower", 0, None)
        self._finished: asyncio.Future[None] | None = None
        self.port = 0

    async def run(self, stop: asyncio.Event) -> None:
        """Serve until `stop` is set. Raises OSError if it cannot listen, DiskFailedError if its disk fails."""
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._on_exception)
        host, port = self._config.listen
        server = await loop.create_server(lambda: Incoming(self), host, port, backlog=1024)
        self.port = server.sockets[0].getsockname()[1]
        self._finished = loop.create_future()
        self._disk = SyncThread(loop, partial(self._on_durable, self._node.synced))
        self._snapshots = SyncThread(loop, partial(self._on_durable, self._node.background_done))
        self._node.background = self._snapshots.run
        self._log.event("listening", host=host, port=self.port, boot=self._node.boot, pid=os.getpid())
        self._dial_members()
        ticking = loop.create_task(self._keep_ticking())
        stopping = loop.create_task(self._wait_for(stop))
        try:
            ends: list[asyncio.Future[Any]] = [self._finished, ticking, stopping]
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            for end in ends:
                if end.done():
                    end.result()
        finally:
            ticking.cancel()
            stopping.cancel()
            await self._close(server)

    async def _wait_for(self, stop: asyncio.Event) -> None:
        """Wait for `stop`, and then for an election timeout at most until another node leads."""
        await stop.wait()
        self._log.event("stopping")
        if self._node.hand_over():
            self._wake()
            for _ in range(self._node.config.election_ticks):
                if self._node.core.role != "leader":
                    return
                await asyncio.sleep(self._config.tick_ms / 1000)

    async def _close(self, server: asyncio.Server) -> None:
        server.close()
        if self._finished is not None and not self._finished.done():
            self._node.stop()
            self._pump()
        if self._finished is not None and not self._finished.done():
            self._finished.set_result(None)  # a sync that ends later is of no interest
        for connection in list(self._connections.values()):
            connection.close()
        for link in self._links.values():
            await link.close()
        self._disk.close()
        self._snapshots.close()
        self._node.close()

    # Time

    async def _keep_ticking(self) -> None:
        while True:
            self._tick()
            for link in self._links.values():
                link.check_silence()
            self._wake()
            await asyncio.sleep(self._config.tick_ms / 1000)

    def _tick(self) -> None:
        """Let the node's time pass up to now."""
        now_ns = self._true_now_ns()
        if self._clock_file is not None and (change := self._clock_file.poll(now_ns)) is not None:
            self._log.event("clock", change=change)
        clock_ns = self._clock.read(now_ns)
        self._node.note_clock(clock_ns)
        if self._ticker.is_set_back(clock_ns):
            self._node.core.lose_track_of_time()
        self._node.tick(self._ticker.due(clock_ns))

    # Input

    def on_message(self, source: str, message: Message) -> None:
        self._counters.messages_received += 1
        self._node.receive(source, message)
        self._wake()

    def on_request(self, token: int, request: Request) -> None:
        self._counters.requests += 1
        if self._node.config.reads == "lease":
            self._tick()  # this process may have been stopped until now, and its lease may be over
        self._node.request(token, request)
        self._wake()

    def on_status(self, connection: Incoming, request: StatusRequest) -> None:
        clock_ns = self._clock.read(self._true_now_ns())
        connection.write(codec.frame(self._node.status(request.id, clock_ns, os.getpid())))

    def on_metrics(self, connection: Incoming) -> None:
        connection.write(render(self._node.status(), self._counters))

    def on_connected(self, connection: Incoming) -> int:
        self._next_token += 1
        self._connections[self._next_token] = connection
        return self._next_token

    def on_hello(self, connection: Incoming, hello: Hello) -> None:
        """Accept a peer, whose new connection replaces its older one; raises FrameError for anybody else."""
        own = self._node.config
        if hello.cluster != own.cluster:
            raise codec.FrameError(f"{hello.node} belongs to cluster {hello.cluster!r}, this node to {own.cluster!r}")
        if hello.to not in ("", own.node):
            raise codec.FrameError(f"{hello.node} expects {hello.to} at this address, but this is {own.node}")
        if hello.node == own.node:
            raise codec.FrameError(f"another node calls itself {own.node} too")
        older = self._inbound.get(hello.node)
        if older is not None:
            older.close()
        self._inbound[hello.node] = connection

    def on_closed(self, connection: Incoming) -> None:
        self._connections.pop(connection.token, None)
        if connection.peer is not None and self._inbound.get(connection.peer) is connection:
            del self._inbound[connection.peer]

    def on_event(self, name: str, **fields: object) -> None:
        self._log.event(name, **fields)

    # Output

    def _wake(self) -> None:
        """Have the node polled once everything that has arrived in this turn of the loop is handled."""
        if not self._scheduled:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._pump)

    def _pump(self) -> None:
        self._scheduled = False
        if self._finished is None or self._finished.done():
            return
        try:
            if (effects := self._node.poll()) is not None:
                self._perform(effects)
        except OSError as error:
            self._fail(DiskFailedError(str(error)))
        self._notice_changes()

    def _perform(self, effects: Effects) -> None:
        if self._trace is not None:
            self._trace.flush()
        if effects.messages:
            self._send(effects)
        if effects.replies:
            self._reply(effects)
        if effects.sync:
            self._counters.syncs += 1
            self._disk.run(self._node.sync_target())

    def _send(self, effects: Effects) -> None:
        self._counters.messages_sent += len(effects.messages)
        requests: dict[str, list[bytes]] = {}
        for peer, message in effects.messages:
            data = codec.frame(message)
            inbound = self._inbound.get(peer) if isinstance(message, _REPLIES) else None
            if inbound is None or not inbound.write(data):
                requests.setdefault(peer, []).append(data)
        for peer, frames in requests.items():
            if peer in self._links:
                self._links[peer].write(b"".join(frames))

    def _reply(self, effects: Effects) -> None:
        frames: dict[int, list[bytes]] = {}
        for token, reply in effects.replies:
            frames.setdefault(token, []).append(codec.frame(reply))
        for token, parts in frames.items():
            connection = self._connections.get(token)
            if connection is not None:
                connection.write(b"".join(parts))

    def _on_durable(self, tell_node: Callable[[], None], error: OSError | None) -> None:
        if self._finished is None or self._finished.done():
            return
        if error is not None:
            self._fail(DiskFailedError(str(error)))
            return
        tell_node()
        self._pump()

    def _on_exception(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Stop on a bug rather than continue with half a step taken. Network trouble is only logged."""
        error = context.get("exception")
        if error is None or isinstance(error, OSError):
            self._log.event("network", message=context["message"], error=str(error))
        else:
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        if self._finished is not None and not self._finished.done():
            self._log.event("failed", error=str(error))
            self._finished.set_exception(error)

    # Changes of role and of membership

    def _notice_changes(self) -> None:
        core = self._node.core
        role = (core.role, core.term, core.leader)
        if role != self._role:
            self._role = role
            self._log.event("role", role=core.role, term=core.term, leader=core.leader)
        if core.refused_truncations > self._counters.refused_truncations:
            self._counters.refused_truncations = core.refused_truncations
            self._log.event("refused_truncation", leader=core.leader, term=core.term, commit=core.commit)
        if core.configurations.latest is not self._configuration:
            self._dial_members()

    def _dial_members(self) -> None:
        """Keep a link to every other member; one that joins has the links that it was started with."""
        self._configuration = latest = self._node.core.configurations.latest
        addresses = self._config.peers | {node: parse_address(text) for node, text in latest.addresses.items()}
        wanted = latest.members or tuple(self._config.peers)
        for peer in set(self._links) - set(wanted):
            self._links.pop(peer).abandon()
        for peer in wanted:
            if peer in addresses and peer not in self._links and peer != self._node.config.node:
                self._links[peer] = self._link(peer, addresses[peer])

    def _link(self, peer: str, address: Address) -> PeerLink:
        own = self._node.config
        listen_host = self._config.listen[0]
        local_host = None if listen_host in ("", "0.0.0.0", "::") else listen_host
        heartbeat_s = self._config.heartbeat_ms / 1000
        tick_s = self._config.tick_ms / 1000
        return PeerLink(self, Hello(own.node, own.cluster, peer), peer, address, local_host, heartbeat_s, tick_s)
