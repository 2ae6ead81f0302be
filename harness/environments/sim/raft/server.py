"""A simulated server: the Raft node of raft_impl on a simulated disk, clock and network.

This is the virtual-time counterpart of `raft_impl.server`, with crashes and pauses added. The simulator is the only
part of the harness that imports raft_impl.
"""

from __future__ import annotations

import traceback
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import partial
from random import Random

from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.agent.panics import add_output
from splitbrain.harness.environments.base import ClockSetting, Node
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim.network import SimNetwork
from splitbrain.harness.environments.sim.raft.disk import PowerFailedError, SimDisk
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.location import member_node
from splitbrain.raft_impl.clock import NodeClock, Ticker
from splitbrain.raft_impl.codec import FrameError, decode_incoming, decode_message, encode
from splitbrain.raft_impl.node import Node as RaftNode
from splitbrain.raft_impl.node import NodeConfig
from splitbrain.raft_impl.trace import TraceClock, TraceRecord
from splitbrain.raft_impl.types import Message, Request, StatusRequest

TICK_NS = 10_000_000
DUTY_CYCLE_NS = 100_000_000
"""The period in which a slow server is stopped and continued."""
_MAX_TURN_NS = 100_000
_MAX_LONG_TURN_NS = 200_000_000
_LONG_TURN_PROBABILITY = 1 / 2000
"""Bounds on the duration of a turn of the server's loop. A few turns are long, to model GC pauses and busy machines."""

ReplyCallback = Callable[[bytes | None], None]
"""Takes the reply to one client request; None if the connection was lost."""
Task = Callable[[], None]

_MAX_AGES_NS = (2_000_000_000, 20_000_000_000)
_PERIOD_NS = 1_000_000_000
_MAX_STORED_PACKETS = 10_000
_MAX_REPLAYED_PACKETS = 60
_MAX_RECENT_UPDATES = 8

Packet = tuple[str | None, bytes]
"""The member that sent it, None for a client, and the frame."""


class SimServer:
    """One server. Create all servers of a cluster first, then call `connect_peers` on each, then `start` them."""

    def __init__(
        self,
        config: NodeConfig,
        loop: Loop,
        network: SimNetwork,
        seed: int,
        trace: Callable[[TraceRecord], None],
        sound_disk: bool = False,
    ) -> None:
        self.name: Node = member_node(config.node)
        self.disk = SimDisk(loop, Random(f"{seed}/disk/{self.name}"), sound_disk)
        self.error: str | None = None
        """Why the server exited by itself, if it did."""
        self.unexpected_exits: list[ProcessExit] = []
        """All such exits, except those after an injected disk error."""
        self._disk_errors_at_start = 0
        self.stops = 0
        """How often a slow server was stopped."""
        self.stopped_share = 0.0
        """For which share of the time a slow server is stopped; 0 until it was stopped for the first time."""
        self.boot = 0
        self.stop_count = 0
        self._config = config
        self._loop = loop
        self._network = network
        self._seed = seed
        self._trace = trace
        self._trace_clock = TraceClock("virtual", lambda: loop.now_ns)
        self._scheduler = Random(f"{seed}/scheduler/{self.name}")
        self._turn_random = Random(f"{seed}/turns/{self.name}").random
        self._clock = NodeClock()
        self._ticker = Ticker(TICK_NS, config.election_ticks)
        self._paused = False
        self._stalled = False
        self._slow_generation = 0
        self._is_polled = True
        """Whether the node was polled after its last input."""
        self._node: RaftNode | None = None
        self._peers: Mapping[str, tuple[Callable[[bytes], None], SimServer]] = {}
        self._reply_callbacks: dict[int, ReplyCallback] = {}
        self._pending_updates: dict[int, bytes] = {}
        self.replay_buffer = ReplayBuffer(loop, Random(f"{seed}/replay/{self.name}"))
        self._next_token = 0
        self._backlog: list[tuple[str, Task]] = []

    @property
    def is_running(self) -> bool:
        return self._node is not None

    @property
    def paused(self) -> bool:
        return self._paused

    @property
    def member(self) -> str:
        """The Raft node's member name."""
        return self._config.node

    def connect_peers(self, servers: Iterable[SimServer]) -> None:
        """Set up links to the other servers. Messages to members that have been replaced are lost."""
        sender = self._network.make_sender
        name = self.name
        source = self.member
        others = [server for server in servers if server is not self]
        self._peers = {
            server.member: (sender(name, server.name, partial(server.receive, source)), server) for server in others
        }

    # -- the process

    def start(self) -> None:
        """Start on the existing data, unless running. The server exits if its data cannot be read."""
        if self._node is not None:
            return
        self.boot += 1
        self._is_polled = True
        self.error = None
        self._disk_errors_at_start = self._disk_errors()
        timer = Random(f"{self._seed}/timer/{self.name}/{self.boot}")
        try:
            self._node = RaftNode(
                self._config, self.disk.open_files(), timer, self._trace, self.boot, self._trace_clock
            )
        except EnvironmentFailure:
            raise
        except Exception as error:  # noqa: BLE001 - see `_feed_input`
            self._fail(error)
            return
        self._ticker = Ticker(TICK_NS, self._config.election_ticks)
        self._loop.after(int(timer.random() * TICK_NS), self._tick, self.boot)
        self._feed_input(lambda: None)

    def stop(self) -> None:
        """Shut down in an orderly way: pending requests are answered."""
        if self._node is None:
            return
        self.stop_count += 1
        self._feed_input(self._node.stop)
        self._poll(self.boot)
        if self._node is not None:
            self._node.close()
        self._exit()

    def kill(self) -> None:
        """Crash. Written data stays, and clients that wait for a reply lose their connections."""
        if self.is_running:
            self.stop_count += 1
        self._exit()
        self.disk.process_killed()

    def _exit(self) -> None:
        """Discard the process's state, and close the connections of clients that wait for a reply."""
        self._node = None
        self._paused = False
        self._backlog.clear()
        self._pending_updates.clear()
        answers = self._reply_callbacks
        self._reply_callbacks = {}
        for answer in answers.values():
            answer(None)

    def lose_power(self) -> None:
        """Crash, and lose what was not synced."""
        self.kill()
        self.disk.lose_power()

    def replace(self, config: NodeConfig) -> None:
        """While down, lose all data and become a new member. Call `connect_peers` on all servers afterwards."""
        self.disk.wipe()
        self.replay_buffer.clear()
        self._config = config

    def _fail(self, error: Exception) -> None:
        """Exit because of a failed disk or a bug, without sending anything more.

        Sets `error`, and records an unexpected exit unless this process has met an injected disk error. A power failure
        just kills the process.
        """
        if isinstance(error, PowerFailedError):
            self.kill()
            return
        node = self._node
        self._exit()
        self.error = str(error) if isinstance(error, OSError) else repr(error)
        if self._disk_errors() == self._disk_errors_at_start:
            ending = ProcessExit(self.boot, 1, words=self.error, time_ns=self._loop.now_ns)
            # The report is what the same bug would print on a real node.
            report = add_output(ending, "".join(traceback.format_exception(error))).report
            self.unexpected_exits.append(ending._replace(report=report))
        if node is not None:
            node.close()

    def _disk_errors(self) -> int:
        """Return the total number of failed, refused and misread disk operations."""
        return self.disk.evidence.failed + self.disk.evidence.refused + self.disk.evidence.misread

    def pause(self) -> None:
        """Stop the process. What arrives meanwhile waits in the buffers of its sockets."""
        self._paused = self._node is not None

    def resume(self) -> None:
        """Continue the process."""
        self._paused = False
        self._process_backlog()

    def slow(self, share: float) -> None:
        """Stop the process for that share of every 100 ms, even after a restart, as SIGSTOP and SIGCONT would.

        A share of 0 removes the fault.
        """
        if not 0 <= share < 1:
            raise ValueError(f"slow {share}: must be at least 0 and less than 1")
        self._slow_generation += 1
        self._stalled = False
        self.stopped_share = 0.0
        self._process_backlog()
        run_ns = int(DUTY_CYCLE_NS * (1 - share))
        if run_ns < DUTY_CYCLE_NS:
            self._loop.after(run_ns, self._stall, (self._slow_generation, run_ns))

    def _stall(self, duty: tuple[int, int]) -> None:
        """Begin the stopped part of a `slow` cycle, unless that fault has been replaced."""
        generation, run_ns = duty
        if generation == self._slow_generation:
            self._stalled = True
            if self._node is not None:
                self.stops += 1
                self.stopped_share = 1 - run_ns / DUTY_CYCLE_NS
            self._loop.after(DUTY_CYCLE_NS - run_ns, self._unstall, duty)

    def _unstall(self, duty: tuple[int, int]) -> None:
        """Begin the running part of a `slow` cycle and process the backlog, unless that fault has been replaced."""
        generation, run_ns = duty
        if generation == self._slow_generation:
            self._stalled = False
            self._process_backlog()
            self._loop.after(run_ns, self._stall, duty)

    def _process_backlog(self) -> None:
        """Process what has arrived meanwhile: in order for each connection, but with the connections in any order."""
        if self._paused or self._stalled:
            return
        waiting = self._backlog
        self._backlog = []
        for task in _shuffle_by_connection(waiting, self._scheduler):
            task()

    def set_clock(self, setting: ClockSetting) -> None:
        self._clock.set(self._loop.now_ns, setting.offset_ms, setting.rate, setting.strobe_ms)

    # -- inputs

    def receive(self, source: Node, frame: bytes) -> None:
        """Handle a peer's message. It is deferred while the process is stopped, and dropped if it has exited."""
        node = self._node
        if node is None:
            return
        if self._paused or self._stalled:
            self._backlog.append((source, lambda: self.receive(source, frame)))
            return
        try:
            message = decode_message(frame)
        except FrameError:  # a real server drops the connection
            return
        self._feed_input(node.receive, source, message)

    def redeliver_packets(self, within_ns: int) -> bool:
        """Redeliver some old packets within `within_ns`, and return whether there were any."""
        packets = self.replay_buffer.sample(within_ns)
        for delay_ns, packet in packets:
            self._loop.after(delay_ns, self._redeliver, (self.member, packet))
        return bool(packets)

    def _redeliver(self, delivery: tuple[str, Packet]) -> None:
        """Deliver an old packet from a peer or client again, unless its recipient member has been replaced."""
        member, (sender, frame) = delivery
        self._network.counts[self.name].replayed += 1
        if member != self.member:
            return
        if sender is not None:
            self._network.arrive(member_node(sender), self.name, partial(self.receive, sender), frame)
        elif not self._network.is_cut_from_clients(self.name):
            self.request("old", frame, discard_reply)

    def request(self, connection: str, frame: bytes, answer: ReplyCallback) -> None:
        """Handle a client's request, or defer it while the process is stopped. Answer None if it is not running."""
        node = self._node
        if node is None:
            answer(None)
            return
        if self._paused or self._stalled:
            self._backlog.append((connection, lambda: self.request(connection, frame, answer)))
            return
        self.handle(frame, answer)

    def handle(self, frame: bytes, answer: ReplyCallback) -> None:
        """Handle a request even if the process is stopped. The server must be running.

        A status request is answered at once, any other when a poll yields its reply.
        """
        node = self._node
        assert node is not None
        request = decode_incoming(frame)
        if isinstance(request, StatusRequest):
            status = node.status(request.id, self._clock.read(self._loop.now_ns), self.boot)
            answer(encode(status))
            return
        assert isinstance(request, Request), f"unexpected request {request!r}"
        if self._config.reads == "lease":  # the server may have been paused until now, and its lease may be over
            self._pass_ticks(node)
        self._next_token += 1
        self._reply_callbacks[self._next_token] = answer
        if request.session is not None:
            self._pending_updates[self._next_token] = frame
        self._feed_input(node.request, self._next_token, request)

    def _tick(self, boot: int) -> None:
        """Schedule the next tick, and pass due ticks to the node unless it is stopped. Ends with the process `boot`."""
        node = self._node
        if node is None or boot != self.boot:
            return
        self._loop.after(TICK_NS, self._tick, boot)
        if self._paused or self._stalled:
            return
        self._pass_ticks(node)

    def _pass_ticks(self, node: RaftNode) -> None:
        """Feed the node the ticks that are due on its own clock, and tell it if that clock was set back."""
        clock_ns = self._clock.read(self._loop.now_ns)
        node.note_clock(clock_ns)
        if self._ticker.is_set_back(clock_ns):
            node.core.lose_track_of_time()
        due = self._ticker.due(clock_ns)
        if due:
            self._feed_input(node.tick, due)

    def _on_sync_done(self, sync: tuple[int, Task]) -> None:
        """Complete a disk sync and poll the node. Deferred while the process is stopped; dropped if it has exited."""
        boot, target = sync
        node = self._node
        if node is None or boot != self.boot:
            return
        if self._paused or self._stalled:
            self._backlog.append(("disk", lambda: self._on_sync_done(sync)))
            return

        self._feed_input(self._end_sync, node, target)
        self._poll(boot)

    def _end_sync(self, node: RaftNode, target: Task) -> None:
        """Perform the sync by calling `target`, then tell the node that its writes are durable."""
        target()
        node.synced()

    # -- outputs

    def _feed_input(self, handler: Callable[..., object], *arguments: object) -> None:
        """Pass an input to the node, which is polled at the end of this turn of the loop, once for all its inputs.

        An exception ends the server, as it ends a real one.
        """
        try:
            handler(*arguments)
        except EnvironmentFailure:
            raise  # the trace cannot be written
        except Exception as error:  # noqa: BLE001 - a bug of the node, or its disk
            self._fail(error)
            return
        if self._is_polled:
            self._is_polled = False
            chance = self._turn_random()
            max_ns = _MAX_TURN_NS if chance > _LONG_TURN_PROBABILITY else _MAX_LONG_TURN_NS
            self._loop.after(int(self._turn_random() * max_ns), self._poll, self.boot)

    def _poll(self, boot: int) -> None:
        """Carry out the node's pending effects: send its messages and replies, and start its sync.

        Deferred while the process is stopped. Answered updates are stored for replay. An exception ends the server.
        """
        node = self._node
        if node is None or boot != self.boot or self._is_polled:
            return
        if self._paused or self._stalled:
            self._backlog.append(("loop", lambda: self._poll(boot)))
            return
        self._is_polled = True
        try:
            effects = node.poll()
            if effects is None:
                return
            for peer, message in effects.messages:
                self._send(peer, message, encode(message))
            for token, reply in effects.replies:
                self._reply_callbacks.pop(token)(encode(reply))
                # Never replay a rejected update: its client believes that it did not happen, and no session would
                # prevent it.
                if (update := self._pending_updates.pop(token, None)) and (reply.ok or reply.error == "mismatch"):
                    self._store_update_for_replay(reply.ok, update)
            if effects.sync:
                self.disk.after_sync(self._on_sync_done, (self.boot, node.sync_target()))
        except EnvironmentFailure:
            raise
        except Exception as error:  # noqa: BLE001 - as above
            self._fail(error)

    def _store_update_for_replay(self, is_ok: bool, frame: bytes) -> None:
        """Store an update for replay at every server, because a client tries each server until it finds the leader."""
        for server in (self, *[peer for _, peer in self._peers.values()]):
            server.replay_buffer.add(None, is_ok, frame)

    def _send(self, peer: str, message: Message, frame: bytes) -> None:
        """Send an encoded message to a known peer, and store it in that peer's replay buffer."""
        if peer in self._peers:
            send, server = self._peers[peer]
            send(frame)
            # Store packets that a partition drops as a separate kind: the first of them continue where the receiver
            # stopped.
            kind = type(message), self._network.is_cut(self.name, server.name)
            server.replay_buffer.add(self._config.node, kind, frame)


def discard_reply(frame: bytes | None) -> None:
    """Ignore the reply to a replayed request, for which no client waits."""


def _shuffle_by_connection(waiting: Sequence[tuple[str, Task]], random: Random) -> list[Task]:
    """Return the tasks grouped by source, in random order: a server reads everything from one socket, then the next."""
    queues: dict[str, list[Task]] = {}
    for source, task in waiting:
        queues.setdefault(source, []).append(task)
    order = list(queues)
    random.shuffle(order)
    return [task for source in order for task in queues[source]]


class ReplayBuffer:
    """A buffer of the first packet of each sender and kind in every second, so that heartbeats do not displace votes.

    The latest client updates are stored too: sessions reject older updates, but must remember the results of the latest
    updates.
    """

    def __init__(self, loop: Loop, random: Random) -> None:
        self._loop = loop
        self._random = random
        self._packets: dict[tuple[int, str | None, Hashable], bytes] = {}
        self._updates: deque[Packet] = deque(maxlen=_MAX_RECENT_UPDATES)

    def add(self, sender: str | None, kind: Hashable, frame: bytes) -> None:
        """Store the packet if it is the first of its sender and kind in this second, or comes from a client (None)."""
        self._packets.setdefault((self._loop.now_ns // _PERIOD_NS, sender, kind), frame)
        if sender is None:
            self._updates.append((sender, frame))
        if len(self._packets) > _MAX_STORED_PACKETS:
            del self._packets[next(iter(self._packets))]

    def clear(self) -> None:
        self._packets.clear()
        self._updates.clear()

    def sample(self, within_ns: int) -> list[tuple[int, Packet]]:
        """Return random recent packets, with equal weight for each kind, each with a random delay up to `within_ns`.

        The latest client updates are always included.
        """
        random = self._random
        first_period = (self._loop.now_ns - random.choice(_MAX_AGES_NS)) // _PERIOD_NS
        by_kind: dict[Hashable, list[Packet]] = {}
        for (period, sender, kind), frame in self._packets.items():
            if period >= first_period:
                by_kind.setdefault(kind, []).append((sender, frame))
        kinds = random.choices(list(by_kind.values()), k=_MAX_REPLAYED_PACKETS) if by_kind else []
        packets = [*map(random.choice, kinds), *self._updates]
        return [(1 + int(random.random() * within_ns), packet) for packet in packets]
