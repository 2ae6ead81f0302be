"""The search for the smallest failing test: what to try, in which order, and when to stop.

Each round looks for a failing candidate and reduces it, and then reduces the smallest failure so far. It gets more time
and more seeds than the previous round. Other seeds matter because any edit shifts all later timing, and may lose the
failure by chance. A failure that depends on a rare coincidence may not shrink at all.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from hashlib import blake2b
from itertools import count, islice
from random import Random

import msgspec
from msgspec.structs import replace

from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.safety.escape import short
from splitbrain.harness.shrink import variants
from splitbrain.harness.shrink.attempt import Reproduction, first_leader, try_candidate
from splitbrain.harness.shrink.candidates import MIN_NODES, generate_candidate, generate_program_candidate
from splitbrain.harness.shrink.original import Original
from splitbrain.harness.shrink.pool import WorkerPool
from splitbrain.harness.shrink.summary import ONLY_WITH_MORE_FAULTS, Ending, Size, Summary

_TARGET_SIZE = {"faults": 3, "operations": 12, "nodes": 4}
"""A size that is easy to read. No further round begins once a failure is this small."""

_RESERVED_SHARE = 0.1
"""The share of the budget reserved for the final check that every fault is necessary."""

_OVERRUN_SHARE = 0.1
"""The share of the budget by which the last candidates of a stage may outlast it."""

_FIRST_STAGE_S = 3.0
_STAGE_GROWTH = 1.3
_MAX_SEEDS = 200

Step = Callable[[Reproduction], Iterable[Test]]

_FIRST_STAGE_SHARE = 0.65
"""The share of the budget for finding a short failure, before the search resorts to the costly recorded run."""

_STAGE_SHARE = 0.3
"""The share for each later stage of random candidates, and for reducing a failure with a single fault."""

_REDUCTION_SHARE = 0.08
"""The share for reducing a failure with several faults, which a later candidate may well replace."""

_FINAL_RUNS = 3
"""The result is simulated to be stored, to check that it repeats, and for its diagram."""


def _list_oversized_parts(size: Size) -> list[str]:
    """Return the dimensions that exceed the target size, such as `7 faults`."""
    return [f"{getattr(size, name)} {name}" for name, limit in _TARGET_SIZE.items() if getattr(size, name) > limit]


class SimulatorSearch:
    """One shrinking search. `best` is always the smallest failure so far, so the search can be interrupted."""

    def __init__(
        self, original: Original, simulators: WorkerPool, budget_s: float, report: Callable[[SimulatorSearch], None]
    ) -> None:
        self.best: Reproduction | None = None
        self._reproduced: Reproduction | None = None
        self._is_minimal = False
        self._has_failed_with_more_faults = False
        self._ended: Ending = "interrupted"
        self._pool = simulators
        self._original = original
        self._target = original.target
        self._budget_s = budget_s
        self._deadline_s = 0.0
        self._report = report
        self._random = Random(original.test.seed)
        self._candidate_numbers = count()
        self._tried: set[bytes] = set()
        self._leaders: dict[tuple[int, int], str | None] = {}

    def run(self) -> None:
        """Search until the failure is small enough or the budget is used up, then remove unnecessary faults."""
        self._explore()
        is_done = self._pool.cpu_s < self._search_s
        self._make_minimal()
        self._ended = "done" if is_done else "budget"

    def _explore(self) -> None:
        """Find failures and reduce them in rounds, until one is small enough or the time for the search is over."""
        recorded = self._original.test
        at_ns = self._original.at_ns
        self._start_stage(self._budget_s / 4)
        for test in self._original.repeats:
            self._reproduced = self._reproduced or self._find_failure([test])
        at_ns = self._reproduced.at_ns if self._reproduced else at_ns
        for round_number in count():
            stage_s = _FIRST_STAGE_S * _STAGE_GROWTH**round_number
            seeds = 2 + 2 * round_number
            earlier = self.best
            if not self._is_small():
                self._start_stage(stage_s)
                self._reduce(self._find_failure(self._generate_candidates(recorded, at_ns)), 2 * stage_s, seeds)
            if self.best is None:
                self._start_stage(stage_s)
                self._find_failure(self._generate_reruns(recorded))
            if self.best is earlier or not self._is_small():
                self._reduce(self.best, stage_s, seeds)
            if self._is_small() or self._pool.cpu_s >= self._search_s:
                break

    def summary(self) -> Summary:
        """Return the result so far. The caller fills in the fields that come from the final saved run."""
        before = self._original.size
        if before.operations is None and self._reproduced is not None:
            before = replace(before, operations=self._reproduced.size.operations)
        return Summary(
            recorded_signature=self._target.signature,
            before=before,
            after=self.best.size if self.best else None,
            minimal=self._is_minimal,
            ended=self._ended,
            notes=list(self._generate_notes()),
            runs=self._pool.runs,
            cpu_s=round(self._pool.cpu_s, 2),
        )

    def _generate_notes(self) -> Iterator[str]:
        """Yield the caveats for the summary, such as crashed candidates or a search that ended early."""
        if problems := self._pool.problems:
            yield f"{len(problems)} candidates crashed; the first: {short(problems[0])}"
        if refusals := self._pool.refusals:
            yield f"{len(refusals)} candidates were refused; the first: {short(refusals[0], 500)}"
        if self._original.is_unrepeatable:
            yield "the original run is unrepeatable: a second run of its seed had another digest"
        if (best := self.best) is None:
            if self._has_failed_with_more_faults:
                yield ONLY_WITH_MORE_FAULTS
            return
        if self._ended != "done":
            cause = "the budget was spent" if self._ended == "budget" else "interrupted"
            oversized = " and ".join(_list_oversized_parts(best.size))
            yield f"{cause}{f' with {oversized} left' if oversized else ''}; shrink the result again to continue"
        if not self._is_minimal:
            yield "not every fault was shown to be needed"
        if best.caveat:
            yield f"correct nodes may not pass this test: {best.caveat}"
        if any(fault_type(window.fault).is_triggered for window in best.test.schedule or ()):
            yield "triggered faults now occur at fixed times, and no longer wait for their trace events"

    def _is_small(self) -> bool:
        """Return whether the best failure is within the target size and has no caveat."""
        return self.best is not None and not self.best.caveat and not _list_oversized_parts(self.best.size)

    # -- finding a failure

    def _generate_candidates(self, recorded: Test, at_ns: int | None) -> Iterator[Test]:
        """Yield random candidates without end, alternately from the recorded test and from the best failure so far."""
        for number in self._candidate_numbers:
            best = self.best
            source = (best.explicit_test, best.at_ns) if best and best.size.faults and number % 2 else (recorded, at_ns)
            test = generate_candidate(*source, number, self._random)
            # Many nodes only help to get a first small failure.
            if len(test.nodes) <= _TARGET_SIZE["nodes"] or best is None or best.size.faults > _TARGET_SIZE["faults"]:
                yield test

    def _generate_reruns(self, recorded: Test) -> Iterator[Test]:
        """Yield the whole test with other seeds. Other nodes lead then, so the faults choose new targets."""
        test = variants.with_faults(recorded, variants.clear_targets(recorded.schedule or ()))
        return (replace(test, seed=self._random.randrange(1, 100_000)) for _ in count())

    # -- reducing it

    def _reduce(self, failure: Reproduction | None, seconds: float, seeds: int) -> None:
        """Apply each reduction step for as long as it helps, and repeat all steps until none does.

        Does this within a new stage of `seconds`, and leaves any improvement in `best`. `seeds` is the number of other
        seeds that some steps try.
        """
        self._start_stage(seconds)
        steps = self._list_steps(seeds)
        before = None
        while failure is not None and failure is not before:
            before = failure
            for step in steps:
                while smaller := self._find_failure(step(failure), below=failure):
                    failure = smaller

    def _list_steps(self, seeds: int) -> list[Step]:
        return [
            lambda current: variants.truncate(current.explicit_test, current.at_ns),
            lambda current: variants.smaller_preload(current.test),
            lambda current: [current.explicit_test],
            self._make_step(variants.fewer_keys),
            self._make_step(variants.fewer_faults, seeds),
            partial(self._remove_nodes, seeds),
            self._make_step(variants.fewer_kinds),
            self._make_step(variants.fewer_operations),
            self._make_step(variants.simpler_operations),
            self._make_step(variants.fewer_clients),
            self._make_step(variants.fewer_settings),
            self._make_step(variants.shorter_gaps),
            self._make_step(variants.rounder_times),
            lambda current: (
                self._make_step(variants.fewer_operations, seeds)(current)
                if _list_oversized_parts(current.size)
                else ()
            ),
        ]

    def _make_step(self, edit: Callable[[Test], Iterable[Test]], seeds: int = 0) -> Step:
        """Return a step that tries the edit's variants, and, if runs are cheap, again with `seeds` other seeds."""

        def candidates(failure: Reproduction) -> Iterator[Test]:
            test = failure.explicit_test
            yield from edit(test)
            for seed in islice(self._find_seeds_led_by(failure.leader, test), seeds if _is_cheap(failure) else 0):
                yield from (replace(edited, seed=seed) for edited in edit(test) if edited != test)

        return candidates

    def _remove_nodes(self, seeds: int, failure: Reproduction) -> Iterator[Test]:
        """Yield the failing test on smaller subsets of its nodes, also with other seeds.

        Yields nothing unless the test is cheap to run.
        """
        test = failure.explicit_test
        leader, *others = sorted(test.nodes, key=lambda node: node != failure.leader)
        for size in range(MIN_NODES, min(len(test.nodes), 6) if _is_cheap(failure) else 0):
            yield variants.restrict_to_nodes(test, test.nodes[:size])
            for seed in islice(
                self._find_seeds_led_by("n1", variants.restrict_to_nodes(test, test.nodes[:size])), seeds
            ):
                for _ in range(4):
                    yield replace(
                        variants.restrict_to_nodes(test, [leader, *self._random.sample(others, size - 1)]),
                        seed=seed,
                    )

    def _find_seeds_led_by(self, leader: str | None, test: Test) -> Iterator[int]:
        """Yield the seeds with which `leader` is elected first. With others, the test would miss the leader.

        Each new seed costs a short simulation, so this stops at the stage's deadline.
        """
        for seed in range(1, _MAX_SEEDS):
            key = len(test.nodes), seed
            if self._pool.cpu_s >= self._deadline_s:
                return
            if key not in self._leaders:
                call = partial(first_leader, replace(test, seed=seed))
                (self._leaders[key],) = self._pool.map([call], self._search_s - self._pool.cpu_s)
            if self._leaders[key] == leader:
                yield seed

    def _make_minimal(self) -> None:
        """Remove single faults from the best test, with the full recovery limit, until all others are needed.

        Sets `_is_minimal` only if that was shown within the reserved time, and no candidate of the last pass crashed
        or was refused.
        """
        end_s = self._search_s + self._budget_s * _RESERVED_SHARE * 0.8
        while self.best is not None and self.best.test.schedule is not None:
            best = self.best
            has_redundant_fault = False
            undecided = self._pool.undecided
            for test in variants.without_each_fault(best.test):
                call = partial(try_candidate, self._target, test, hurry=False)
                (failure,) = self._pool.map([call], end_s - self._pool.cpu_s)
                if self._pool.cpu_s >= end_s:
                    return
                self._update_best(failure)
                has_redundant_fault |= failure is not None
            if self.best is best:
                self._is_minimal = not has_redundant_fault and self._pool.undecided == undecided
                return

    # -- running candidates

    @property
    def _search_s(self) -> float:
        """The CPU time at which the search must stop, to leave time for minimizing and rerunning the best test."""
        return self._budget_s * (1 - _RESERVED_SHARE) - self._final_run_s

    @property
    def _final_run_s(self) -> float:
        """The CPU time that it will take to store the best test as a run."""
        return self.best.cpu_s if self.best else 0

    def _start_stage(self, seconds: float) -> None:
        """Set the deadline to `seconds` of CPU time from now, but no later than the end of the search."""
        self._deadline_s = min(self._pool.cpu_s + seconds, self._search_s)

    def _find_failure(self, tests: Iterable[Test], below: Reproduction | None = None) -> Reproduction | None:
        """Run the tests that have not been tried, update `best`, and return the first failure smaller than `below`.

        Return None at the stage's deadline, or when the tests are exhausted.
        """
        pool = self._pool
        untried = filter(self._is_new, tests)
        while pool.cpu_s < self._deadline_s and (batch := list(islice(untried, pool.jobs))):
            calls = [partial(try_candidate, self._target, test) for test in batch]
            latest_s = min(self._deadline_s + self._budget_s * _OVERRUN_SHARE, self._search_s)
            outcomes = list(pool.map(calls, latest_s - pool.cpu_s))
            for outcome in outcomes:
                self._update_best(outcome)
            smallest = min(filter(None, outcomes), key=lambda failure: failure.rank, default=None)
            if smallest is not None and (below is None or smallest.rank < below.rank):
                return smallest
        return None

    def _is_new(self, test: Test) -> bool:
        """Return whether the test has not been tried yet, and mark it as tried."""
        known = len(self._tried)
        self._tried.add(blake2b(msgspec.json.encode(test), digest_size=16).digest())
        return len(self._tried) > known

    def _update_best(self, failure: Reproduction | None) -> None:
        """Make the failure the best one if it is smaller, and report progress."""
        if failure is not None and failure.size.faults > self._original.size.faults:
            self._has_failed_with_more_faults = True  # it may still be reduced, but is no result as it is
        elif failure is not None and (self.best is None or failure.rank < self.best.rank):
            self.best = failure
        self._report(self)


def _is_cheap(failure: Reproduction) -> bool:
    """Return whether the test has so few faults and operations that it is cheap to run with several seeds."""
    return failure.size.faults <= 6 and (failure.size.operations or 0) <= 400


class ProgramSearch(SimulatorSearch):
    """A search whose `run` raises `UsageError` if the programs cannot be simulated at all.

    Programs run many times more slowly than the built-in Raft, so the budget lasts for about a hundred short attempts.
    Moreover, their status requests cross the simulated network, so even the recorded faults at the recorded times give
    another run. Reducing a long run step by step would thus be slow, and would lose the failure at most steps. This
    search looks for a short run with a single fault first, and removes operations only afterwards.
    """

    _startup_s = 0.0

    def _explore(self) -> None:
        recorded = self._original.test
        at_ns = self._original.at_ns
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
