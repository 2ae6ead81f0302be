"""A recording of a simulated run: every message, what each node did with it, and the nodes' states at chosen times."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from typing import Literal

import msgspec

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim.raft.state import NodeState

CLIENTS = "clients"
"""The source or destination of a message from or to any client."""

_MAX_STEPS = 200_000


class Message(msgspec.Struct, eq=False):
    """One message, however often it arrives. `drops` says why it, or a copy of it, did not reach its destination.

    `is_heartbeat` also holds for the reply to a heartbeat. A client's request has its `reply`, once there is one.

    A program's reply to a client also has its `request`. A reliable message is retransmitted after a drop.
    `folded_name` is what to call it where it is only counted, if not by its `name`.
    """

    source: str
    destination: str
    name: str
    fields: str
    sent_ns: int
    is_heartbeat: bool = False
    is_error: bool = False
    drops: list[str] = []
    deliveries: int = 0
    reply: Message | None = None
    request: Message | None = None
    is_reliable: bool = False
    folded_name: str = ""

    def __str__(self) -> str:
        return f"{self.name}: {self.fields}" if self.fields else self.name


StepKind = Literal["send", "receive", "local", "start", "stop"]


class Step(msgspec.Struct, frozen=True):
    """Something that a node did, with its effects on the node's state, and the node's role and term afterwards.

    `is_duplicate` marks the receipt of a message that has arrived before, even if it was dropped then. `is_reading`
    holds while a client waits for this node to serve a read.

    The effects of a program are the lines that it prints. Its role is `up` after a start, `down` after a stop, and
    otherwise empty.
    """

    time_ns: int
    node: Node
    kind: StepKind
    text: str = ""
    message: Message | None = None
    effects: tuple[str, ...] = ()
    role: str = "down"
    term: int = 0
    is_duplicate: bool = False
    is_reading: bool = False
    is_truncation: bool = False


class NodeHistory(msgspec.Struct, frozen=True):
    """A node's state, or None while it is down, and its state when it last went down."""

    state: NodeState | None = None
    before_stop: NodeState | None = None


class Recording:
    """The latest steps up to the last of `times_ns`, and in `states` the nodes' states at each of these times."""

    def __init__(self, loop: Loop, times_ns: Iterable[int]) -> None:
        self.steps: deque[Step] = deque(maxlen=_MAX_STEPS)
        self.states: dict[int, Mapping[Node, NodeHistory]] = {}
        self.end_ns = 0
        self._loop = loop
        self._remaining_ns = sorted(times_ns)
        self._nodes: dict[Node, NodeHistory] = {}

    def is_over(self) -> bool:
        """Keep the states for the times that have passed, and return whether all have."""
        while self._remaining_ns and self._remaining_ns[0] < self._loop.now_ns:
            self._keep_states()
        return not self._remaining_ns

    def state_of(self, node: Node) -> NodeState | None:
        """Return the node's state after its last step, or None if it is down."""
        return self._nodes.get(node, NodeHistory()).state

    def add(self, step: Step, state: NodeState | None) -> None:
        """Add a step, which left its node in that state. A local step without effects is left out."""
        previous = self._nodes.get(step.node, NodeHistory())
        before_stop = previous.state if previous.state and not state else previous.before_stop
        self._nodes[step.node] = NodeHistory(state, before_stop)
        if step.kind != "local" or step.effects:
            self.steps.append(step)

    def close(self) -> None:
        """End the recording. The present states stand for all later times."""
        while self._remaining_ns:
            self._keep_states()

    def _keep_states(self) -> None:
        time_ns = self._remaining_ns.pop(0)
        self.states[time_ns] = dict(self._nodes)
        self.end_ns = min(time_ns, self._loop.now_ns)
