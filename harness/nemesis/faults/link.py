"""The fault `link`: one request of a node to a helper is disturbed, while both keep running.

A partition delays bytes, and TCP delivers them afterwards. This fault breaks the connection instead, so the node cannot
know whether its request has taken effect. That is how a retry commits twice. `agent.link_layer` carries it out.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from random import Random
from typing import Annotated

from msgspec import Meta

from splitbrain.harness.agent.link_layer.names import (
    AFTER,
    BEFORE,
    ERROR,
    LATE,
    LOSE_REPLY,
    LOSE_REQUEST,
    POINTS_BY_OUTCOME,
)
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.environments.points import Disturbance, Point
from splitbrain.harness.nemesis.fault import AT, HELPER, HELPER_PARAMETER, About, NodeFault
from splitbrain.harness.nemesis.faults.custom import custom_fault_type
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, ClusterView, NoTargetError, choose_nodes
from splitbrain.harness.nemesis.units import time_ms

_DELAY = time_ms("1500ms", maximum=60_000)

_EFFECTS = {
    LOSE_REPLY: "lets the helper carry out a request, and closes the connection instead of delivering the reply",
    LOSE_REQUEST: "closes the connection to the helper instead of delivering a request",
    LATE: "resets the connection to the helper, and delivers the request afterwards",
    ERROR: "lets the helper carry out an HTTP request, and answers it with the status 500",
}


class DisturbedRequest(Injection, frozen=True, omit_defaults=True):
    """An injection into one request of each node: the request at which the node is held, or else its next write."""

    kind: str = ""
    helper: str | None = None
    delay_s: Annotated[float, Meta(ge=0, le=60)] = 0.0

    def describe(self) -> str:
        delay = f" by {self.delay_s:g} s" if self.kind == LATE else ""
        return f"{self.kind}{delay} on {', '.join(self.nodes)}"

    async def apply(self, cluster: Cluster) -> Mapping[Node, Disturbance]:
        hits = await cluster.helpers.disturb(self.nodes, self.kind, self.helper, self.delay_s)
        if not hits:
            request = "HTTP request that writes" if self.kind == ERROR else "request that writes"
            raise NoTargetError(f"{', '.join(self.nodes)} sent no {request} to {self.helper or 'a helper'}")
        return hits

    async def undo(self, cluster: Cluster) -> None:
        """Do nothing: the connection is gone, and the node has to open another."""

    def find_point(self, observed: Observations) -> Point | None:
        for node, hit in _select_hits(observed).items():
            return Point(node, str(hit.point), hit.request, observed.before.time_ns, hit.context)
        return None

    def evidence(self, observed: Observations) -> Evidence | None:
        hits = _select_hits(observed)
        requests = {node: hit.request for node, hit in hits.items()}
        replies = {node: hit.reply for node, hit in hits.items() if hit.reply}
        return {"request": requests, "withheld_reply": replies} if hits else None

    def remains(self, observed: Observations) -> str | None:
        return None


def _select_hits(observed: Observations) -> dict[Node, Disturbance]:
    return {node: hit for node, hit in (observed.hit or {}).items() if isinstance(hit, Disturbance)}


class LinkFault(NodeFault, frozen=True, kw_only=True):
    name = "link"
    about = About(
        does="breaks the connection to a helper during one request: loses the reply or the request, or delays it",
        requires="a helper; iptables and NET_ADMIN, or a private namespace; NAT and NFQUEUE in the kernel",
        proof="the request, and the reply that the node did not get",
        kinds=_EFFECTS,
    )
    capability = Capability.LINK
    # An error is possible only in HTTP, so it is never drawn.
    choices = {
        "kind": {LOSE_REPLY: 3, LOSE_REQUEST: 1, LATE: 2, ERROR: 0},
        "target": {**dict.fromkeys(TARGET_WEIGHTS, 0), "one": 1},
    }
    parameters = {"delay": _DELAY}
    kind_by_parameter = {"delay": LATE}
    text_parameters = HELPER_PARAMETER
    injection = DisturbedRequest
    is_in_all = False
    pace = (0.05, 0.45)

    target: str = "one"
    kind: str = LOSE_REPLY
    delay: Annotated[float, Meta(ge=0, le=60_000)] = _DELAY.default

    @classmethod
    def find_problem(cls, request: Mapping[str, object]) -> str | None:
        """A request without a kind may be for a custom fault of this name."""
        return super().find_problem(request) if "kind" in request else custom_fault_type(cls.name).find_problem(request)

    @classmethod
    def find_conflict(cls, request: Mapping[str, object]) -> str | None:
        kind = str(request.get("kind"))
        moment = re.match(rf"\^?({BEFORE}|{AFTER}) ", str(request.get(AT)))
        if moment and kind in _EFFECTS and not POINTS_BY_OUTCOME[kind].startswith(f"^{moment[1]}"):
            return f"{cls.name}:{kind} is not possible {moment[1]} a request; leave out `{moment[1]}`"
        return super().find_conflict(request)

    @classmethod
    def restrict_points(cls, request: Mapping[str, object]) -> str | None:
        if "kind" not in request:
            return None
        points = POINTS_BY_OUTCOME[str(request["kind"])]
        return points.replace(r"\S+", re.escape(str(request[HELPER]))) if HELPER in request else points

    def resolve(self, view: ClusterView, random: Random) -> DisturbedRequest:
        delay_s = self.delay / 1000 if self.kind == LATE else 0.0
        return DisturbedRequest(choose_nodes(self.target, view, random), self.kind, self.helper, delay_s)
