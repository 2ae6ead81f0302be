"""The run that is to be shrunk, as a test for the simulator."""

from __future__ import annotations

from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.harness.catalogue.saved_run import read_results
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.options import RANDOM_TUNING
from splitbrain.harness.run.artefact import Artefact, read_artefact
from splitbrain.harness.run.replay import definition_of
from splitbrain.harness.shrink import edits
from splitbrain.harness.shrink.attempt import Target, violation_ns
from splitbrain.harness.shrink.summary import Size
from splitbrain.harness.systems.raft import Raft
from splitbrain.harness.test import Test, node_names, validated, with_code, with_schedule
from splitbrain.harness.workloads.base import WRITERS

_FIXED = ("operation_timeout_s", "recovery_limit_s", "check_limit_s")


class Original(msgspec.Struct, frozen=True):
    """A failing run. `test` has its schedule, and `at_ns` is when its violation showed, if that is known.

    `repeats` are tests that should be that very run, the cheapest first; there are none if it had real nodes.
    """

    target: Target
    size: Size
    test: Test
    at_ns: int | None
    repeats: tuple[Test, ...]


def read_original(
    path: Path, check: str | None = None, same_shape: bool = False, workload: str | None = None, text: str = ""
) -> Original:
    """Return the run in a directory or an artefact, with the first failure of that check whose signature has the text.

    Raises `UsageError` if it cannot be shrunk.
    """
    artefact = read_artefact(path)
    if (system := artefact.definition.system) != Raft.name:
        hint = "`splitbrain replay` injects its faults again"
        raise UsageError(f"{path}: shrinking needs the simulator, which cannot run {short(system)}; {hint}")
    run = path if path.is_dir() else path.parent
    results = read_results(run)
    if results is not None and (results.seed != artefact.seed or artefact.failure not in results.signatures):
        results = None  # the artefact was copied to where another run is
    failures = results.signatures if results else (artefact.failure,)
    candidates = [failure for failure in failures if failure and check in (None, failure.checker)]
    matches = sorted((failure for failure in candidates if text in str(failure)), key=lambda match: str(match) != text)
    if candidates and not matches:
        listed = "; ".join(short(str(failure)) for failure in candidates)
        raise UsageError(f"--signature {short(text)}: the run has no such failure; choose from {listed}")
    signature = next(iter(matches), None)
    if signature is None:
        what = "nothing" if check is None else f"no check named {short(check)}"
        raise UsageError(
            f"{path}: {what} failed in this run; `splitbrain runs --verdict invalid` lists those to shrink"
        )
    target = Target(signature, same_shape, may_be_legacy=not (results and results.legacy_signatures))
    recorded = validated(with_code(artefact.definition, workload=workload), runs_own_code=True)
    validated(with_schedule(recorded, artefact.schedule))
    test = _simulated(replace(artefact, definition=recorded))
    at_ns = violation_ns(run, target) if results else None
    operations = len(test.operations) if test.operations else results.operations.get("total") if results else None
    size = Size(len(artefact.schedule), operations, len(test.nodes), test.concurrency, test.time_limit_s)
    if recorded.environment != SimEnvironment.name:
        windows = edits.aimed_anew(filter(_can_be_simulated, artefact.schedule))
        return Original(target, size, edits.rebuilt(test, windows), at_ns, ())
    start = []
    if at_ns is not None and not test.operations and (end_ns := at_ns + 500 * edits.MS) < edits.limit_ns(test):
        start = [edits.rebuilt(test, [one for one in artefact.schedule if one.begin_ns < end_ns], end_ns)]
    whole = test if test.schedule is not None else with_schedule(test, artefact.schedule)
    return Original(target, size, whole, at_ns, (*start, whole, test))


def _simulated(artefact: Artefact) -> Test:
    """Return the test in the simulator, without what an exported test cannot say or another seed would change."""
    test = definition_of(artefact, SimEnvironment.name, 0)
    if test.tuning == RANDOM_TUNING:
        drawn = ",".join(f"{name.replace('_', '-')}={value}" for name, value in test.settings().items())
        test = replace(test, tuning=drawn or None)
    defaults = {field.name: field.default for field in msgspec.structs.fields(Test) if field.name in _FIXED}
    return replace(test, nodes=node_names(len(test.nodes)), writers=WRITERS, **defaults)


def _can_be_simulated(window: FaultWindow) -> bool:
    return FAULTS[window.fault].capabilities()[str(window.asked.get("kind", ""))] in SimEnvironment.capabilities
