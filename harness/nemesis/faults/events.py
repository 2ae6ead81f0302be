"""Strikes: faults of a node right after something rare has happened there, as its trace tells.

Faults at random times hardly ever meet the millisecond in which a node truncates its log or installs a snapshot. Not
responsible for waiting for such a moment: that is `nemesis.trace_watcher`.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Mapping
from random import Random
from typing import Annotated, Final

import msgspec

from splitbrain.harness.agent.measurements import DiskCounts
from splitbrain.harness.environments.base import Capability, DiskSetting, FaultActions, Node, PacketFilter
from splitbrain.harness.nemesis.fault import Fault, Injection, Observations, filters_left, filters_lost
from splitbrain.harness.nemesis.faults.packets import OldPackets
from splitbrain.harness.nemesis.faults.pause import Paused
from splitbrain.harness.nemesis.record import Evidence
from splitbrain.harness.nemesis.targets import NothingToHit, View


class Moment(msgspec.Struct, frozen=True):
    """How to strike after one kind of record.

    `chance` is that a record is taken: some come at all nodes at once. `favoured` are the strikes that test most there.
    After a strike, records of its kind are ignored for up to `rest_intervals`, or they would crowd out rarer ones.
    """

    chance: float
    favoured: tuple[str, ...]
    rest_intervals: float
    longest_s: float


class Sequel(msgspec.Struct, frozen=True):
    """The strike that surely follows a node's next record of that kind."""

    record: str
    strike: str


_ELECTION_S = 2.0
"""Enough for others to elect a leader. Most crashes are far shorter, so that the node is back in the same election."""

_REBOOT_S = 0.1
"""Where the node's recovery is what is tested, it need not stay down."""

ANY: Final = "any"
RARE: Final[Mapping[str, Moment]] = {
    "truncate": Moment(0.7, ("sync", "kill"), 0, _REBOOT_S),
    "config": Moment(0.2, ("cut", "cut", "kill"), 0.5, _ELECTION_S),
    "snapshot_install": Moment(0.9, ("sync",), 0, _REBOOT_S),
    "snapshot_save": Moment(0.2, ("kill", "replay", "replay"), 1, _REBOOT_S),
    "become_leader": Moment(0.3, ("cut", "replay"), 1, _ELECTION_S),
    "vote": Moment(0.3, ("replay",), 0.2, _ELECTION_S),
    "boot": Moment(0.3, ("power", "replay"), 0.1, _REBOOT_S),
}
"""The kinds of records that `ANY` means."""

SEQUELS: Final[Mapping[str, Sequel]] = {
    # A killed node finds its unsynced writes in the page cache, and may take them for durable.
    "kill": Sequel("boot", "power"),
    # Compaction may delete the entries that were replaced, and leave a log that begins with their replacement.
    "truncate": Sequel("snapshot_save", "kill"),
}
"""By the strike or the record that they follow."""

COMMON: Final = "commit"
"""A record that comes even if nothing disturbs the cluster."""

NAMED: Final = Moment(1, (), 0.25, _ELECTION_S)
"""For the common record, and for one that the user asks for."""

_MOST_STEPS = 5
"""Installing a snapshot takes most: the old segment, the directory, the snapshot, the new segment, the directory."""

_SYNC_S = 0.06
"""How long a node gets to reach the step."""

_SLOW_SYNC_MS = 12.0
_REPLAY_S = 0.001


class Strike(Injection, frozen=True, tag_field="kind"):
    """A fault of one node, `after_ms` after it has written a record of that kind."""

    record: str
    after_ms: float

    @property
    def node(self) -> Node:
        return self.nodes[0]

    @property
    @abstractmethod
    def _what(self) -> str: ...

    def __post_init__(self) -> None:
        if len(self.nodes) != 1:
            raise ValueError("a strike hits one node")

    def describe(self) -> str:
        return f"{self.node} {self._what}, {self.after_ms:.2f} ms after {self.record}"

    def remains(self, observed: Observations) -> str | None:
        return None


class Kill(Strike, frozen=True, tag="kill"):
    @property
    def _what(self) -> str:
        return "killed"

    async def apply(self, environment: FaultActions) -> Mapping[Node, bool]:
        member = environment.member(self.node)
        was_running = await self._crash(environment)
        if environment.members.is_vacant(self.node) or environment.member(self.node) != member:
            await self.undo(environment)
            raise NothingToHit(f"{self.node} has left the cluster")
        return {self.node: was_running}

    async def _crash(self, environment: FaultActions) -> bool:
        return await environment.kill(self.node)

    async def undo(self, environment: FaultActions) -> None:
        if not environment.members.is_vacant(self.node):
            await environment.start(self.node)

    def evidence(self, observed: Observations) -> Evidence | None:
        stalled = observed.increase(self.node, lambda seen: seen.get(DiskCounts).stalled)
        was_hit = stalled or (observed.hit or {}).get(self.node)
        if not was_hit or observed.now.nodes[self.node].pid is not None or observed.listeners(self.node):
            return None
        return {"killed": {self.node: True}, **({"syncs_interrupted": {self.node: stalled}} if stalled else {})}


class PowerLoss(Kill, frozen=True, tag="power"):
    """With a `step`, the power fails before that step of the node's syncs, or soon if the node does not get there."""

    step: Annotated[int, msgspec.Meta(ge=0)] = 0
    sync_delay_ms: Annotated[float, msgspec.Meta(ge=0)] = 0.0

    @property
    def _what(self) -> str:
        return f"loses power before step {self.step} of syncing" if self.step else "loses power"

    async def _crash(self, environment: FaultActions) -> bool:
        disk = DiskSetting(self.sync_delay_ms, volatile=True, torn=True, stall_at=self.step)
        await environment.set_disk(self.node, disk)
        if self.step:
            await environment.sleep(_SYNC_S)
        was_running = await environment.kill(self.node)
        await environment.set_disk(self.node, DiskSetting())  # a new member may start here at any time
        return was_running

    async def undo(self, environment: FaultActions) -> None:
        await environment.set_disk(self.node, DiskSetting())
        await Kill.undo(self, environment)


class Pause(Strike, frozen=True, tag="pause"):
    @property
    def _what(self) -> str:
        return "paused"

    async def apply(self, environment: FaultActions) -> None:
        if not await environment.pause(self.node):
            raise NothingToHit(f"{self.node} is not running")

    async def undo(self, environment: FaultActions) -> None:
        await environment.resume(self.node)

    def evidence(self, observed: Observations) -> Evidence | None:
        return Paused(self.nodes).evidence(observed)

    def remains(self, observed: Observations) -> str | None:
        return Paused(self.nodes).remains(observed)


class Isolation(Strike, frozen=True, tag="cut"):
    @property
    def _what(self) -> str:
        return "cut off"

    async def apply(self, environment: FaultActions) -> None:
        await environment.isolate(self.node)

    async def undo(self, environment: FaultActions) -> None:
        await environment.isolate(None)

    def evidence(self, observed: Observations) -> Evidence | None:
        dropped = observed.caught(observed.now.nodes, PacketFilter.ISOLATE)
        return {"packets_dropped": dropped} if dropped else None

    def lost(self, observed: Observations) -> str | None:
        return filters_lost([*observed.now.nodes], observed.now, PacketFilter.ISOLATE)

    def remains(self, observed: Observations) -> str | None:
        return filters_left(observed.now, PacketFilter.ISOLATE)


class Replay(Strike, frozen=True, tag="replay"):
    @property
    def _what(self) -> str:
        return "gets old packets again"

    async def apply(self, environment: FaultActions) -> None:
        await OldPackets(self.nodes, _REPLAY_S).apply(environment)

    async def undo(self, environment: FaultActions) -> None:
        """Do nothing: they have arrived."""

    def evidence(self, observed: Observations) -> Evidence | None:
        return OldPackets(self.nodes, _REPLAY_S).evidence(observed)


_STRIKES: Mapping[str, type[Kill | Isolation | Pause | Replay]] = {
    "power": PowerLoss,
    "kill": Kill,
    "cut": Isolation,
    "pause": Pause,
    "replay": Replay,
}


class EventFault(Fault, frozen=True, kw_only=True):
    name = "events"
    about = "crashes, cuts off or pauses a node right after something rare has happened there"
    requires = "nodes that write Raft traces"
    proof = "the process is gone or stopped; syncs that were interrupted; packets that were dropped or replayed"
    capability = Capability.KILL
    needs = {
        "power": Capability.DISK,
        "sync": Capability.DISK,
        "cut": Capability.PARTITION,
        "pause": Capability.PAUSE,
        "replay": Capability.PACKET_REPLAY,
    }
    choices = {
        "kind": {"kill": 1, "power": 2, "sync": 6, "cut": 2, "pause": 1, "replay": 2},
        "record": {ANY: 1, **dict.fromkeys([*RARE, COMMON], 0)},
    }
    holds_nodes = is_triggered = True

    kind: str
    record: str

    @classmethod
    def recorded(cls, resolved: Mapping[str, object]) -> Injection:
        strike: Strike = msgspec.convert(resolved, PowerLoss | Kill | Isolation | Pause | Replay)
        return strike

    @property
    def wants_leader(self) -> bool:
        return False

    def resolve(self, view: View, random: Random) -> Strike:
        seen = view.trigger
        if seen is None or seen.node not in view.up:
            raise NothingToHit("nothing has happened at a node that can be hit")
        if self.kind == "cut" and set(view.running) <= {seen.node}:
            raise NothingToHit("no two nodes are running that it would separate")
        when = (seen.node,), seen.kind, seen.age_ms
        if self.kind == "sync":  # while a slow one is under way, the node goes on writing
            return PowerLoss(*when, random.randint(1, _MOST_STEPS), random.choice((0.0, _SLOW_SYNC_MS)))
        return _STRIKES[self.kind](*when)
