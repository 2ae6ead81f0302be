"""Count the points that a node's requests come to, make a request wait, and choose the request to disturb.

The verbs for points are the same as in `disk_layer.points`. A hold delays only its own connection, so to the node the
helper is just slow.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from ..holds import MAX_HOLD_S, MAX_POINTS, Watch, count_context
from ..measurements import HELD, KILLED, RELEASED
from .names import POINTS_BY_OUTCOME, RequestPoint

VERBS = (
    *("watch_points", "claim_point", "find_hold_state", "release_point", "note_kill", "count_points"),
    *("count_contexts", "arm", "read_disturbance", "disarm"),
)

FIRST_WRITE = "no earlier write"
"""The context of the requests that precede the node's first write to their helper."""


@dataclass
class Disturbance:
    """An outcome that the harness has asked for. It has a `point` once it has met its request.

    `reply` is the status of the reply that the node has not got, if there was a reply.
    """

    id: str
    outcome: str
    helper: str | None
    delay_s: float
    point: str | None = None
    context: str = ""
    request: str = ""
    reply: str | None = None
    is_done: bool = False

    def fits(self, point: RequestPoint) -> bool:
        return (
            self.helper in (None, point.helper) and re.search(POINTS_BY_OUTCOME[self.outcome], str(point)) is not None
        )


@dataclass
class Hold:
    """A request that waits at a point. `ended` gets the disturbance that is to hit the request, if any."""

    point: RequestPoint
    context: str
    request: str
    state: str = HELD
    ended: asyncio.Future[Disturbance | None] = field(default_factory=asyncio.Future)

    def end(self, state: str, disturbance: Disturbance | None = None) -> None:
        if self.state != HELD:
            return
        self.state = state
        if disturbance is not None:
            disturbance.point = str(self.point)
            disturbance.context = self.context
            disturbance.request = self.request
        self.ended.set_result(disturbance)

    def abandon(self) -> None:
        """Note that the connection has ended by itself. A disturbance that has just chosen it waits for another."""
        self.end(RELEASED)
        if (disturbance := self.ended.result()) is not None:
            disturbance.point = None


class RequestPoints:
    """The points of one node's requests."""

    def __init__(self) -> None:
        self._counts = Counter[str]()
        self._context_counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._passed: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._last_writes: dict[str, str] = {}
        self._watch: Watch | None = None
        self._hold: Hold | None = None
        self._claimed: Hold | None = None
        self._disturbance: Disturbance | None = None

    # -- for connections

    def advance_context(self, point: RequestPoint) -> str:
        """Return the context of a new request, which is the node's previous write to the same helper."""
        context = self._last_writes.get(point.helper, FIRST_WRITE)
        if not point.is_read:
            self._last_writes[point.helper] = point.request
        return context

    def reach(self, point: RequestPoint, context: str, request: str) -> Hold | None:
        """Count the point. Return a hold if the request has to wait there, or is to be disturbed."""
        name = str(point)
        if len(self._counts) < MAX_POINTS or name in self._counts:
            self._counts[name] += 1
            count_context(self._context_counts[name], context)
            if self._watch is not None:
                count_context(self._passed[name], context)

        armed = self._disturbance
        if armed is not None and armed.point is None and not point.is_read and armed.fits(point):
            hold = Hold(point, context, request)
            hold.end(KILLED, armed)
            return hold
        if self._is_holding or not self._is_watched(point, context):
            return None
        hold = self._hold = Hold(point, context, request)
        asyncio.get_running_loop().call_later(MAX_HOLD_S, hold.end, RELEASED)
        return hold

    @property
    def _is_holding(self) -> bool:
        return self._hold is not None and self._hold.state == HELD

    def _is_watched(self, point: RequestPoint, context: str) -> bool:
        """A pattern may leave out the helper, as in `after COMMIT`."""
        watch = self._watch
        return watch is not None and watch.matches(str(point), context, f"{point.moment} {point.request}")

    # -- verbs for points

    def watch_points(
        self,
        pattern: str | None,
        skipped: Collection[str] = (),
        context: str | None = None,
        skipped_contexts: Mapping[str, Collection[str]] | None = None,
        within: str | None = None,
    ) -> dict[str, list[str]]:
        self._watch = None if pattern is None else Watch.compile(pattern, skipped, context, skipped_contexts, within)
        if self._hold is not None and self._hold is not self._claimed:
            self._hold.end(RELEASED)
        if pattern is not None:
            self._passed.clear()
        return {point: list(counts) for point, counts in self._passed.items()}

    def claim_point(self) -> dict[str, str] | None:
        hold = self._hold
        if hold is None or hold.state != HELD or (hold is self._claimed and self._watch is not None):
            return None
        self._watch = None
        self._claimed = hold
        return {"name": str(hold.point), "context": hold.context, "path": hold.request}

    def find_hold_state(self) -> str:
        return self._claimed.state if self._claimed else RELEASED

    def release_point(self) -> None:
        if self._claimed is not None:
            self._claimed.end(RELEASED)

    def note_kill(self) -> None:
        self._last_writes.clear()
        if self._hold is not None:
            self._hold.end(KILLED)

    def count_points(self, reset: bool = False) -> dict[str, int]:
        if reset:
            self._counts.clear()
            self._context_counts.clear()
        return dict(self._counts)

    def count_contexts(self) -> dict[str, dict[str, int]]:
        return {point: dict(counts) for point, counts in self._context_counts.items()}

    # -- verbs for the fault `link`

    def arm(self, request: str, outcome: str, helper: str | None, delay_s: float) -> None:
        """Disturb the request at the claimed point, or else the next suitable write. `request` is a unique id."""
        if self._disturbance is not None and self._disturbance.id == request:  # the harness has repeated its request
            return
        disturbance = self._disturbance = Disturbance(request, outcome, helper, delay_s)
        if self._claimed is not None and disturbance.fits(self._claimed.point):
            self._claimed.end(KILLED, disturbance)

    def read_disturbance(self) -> dict[str, object] | None:
        return None if self._disturbance is None else dict(vars(self._disturbance))

    def disarm(self) -> None:
        """Disturb no further request. A disturbance that has begun is still carried out."""
        if self._disturbance is not None and self._disturbance.point is None:
            self._disturbance = None
