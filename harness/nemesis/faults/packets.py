"""Packet faults: traffic from a node's peers is delayed, reordered, duplicated, throttled, dropped or replayed.

A fault that shapes traffic needs two kinds of evidence:

- On every target node, the fault's rule must have matched packets from other nodes. splitbrain's own packets do not
  count.
- On at least one target node, the effect itself must be seen, such as a reordered packet.

`agent.network` describes the mechanisms on real nodes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import asdict, replace
from random import Random
from typing import Annotated

import msgspec

from splitbrain.checkers.history.display import pluralize
from splitbrain.harness.agent.measurements import QueueCounts
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability, Node, PacketFilter
from splitbrain.harness.nemesis.fault import EVERY_NODE, HELPER_PARAMETER, About, NodeFault
from splitbrain.harness.nemesis.history import Evidence, with_unproved_nodes
from splitbrain.harness.nemesis.injection import (
    Injection,
    Observations,
    describe_missing_filters,
    describe_remaining_filters,
    nonzero_counts,
)
from splitbrain.harness.nemesis.targets import (
    TARGET_WEIGHTS,
    ClusterView,
    NoTargetError,
    choose_helper_users,
    choose_nodes,
)
from splitbrain.harness.nemesis.units import rate_kbit, share, time_ms

_KINDS: Mapping[str, Traffic] = {
    "delay": Traffic(delay_ms=50.0, jitter_ms=10.0),
    "loss": Traffic(loss=0.2),
    "duplicate": Traffic(duplicate=0.1),
    "reorder": Traffic(delay_ms=50.0, reorder=0.25),
    "rate": Traffic(rate_kbit=1000.0),
}
"""The defaults of each kind. They match Jepsen's `net`, except that Jepsen uses 20 % for `duplicate` and `reorder`."""


_MAX_TOLERABLE_DELAY_MS = 100
_REPLAY = "replay"
_REPLAY_S = 1.0


class ShapedTraffic(Injection, frozen=True):
    kind: str
    traffic: Traffic

    @property
    def _expected_effects(self) -> list[str]:
        """The effects that some packets must show for the fault to be proved."""
        traffic = self.traffic
        effects = {
            "delayed": traffic.delay_ms or traffic.rate_kbit,
            "dropped": traffic.loss,
            "duplicated": traffic.duplicate,
            "reordered": traffic.reorder,
        }
        return [effect for effect, size in effects.items() if size]

    def describe(self) -> str:
        words = ", ".join(f"{name} {size:g}" for name, size in asdict(self.traffic).items() if size)
        return f"{words} to {', '.join(self.nodes)}"

    async def apply(self, cluster: Cluster) -> None:
        await cluster.environment.shape(dict.fromkeys(self.nodes, self.traffic))

    async def undo(self, cluster: Cluster) -> None:
        await cluster.environment.shape({})

    def evidence(self, observed: Observations) -> Evidence | None:
        """Return the number of packets with each effect. Every effect must occur, and every node's filter must match
        packets.

        An effect need not occur on every node: a node gets few packets in a short time, and possibly none is reordered.
        """
        counts = {
            f"packets_{effect}": nonzero_counts((node, _count_packets(observed, node, effect)) for node in self.nodes)
            for effect in self._expected_effects
        }
        caught = observed.caught(self.nodes, PacketFilter.SHAPE) if all(counts.values()) else {}
        return (
            with_unproved_nodes(counts, [node for node in self.nodes if node not in caught])
            if any(counts.values())
            else None
        )

    def lost(self, observed: Observations) -> str | None:
        """Report a missing filter, or a missing queue if the traffic needs one."""
        needs_queue = self.traffic != Traffic(loss=self.traffic.loss)
        idle = [node for node in self.nodes if needs_queue and not observed.now.nodes[node].get(QueueCounts).running]
        if idle:
            return f"the queue of {', '.join(idle)} is gone"
        return describe_missing_filters(self.nodes, observed.now, PacketFilter.SHAPE)

    def remains(self, observed: Observations) -> str | None:
        return describe_remaining_filters(observed.now, PacketFilter.SHAPE)


class ShapedHelperTraffic(ShapedTraffic, frozen=True):
    """An injection into the packets that the nodes receive from helpers."""

    helpers: tuple[str, ...]

    def describe(self) -> str:
        return f"{super().describe()} from the {pluralize('helper', len(self.helpers))} {', '.join(self.helpers)}"

    async def apply(self, cluster: Cluster) -> None:
        await cluster.helpers.shape(self.helpers, dict.fromkeys(self.nodes, self.traffic))

    async def undo(self, cluster: Cluster) -> None:
        await cluster.helpers.end_shaping()

    def evidence(self, observed: Observations) -> Evidence | None:
        """Leave out the nodes that have received nothing, since they may not use the helpers."""
        users = tuple(observed.caught(self.nodes, PacketFilter.SHAPE))
        return ShapedTraffic(users, self.kind, self.traffic).evidence(observed)


class ReplayedPackets(Injection, frozen=True):
    """An injection that repeats old packets.

    The packets that peers and clients sent to the nodes in the last seconds arrive once more, within `replay_s`.
    """

    replay_s: Annotated[float, msgspec.Meta(ge=0)]

    def describe(self) -> str:
        return f"old packets to {', '.join(self.nodes)}"

    async def apply(self, cluster: Cluster) -> None:
        have_any = await cluster.on_all(
            self.nodes, lambda node: cluster.environment.redeliver_packets(node, self.replay_s)
        )
        if not any(have_any.values()):
            raise NoTargetError("no packets were sent there lately")

    async def undo(self, cluster: Cluster) -> None:
        """Do nothing: packets that are in flight are still delivered."""

    def evidence(self, observed: Observations) -> Evidence | None:
        replayed = nonzero_counts((node, _count_packets(observed, node, "replayed")) for node in self.nodes)
        return {"packets_replayed": replayed} if replayed else None

    def remains(self, observed: Observations) -> str | None:
        return None


def _count_packets(observed: Observations, node: Node, effect: str) -> int:
    """Return how many packets showed the effect. Without a queue, every packet that the filter matched was dropped."""
    now = observed.now.nodes.get(node)
    if effect == "dropped" and now is not None and not now.get(QueueCounts).running:
        return observed.increase(node, lambda observation: observation.caught.get(PacketFilter.SHAPE, 0))
    return observed.increase(node, lambda observation: getattr(observation.get(QueueCounts), effect))


_EFFECTS = {
    "delay": "delays the packets that the node receives from other nodes",
    "loss": "drops some of the packets that the node receives from other nodes",
    "duplicate": "duplicates some of the packets that the node receives from other nodes",
    "reorder": "changes the order of the packets that the node receives from other nodes",
    "rate": "limits the bandwidth for the packets that the node receives from other nodes",
    "replay": "delivers old packets and requests to the node again",
}


class PacketsFault(NodeFault, frozen=True, kw_only=True):
    name = "packets"
    about = About(
        does="delays, loses, duplicates, reorders or throttles packets from peers, or replays old packets",
        requires="iptables and NET_ADMIN, or a private namespace; statistic, NFQUEUE and TEE in the kernel",
        proof="packets that each node's filter dropped, or that its queue delayed, duplicated or reordered",
        kinds=_EFFECTS,
    )
    capability = Capability.PACKET_QUEUE
    capability_by_kind = {
        "loss": Capability.PACKET_LOSS,
        "duplicate": Capability.PACKET_DUPLICATE,
        _REPLAY: Capability.PACKET_REPLAY,
    }
    choices = {"kind": dict.fromkeys([*_KINDS, _REPLAY], 1), "target": {**TARGET_WEIGHTS, "all": 10}}
    parameters = {
        "delay": time_ms("50ms"),
        "jitter": time_ms("10ms"),
        "loss": share("20%"),
        "duplicate": share("10%"),
        "reorder": share("25%"),
        "rate": rate_kbit("1mbit"),
    }
    kind_by_parameter = {**{kind: kind for kind in _KINDS}, "jitter": "delay"}
    text_parameters = HELPER_PARAMETER
    needs_peers = follows_traffic = True

    target: str = EVERY_NODE
    kind: str
    delay: float | None = None
    jitter: float | None = None
    loss: float | None = None
    duplicate: float | None = None
    reorder: float | None = None
    rate: float | None = None

    @classmethod
    def decode_injection(cls, resolved: Mapping[str, object]) -> Injection:
        if "helpers" in resolved:
            return msgspec.convert(resolved, ShapedHelperTraffic)
        return msgspec.convert(resolved, ReplayedPackets if "replay_s" in resolved else ShapedTraffic)

    @classmethod
    def find_conflict(cls, request: Mapping[str, object]) -> str | None:
        """Return an error message if the options conflict. Kinds may be combined; jitter must not exceed the delay."""
        if request.get("kind") == _REPLAY:
            return super().find_conflict(request)
        if "jitter" not in request:
            return None
        fault = cls.from_request({"target": "one", **request})
        too_much = fault.jitter is not None and fault.jitter > fault._delay_ms
        return f"jitter must not exceed the delay, which is {fault._delay_ms:g} ms" if too_much else None

    takes_minority = False

    @classmethod
    def is_tolerable(cls, request: Mapping[str, object]) -> bool:
        """Return whether packets are only delayed, and by much less than any election timeout."""
        parameters = request.keys() - {"kind", "target"}
        fault = cls.from_request({"target": "one", **request}) if request.get("kind") == "delay" else None
        return fault is not None and parameters <= {"delay", "jitter"} and fault._delay_ms <= _MAX_TOLERABLE_DELAY_MS

    @property
    def _delay_ms(self) -> float:
        """The requested delay, or else the default of the fault's kind."""
        return _KINDS[self.kind].delay_ms if self.delay is None else self.delay

    @property
    def _traffic(self) -> Traffic:
        """Return the defaults of the kind, with the given parameters."""
        defaults = _KINDS[self.kind]
        overrides = {
            "delay_ms": self.delay,
            "jitter_ms": min(defaults.jitter_ms if self.jitter is None else self.jitter, self._delay_ms),
            "loss": self.loss,
            "duplicate": self.duplicate,
            "reorder": self.reorder,
            "rate_kbit": self.rate,
        }
        return replace(defaults, **{name: size for name, size in overrides.items() if size is not None})

    def resolve(self, view: ClusterView, random: Random) -> Injection:
        # Nodes that talk only through helpers have no packets from peers.
        helpers = view.used_helpers if self.helper is None else (self.helper,)
        if helpers:
            users = choose_helper_users(self.target, view, random)
            return ShapedHelperTraffic(users, self.kind, self._traffic, helpers)
        # The fault could not be proved on a node that no packet reaches. A scenario may heal that link later.
        nodes = choose_nodes(self.target, view if view.named else view.only_reachable, random)
        return (
            ReplayedPackets(nodes, _REPLAY_S)
            if self.kind == _REPLAY
            else ShapedTraffic(nodes, self.kind, self._traffic)
        )


def spell_out_units(description: str) -> str:
    """Return a fault's description with `delay 50 ms` for `delay_ms 50`. The text in histories cannot change."""
    description = re.sub(r"\b(delay|jitter)_ms ([\d.e+-]+)", r"\1 \2 ms", description)
    return re.sub(r"\brate_kbit ([\d.e+-]+)", r"rate \1 kbit/s", description)
