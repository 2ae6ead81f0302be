"""What the disk layer and the link layer share about points: the watch that holds a node, and the limits."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Mapping
from typing import NamedTuple

MAX_HOLD_S = 7.0
"""Less than the 10 s after which a daemon counts as failed, since some of its verbs may wait for a held call."""

MAX_POINTS = 1000
"""A program whose file names all differ has no end of points. Those beyond this number are ignored."""

MAX_CONTEXTS = 32
"""How many contexts of a point are reported. A node can be held in further ones all the same."""


class Watch(NamedTuple):
    """The points at which a node is held; see `environments.points.PointWatch`."""

    pattern: re.Pattern[str]
    skipped: frozenset[str]
    context: re.Pattern[str]
    skipped_contexts: Mapping[str, Collection[str]]
    within: re.Pattern[str]

    @classmethod
    def compile(
        cls,
        pattern: str,
        skipped: Collection[str],
        context: str | None,
        skipped_contexts: Mapping[str, Collection[str]] | None,
        within: str | None,
    ) -> Watch:
        contexts = re.compile(context or "")
        return cls(re.compile(pattern), frozenset(skipped), contexts, skipped_contexts or {}, re.compile(within or ""))

    def matches(self, point: str, context: str, *aliases: str) -> bool:
        """Return whether the node is held at the point. The pattern may match one of its `aliases` instead."""
        if point in self.skipped or context in self.skipped_contexts.get(point, ()):
            return False
        is_named = any(map(self.pattern.search, (point, *aliases)))
        return is_named and bool(self.within.search(point) and self.context.search(context))


def count_context(counts: Counter[str], context: str) -> None:
    if context in counts or len(counts) < MAX_CONTEXTS:
        counts[context] += 1
