"""Load the run to be shrunk, and convert it to a test for the simulator."""

from __future__ import annotations

from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.nemesis.fault import ON
from splitbrain.harness.nemesis.targets import SOURCE
from splitbrain.harness.options import RANDOM_TUNING
from splitbrain.harness.run.build_replay_test import build_replay_test
from splitbrain.harness.run.refuse_untrusted_options import with_code
from splitbrain.harness.run.replay_artefact import Artefact, read_artefact
from splitbrain.harness.shrink import smaller_variants
from splitbrain.harness.shrink.attempt import Target, violation_ns
from splitbrain.harness.shrink.summary import Size
from splitbrain.harness.stored_runs.saved_run import read_results
from splitbrain.harness.systems import can_simulate
from splitbrain.harness.systems.timeouts import Timeouts
from splitbrain.harness.test import Test, node_names, validate_test, with_schedule
from splitbrain.harness.workloads.rate_and_worker_groups import MIN_WRITERS

_FIELDS_RESET_TO_DEFAULT = ("check_limit_s",)


class Original(msgspec.Struct, frozen=True):
    """The failing run to shrink. `test` has an explicit schedule. `at_ns` is the time of the violation, if known.

    `repeats` are tests that should reproduce the run exactly, cheapest first. It is empty if the run had real nodes.
    """

    target: Target
    size: Size
    test: Test
    at_ns: int | None
    repeats: tuple[Test, ...]


def read_original(
    path: Path, check: str | None = None, same_shape: bool = False, workload: str | None = None, text: str = ""
) -> Original:
    """Load a run directory or an artefact. The target is the first failure of `check` whose signature contains `text`.

    Raises `UsageError` if the run cannot be shrunk. An exact match of `text` is preferred. `workload` names the user's
    custom workload. Faults of real nodes get new targets, and those that cannot be simulated are dropped.
    """
    artefact = read_artefact(path)
    if not can_simulate(system := artefact.definition.system):
        hint = "`splitbrain replay` injects its faults again"
        raise UsageError(f"{path}: shrinking needs the simulator, which cannot run {short(system)}; {hint}")
    run = path if path.is_dir() else path.parent
    results = read_results(run)
    if results is not None and (results.seed != artefact.seed or artefact.failure not in results.signatures):
        results = None  # the artefact was copied into the directory of another run
    failures = results.signatures if results else (artefact.failure,)
    candidates = [failure for failure in failures if failure and check in (None, failure.checker)]
    matches = sorted((failure for failure in candidates if text in str(failure)), key=lambda match: str(match) != text)
    if candidates and not matches:
        choices = "; ".join(short(str(failure)) for failure in candidates)
        raise UsageError(f"--signature {short(text)}: the run has no such failure; choose from {choices}")
    signature = next(iter(matches), None)
    if signature is None:
        subject = "nothing" if check is None else f"no check named {short(check)}"
        raise UsageError(
            f"{path}: {subject} failed in this run; `splitbrain runs --verdict invalid` lists those to shrink"
        )
    target = Target(signature, same_shape, may_be_legacy=not (results and results.legacy_signatures))
    recorded = validate_test(with_code(artefact.definition, workload=workload), runs_own_code=True)
    validate_test(with_schedule(recorded, artefact.schedule))
    test = _to_simulated_test(replace(artefact, definition=recorded))
    at_ns = violation_ns(run, target) if results else None
    operations = len(test.operations) if test.operations else results.operations.get("total") if results else None
    size = Size(len(artefact.schedule), operations, len(test.nodes), test.concurrency, test.time_limit_s)
    if recorded.environment != SimEnvironment.name:
        windows = smaller_variants.clear_targets(map(_drop_log_trigger, filter(_can_be_simulated, artefact.schedule)))
        return Original(target, size, smaller_variants.with_faults(test, windows), at_ns, ())
    prefix = []
    if (
        at_ns is not None
        and not test.operations
        and (end_ns := at_ns + 500 * smaller_variants.MS) < smaller_variants.limit_ns(test)
    ):
        prefix = [
            smaller_variants.with_faults(
                test, [window for window in artefact.schedule if window.begin_ns < end_ns], end_ns
            )
        ]
    scheduled = test if test.schedule is not None else with_schedule(test, artefact.schedule)
    return Original(target, size, scheduled, at_ns, (*prefix, scheduled, test))


def _to_simulated_test(artefact: Artefact) -> Test:
    """Return the artefact's test for the simulator.

    Random tuning is made explicit, since another seed would change it. Fields that an exported test cannot set are
    reset.
    """
    test = build_replay_test(artefact, SimEnvironment.name, 0)
    if test.tuning == RANDOM_TUNING:
        tuning = ",".join(f"{name.replace('_', '-')}={value}" for name, value in test.settings().items())
        test = replace(test, tuning=tuning or None)
    defaults = {
        field.name: field.default for field in msgspec.structs.fields(Test) if field.name in _FIELDS_RESET_TO_DEFAULT
    }
    test = test.with_timeouts(Timeouts(**test.timeout_options))
    return replace(test, nodes=node_names(len(test.nodes)), writers=MIN_WRITERS, **defaults)


def _can_be_simulated(window: FaultWindow) -> bool:
    return fault_type(window.fault).capabilities()[str(window.asked.get("kind", ""))] in SimEnvironment.capabilities


def _drop_log_trigger(window: FaultWindow) -> FaultWindow:
    """Return the fault at its recorded time. Simulated nodes write no logs, so a random node replaces the source."""
    asked = {key: value for key, value in window.asked.items() if key != ON}
    fault = fault_type(window.fault)
    return replace(window, asked={**asked, str(fault.aim()): "one"} if fault.find_target(asked) == SOURCE else asked)
