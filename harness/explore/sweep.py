"""Choose the crash point and the kind of crash for the next episode. This module does no I/O.

There is no learning phase: a node is held at the first point that matches a pattern and is not skipped, even at one
that no run has seen before. Points and kinds of crash are swept together, since a power failure may undo the very
operation that a kill would expose.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct
from msgspec.structs import replace

from splitbrain.harness.environments.points import format_exact_pattern
from splitbrain.harness.untrusted import Count, Integer

PointName = Annotated[str, Meta(pattern=r"\A[ -~]{1,300}\Z")]
Crash = Literal["kill", "lose", "torn"]
KILL: Final = "kill"
CRASHES: Final[tuple[Crash, ...]] = (KILL, "lose", "torn")
"""Each may lose what those before it lose."""

_RANKS: Mapping[Crash, Sequence[str]] = {
    KILL: ("after (rename|unlink|rmdir|truncate|link)", "after (create|mkdir)", "after (write|allocate)"),
    "lose": ("after syncdir", "after sync", "before sync"),
    "torn": ("before sync", "before sync", "after (write|rename)"),
}
"""The points at which each kind of crash most often leaves a state that no other crash leaves, best first."""
_LAST_RANK = 3

_FAILURE_COST = 10
"""A point that has failed costs this much more, so that it is tried only every few sweeps."""

_PASSES_TO_FORGET: Mapping[Crash, int] = {KILL: 3, "lose": 3, "torn": 10}
"""A bug may not show every time, least of all after a torn write, and an episode may miss its point."""

_FAILURES_PER_RANK = 3
"""A kind of crash that has failed at this many points probably fails anywhere, and loses a rank."""


class Aim(Struct, frozen=True):
    """Crash in this way at the first point that matches the pattern and is not skipped. `draw` seeds the episode."""

    crash: Crash
    pattern: str
    skipped: tuple[str, ...]
    draw: int


class Failure(Struct, frozen=True):
    """A crash after which the run with that seed failed, last in that `campaign`.

    A run with stress settings may reach points that others cannot. `passes` counts the retries that have not failed.
    """

    profile: str
    point: PointName
    crash: Crash
    seed: Integer
    draw: Integer
    campaign: str | None = None
    is_stressed: bool = False
    passes: Count = 0

    def __str__(self) -> str:
        return f"{self.crash} at `{self.point}` in {self.profile}"

    @property
    def aim(self) -> Aim:
        return Aim(self.crash, format_exact_pattern(self.point), (), self.draw)


class Sweep(Struct):
    """What is known about the points of one system.

    `hits` counts the crashes by profile, point and kind. `reachable` has the points of each activity, which is a
    profile with certain settings, once an episode has seen all of them.
    """

    format: Literal[1] = 1
    hits: dict[str, dict[PointName, dict[Crash, Count]]] = {}
    reachable: dict[str, list[PointName]] = {}
    failures: list[Failure] = []

    def choose(self, profile: str, activity: str, crashes: Sequence[Crash], random: Random) -> Aim:
        """Return the aim with the lowest cost among the reachable points.

        Until these are known, aim at all the best points for a kill, and then let an episode run to its end.
        """
        reachable = self.reachable.get(activity)
        costs = {
            (point, crash): self._compute_cost(profile, point, crash) for point in reachable or () for crash in crashes
        }
        best = min(costs.values(), default=(False, 0 if reachable is None else _LAST_RANK))
        crash = random.choice([crash for (_, crash), cost in costs.items() if cost == best] or CRASHES[:1])
        known = {*(reachable or ()), *self.hits.get(profile, ()), *(failure.point for failure in self.failures)}
        skipped = sorted(point for point in known if self._compute_cost(profile, point, crash) > best)
        is_any_better = best[0] or best[1] >= _LAST_RANK
        pattern = "." if is_any_better else f"^({'|'.join(dict.fromkeys(_RANKS[crash][: best[1] + 1]))}) "
        return Aim(crash, pattern, tuple(skipped), random.getrandbits(32))

    def _compute_cost(self, profile: str, point: str, crash: Crash) -> tuple[bool, int]:
        """Return whether the point was tried in any way, and a number that grows with each try of this crash."""
        hits = self.hits.get(profile, {}).get(point, {})
        rank = next((rank for rank, start in enumerate(_RANKS[crash]) if re.match(f"{start} ", point)), _LAST_RANK)
        # What a torn write leaves is random, so it is worth more tries, and a second even after a failure.
        tries, is_random = hits.get(crash, 0), crash == "torn"
        milder = CRASHES[: CRASHES.index(crash) + (0 if is_random and tries == 1 else 1)]
        has_failed = any(failure.point == point and failure.crash in milder for failure in self.failures)
        failed_points = {failure.point for failure in self.failures if failure.crash == crash}
        cost = rank + tries * (1 if is_random else 2) + len(failed_points) // _FAILURES_PER_RANK
        return bool(hits) or has_failed, cost + _FAILURE_COST * has_failed

    def note_hit(self, profile: str, activity: str, point: str, crash: Crash, passed: Collection[str]) -> None:
        """Count a crash at the point. On the way there, the nodes `passed` others."""
        hits = self.hits.setdefault(profile, {}).setdefault(point, {})
        hits[crash] = hits.get(crash, 0) + 1
        if activity in self.reachable:
            self.reachable[activity] = sorted({*self.reachable[activity], *passed})

    def note_miss(self, activity: str, passed: Collection[str]) -> None:
        """Note that an episode ran to its end. Points that it did not pass stay watched, but nothing waits for them."""
        self.reachable[activity] = sorted(passed)

    def note_outcome(self, crash: Failure, has_failed: bool) -> None:
        """Remember that the run failed after this crash, or forget an earlier failure that keeps passing."""
        earlier = [replace(other, passes=other.passes + 1) for other in self.failures if str(other) == str(crash)]
        kept = [crash] if has_failed else [other for other in earlier if other.passes < _PASSES_TO_FORGET[crash.crash]]
        self.failures = [*(other for other in self.failures if str(other) != str(crash)), *kept]

    def merge(self, other: Sweep) -> None:
        """Add what a copy of this sweep has learned elsewhere. Both have the hits from before the copy."""
        for profile, points in other.hits.items():
            for point, counts in points.items():
                own = self.hits.setdefault(profile, {}).setdefault(point, {})
                own |= {crash: max(count, own.get(crash, 0)) for crash, count in counts.items()}
        self.reachable |= other.reachable
        for failure in other.failures:
            self.note_outcome(failure, has_failed=True)
