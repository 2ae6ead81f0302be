"""A simulated server that adds everything it does to a recording.

It draws no random numbers and schedules no events, so it behaves exactly like the server that it extends.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim.network import SimNetwork
from splitbrain.harness.environments.sim.raft.disk import PowerFailedError
from splitbrain.harness.environments.sim.raft.server import ReplyCallback, SimServer, Task, discard_reply
from splitbrain.harness.environments.sim.raft.state import NodeState, copy_state
from splitbrain.harness.environments.sim.raft.text import (
    describe_changes,
    describe_configuration,
    describe_fields,
    describe_files,
    describe_reply,
    describe_request,
    describe_state,
    describe_trace_record,
    name_message,
)
from splitbrain.harness.environments.sim.recording import CLIENTS, Message, Recording, Step, StepKind
from splitbrain.harness.nodes.location import member_node
from splitbrain.raft_impl import types
from splitbrain.raft_impl.codec import decode_answer, decode_incoming
from splitbrain.raft_impl.node import Node as RaftNode
from splitbrain.raft_impl.node import NodeConfig
from splitbrain.raft_impl.trace import TraceRecord


class _RecordedFrame(bytes):
    """A frame that carries its record through the network, so that copies and equal messages can be told apart."""

    message: Message


def note_drop(frame: bytes, reason: str) -> None:
    """Record why a frame was not delivered, if it was sent during the recording."""
    if isinstance(frame, _RecordedFrame):
        frame.message.drops.append(reason)


class RecordedServer(SimServer):
    """A server that compares its node's state before and after each input, and records the differences."""

    def __init__(
        self,
        recording: Recording,
        config: NodeConfig,
        loop: Loop,
        network: SimNetwork,
        seed: int,
        trace: Callable[[TraceRecord], None],
        sound_disk: bool,
    ) -> None:
        def trace_and_note(record: TraceRecord) -> None:
            trace(record)
            if text := describe_trace_record(record):
                self._traced.append(text)

        super().__init__(config, loop, network, seed, trace_and_note, sound_disk)
        self._recording = recording
        self._input: Step | None = None
        """The step that is in progress. It is recorded once its effects are known."""
        self._traced: list[str] = []
        self._waiting_reads = 0
        self._files: list[str] = []
        self._files_found: Mapping[str, int] = {}

    def _begin(self, kind: StepKind, text: str = "", message: Message | None = None, is_again: bool = False) -> None:
        self._input = Step(self._loop.now_ns, self.name, kind, text, message, is_duplicate=is_again)

    def _finish(self) -> None:
        """Record the step in progress, or else any change that the node has made on its own."""
        step = self._input or Step(self._loop.now_ns, self.name, "local")
        traced = self._traced
        self._input = None
        self._traced = []
        if self._recording.is_over() or self._node is None:
            return
        old = self._recording.state_of(self.name)
        new = copy_state(self._node)
        files = self._files
        self._files = self.disk.list_files()
        if old is None:
            step = replace(step, kind="start", text=self._describe_start(new))
            changes = []
        else:
            step = replace(step, is_truncation=new.has_removed_entries_of(old))
            changes = [*describe_changes(old, new)]
            changes += [f"creates the file {name}" for name in self._files if name not in files]
            changes += [f"deletes the file {name}" for name in files if name not in self._files]
        effects = tuple(traced + changes if step.text else changes + traced)
        step = replace(step, effects=effects, role=new.role, term=new.term, is_reading=self._waiting_reads > 0)
        self._recording.add(step, new)

    # -- the process

    def start(self) -> None:
        self._files_found = self.disk.measure_files()
        super().start()
        self._finish()

    def _describe_start(self, state: NodeState) -> str:
        """Return the state that the node has recovered, the files that it found, and what recovery left of them."""
        member = "" if self.member == self.name else f" as {self.member}"
        reads = "" if self._config.reads == "quorum" else f", {self._config.reads} reads"
        text = f"{describe_state(state)}, {describe_configuration(state.configuration)}{reads}"
        if not self._files_found:
            return f"starts{member} with {text}"
        found, left = map(describe_files, (self._files_found, self.disk.measure_files()))
        return f"restarts{member} with {text}; it found {found}" + ("" if left == found else f", and left {left}")

    def kill(self) -> None:
        if self.is_running:
            self._record_stop("loses power" if self.disk.loses_unsynced_writes else "is killed")
        super().kill()

    def _fail(self, error: Exception) -> None:
        if not isinstance(error, PowerFailedError):
            self._record_stop(f"{'exits' if self.is_running else 'fails to start'} ({error})")
        super()._fail(error)

    def stop(self) -> None:
        super().stop()
        if self._recording.state_of(self.name):
            self._record_stop("shuts down")

    def _record_stop(self, reason: str) -> None:
        self._finish()
        if not self._recording.is_over():
            state = self._recording.state_of(self.name)
            text = f"{reason} with {describe_state(state)}" if state else reason
            files = describe_files(self.disk.measure_files())
            self._recording.add(Step(self._loop.now_ns, self.name, "stop", f"{text}; {files}"), None)

    # -- inputs

    def receive(self, source: Node, frame: bytes) -> None:
        if self._node is None:
            note_drop(frame, f"{self.name} is down")
        elif isinstance(frame, _RecordedFrame) and not (self._paused or self._stalled):
            message = frame.message
            self._begin("receive", message=message, is_again=bool(message.deliveries or message.drops))
            message.deliveries += 1
        super().receive(source, frame)
        self._finish()

    def handle(self, frame: bytes, answer: ReplyCallback) -> None:
        request = decode_incoming(frame)
        if not isinstance(request, types.Request):
            super().handle(frame, answer)
            return
        asked = Message(CLIENTS, self.name, request.op, describe_request(request), self._loop.now_ns)
        asked.deliveries = 1

        def record_and_answer(reply_frame: bytes | None) -> None:
            if reply_frame is not None and isinstance(reply := decode_answer(reply_frame), types.Reply):
                name = f"{request.op} {'ok' if reply.ok else 'failed'}"
                fields = describe_reply(request, reply)
                asked.reply = Message(self.name, CLIENTS, name, fields, self._loop.now_ns, is_error=not reply.ok)
                self._record_send(asked.reply)
            self._waiting_reads -= request.op == "read"
            answer(reply_frame)

        self._waiting_reads += request.op == "read"
        self._begin("receive", message=asked, is_again=answer is discard_reply)
        super().handle(frame, record_and_answer)
        self._finish()

    def _pass_ticks(self, node: RaftNode) -> None:
        request = self._input  # with leases, due ticks are passed just before a request
        self._begin("local", "timer")
        super()._pass_ticks(node)
        self._finish()
        self._input = request

    def _end_sync(self, node: RaftNode, target: Task) -> None:
        super()._end_sync(node, target)
        self._begin("local", "fsync returns")
        self._finish()

    # -- outputs

    def _poll(self, boot: int) -> None:
        super()._poll(boot)
        self._finish()

    def _send(self, peer: str, message: types.Message, frame: bytes) -> None:
        recorded = _RecordedFrame(frame)
        recorded.message = Message(
            self.name,
            member_node(peer),
            name_message(message),
            describe_fields(message),
            self._loop.now_ns,
            is_heartbeat=isinstance(message, types.Heartbeat | types.HeartbeatReply),
        )
        if peer not in self._peers:
            note_drop(recorded, f"member {peer} was replaced")
        self._record_send(recorded.message)
        super()._send(peer, message, recorded)

    def _record_send(self, message: Message) -> None:
        self._finish()
        self._begin("send", message=message)
        self._finish()
