"""The search for the smallest failure: what is tried, in which order, and when to stop.

Each round looks for a failing sketch and reduces it, then reduces the smallest failure so far, with more time and more
seeds than the round before. Other seeds matter because any edit shifts all later timing: it may lose a failure by bad
luck alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from hashlib import blake2b
from itertools import count, islice
from random import Random

import msgspec
from msgspec.structs import replace

from splitbrain.harness.escape import short
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.shrink import edits
from splitbrain.harness.shrink.attempt import Failure, attempt, first_leader
from splitbrain.harness.shrink.candidates import LEAST_NODES, sketch
from splitbrain.harness.shrink.original_run import Original
from splitbrain.harness.shrink.summary import Ending, Size, Summary
from splitbrain.harness.shrink.worker_pool import Simulators
from splitbrain.harness.test import Test

_SMALL = {"faults": 3, "operations": 12, "nodes": 4}
"""What a reader takes in at a glance. No further round begins once a failure is that small."""

_RESERVE = 0.1
"""The share of the budget for the last check of the faults."""

_OVERRUN = 0.1
"""The share of the budget by which the last candidates of a stage may outlast it."""

_FIRST_STAGE_S = 3.0
_GROWTH = 1.3
_MOST_SEEDS = 200

Step = Callable[[Failure], Iterable[Test]]


def _still_large(size: Size) -> list[str]:
    """Return what is not small yet, such as `7 faults`."""
    return [f"{getattr(size, name)} {name}" for name, most in _SMALL.items() if getattr(size, name) > most]


class Search:
    """One search. `best` is the smallest failure so far at any moment, so it may be interrupted."""

    def __init__(
        self, original: Original, simulators: Simulators, budget_s: float, report: Callable[[Search], None]
    ) -> None:
        self.best: Failure | None = None
        self._repeated: Failure | None = None
        self._is_minimal = False
        self._ended: Ending = "interrupted"
        self._simulators = simulators
        self._original = original
        self._target = original.target
        self._budget_s = budget_s
        self._deadline_s = 0.0
        self._report = report
        self._random = Random(original.test.seed)
        self._sketched = count()
        self._tried: set[bytes] = set()
        self._leaders: dict[tuple[int, int], str | None] = {}

    def run(self) -> None:
        recorded, at_ns = self._original.test, self._original.at_ns
        self._stage(self._budget_s / 4)
        for test in self._original.repeats:
            self._repeated = self._repeated or self._first([test])
        at_ns = self._repeated.at_ns if self._repeated else at_ns
        for turn in count():
            stage_s, seeds = _FIRST_STAGE_S * _GROWTH**turn, 2 + 2 * turn
            earlier = self.best
            if not self._is_small():
                self._stage(stage_s)
                self._reduce(self._first(self._sketches(recorded, at_ns)), 2 * stage_s, seeds)
            if self.best is None:
                self._stage(stage_s)
                self._first(self._reruns(recorded))
            if self.best is earlier or not self._is_small():
                self._reduce(self.best, stage_s, seeds)
            if self._is_small() or self._simulators.cpu_s >= self._search_s:
                break
        is_done = self._simulators.cpu_s < self._search_s
        self._make_minimal()
        self._ended = "done" if is_done else "budget"

    def summary(self) -> Summary:
        """Return what was achieved so far, without what only the run that is kept can tell."""
        before = self._original.size
        if before.operations is None and self._repeated is not None:
            before = replace(before, operations=self._repeated.size.operations)
        return Summary(
            recorded_signature=self._target.signature,
            before=before,
            after=self.best.size if self.best else None,
            minimal=self._is_minimal,
            ended=self._ended,
            notes=list(self._notes()),
            runs=self._simulators.runs,
            cpu_s=round(self._simulators.cpu_s, 2),
        )

    def _notes(self) -> Iterator[str]:
        if problems := self._simulators.problems:
            yield f"{len(problems)} candidates crashed; the first: {short(problems[0])}"
        if (best := self.best) is None:
            return
        if self._ended != "done":
            why = "the budget was spent" if self._ended == "budget" else "interrupted"
            left = " and ".join(_still_large(best.size))
            yield f"{why}{f' with {left} left' if left else ''}; shrink the small run to go on"
        if not self._is_minimal:
            yield "not every fault was shown to be needed"
        if best.doubt:
            yield f"correct nodes may not pass this test: {best.doubt}"
        if any(FAULTS[window.fault].is_triggered for window in best.test.schedule or ()):
            yield "strikes now come at fixed times; the records that they name are those that first triggered them"
        if best.test.tuning != (recorded := self._original.test.tuning):
            yield f"nodes run with {best.test.tuning or 'default settings'} instead of {recorded or 'default settings'}"

    def _is_small(self) -> bool:
        return self.best is not None and not self.best.doubt and not _still_large(self.best.size)

    # -- finding a failure

    def _sketches(self, recorded: Test, at_ns: int | None) -> Iterator[Test]:
        for number in self._sketched:
            best = self.best
            source = (best.spelled_out, best.at_ns) if best and best.size.faults and number % 2 else (recorded, at_ns)
            test = sketch(*source, number, self._random)
            # Many nodes only help to get a first small failure.
            if len(test.nodes) <= _SMALL["nodes"] or best is None or best.size.faults > _SMALL["faults"]:
                yield test

    def _reruns(self, recorded: Test) -> Iterator[Test]:
        """Yield the whole test with other seeds. Other nodes lead then, so its faults are aimed anew."""
        test = edits.rebuilt(recorded, edits.aimed_anew(recorded.schedule or ()))
        return (replace(test, seed=self._random.randrange(1, 100_000)) for _ in count())

    # -- reducing it

    def _reduce(self, failure: Failure | None, seconds: float, seeds: int) -> None:
        """Take each step for as long as it helps, and all of them again until none does."""
        self._stage(seconds)
        steps: list[Step] = [
            lambda one: edits.cut(one.spelled_out, one.at_ns),
            lambda one: [one.spelled_out],
            self._step(edits.fewer_keys),
            self._step(edits.fewer_faults, seeds),
            partial(self._fewer_nodes, seeds),
            self._step(edits.fewer_kinds),
            self._step(edits.fewer_operations),
            self._step(edits.simpler_operations),
            self._step(edits.fewer_clients),
            self._step(edits.fewer_settings),
            self._step(edits.shorter_gaps),
            self._step(edits.rounder_times),
            lambda one: self._step(edits.fewer_operations, seeds)(one) if _still_large(one.size) else (),
        ]
        before = None
        while failure is not None and failure is not before:
            before = failure
            for step in steps:
                while smaller := self._first(step(failure), below=failure):
                    failure = smaller

    def _step(self, edit: Callable[[Test], Iterable[Test]], seeds: int = 0) -> Step:
        """Return the step that tries these edits, and then, unless runs are expensive, with so many other seeds."""

        def candidates(failure: Failure) -> Iterator[Test]:
            test = failure.spelled_out
            yield from edit(test)
            for seed in islice(self._seeds_led_by(failure.leader, test), seeds if _is_cheap(failure) else 0):
                yield from (replace(edited, seed=seed) for edited in edit(test) if edited != test)

        return candidates

    def _fewer_nodes(self, seeds: int, failure: Failure) -> Iterator[Test]:
        test = failure.spelled_out
        leader, *others = sorted(test.nodes, key=lambda node: node != failure.leader)
        for size in range(LEAST_NODES, min(len(test.nodes), 6) if _is_cheap(failure) else 0):
            yield edits.on_nodes(test, test.nodes[:size])
            for seed in islice(self._seeds_led_by("n1", edits.on_nodes(test, test.nodes[:size])), seeds):
                for _ in range(4):
                    yield replace(edits.on_nodes(test, [leader, *self._random.sample(others, size - 1)]), seed=seed)

    def _seeds_led_by(self, leader: str | None, test: Test) -> Iterator[int]:
        """Yield seeds with which that node leads first. With others, the faults and clients of a test would miss it."""
        for seed in range(1, _MOST_SEEDS):
            key = len(test.nodes), seed
            if self._simulators.cpu_s >= self._deadline_s:
                return
            if key not in self._leaders:
                call = partial(first_leader, replace(test, seed=seed))
                (self._leaders[key],) = self._simulators.map([call], self._search_s - self._simulators.cpu_s)
            if self._leaders[key] == leader:
                yield seed

    def _make_minimal(self) -> None:
        """Leave out each single fault of the very test that is kept, with no shortcut, until none can go."""
        end_s = self._search_s + self._budget_s * _RESERVE * 0.8
        while self.best is not None and self.best.test.schedule is not None:
            best, is_needless, crashes = self.best, False, len(self._simulators.problems)
            for test in edits.without_each_fault(best.test):
                call = partial(attempt, self._target, test, hurry=False)
                (found,) = self._simulators.map([call], end_s - self._simulators.cpu_s)
                if self._simulators.cpu_s >= end_s:
                    return
                self._keep(found)
                is_needless |= found is not None
            if self.best is best:
                self._is_minimal = not is_needless and len(self._simulators.problems) == crashes
                return

    # -- running candidates

    @property
    def _search_s(self) -> float:
        """When the search must end, so that the best test can still be checked and run once more."""
        return self._budget_s * (1 - _RESERVE) - (self.best.cpu_s if self.best else 0)

    def _stage(self, seconds: float) -> None:
        self._deadline_s = min(self._simulators.cpu_s + seconds, self._search_s)

    def _first(self, tests: Iterable[Test], below: Failure | None = None) -> Failure | None:
        """Return the first failure of these tests that is smaller than `below`; None when the stage is over."""
        simulators, untried = self._simulators, filter(self._is_new, tests)
        while simulators.cpu_s < self._deadline_s and (batch := list(islice(untried, simulators.jobs))):
            calls = [partial(attempt, self._target, test) for test in batch]
            latest_s = min(self._deadline_s + self._budget_s * _OVERRUN, self._search_s)
            failures = filter(None, simulators.map(calls, latest_s - simulators.cpu_s))
            found = min(failures, key=lambda failure: failure.rank, default=None)
            self._keep(found)
            if found is not None and (below is None or found.rank < below.rank):
                return found
        return None

    def _is_new(self, test: Test) -> bool:
        known = len(self._tried)
        self._tried.add(blake2b(msgspec.json.encode(test), digest_size=16).digest())
        return len(self._tried) > known

    def _keep(self, found: Failure | None) -> None:
        if found is not None and (self.best is None or found.rank < self.best.rank):
            self.best = found
        self._report(self)


def _is_cheap(failure: Failure) -> bool:
    return failure.size.faults <= 6 and (failure.size.operations or 0) <= 400
