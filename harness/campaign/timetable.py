"""Shorten the runs of the first rotation, so that each of them begins within the campaign's budget of time.

Before each run, the timetable predicts when the remaining runs would begin, and chooses the longest time limit with
which the last one is still in time. A run takes its time limit plus an *overhead*: the start, the preload, the audits
and the closing steps. The overhead is guessed at first, and then learned from finished runs. This module does no I/O.
"""

from __future__ import annotations

import heapq
import math
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.campaign.rotation import FirstJob
from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.time_limits import DEFAULT_TIME_LIMIT_S
from splitbrain.harness.run.wrapper import estimate_wall_s
from splitbrain.harness.stored_runs.jobs import Cell, Turn
from splitbrain.harness.stored_runs.row import Row

MIN_TIME_LIMIT_S: Final = 5
"""A shorter run would save little, since its first episode is played in any case."""

_FULL = math.inf
_LIMITS_S: Sequence[float] = (_FULL, *range(int(DEFAULT_TIME_LIMIT_S), MIN_TIME_LIMIT_S - 1, -1))
"""What may replace the default time limit, longest first. Unlike the default itself, `_FULL` lets `nested` continue."""

_GUESSED_OVERHEAD_S = 30.0
_GUESSED_SIMULATION_S = 10.0
_GUESSED_EPISODE_S = 8.0

# Overheads differ widely between profiles, and time that an early run has used cannot be taken back.
_OVERHEAD_MARGIN = 1.25
_USABLE_SHARE = 0.8


class Forecast(NamedTuple):
    """What replaces the default time limit, if anything, and the jobs that may still begin too late."""

    time_limit_s: float | None
    late: Sequence[FirstJob]


@dataclass
class _Mean:
    total: float = 0.0
    count: int = 0


class Overheads:
    """The mean overhead of each system in each environment."""

    def __init__(self, earlier: Iterable[Row]) -> None:
        """The rows of `earlier` campaigns together count as one run, since the machine may have changed."""
        self._means: dict[tuple[str, str], _Mean] = {}
        for row in earlier:
            self._add(row, first=_Mean())
        self._means = {key: _Mean(mean.total / mean.count, 1) for key, mean in self._means.items()}

    def add(self, row: Row) -> None:
        self._add(row, first=_Mean(self.predict_s(row.cell), 1))

    def _add(self, row: Row, first: _Mean) -> None:
        if (overhead_s := _measure_overhead_s(row)) is not None:
            mean = self._means.setdefault((row.cell.system, row.cell.env), first)
            mean.total += overhead_s
            mean.count += 1

    def predict_s(self, cell: Cell) -> float:
        if mean := self._means.get((cell.system, cell.env)):
            return mean.total / mean.count
        return _GUESSED_SIMULATION_S if cell.env == "sim" else estimate_wall_s(cell.env, _GUESSED_OVERHEAD_S)


def _measure_overhead_s(row: Row) -> float | None:
    """Return how much longer than its time limit a run took; None if its main phase did not last for that limit."""
    turn = row.turn
    if turn is None or row.ended != "ended":
        return None
    has_played_on = turn.profile == profiles.NESTED and not turn.is_shortened
    if has_played_on or turn.profile in profiles.SHORT_PROFILES:
        return None
    overhead_s = row.seconds - _convert_to_wall_s(row.cell, turn.time_limit_s)
    return overhead_s if overhead_s >= 0 else None


def _convert_to_wall_s(cell: Cell, seconds: float) -> float:
    """Return how long a main phase takes. Simulated runs are never shortened, so all their time counts as overhead."""
    return 0.0 if cell.env == "sim" else estimate_wall_s(cell.env, seconds)


class _Begun(NamedTuple):
    first: FirstJob
    turn: Turn
    began_s: float


class Timetable:
    """The runs of the first rotation that have not ended. Times are in seconds since the budget began."""

    def __init__(
        self,
        first_jobs: Iterable[FirstJob],
        wall_s: float | None,
        parallelism: int,
        earlier: Iterable[Row] = (),
        failures: Iterable[Row] = (),
    ) -> None:
        """Without `wall_s`, nothing is shortened. No seed of the `failures` gets less time than it had."""
        self._waiting = deque(first_jobs)
        self._running: dict[str | None, _Begun] = {}
        self._wall_s = wall_s
        self._parallelism = parallelism
        self._overheads = Overheads(earlier)
        self._failed_limits_s = {row.cell_and_seed: row.shortened_to_s or _FULL for row in failures}

    def begin_next(self, now_s: float) -> Turn | None:
        """Return the turn of the next job, which begins now; None once the first rotation is over."""
        if not self._waiting:
            return None
        limit_s = self._choose_limit_s(now_s)
        first = self._waiting.popleft()
        turn = self._shorten(first, limit_s)
        self._running[first.job.key] = _Begun(first, turn, now_s)
        return turn

    def note_end(self, row: Row) -> None:
        self._running.pop(row.job, None)
        self._overheads.add(row)

    def forecast(self) -> Forecast:
        """Return what is expected of a rotation that has not begun."""
        if self._wall_s is None:
            return Forecast(None, ())
        limit_s = self._choose_limit_s(0.0)
        is_shortened = any(self._shorten(first, limit_s).is_shortened for first in self._waiting)
        starts = zip(self._waiting, self._predict_starts_s(limit_s, 0.0), strict=True)
        late = [first for first, start_s in starts if start_s >= self._wall_s]
        return Forecast(limit_s if is_shortened else None, late)

    def _choose_limit_s(self, now_s: float) -> float:
        """Return the longest of `_LIMITS_S` with which all waiting jobs begin in time, or else the shortest."""
        if self._wall_s is None:
            return _FULL
        latest_s = now_s + _USABLE_SHARE * (self._wall_s - now_s)

        def is_in_time(limit_s: float) -> bool:
            return all(start_s <= latest_s for start_s in self._predict_starts_s(limit_s, now_s))

        return _LIMITS_S[bisect_left(_LIMITS_S, True, hi=len(_LIMITS_S) - 1, key=is_in_time)]

    def _predict_starts_s(self, limit_s: float, now_s: float) -> Iterator[float]:
        """Yield when each waiting job would begin, if `limit_s` replaced the default time limit."""
        free_at_s = [self._predict_end_s(begun, now_s) for begun in self._running.values()]
        free_at_s += [now_s] * max(self._parallelism - len(free_at_s), 1)
        heapq.heapify(free_at_s)
        for first in self._waiting:
            start_s = free_at_s[0]
            yield start_s
            heapq.heapreplace(free_at_s, start_s + self._predict_duration_s(first, self._shorten(first, limit_s)))

    def _predict_end_s(self, begun: _Begun, now_s: float) -> float:
        due_s = begun.began_s + self._predict_duration_s(begun.first, begun.turn)
        # A run that is overdue probably waits for a timeout, and so will not end at once.
        return due_s if due_s > now_s else now_s + self._overheads.predict_s(begun.first.job.cell)

    def _predict_duration_s(self, first: FirstJob, turn: Turn) -> float:
        cell = first.job.cell
        episodes = first.named_episodes if turn.is_shortened else first.episodes
        main_phase_s = max(turn.time_limit_s, episodes * _GUESSED_EPISODE_S)
        return _convert_to_wall_s(cell, main_phase_s) + _OVERHEAD_MARGIN * self._overheads.predict_s(cell)

    def _shorten(self, first: FirstJob, limit_s: float) -> Turn:
        """Return the job's turn if `limit_s` replaced the default time limit. A longer turn keeps its larger share."""
        turn = first.turn
        failed_limit_s = self._failed_limits_s.get((first.job.cell, first.job.seed), 0.0)
        if not first.may_be_shortened or _FULL in (limit_s, failed_limit_s):
            return turn
        share_s = math.floor(turn.time_limit_s * limit_s / DEFAULT_TIME_LIMIT_S)
        time_limit_s = float(max(share_s, failed_limit_s))
        if time_limit_s >= turn.time_limit_s and first.episodes == first.named_episodes:
            return turn
        return replace(turn, time_limit_s=time_limit_s, is_shortened=True)
