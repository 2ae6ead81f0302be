"""The search for the simplest candidate that fails reliably. It knows nothing about clusters or clocks.

Real nodes never behave the same way twice, so one failure proves little. A candidate is *reliable* if it fails on
several fresh clusters in a row. The first pass gives each cluster one round, and later passes give it more time.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec import Struct

from splitbrain.harness.shrink.real_nodes.candidate import SMALL_CLUSTER, Candidate

_FAILURES_IN_A_ROW = 3
_MAX_SPOILED = 3
"""After this many spoiled attempts, a candidate is taken to cause the other failure instead."""

_ONE_ROUND_S = 0.001
_LATER_TIME_LIMITS_S = (10.0, 30.0)
"""The time limit of each attempt in the second pass, and in all later ones."""

_SLOW_RECOVERY_S = 15.0
"""If the cluster takes this long to recover, a few more candidates are tried first, in case one fails sooner."""
_MAX_ALTERNATIVES = 3

_MAX_MEASUREMENTS = 10
_MIN_MEASUREMENTS = 3


class AttemptOutcome(NamedTuple):
    """One attempt. `rounds_s` is the time of its rounds, and `wall_s` includes starting and removing the cluster.

    It `is_spoiled` if it had only another failure, which may have hidden the wanted one. It then counts neither way.
    """

    has_failed: bool
    rounds_s: float
    wall_s: float
    has_formed: bool = True
    is_conclusive: bool = True
    is_spoiled: bool = False


Attempt = Callable[[Candidate, float], AttemptOutcome]
"""Runs a candidate on a fresh cluster, with that time limit for its rounds."""


class Score(Struct):
    """How many attempts of a candidate count, how many of them failed, and what the failing attempts took in total."""

    attempts: int = 0
    failures: int = 0
    failing_wall_s: float = 0.0


class _OutOfTimeError(Exception):
    """The next attempt would leave too little time to measure the result."""


class ScenarioSearch:
    """One search within `budget_s`, of which it leaves a part for measuring the result."""

    def __init__(self, candidates: Sequence[Candidate], attempt: Attempt, budget_s: float) -> None:
        self.scores: dict[Candidate, Score] = defaultdict(Score)
        self.reliable: Candidate | None = None
        """The simplest reliable candidate so far."""
        self.time_limit_s = _ONE_ROUND_S
        self.is_finished = False
        """Whether every simpler candidate was tried."""
        self.impossible_sizes: set[int] = set()
        """The numbers of nodes with which the first cluster did not form."""
        self._candidates = candidates
        self._attempt = attempt
        self._budget_s = budget_s
        self._spent_s = 0.0
        self._overhead_s = 0.0
        self._formed_sizes: set[int] = set()

    @property
    def best(self) -> Candidate | None:
        """The reliable candidate, or else the one that failed most often. None if none has failed."""
        scores = {candidate: score for candidate, score in self.scores.items() if score.failures}
        # One attempt is added, so that two failures in two attempts beat one in one.
        rates = {candidate: score.failures / (score.attempts + 1) for candidate, score in scores.items()}
        return self.reliable or max(rates, key=rates.__getitem__, default=None)

    def estimate_wall_s(self, candidate: Candidate) -> float:
        """Return how long an attempt takes in which the candidate fails."""
        score = self.scores.get(candidate, Score())
        return score.failing_wall_s / score.failures if score.failures else candidate.seconds + self._overhead_s

    def count_measurements(self, candidate: Candidate, time_limit_s: float) -> int:
        """Return on how many clusters the candidate can be measured in the remaining time; at least one.

        A cluster that passes takes the whole time limit. If the candidate is reliable, there is room for one such.
        """
        remaining_s = self._budget_s - self._spent_s
        failing_s = self.estimate_wall_s(candidate)
        passing_s = max(failing_s, time_limit_s + self._overhead_s)
        if candidate != self.reliable:
            return max(1, min(_MAX_MEASUREMENTS, int(remaining_s / passing_s)))
        minimum = max(1, min(_MIN_MEASUREMENTS, int(remaining_s / failing_s)))
        return max(minimum, min(_MAX_MEASUREMENTS, 1 + int((remaining_s - passing_s) / failing_s)))

    def run(self) -> None:
        """Find a reliable candidate and simplify it, until no edit is left or the time is up."""
        with suppress(_OutOfTimeError):
            self._find_reliable()
            self._simplify()
            self.is_finished = True

    def _find_reliable(self) -> None:
        """Try the candidates on a small cluster, and then again and again on the recorded one, with more load."""
        size = min(SMALL_CLUSTER, self._candidates[0].nodes)
        self._try_in_turn([small for candidate in self._candidates if (small := candidate.with_nodes(size))])
        passes = 0
        while self.reliable is None:
            self.time_limit_s = _LATER_TIME_LIMITS_S[min(passes, len(_LATER_TIME_LIMITS_S) - 1)]
            promising = [candidate for candidate, score in self.scores.items() if score.failures]
            recorded = [candidate.amplify() if passes % 2 else candidate for candidate in self._candidates]
            spent_s = self._spent_s
            self._try_in_turn([*promising, *recorded])
            if self._spent_s == spent_s:
                raise _OutOfTimeError
            passes += 1

    def _try_in_turn(self, candidates: Sequence[Candidate]) -> None:
        """Set `reliable` to the first candidate that is. One that fails only sometimes is amplified, once."""
        queue = deque((candidate, True) for candidate in dict.fromkeys(candidates))
        slow = []
        spoiled = Counter[Candidate]()
        while queue:
            candidate, may_amplify = queue.popleft()
            if not self._can_afford(candidate):
                continue
            outcome = self._try_once(candidate)
            spoiled[candidate] += outcome.is_spoiled
            # The others go first, since every run may have the other failure.
            if outcome.is_spoiled and spoiled[candidate] < _MAX_SPOILED:
                queue.append((candidate, may_amplify))
            if not outcome.has_failed:
                continue
            if self.time_limit_s == _ONE_ROUND_S and outcome.rounds_s > candidate.seconds + _SLOW_RECOVERY_S:
                slow.append(candidate)
                queue = deque(list(queue)[:_MAX_ALTERNATIVES] if len(slow) == 1 else queue)
            elif self._fails_in_a_row(candidate, _FAILURES_IN_A_ROW - 1):
                self.reliable = candidate
                return
            elif may_amplify:
                queue.appendleft((candidate.amplify(), False))
        self.reliable = next(
            (candidate for candidate in slow if self._fails_in_a_row(candidate, _FAILURES_IN_A_ROW - 1)), None
        )

    def _simplify(self) -> None:
        """Take the first simpler candidate that is reliable too, until there is none."""
        rejected: set[tuple[object, ...]] = set()
        while (current := self.reliable) is not None:
            edits = ((edit, _describe_change(current, edit)) for edit in current.list_simpler())
            edit, change = next((pair for pair in edits if pair[1] not in rejected), (None, ()))
            if edit is None:
                return
            if not self._can_afford(edit, _FAILURES_IN_A_ROW):
                raise _OutOfTimeError
            # Shorter faults must work with room to spare, or the result would be just at the edge of failing.
            is_shorter = len(edit.faults) == len(current.faults) and edit.seconds < current.seconds
            harder = edit.scale_time(1 / 2) if is_shorter else edit
            if self._fails_in_a_row(harder, _FAILURES_IN_A_ROW - 1) and self._fails_in_a_row(edit, 1):
                self.reliable = edit
            else:
                rejected.add(change)

    def _fails_in_a_row(self, candidate: Candidate, times: int) -> bool:
        return all(self._try(candidate).has_failed for _ in range(times))

    def _try(self, candidate: Candidate) -> AttemptOutcome:
        """Run one attempt, and repeat it if it is spoiled. Raises `_OutOfTimeError`."""
        for _ in range(_MAX_SPOILED):
            outcome = self._try_once(candidate)
            if not outcome.is_spoiled:
                break
        return outcome

    def _try_once(self, candidate: Candidate) -> AttemptOutcome:
        """Run one attempt and count it. Raises `_OutOfTimeError`."""
        if candidate.nodes in self.impossible_sizes:
            return AttemptOutcome(False, 0.0, 0.0, has_formed=False)
        if not self._can_afford(candidate):
            raise _OutOfTimeError
        outcome = self._attempt(candidate, self.time_limit_s)
        score = self.scores[candidate]
        self._spent_s += outcome.wall_s
        if not outcome.has_formed:
            if not outcome.is_spoiled:  # a crash in the first start may not happen again
                self.impossible_sizes |= {candidate.nodes} - self._formed_sizes
            return outcome
        self._formed_sizes.add(candidate.nodes)
        self._overhead_s = outcome.wall_s - outcome.rounds_s
        score.attempts += outcome.is_conclusive
        if outcome.has_failed:
            score.failures += 1
            score.failing_wall_s += outcome.wall_s
        return outcome

    def _can_afford(self, candidate: Candidate, attempts: int = 1) -> bool:
        """Return whether the attempts would leave enough time to measure the best candidate. The first always does."""
        best = self.best
        reserve_s = 0.0
        if best is not None:
            wall_s = self.estimate_wall_s(best)
            reserve_s = max(min(_MAX_MEASUREMENTS * wall_s, self._budget_s / 3), _MIN_MEASUREMENTS * wall_s)
        needed_s = attempts * max(self.estimate_wall_s(candidate), self.time_limit_s + self._overhead_s)
        return not self._spent_s or self._spent_s + needed_s + min(reserve_s, self._budget_s / 2) <= self._budget_s


def _describe_change(old: Candidate, new: Candidate) -> tuple[object, ...]:
    """Return a key for an edit. Once rejected, the edit is not tried again after edits of something else."""
    if old.faults and not new.faults:
        return ("no fault",)
    if new.nodes != old.nodes:
        return "nodes", new.nodes
    return ("clients", new.clients) if new.clients != old.clients else ("steps", new.faults, new.quiet_s)
