"""The search for a small failing test of simulated programs.

Programs run many times more slowly than the built-in Raft, so the budget lasts for about a hundred short attempts.
Moreover, their status requests cross the simulated network, so even the recorded faults at the recorded times give
another run. Reducing a long run step by step would thus be slow, and would lose the failure at most steps. This search
looks for a short run with a single fault first, and removes operations only afterwards.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count, islice

from splitbrain.harness.errors import UsageError
from splitbrain.harness.shrink import variants
from splitbrain.harness.shrink.attempt import Reproduction
from splitbrain.harness.shrink.candidates import generate_program_candidate
from splitbrain.harness.shrink.search import SimulatorSearch, Step
from splitbrain.harness.test import Test

_FIRST_STAGE_SHARE = 0.65
"""The share of the budget for finding a short failure, before the search resorts to the costly recorded run."""

_STAGE_SHARE = 0.3
"""The share for each later stage of random candidates, and for reducing a failure with a single fault."""

_REDUCTION_SHARE = 0.08
"""The share for reducing a failure with several faults, which a later candidate may well replace."""

_FINAL_RUNS = 3
"""The result is simulated to be stored, to check that it repeats, and for its diagram."""


class ProgramSearch(SimulatorSearch):
    """A search whose `run` raises `UsageError` if the programs cannot be simulated at all."""

    _startup_s = 0.0

    def _explore(self) -> None:
        recorded, at_ns = self._original.test, self._original.at_ns
        self._try_without_faults(recorded)
        if self.best is None and recorded.operations is not None:  # probably the result of an earlier search
            self._reduce(self._repeat_original(), self._budget_s * _FIRST_STAGE_SHARE, seeds=0)
        for round_number in count():
            if self._is_small() or self._pool.cpu_s >= self._search_s:
                return
            self._start_stage(self._budget_s * (_STAGE_SHARE if round_number or self.best else _FIRST_STAGE_SHARE))
            failure = self._find_failure(self._generate_candidates(recorded, at_ns))
            failure = failure or self.best or self._repeat_original()
            if failure is None:
                self._start_stage(self._budget_s * _REDUCTION_SHARE)
                failure = self._find_failure(islice(self._generate_reruns(recorded), 1))
            if failure is not None:
                share = _REDUCTION_SHARE if failure.size.faults > 1 else _STAGE_SHARE
                self._reduce(failure, self._budget_s * share, seeds=round_number)

    def _repeat_original(self) -> Reproduction | None:
        self._start_stage(self._budget_s)
        self._reproduced = self._find_failure(self._original.repeats)
        return self._reproduced

    def _try_without_faults(self, recorded: Test) -> None:
        """Run the first candidate, which starts the fork servers and shows whether the programs can be simulated."""
        began_s = self._pool.cpu_s
        self._start_stage(self._budget_s)
        failure = self._find_failure([generate_program_candidate(recorded, None, 0, self._random)])
        if self._pool.refusals:
            raise UsageError(self._pool.refusals[0])
        self._startup_s = self._pool.cpu_s - began_s
        self._reduce(failure, self._budget_s * _STAGE_SHARE, seeds=0)

    def _generate_candidates(self, recorded: Test, at_ns: int | None) -> Iterator[Test]:
        """Yield random candidates without end. Once a single fault has failed, they are built from that."""
        for number in self._candidate_numbers:
            best = self.best
            source = (best.explicit_test, best.at_ns) if best and best.size.faults <= 1 else (recorded, at_ns)
            yield generate_program_candidate(*source, number + 1, self._random)

    def _list_steps(self, seeds: int) -> list[Step]:
        truncate, *others = super()._list_steps(seeds)
        return [truncate, self._make_step(variants.fewer_faults), *others]

    def _find_seeds_led_by(self, leader: str | None, test: Test) -> Iterator[int]:
        """Yield any seeds, since the faults of candidates find the leader by asking the nodes."""
        return count(1)

    @property
    def _final_run_s(self) -> float:
        return _FINAL_RUNS * self.best.cpu_s + self._startup_s if self.best else 0
