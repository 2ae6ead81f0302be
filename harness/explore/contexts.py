"""Remember the contexts of each crash point, so that the sweep crashes each of its calls in turn.

A node is held at the first call that matches. To get to the second of two calls at one point, an episode must therefore
skip the context of the first. `agent.disk_layer.contexts` says what a context is.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from splitbrain.harness.environments.points import ContextsByPoint, add_points_before
from splitbrain.harness.safety.untrusted import Count

PointName = Annotated[str, Meta(pattern=r"\A[ -~]{1,300}\Z")]
"""Printable ASCII of bounded length, such as `after rename snapshot`, since a stored sweep is untrusted."""
Context = PointName

MAX_CONTEXTS: Final = 8
"""How many contexts of a point are told apart. In a pool of threads, any call may follow any other."""


class Contexts(Struct):
    """The contexts of a sweep's points.

    `reachable` has the contexts by activity and point. `hits` counts crashes by profile, point, context and kind.
    """

    reachable: dict[str, dict[PointName, list[Context]]] = {}
    hits: dict[str, dict[PointName, dict[Context, dict[str, Count]]]] = {}

    def has_untried(self, profile: str, activity: str, point: str, crash: str) -> bool:
        """Return whether the point has a reachable context that has not had this kind of crash."""
        # At the bound, the node may be held in contexts that are not counted, and the point would stay first for ever.
        is_below_bound = len(self.hits.get(profile, {}).get(point, ())) < MAX_CONTEXTS
        return is_below_bound and self._count_fewest_tries(profile, activity, point, crash) == 0

    def list_skipped(self, profile: str, activity: str, point: str, crash: str) -> list[str]:
        """Return the contexts of the point that have had this kind of crash more often than a reachable one."""
        fewest = self._count_fewest_tries(profile, activity, point, crash)
        if fewest is None:
            return []
        return [context for context, hits in self.hits[profile][point].items() if hits.get(crash, 0) > fewest]

    def _count_fewest_tries(self, profile: str, activity: str, point: str, crash: str) -> int | None:
        """Return the tries of the reachable context that has had fewest; None if there is nothing to compare."""
        hits = self.hits.get(profile, {}).get(point)
        if not hits:
            return None
        reachable = add_points_before(self.reachable.get(activity, {})).get(point, [])
        if len(hits) >= MAX_CONTEXTS:
            reachable = [context for context in reachable if context in hits]
        return min((hits.get(context, {}).get(crash, 0) for context in reachable), default=None)

    def note_hit(self, profile: str, point: str, context: str, crash: str) -> None:
        """Count a crash in this context."""
        counts = self._open_counts(profile, point, context)
        counts[crash] = counts.get(crash, 0) + 1

    def note_passed(self, activity: str, passed: ContextsByPoint) -> None:
        """Add the contexts that the nodes have come to."""
        reachable = self.reachable.setdefault(activity, {})
        for point, contexts in passed.items():
            distinct = dict.fromkeys([*reachable.get(point, ()), *contexts])
            reachable[point] = list(distinct)[:MAX_CONTEXTS]

    def note_miss(self, activity: str, passed: ContextsByPoint) -> None:
        """Note that an episode ran to its end. No later one waits for the contexts that it did not pass."""
        self.reachable[activity] = {}
        self.note_passed(activity, passed)

    def merge(self, other: Contexts) -> None:
        """Add what a copy has learned elsewhere. Both have the hits from before the copy."""
        self.reachable |= other.reachable
        for profile, points in other.hits.items():
            for point, contexts in points.items():
                for context, counts in contexts.items():
                    own = self._open_counts(profile, point, context)
                    own |= {crash: max(count, own.get(crash, 0)) for crash, count in counts.items()}

    def _open_counts(self, profile: str, point: str, context: str) -> dict[str, int]:
        """Return the context's hits by kind, to be changed. They are not kept if the point has too many contexts."""
        contexts = self.hits.setdefault(profile, {}).setdefault(point, {})
        if len(contexts) < MAX_CONTEXTS:
            contexts.setdefault(context, {})
        return contexts.get(context, {})
