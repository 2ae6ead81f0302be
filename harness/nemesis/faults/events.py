"""Triggered faults: a fault on one node, injected right after its trace shows a rare event.

Faults at random times almost never hit the millisecond in which a node truncates its log or installs a snapshot.
`nemesis.watchers` waits for such events.
"""

from __future__ import annotations

import re
from abc import abstractmethod
from collections.abc import Callable, Mapping
from random import Random
from typing import Annotated, Final

import msgspec

from splitbrain.harness.agent.measurements import DiskCounts
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability, DiskSetting, Node, PacketFilter
from splitbrain.harness.nemesis.fault import About, Fault
from splitbrain.harness.nemesis.faults.packets import ReplayedPackets
from splitbrain.harness.nemesis.faults.process import Paused
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import (
    Injection,
    Observations,
    describe_missing_filters,
    describe_remaining_filters,
)
from splitbrain.harness.nemesis.targets import ClusterView, NoTargetError


class TriggerPolicy(msgspec.Struct, frozen=True):
    """How to inject faults after one kind of trace event.

    `probability` is the chance that an event triggers a fault; some events occur on all nodes at once.
    `preferred_kinds` are the faults most likely to expose a bug there. After a fault, events of this kind are ignored
    for up to `cooldown_intervals`, or they would crowd out rarer events.
    """

    probability: float
    preferred_kinds: tuple[str, ...]
    cooldown_intervals: float
    max_duration_s: float


class FollowUp(msgspec.Struct, frozen=True):
    """A follow-up fault, which the node's next trace event of `event_kind` always triggers."""

    event_kind: str
    fault_kind: str


_ELECTION_S = 2.0
"""Enough for others to elect a leader. Most crashes are far shorter, so that the node is back in the same election."""

_REBOOT_S = 0.1
"""A short outage, for testing a node's recovery."""

ANY: Final = "any"
RARE_EVENTS: Final[Mapping[str, TriggerPolicy]] = {
    "truncate": TriggerPolicy(0.7, ("sync", "kill"), 0, _REBOOT_S),
    "config": TriggerPolicy(0.2, ("cut", "cut", "kill"), 0.5, _ELECTION_S),
    "snapshot_install": TriggerPolicy(0.9, ("sync",), 0, _REBOOT_S),
    "snapshot_save": TriggerPolicy(0.2, ("kill", "replay", "replay"), 1, _REBOOT_S),
    "become_leader": TriggerPolicy(0.3, ("cut", "replay"), 1, _ELECTION_S),
    "vote": TriggerPolicy(0.3, ("replay",), 0.2, _ELECTION_S),
    "boot": TriggerPolicy(0.3, ("power", "replay"), 0.1, _REBOOT_S),
}
"""The kinds of trace events that `ANY` matches, with their policies."""

FOLLOW_UPS: Final[Mapping[str, FollowUp]] = {
    # A killed node finds its unsynced writes in the page cache, and may treat them as durable.
    "kill": FollowUp("boot", "power"),
    # Compaction may delete the entries that were replaced, and leave a log that begins with their replacement.
    "truncate": FollowUp("snapshot_save", "kill"),
}
"""Follow-up faults, by the kind of triggered fault or trace event that arms them."""

COMMON_EVENT: Final = "commit"
"""A trace event that occurs even in an undisturbed cluster."""

DEFAULT_POLICY: Final = TriggerPolicy(1, (), 0.25, _ELECTION_S)
"""The policy for the common event, and for an event that the user specifies."""

_MAX_SYNC_STEPS = 5
"""Installing a snapshot takes the most steps: old segment, directory, snapshot, new segment, directory."""

_SYNC_S = 0.06
"""How long to wait for a node to reach the chosen fsync step."""

_SLOW_SYNC_MS = 12.0
_REPLAY_S = 0.001


class TriggeredInjection(Injection, frozen=True, tag_field="kind"):
    """A fault on one node, injected `after_ms` after the node wrote a trace event of the kind `record`."""

    record: str
    after_ms: float

    @property
    def node(self) -> Node:
        """The single node that the fault targets."""
        return self.nodes[0]

    @property
    @abstractmethod
    def _effect(self) -> str: ...

    def __post_init__(self) -> None:
        if len(self.nodes) != 1:
            raise ValueError("a triggered fault must have exactly one node")

    def describe(self) -> str:
        return f"{self.node} {self._effect}, {self.after_ms:.2f} ms after {self.record}"

    def remains(self, observed: Observations) -> str | None:
        return None


def correct_delay(description: str, measure_ms: Callable[[str], float | None]) -> str:
    """Return the description of a triggered fault with the delay that it had in this run.

    A schedule repeats a fault at a fixed time, and with the delay of the run in which it was triggered. The description
    is part of the digest, so it can only be corrected afterwards. `measure_ms` returns the time from the node's last
    trace event of a kind to the beginning of the fault, or None if there was no such event.
    """
    match = re.fullmatch(r"(.*), [\d.]+ ms after (\w+)", description)
    if match is None:
        return description
    effect, record = match.groups()
    delay_ms = measure_ms(record)
    is_armed = effect.endswith("of syncing")  # the power fails some time after the fault begins
    if is_armed:
        effect += f" or in {_SYNC_S * 1000:g} ms"
    return effect if delay_ms is None else f"{effect}, {'armed ' if is_armed else ''}{delay_ms:.2f} ms after {record}"


class Kill(TriggeredInjection, frozen=True, tag="kill"):
    @property
    def _effect(self) -> str:
        return "killed"

    async def apply(self, cluster: Cluster) -> Mapping[Node, bool]:
        """Crash the node. If its member has left the cluster meanwhile, undo that and raise `NoTargetError`."""
        member = cluster.environment.member(self.node)
        was_running = await self._crash(cluster)
        if cluster.members.is_vacant(self.node) or cluster.environment.member(self.node) != member:
            await self.undo(cluster)
            raise NoTargetError(f"{self.node} has left the cluster")
        return {self.node: was_running}

    async def _crash(self, cluster: Cluster) -> bool:
        """Kill the node, and return whether it was running."""
        return await cluster.kill(self.node)

    async def undo(self, cluster: Cluster) -> None:
        if not cluster.members.is_vacant(self.node):
            await cluster.start(self.node)

    def evidence(self, observed: Observations) -> Evidence | None:
        """Require that the node was killed or stalled in a sync, and that no process is left, even on its port."""
        stalled = observed.increase(self.node, lambda observation: observation.get(DiskCounts).stalled)
        was_hit = stalled or (observed.hit or {}).get(self.node)
        if not was_hit or observed.now.nodes[self.node].pid is not None or observed.listeners(self.node):
            return None
        return {"killed": {self.node: True}, **({"syncs_interrupted": {self.node: stalled}} if stalled else {})}


class PowerLoss(Kill, frozen=True, tag="power"):
    """A power failure. With a `step`, it occurs before that fsync step, or after a short wait if the node never gets
    there.

    On real nodes, only the writes between setting the disk and the kill can be lost. Earlier writes have already
    reached the operating system.
    """

    step: Annotated[int, msgspec.Meta(ge=0)] = 0
    sync_delay_ms: Annotated[float, msgspec.Meta(ge=0)] = 0.0

    @property
    def _effect(self) -> str:
        return f"loses power before step {self.step} of syncing" if self.step else "loses power"

    async def _crash(self, cluster: Cluster) -> bool:
        """Kill the node with a disk that loses and tears unsynced writes, and return whether it was running."""
        disk = DiskSetting(self.sync_delay_ms, volatile=True, torn=True, stall_at=self.step)
        await cluster.environment.set_disk(self.node, disk)
        if self.step:
            await cluster.environment.sleep(_SYNC_S)
        was_running = await cluster.kill(self.node)
        await cluster.environment.set_disk(self.node, DiskSetting())  # a new member may start here at any time
        return was_running

    async def undo(self, cluster: Cluster) -> None:
        await cluster.environment.set_disk(self.node, DiskSetting())
        await Kill.undo(self, cluster)


class Pause(TriggeredInjection, frozen=True, tag="pause"):
    @property
    def _effect(self) -> str:
        return "paused"

    async def apply(self, cluster: Cluster) -> None:
        if not await cluster.pause(self.node):
            raise NoTargetError(f"{self.node} is not running")

    async def undo(self, cluster: Cluster) -> None:
        await cluster.resume(self.node)

    def evidence(self, observed: Observations) -> Evidence | None:
        return Paused(self.nodes).evidence(observed)

    def remains(self, observed: Observations) -> str | None:
        return Paused(self.nodes).remains(observed)


class Isolation(TriggeredInjection, frozen=True, tag="cut"):
    @property
    def _effect(self) -> str:
        return "cut off"

    async def apply(self, cluster: Cluster) -> None:
        await cluster.environment.isolate(self.node)

    async def undo(self, cluster: Cluster) -> None:
        await cluster.environment.isolate(None)

    def evidence(self, observed: Observations) -> Evidence | None:
        dropped = observed.caught(observed.now.nodes, PacketFilter.ISOLATE)
        return {"packets_dropped": dropped} if dropped else None

    def lost(self, observed: Observations) -> str | None:
        return describe_missing_filters([*observed.now.nodes], observed.now, PacketFilter.ISOLATE)

    def remains(self, observed: Observations) -> str | None:
        return describe_remaining_filters(observed.now, PacketFilter.ISOLATE)


class Replay(TriggeredInjection, frozen=True, tag="replay"):
    @property
    def _effect(self) -> str:
        return "gets old packets again"

    async def apply(self, cluster: Cluster) -> None:
        await ReplayedPackets(self.nodes, _REPLAY_S).apply(cluster)

    async def undo(self, cluster: Cluster) -> None:
        """Do nothing: the packets have already been delivered."""

    def evidence(self, observed: Observations) -> Evidence | None:
        return ReplayedPackets(self.nodes, _REPLAY_S).evidence(observed)


_INJECTION_BY_KIND: Mapping[str, type[Kill | Isolation | Pause | Replay]] = {
    "power": PowerLoss,
    "kill": Kill,
    "cut": Isolation,
    "pause": Pause,
    "replay": Replay,
}


_EFFECTS = {
    "kill": "kills the node (SIGKILL) right after the named step of Raft",
    "power": "cuts the node's power right after the named step of Raft, so that unsynced writes may be lost",
    "sync": "cuts the node's power during an fsync that follows the named step of Raft",
    "cut": "cuts the node off from the other nodes right after the named step of Raft",
    "pause": "pauses the node (SIGSTOP) right after the named step of Raft",
    "replay": "delivers old packets to the node again right after the named step of Raft",
}


class EventFault(Fault, frozen=True, kw_only=True):
    name = "events"
    about = About(
        does="crashes, isolates or pauses a node right after a rare event in its trace",
        requires="nodes that write Raft traces",
        proof="the process is gone or stopped; interrupted fsyncs; dropped or replayed packets",
        kinds=_EFFECTS,
    )
    capability = Capability.KILL
    capability_by_kind = {
        "power": Capability.DISK,
        "sync": Capability.DISK,
        "cut": Capability.PARTITION,
        "pause": Capability.PAUSE,
        "replay": Capability.PACKET_REPLAY,
    }
    choices = {
        "kind": {"kill": 1, "power": 2, "sync": 6, "cut": 2, "pause": 1, "replay": 2},
        "record": {ANY: 1, **dict.fromkeys([*RARE_EVENTS, COMMON_EVENT], 0)},
    }
    holds_nodes = is_triggered = True

    kind: str
    record: str

    @classmethod
    def decode_injection(cls, resolved: Mapping[str, object]) -> Injection:
        injection: TriggeredInjection = msgspec.convert(resolved, PowerLoss | Kill | Isolation | Pause | Replay)
        return injection

    @property
    def wants_leader(self) -> bool:
        return False

    def resolve(self, view: ClusterView, random: Random) -> TriggeredInjection:
        """Target the trigger's node, or raise `NoTargetError`. `sync` is a power loss at a random step of syncing."""
        trigger = view.trigger
        if trigger is None or trigger.node not in view.up:
            raise NoTargetError("nothing has happened at a node that can be hit")
        if self.kind == "cut" and set(view.running) <= {trigger.node}:
            raise NoTargetError("no two nodes are running that it would separate")
        common_fields = (trigger.node,), trigger.kind, trigger.age_ms
        if self.kind == "sync":  # the node keeps writing during a slow fsync
            return PowerLoss(*common_fields, random.randint(1, _MAX_SYNC_STEPS), random.choice((0.0, _SLOW_SYNC_MS)))
        return _INJECTION_BY_KIND[self.kind](*common_fields)
