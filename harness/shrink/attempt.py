"""One attempt: simulate a candidate, and find out whether it shows the failure."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.catalogue.saved_run import load_results
from splitbrain.harness.generator.scheduled import ScheduledOperation
from splitbrain.harness.run import timeline
from splitbrain.harness.run.artefact import read_artefact
from splitbrain.harness.run.compose import run_test
from splitbrain.harness.run.judge import Results
from splitbrain.harness.run.replay import find_recurrence
from splitbrain.harness.shrink import edits
from splitbrain.harness.shrink.summary import Size
from splitbrain.harness.signature import Signature
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.test import Test, validated

_SHORT_RECOVERY_S = 6.0
"""How long a cluster gets to recover at first. If that was too short and the failure showed, it gets the full time."""

_FEW_OPERATIONS = 60


class Target(msgspec.Struct, frozen=True):
    """The failure to keep: the same rule of the same check, and perhaps the same shape. Other checks may fail too."""

    signature: Signature
    same_shape: bool = False
    may_be_legacy: bool = False

    def found_in(self, results: Results) -> Signature | None:
        return find_recurrence(self.signature, results, self.same_shape, self.may_be_legacy)


class Failure(msgspec.Struct, frozen=True):
    """A test that shows the failure. `spelled_out` is that test with the faults and operations that took place.

    `at_ns` is when the violation showed, `leader` who led first, `doubt` why correct nodes may not pass the test.
    """

    test: Test
    spelled_out: Test
    size: Size
    at_ns: int | None
    leader: str | None
    doubt: str | None
    cpu_s: float

    @property
    def rank(self) -> tuple[float, ...]:
        """What shrinking lowers. A fault or a node is as hard to think about as several operations."""
        size = self.size
        weight = (6 * size.faults + 4 * size.nodes + (size.operations or 0)) * (3 if self.doubt else 1)
        text = msgspec.json.encode(replace(self.spelled_out, seed=0))
        kinds = len({one.f for one in self.spelled_out.operations or ()})
        return weight, self.test != self.spelled_out, size.clients, size.seconds, kinds, len(text.replace(b"0", b""))


def attempt(target: Target, test: Test, hurry: bool = True) -> Failure | None:
    """Return the failure if the test shows it. In a `hurry`, one that shows only late in the recovery is missed."""
    quick = replace(test, recovery_limit_s=_SHORT_RECOVERY_S) if hurry else test
    issued: list[ScheduledOperation] = []
    began_s = time.process_time()
    with tempfile.TemporaryDirectory() as scratch:
        run = Path(scratch)
        results = _simulated(validated(quick, runs_own_code=True), run, issued)
        if target.found_in(results) is None:
            return None
        if hurry and results.checks["recovery"].verdict is not Verdict.VALID:
            return attempt(target, test, hurry=False)
        spelled_out = edits.spelled_out(test, read_artefact(run).schedule, issued)
        at_ns, leader = violation_ns(run, target), timeline.first_leader(run)
    faults = max(len(test.schedule or ()), len(results.faults))
    size = Size(faults, len(issued), len(test.nodes), test.concurrency, test.time_limit_s)
    return Failure(test, spelled_out, size, at_ns, leader, _doubt(test, results), time.process_time() - began_s)


def violation_ns(run: Path, target: Target) -> int | None:
    """Return when the violation of a run showed, in the time of its schedule. Raises `BadRecord`."""
    results = load_results(run)
    at_s = timeline.violation_s(results.focused_on(target.signature), target.signature.checker)
    return None if at_s is None else int(min(max(at_s * 1e9 - (results.began_ns or 0), 0), 1e18))


def first_leader(test: Test) -> str | None:
    """Return the node that leads when the test begins."""
    with tempfile.TemporaryDirectory() as scratch:
        _simulated(edits.rebuilt(replace(test, operations=()), (), 1), Path(scratch))
        return timeline.first_leader(Path(scratch))


def _doubt(test: Test, results: Results) -> str | None:
    """Return why correct nodes may not pass: a fault that nobody feels any more makes a run inconclusive, say.

    Only a seeded bug can be taken out to try it.
    """
    if test.mutant is None or test.operations is None or len(test.operations) > _FEW_OPERATIONS:
        checks = (results.checks["nemesis"], results.checks["stats"])
        return next((check.reason for check in checks if check.verdict is not Verdict.VALID), None)
    with tempfile.TemporaryDirectory() as scratch:
        sound = _simulated(replace(test, mutant=None), Path(scratch))
    return None if sound.verdict is Verdict.VALID else f"{sound.verdict}: {sound.reason}"


def _simulated(test: Test, scratch: Path, issued: list[ScheduledOperation] | None = None) -> Results:
    return run_test(test, RunDirectory(scratch, scratch), issued=issued)
