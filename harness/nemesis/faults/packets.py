"""Packets: what a node receives from its peers is late, out of order, duplicated, slow or lost; or it comes again."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, replace
from random import Random
from typing import Annotated

import msgspec

from splitbrain.harness.agent.measurements import QueueCounts
from splitbrain.harness.agent.traffic_shaping import Traffic
from splitbrain.harness.environments.base import Capability, FaultActions, Node, PacketFilter
from splitbrain.harness.nemesis.fault import Injection, NodeFault, Observations, filters_left, filters_lost, positive
from splitbrain.harness.nemesis.parameters import rate_kbit, share, time_ms
from splitbrain.harness.nemesis.record import Evidence, with_unseen
from splitbrain.harness.nemesis.targets import WEIGHTS, NothingToHit, View, choose

_KINDS: Mapping[str, Traffic] = {
    "delay": Traffic(delay_ms=50.0, jitter_ms=10.0),
    "loss": Traffic(loss=0.2),
    "duplicate": Traffic(duplicate=0.1),
    "reorder": Traffic(delay_ms=50.0, reorder=0.25),
    "rate": Traffic(rate_kbit=1000.0),
}
"""The defaults of each kind. Jepsen's `net` has the same, but for `duplicate` and `reorder`: 20 %."""


_BEARABLE_MS = 100
_REPLAY = "replay"
_REPLAY_S = 1.0


class ShapedTraffic(Injection, frozen=True):
    kind: str
    traffic: Traffic

    @property
    def _fates(self) -> list[str]:
        """Return what must happen to some packets before the fault is proven."""
        traffic = self.traffic
        fates = {
            "delayed": traffic.delay_ms or traffic.rate_kbit,
            "dropped": traffic.loss,
            "duplicated": traffic.duplicate,
            "reordered": traffic.reorder,
        }
        return [fate for fate, size in fates.items() if size]

    def describe(self) -> str:
        words = ", ".join(f"{name} {size:g}" for name, size in asdict(self.traffic).items() if size)
        return f"{words} to {', '.join(self.nodes)}"

    async def apply(self, environment: FaultActions) -> None:
        await environment.shape(dict.fromkeys(self.nodes, self.traffic))

    async def undo(self, environment: FaultActions) -> None:
        await environment.shape({})

    def evidence(self, observed: Observations) -> Evidence | None:
        """Return how many packets met each fate. There must be some of each, and each node's filter must catch some.

        Not some of each at every node: of the few packets that a node gets in a short time, none may be overtaken.
        """
        met = {
            f"packets_{fate}": positive((node, _count(observed, node, fate)) for node in self.nodes)
            for fate in self._fates
        }
        caught = observed.caught(self.nodes, PacketFilter.SHAPE) if all(met.values()) else {}
        return with_unseen(met, [node for node in self.nodes if node not in caught]) if any(met.values()) else None

    def lost(self, observed: Observations) -> str | None:
        needs_queue = self.traffic != Traffic(loss=self.traffic.loss)
        idle = [node for node in self.nodes if needs_queue and not observed.now.nodes[node].get(QueueCounts).running]
        if idle:
            return f"the queue of {', '.join(idle)} is gone"
        return filters_lost(self.nodes, observed.now, PacketFilter.SHAPE)

    def remains(self, observed: Observations) -> str | None:
        return filters_left(observed.now, PacketFilter.SHAPE)


class OldPackets(Injection, frozen=True):
    """Packets that peers and clients sent to the nodes in the last seconds arrive once more, within `replay_s`."""

    replay_s: Annotated[float, msgspec.Meta(ge=0)]

    def describe(self) -> str:
        return f"old packets to {', '.join(self.nodes)}"

    async def apply(self, environment: FaultActions) -> None:
        have_any = await environment.on_all(self.nodes, lambda node: environment.replay(node, self.replay_s))
        if not any(have_any.values()):
            raise NothingToHit("no packets were sent there lately")

    async def undo(self, environment: FaultActions) -> None:
        """Do nothing: what is on its way arrives."""

    def evidence(self, observed: Observations) -> Evidence | None:
        replayed = positive((node, _count(observed, node, "replayed")) for node in self.nodes)
        return {"packets_replayed": replayed} if replayed else None

    def remains(self, observed: Observations) -> str | None:
        return None


def _count(observed: Observations, node: Node, fate: str) -> int:
    """Return how many packets met that fate. Without a queue, all that the filter caught were dropped."""
    now = observed.now.nodes.get(node)
    if fate == "dropped" and now is not None and not now.get(QueueCounts).running:
        return observed.increase(node, lambda seen: seen.caught.get(PacketFilter.SHAPE, 0))
    return observed.increase(node, lambda seen: getattr(seen.get(QueueCounts), fate))


class PacketsFault(NodeFault, frozen=True, kw_only=True):
    name = "packets"
    about = "delays, loses, duplicates, reorders or throttles packets from peers, or replays old ones"
    requires = "iptables and NET_ADMIN, or a private namespace; statistic, NFQUEUE and TEE in the kernel"
    proof = "packets that each node's filter dropped, or that its queue delayed, duplicated or reordered"
    capability = Capability.PACKET_QUEUE
    needs = {
        "loss": Capability.PACKET_LOSS,
        "duplicate": Capability.PACKET_DUPLICATE,
        _REPLAY: Capability.PACKET_REPLAY,
    }
    choices = {"kind": dict.fromkeys([*_KINDS, _REPLAY], 1), "target": {**WEIGHTS, "all": 10}}
    parameters = {
        "delay": time_ms("50ms"),
        "jitter": time_ms("10ms"),
        "loss": share("20%"),
        "duplicate": share("10%"),
        "reorder": share("25%"),
        "rate": rate_kbit("1mbit"),
    }
    kind_of = {**{kind: kind for kind in _KINDS}, "jitter": "delay"}
    needs_peers = True

    kind: str
    delay: float | None = None
    jitter: float | None = None
    loss: float | None = None
    duplicate: float | None = None
    reorder: float | None = None
    rate: float | None = None

    @classmethod
    def recorded(cls, resolved: Mapping[str, object]) -> Injection:
        return msgspec.convert(resolved, OldPackets if "replay_s" in resolved else ShapedTraffic)

    @classmethod
    def conflict(cls, answers: Mapping[str, object]) -> str | None:
        """Return why these answers contradict each other. Kinds may be combined; jitter is limited by the delay."""
        if answers.get("kind") == _REPLAY:
            return super().conflict(answers)
        if "jitter" not in answers:
            return None
        fault = cls.requested({"target": "one", **answers})
        too_much = fault.jitter is not None and fault.jitter > fault._delay_ms
        return f"jitter must not exceed the delay, which is {fault._delay_ms:g} ms" if too_much else None

    takes_minority = False

    @classmethod
    def is_bearable(cls, answers: Mapping[str, object]) -> bool:
        """Return whether packets are only late, and much less than any election takes."""
        parameters = answers.keys() - {"kind", "target"}
        fault = cls.requested({"target": "one", **answers}) if answers.get("kind") == "delay" else None
        return fault is not None and parameters <= {"delay", "jitter"} and fault._delay_ms <= _BEARABLE_MS

    @property
    def _delay_ms(self) -> float:
        return _KINDS[self.kind].delay_ms if self.delay is None else self.delay

    @property
    def _traffic(self) -> Traffic:
        """Return the defaults of the kind, with the given parameters."""
        usual = _KINDS[self.kind]
        given = {
            "delay_ms": self.delay,
            "jitter_ms": min(usual.jitter_ms if self.jitter is None else self.jitter, self._delay_ms),
            "loss": self.loss,
            "duplicate": self.duplicate,
            "reorder": self.reorder,
            "rate_kbit": self.rate,
        }
        return replace(usual, **{name: size for name, size in given.items() if size is not None})

    def resolve(self, view: View, random: Random) -> Injection:
        # A node that no packet reaches would show nothing.
        nodes = choose(self.target, view.hearing, random)
        return OldPackets(nodes, _REPLAY_S) if self.kind == _REPLAY else ShapedTraffic(nodes, self.kind, self._traffic)
