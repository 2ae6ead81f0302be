"""Choose the request and the outcome for the next episode of `points-requests`. This module does no I/O.

Every write gets one outcome before any write gets a second, since a lost reply alone exposes most bugs. Commits and
conditional writes come before other writes, and reads come last. The tries are counted in the `Sweep`, like crashes.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from random import Random
from typing import Final, NamedTuple

from splitbrain.harness.agent.link_layer.names import (
    AFTER,
    ERROR,
    LATE,
    LOSE_REPLY,
    LOSE_REQUEST,
    POINTS_BY_OUTCOME,
    READ_MARK,
    parse_point,
)
from splitbrain.harness.definition.profiles import REQUESTS
from splitbrain.harness.explore.sweep import KILL, Aim, Crash, Sweep

OUTCOMES: Final[tuple[Crash, ...]] = (LOSE_REPLY, LATE, ERROR, KILL, LOSE_REQUEST)
"""What can happen at a write, in the order of the sweep. A read can only be lost."""

_POINTS: Mapping[str, str] = {**POINTS_BY_OUTCOME, KILL: rf"^{AFTER} \S+: "}
_NO_READ = f"(?!.*{re.escape(READ_MARK.strip())}$)"

_MIN_COUNT = 2
"""No episode waits for a request that the nodes have sent only once."""


class _Cost(NamedTuple):
    """The pair of a point and an outcome with the lowest cost is tried next."""

    tries: int
    turn: int
    is_plain_write: bool


class RequestSweep:
    """The requests that one run's nodes send, and the requests for which the run has waited in vain."""

    def __init__(self) -> None:
        self._counts: Mapping[str, int] = {}
        self._at_start: Mapping[str, int] | None = None
        self._missed: set[str] = set()

    def note_counts(self, counts: Mapping[str, int]) -> None:
        """Learn how often the nodes have come to each point so far. Call this before each episode."""
        if self._at_start is None:
            self._at_start = self._counts = counts
        else:  # the requests of the nodes' start may never come again
            self._counts = Counter(counts) - Counter(self._at_start)

    def note_miss(self, aim: Aim) -> None:
        """Wait no more for the points of the aim. Their counts may grow between episodes, as with an audit's reads."""
        self._missed.update(filter(aim.matches, self._counts))

    def has_untried_writes(self, sweep: Sweep) -> bool:
        """Return whether a write is worth waiting for, and has had no outcome in this run or in an earlier run."""
        tried = sweep.hits.get(REQUESTS, {})
        return any(point not in tried for point, _ in _list_pairs(self._list_awaited(), OUTCOMES[:1]))

    def list_undisturbed_writes(self, sweep: Sweep) -> list[str]:
        """Return the points of the writes that the nodes send, and that no fault of any profile has ever hit."""
        hit = {point for points in sweep.hits.values() for point in points}
        return sorted(point for point, _ in _list_pairs(self._list_repeated(), OUTCOMES[:1]) if point not in hit)

    def _list_repeated(self) -> list[str]:
        return [point for point, count in self._counts.items() if count >= _MIN_COUNT]

    def _list_awaited(self) -> list[str]:
        return [point for point in self._list_repeated() if point not in self._missed]

    def choose(self, sweep: Sweep, outcomes: Collection[Crash], random: Random, has_hit: bool) -> Aim:
        """Return the aim at all points with the lowest cost. It also matches points that no node has come to yet.

        Many reads come only from audits. A run aims at no read until it `has_hit` a point, or it might give up.
        """
        awaited = [point for point in self._list_awaited() if has_hit or not _is_read(point)]
        possible = [outcome for outcome in OUTCOMES if outcome in outcomes]
        pairs = [(_compute_cost(sweep, *pair), *pair) for pair in _list_pairs(awaited, possible)]
        if not pairs:
            return Aim(possible[0], _POINTS[possible[0]] + _NO_READ, (), random.getrandbits(32))

        lowest, point, outcome = min(pairs)
        known = {*self._counts, *(self._at_start or ()), *sweep.hits.get(REQUESTS, ())}
        skipped = [other for other, _ in _list_pairs(known, [outcome]) if _compute_cost(sweep, other, outcome) > lowest]
        pattern = _POINTS[outcome] + ("" if _is_read(point) else _NO_READ)
        return Aim(outcome, pattern, tuple(sorted(skipped)), random.getrandbits(32), is_guess=_is_read(point))


def _list_pairs(points: Collection[str], outcomes: Sequence[Crash]) -> Iterator[tuple[str, Crash]]:
    """Yield each point with each outcome that is worth trying there."""
    for outcome in outcomes:
        for point in points:
            if re.search(_POINTS[outcome], point) and (outcome == LOSE_REQUEST or not _is_read(point)):
                yield point, outcome


def _compute_cost(sweep: Sweep, point: str, outcome: Crash) -> _Cost:
    request = parse_point(point)
    assert request is not None
    # A known failure ends the run, and would hide the pairs that are left. So it sits out one sweep.
    has_failed = any((failure.point, failure.crash) == (point, outcome) for failure in sweep.failures)
    tries = sweep.hits.get(REQUESTS, {}).get(point, {}).get(outcome, 0)
    turn = len(OUTCOMES) if request.is_read else OUTCOMES.index(outcome)
    return _Cost(tries + has_failed, turn, not request.is_commit)


def _is_read(point: str) -> bool:
    return point.endswith(READ_MARK)
