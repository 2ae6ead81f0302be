"""The points of a run's nodes: the moments at which a layer can hold a node until a fault has been injected.

The disk layer holds a node between file operations, and the link layer holds a request to a helper.
`agent.disk_layer.points` and `agent.link_layer.points` are the other side.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

import msgspec

from splitbrain.harness.agent.link_layer.names import parse_point

ContextsByPoint = Mapping[str, Sequence[str]]
"""Names of points, each with some of its contexts. These tell its calls apart; see `agent.disk_layer.contexts`."""


class Point(msgspec.Struct, frozen=True, omit_defaults=True):
    """A crash point at which a node waited for a fault."""

    node: str
    """The node that waited."""
    name: str
    """The name of the crash point."""
    path: str
    """The real path below `node.data`, or the real request to a helper."""
    time_ns: int
    """About when the node began to wait, on the history's clock."""
    context: str | None = None
    """The context of the crash point. A point that was stored without a context matches any context."""

    def __str__(self) -> str:
        return f"`{self.name}` on {self.node}"

    @property
    def is_request(self) -> bool:
        return parse_point(self.name) is not None

    @property
    def pattern(self) -> str:
        return format_exact_pattern(self.name)

    @property
    def context_pattern(self) -> str | None:
        return format_context_pattern(self.context)


def format_exact_pattern(name: str) -> str:
    """Return a regular expression that matches only this point. It is easier to read than that of `re.escape`."""
    return "^" + re.sub(r"[.^$*+?{}\[\]\\|()]", r"\\\g<0>", name) + "$"


def is_exact_pattern(pattern: str | None) -> bool:
    """Return whether the pattern is written as in a record. If nothing matches it, the program has probably changed."""
    return pattern is not None and pattern.startswith("^") and pattern.endswith("$")


def names_helper(pattern: str) -> bool:
    """Return whether the pattern begins with a helper, as `after db: COMMIT` does, and so matches only requests."""
    return re.match(r"\^?((before|after) )?[\w.\\-]+: ", pattern) is not None


def format_context_pattern(context: str | None) -> str | None:
    """Return a regular expression that matches only this context. None stands for any."""
    return None if context is None else format_exact_pattern(context)


def format_choice_pattern(contexts: Iterable[str]) -> str:
    """Return a regular expression that matches only these contexts."""
    return "|".join(map(format_exact_pattern, contexts))


def add_points_before(passed: ContextsByPoint) -> ContextsByPoint:
    """Return the points together with the one before each call, which has the same contexts.

    Nodes do not report the point before a write, at which an I/O error aims.
    """
    before = {re.sub("^after ", "before ", point): contexts for point, contexts in passed.items()}
    return {**before, **passed}


def group_contexts(pairs: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """Return the distinct contexts of each point, given pairs of a point and a context."""
    grouped: dict[str, list[str]] = {}
    for point, context in dict.fromkeys(pairs):
        grouped.setdefault(point, []).append(context)
    return grouped


class PointWatch(msgspec.Struct, frozen=True):
    """A request to hold each of the nodes at its next point that matches the pattern and is not skipped.

    The call's context must match the pattern `context`, if there is one, and not be skipped either. The point must
    also match the pattern `within`, if the fault is possible only at some points.
    """

    nodes: tuple[str, ...]
    pattern: str
    skipped: tuple[str, ...] = ()
    context: str | None = None
    skipped_contexts: ContextsByPoint = {}
    within: str | None = None

    def list_contexts(self, passed: ContextsByPoint) -> list[str]:
        """Return the contexts in which the nodes have passed the points that match the pattern."""
        matching: set[str] = set()
        for point, contexts in add_points_before(passed).items():
            if re.search(self.pattern, point) and re.search(self.within or "", point):
                matching.update(contexts)
        return sorted(matching)


class PointNames:
    """The translation between the names that the layers use and those of the harness. This one changes nothing."""

    def hide(self, name: str) -> str:
        """Return the harness's name for a point or a context of a layer."""
        return name

    def restore(self, names: Iterable[str]) -> list[str]:
        """Return every name that a layer may have for these points or contexts."""
        return list(names)

    def restore_pattern(self, pattern: str) -> str:
        """Return a pattern for the names of a layer, given a pattern for those of the harness."""
        return pattern


LayerCall = Callable[[str, str, Mapping[str, object]], Awaitable[object]]
"""Sends a verb with its arguments to one layer of a node, and returns the reply."""


class CrashPoints:
    """The points of all nodes, in the layers that these calls reach. All methods may raise `EnvironmentFailure`."""

    def __init__(self, layers: Sequence[LayerCall], names: PointNames) -> None:
        self._layers = layers
        self._names = names
        self._claimed: dict[str, LayerCall] = {}
        """The layer of the point that was claimed last at each node."""

    async def _call_layers(self, node: str, verb: str, arguments: Mapping[str, object]) -> list[object]:
        return [await call(node, verb, arguments) for call in self._layers]

    async def watch(self, node: str, watch: PointWatch) -> None:
        """Replace the node's watch. It need not be running."""
        names = self._names
        arguments = {
            "pattern": names.restore_pattern(watch.pattern),
            "skipped": names.restore(watch.skipped),
            "context": watch.context and names.restore_pattern(watch.context),
            "skipped_contexts": {
                name: names.restore(contexts)
                for point, contexts in watch.skipped_contexts.items()
                for name in names.restore([point])
            },
            "within": watch.within,
        }
        await self._call_layers(node, "watch_points", arguments)

    async def unwatch(self, node: str) -> ContextsByPoint:
        """End the node's watch, and any hold that was not claimed. Return the points that it came to meanwhile."""
        replies = await self._call_layers(node, "watch_points", {"pattern": None})
        return {
            self._names.hide(point): list(map(self._names.hide, contexts))
            for passed in msgspec.convert(replies, list[dict[str, list[str]]])
            for point, contexts in passed.items()
        }

    async def claim(self, node: str, now_ns: int) -> Point | None:
        """Return the point at which the node is held, if any. It stays there until it is killed or released."""
        for call in self._layers:
            if reply := msgspec.convert(await call(node, "claim_point", {}), dict[str, str] | None):
                self._claimed[node] = call
                hide = self._names.hide
                return Point(node, hide(reply["name"]), reply["path"], now_ns, hide(reply["context"]))
        return None

    async def find_state(self, node: str) -> str:
        """Return whether the node is still `held` at the claimed point, was `killed` there, or has been `released`."""
        return str(await self._claimed.get(node, self._layers[0])(node, "find_hold_state", {}))

    async def release(self, node: str) -> None:
        """Let the node continue from the claimed point."""
        await self._call_layers(node, "release_point", {})

    async def count(self, nodes: Sequence[str]) -> Counter[str]:
        """Return how often the nodes have come to each point since their setup."""
        counts = Counter[str]()
        for node in nodes:
            for reply in await self._call_layers(node, "count_points", {}):
                for point, count in msgspec.convert(reply, dict[str, int]).items():
                    counts[self._names.hide(point)] += count
        return counts

    async def count_contexts(self, nodes: Sequence[str]) -> Counter[tuple[str, str]]:
        """Return how often the nodes have come to each pair of a point and a context since their setup."""
        counts = Counter[tuple[str, str]]()
        for node in nodes:
            for reply in await self._call_layers(node, "count_contexts", {}):
                for point, contexts in msgspec.convert(reply, dict[str, dict[str, int]]).items():
                    for context, count in contexts.items():
                        counts[self._names.hide(point), self._names.hide(context)] += count
        return counts


class Disturbance(msgspec.Struct, frozen=True):
    """A request that the link layer has disturbed. `reply` is the status of the reply that the node did not get."""

    point: str | None
    context: str
    request: str
    reply: str | None
    is_done: bool


class RequestProxies(ABC):
    """The proxies of the link layer, which can disturb a request. All methods may raise `EnvironmentFailure`."""

    @abstractmethod
    async def arm(self, node: str, outcome: str, helper: str | None, delay_s: float) -> None:
        """Disturb the request at the node's claimed point, or else its next suitable write to `helper` or to any."""

    @abstractmethod
    async def read_disturbance(self, node: str) -> Disturbance | None:
        """Return the request that the last `arm` has hit; None if it has hit none."""

    @abstractmethod
    async def disarm(self, node: str) -> None:
        """Disturb no further request. A disturbance that has begun is still carried out."""
