"""Simulate one candidate test, and check whether it reproduces the failure."""

from __future__ import annotations

from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.results import Results
from splitbrain.harness.checks.wanted import format_without_shape
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import Signature, signature_of
from splitbrain.harness.generator.explicit import ScheduledOperation
from splitbrain.harness.nemesis.impact import omit_closing
from splitbrain.harness.replay.recurrence import find_recurrence
from splitbrain.harness.run.launch import run_test
from splitbrain.harness.shrink import variants
from splitbrain.harness.shrink.pool import RefusedError, measure_cpu_s
from splitbrain.harness.shrink.summary import Size
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.timeline.traces import read_first_leader
from splitbrain.harness.timeline.violation import violation_s

_SHORT_RECOVERY_S = 6.0
"""The recovery limit of the first try. A test that fails and does not recover is rerun with the full limit."""

_MAX_OPERATIONS_WITHOUT_MUTANT = 60


class Target(msgspec.Struct, frozen=True):
    """The failure to preserve: the same check and rule, and optionally the same shape. Other checks may fail too.

    Data that a crash has lost may show as a violation of another rule each time. The `alike_rules` count too, if
    the counterexample begins before a fault and ends after it.
    """

    signature: Signature
    same_shape: bool = False
    alike_rules: tuple[str, ...] = ()

    def apply_to(self, test: Test) -> Test:
        """Return a test that looks for this failure."""
        wanted = (
            str(self.signature) if self.same_shape and self.signature.shape else format_without_shape(self.signature)
        )
        return replace(test, look_for=wanted)

    def find_in(self, results: Results) -> Signature | None:
        """Return the signature of a violation in `results` that matches this target, or None."""
        same = find_recurrence(self.signature, results, self.same_shape)
        return same or self._find_alike(results)

    def _find_alike(self, results: Results) -> Signature | None:
        name = self.signature.checker
        if name not in results.failed_checks:
            return None
        for failure in results.checks[name].failures:
            period = failure.period
            if failure.violation.rule not in self.alike_rules or period is None:
                continue
            if any(period.begin_s <= fault.begin <= period.end_s for fault in results.faults):
                return signature_of(name, failure)
        return None


class Reproduction(msgspec.Struct, frozen=True):
    """A test that reproduces the failure. `explicit_test` is the same test with its faults and operations listed.

    `at_ns` is the time of the violation, and `leader` is the first leader. `caveat` says why correct nodes may not pass
    the test, if there is a reason.
    """

    test: Test
    explicit_test: Test
    size: Size
    at_ns: int | None
    leader: str | None
    caveat: str | None
    cpu_s: float

    @property
    def rank(self) -> tuple[float, ...]:
        """The cost that shrinking minimizes. A fault or a node weighs as much as several operations.

        A search of programs rarely gets to remove all needless operations, so there the number of faults comes first.
        """
        size = self.size
        weight = (6 * size.faults + 4 * size.nodes + (size.operations or 0)) * (3 if self.caveat else 1)
        text = msgspec.json.encode(replace(self.explicit_test, seed=0))
        kinds = len({op.f for op in self.explicit_test.operations or ()})
        details = self.test != self.explicit_test, size.clients, size.seconds, kinds, len(text.replace(b"0", b""))
        return size.faults if self.test.simulates_programs else 0, weight, self.test.preload or 0, *details


def try_candidate(target: Target, test: Test, hurry: bool = True) -> Reproduction | None:
    """Simulate the test, and return the failure if it reproduces the target.

    With `hurry`, the recovery limit is short, so a failure late in the recovery is missed. If the target recurs but the
    cluster has not recovered, the test is run again with the full limit. Raises `RefusedError` if a program cannot be
    simulated.
    """
    quick_test = _shorten_recovery(test) if hurry else test
    has_programs = test.simulates_programs
    issued: list[ScheduledOperation] = []
    began_s = measure_cpu_s(has_programs)
    with scratch_directory() as run:
        results = _simulate(validate_test(quick_test, runs_own_code=True), run, issued)
        if target.find_in(results) is None:
            return None
        if hurry and results.checks["recovery"].verdict is not Verdict.VALID:
            return try_candidate(target, test, hurry=False)
        # Programs see the status requests that choose a target, so resolving the targets would change their run.
        windows = test.schedule if has_programs and test.schedule is not None else read_artefact(run).schedule
        explicit_test = variants.make_explicit(test, windows, issued)
        at_ns = violation_ns(run, target)
        leader = read_first_leader(run)
    faults = max(len(test.schedule or ()), len(omit_closing(results.faults)))
    size = Size(faults, len(issued), len(test.nodes), test.concurrency, test.time_limit_s)
    caveat = _find_caveat(test, results)
    return Reproduction(test, explicit_test, size, at_ns, leader, caveat, measure_cpu_s(has_programs) - began_s)


def _shorten_recovery(test: Test) -> Test:
    """Return the test with a short recovery limit. Programs keep their time to start, which defaults to that limit."""
    if not test.simulates_programs:
        return replace(test, recovery_limit_s=_SHORT_RECOVERY_S)
    return test.with_timeouts(test.timeouts._replace(recovery_timeout=min(test.recovery_limit_s, _SHORT_RECOVERY_S)))


def violation_ns(run: Path, target: Target) -> int | None:
    """Return the time of a run's violation, relative to the start of its schedule. Raises `BadRecord`."""
    results = load_results(run)
    at_s = violation_s(results.with_failure_first(target.signature), target.signature.checker)
    return None if at_s is None else int(min(max(at_s * 1e9 - (results.began_ns or 0), 0), 1e18))


def first_leader(test: Test) -> str | None:
    """Return the node that leads when the test begins, by simulating it without faults and operations."""
    with scratch_directory() as scratch:
        _simulate(variants.with_faults(replace(test, operations=()), (), 1), scratch)
        return read_first_leader(scratch)


def _find_caveat(test: Test, results: Results) -> str | None:
    """Return why correct nodes may not pass the test, such as a fault without effect that makes it inconclusive.

    A short test of a mutant is run again without the mutant. Otherwise the `nemesis` and `stats` checks decide.
    """
    if test.mutant is None or test.operations is None or len(test.operations) > _MAX_OPERATIONS_WITHOUT_MUTANT:
        checks = (results.checks["nemesis"], results.checks["stats"])
        return next((check.reason for check in checks if check.verdict is not Verdict.VALID), None)
    with scratch_directory() as scratch:
        without_mutant = _simulate(replace(test, mutant=None), scratch)
    if without_mutant.verdict is Verdict.VALID:
        return None
    return f"{without_mutant.verdict}: {without_mutant.reason}"


def _simulate(test: Test, scratch: Path, issued: list[ScheduledOperation] | None = None) -> Results:
    """Run the test with `scratch` as its directory, and return its results. Its operations are appended to `issued`."""
    try:
        return run_test(test, RunDirectory(scratch, scratch), issued=issued, repeats_failure=False)
    except UsageError as error:
        if test.simulates_programs:
            raise RefusedError(str(error)) from error
        raise
