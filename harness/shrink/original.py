"""Load the run to be shrunk, select which of its failures to preserve, and convert it to a test for the simulator."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS
from splitbrain.harness.definition.builder import fix_tuning, node_names, with_schedule
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow, Schedule
from splitbrain.harness.nemesis.fault import AT, NODES, ON, find_target
from splitbrain.harness.nemesis.targets import LEADER, SOURCE
from splitbrain.harness.nodes.timeouts import read_timeouts
from splitbrain.harness.replay.plan import build_replay_test
from splitbrain.harness.replay.recorded import choose_failure, find_run, update_signature
from splitbrain.harness.replay.trust import with_code
from splitbrain.harness.run.environment import list_simulated_kinds, require_possible
from splitbrain.harness.safety.escape import short
from splitbrain.harness.shrink import variants
from splitbrain.harness.shrink.attempt import Target, violation_ns
from splitbrain.harness.shrink.real_nodes.recording import read_recording
from splitbrain.harness.shrink.summary import Size
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.artefact import Artefact, read_artefact
from splitbrain.harness.stored_runs.run import read_events, read_results

_FIELDS_RESET_TO_DEFAULT = ("check_limit_s",)

_SIGNS_OF_LOST_DATA = ("lost write", "stale read", "a version goes back", "two values under one version")


class RecordedFailure(msgspec.Struct, frozen=True):
    """A failure to shrink. `run` is the directory of the run, or None if only its artefact is known."""

    artefact: Artefact
    run: Path | None
    target: Target
    size: Size
    is_unrepeatable: bool = False


def read_failure(path: Path, check: str | None = None, same_shape: bool = False, text: str = "") -> RecordedFailure:
    """Load a run directory or an artefact. The target is the first failure of `check` whose signature contains `text`.

    An exact match of `text` is preferred. Raises `UsageError` if there is no such failure.
    """
    artefact = read_artefact(path)
    run, results = find_run(path, artefact) or (None, None)
    failures = results.signatures if results else (artefact.failure,)
    candidates = [failure for failure in failures if failure and check in (None, failure.checker)]
    if not candidates:
        subject = "nothing" if check is None else f"no check named {short(check)}"
        raise UsageError(
            f"{path}: {subject} failed in this run; `splitbrain runs --verdict invalid` lists the runs to shrink"
        )
    wanted = choose_failure(candidates, text)
    follows_point = any(AT in window.asked for window in artefact.schedule)
    alike_rules = _list_alike_rules(wanted, candidates) if follows_point and not same_shape else ()
    target = Target(update_signature(wanted, artefact, path), same_shape, alike_rules)
    test = artefact.definition
    operations = None
    if test.operations is not None:
        operations = len(test.operations)
    elif results:
        operations = results.operations.get("total")
    size = Size(len(artefact.schedule), operations, len(test.nodes), test.concurrency, test.time_limit_s)
    return RecordedFailure(artefact, run, target, size, results is not None and results.is_repeatable is False)


def _list_alike_rules(wanted: Signature, recorded: Sequence[Signature]) -> tuple[str, ...]:
    """Return the other ways in which lost data may show. Those that the run also had may belong to another bug."""
    if wanted.rule not in _SIGNS_OF_LOST_DATA:
        return ()
    recorded_rules = {signature.rule for signature in recorded}
    return tuple(rule for rule in _SIGNS_OF_LOST_DATA if rule not in recorded_rules)


class Original(msgspec.Struct, frozen=True):
    """The failing run to shrink. `test` has an explicit schedule. `at_ns` is the time of the violation, if known.

    `repeats` are tests that are likely to repeat the run, cheapest first. It is empty if the run had real nodes.
    """

    target: Target
    size: Size
    test: Test
    at_ns: int | None
    repeats: tuple[Test, ...]
    is_unrepeatable: bool = False


def to_original(failure: RecordedFailure, system: str | None = None, workload: str | None = None) -> Original:
    """Convert a failure. `system` and `workload` name the user's own code. Raises `UsageError`.

    Faults of real nodes and of scenarios get new targets, and those that cannot be simulated are dropped.
    """
    artefact = failure.artefact
    target = failure.target
    recorded = validate_test(with_code(artefact.definition, system, workload), runs_own_code=True)
    validate_test(with_schedule(recorded, artefact.schedule), runs_own_code=True)
    test = target.apply_to(_to_simulated_test(replace(artefact, definition=recorded)))
    require_possible(test)
    at_ns = violation_ns(failure.run, target) if failure.run else None
    size = failure.size
    if failure.run and recorded.operations is None:
        size = replace(size, operations=_count_workload_operations(failure.run, recorded))
    if recorded.environment != SimEnvironment.name or recorded.has_rounds:
        leaders = read_recording(recorded, artefact.schedule, failure.run).leaders if recorded.has_rounds else {}
        schedule = tuple(_follow_leader(window, leaders.get(window.begin_ns)) for window in artefact.schedule)
        windows = _adapt_faults(test, schedule)
        repeats: tuple[Test, ...] = ()
        if recorded.environment == SimEnvironment.name and not test.simulates_programs:
            # With the same seed and targets, a schedule often repeats what the steps of the rounds did.
            repeats = (variants.with_faults(test, windows),)
        retargeted = variants.with_faults(test, variants.clear_targets(windows))
        return Original(target, size, retargeted, at_ns, repeats, failure.is_unrepeatable)
    prefix = []
    if at_ns is not None and not test.operations and (end_ns := at_ns + 500 * variants.MS) < variants.limit_ns(test):
        prefix = [
            variants.with_faults(test, [window for window in artefact.schedule if window.begin_ns < end_ns], end_ns)
        ]
    scheduled = test if test.schedule is not None else with_schedule(test, artefact.schedule)
    # A schedule changes the run of programs, so trying all of it would rarely be worth its cost.
    repeats = (*prefix, test) if test.simulates_programs else (*prefix, scheduled, test)
    return Original(target, size, scheduled, at_ns, repeats, failure.is_unrepeatable)


def _count_workload_operations(run: Path, test: Test) -> int | None:
    """Return how many operations began between the start and the time limit. A shrunk test does not list the audit."""
    results = read_results(run)
    events = read_events(run / HISTORY)
    if results is None or events is None:
        return None
    began_ns = results.began_ns or 0
    invocations = (event for event in events if event.type == "invoke" and event.process != NEMESIS)
    return sum(0 <= event.time - began_ns < variants.limit_ns(test) for event in invocations)


def _to_simulated_test(artefact: Artefact) -> Test:
    """Return the artefact's test for the simulator.

    Random tuning is made explicit, since another seed would change it. Fields that an exported test cannot set are
    reset.
    """
    test = replace(build_replay_test(artefact, SimEnvironment.name, 0), fail_fast=UNSET)
    if test.has_rounds:
        last_ns = max((window.end_ns or window.begin_ns for window in artefact.schedule), default=0)
        test = with_schedule(replace(test, time_limit_s=max(test.time_limit_s, last_ns / 1e9)), artefact.schedule)
    test = fix_tuning(test)
    defaults = {
        field.name: field.default for field in msgspec.structs.fields(Test) if field.name in _FIELDS_RESET_TO_DEFAULT
    }
    test = test.with_timeouts(read_timeouts(test.system_class, test.timeout_options))
    return replace(test, nodes=node_names(len(test.nodes)), **defaults)


def _follow_leader(window: FaultWindow, leader: str | None) -> FaultWindow:
    """Aim the fault at the leader if a scenario named that node. With another seed, another node leads."""
    fault = fault_type(window.fault)
    aim = fault.aim() or ""
    has_named_leader = window.asked.get(NODES) in ([leader], (leader,))
    if has_named_leader and find_target(fault, window.asked) == "one" and LEADER in fault.choices.get(aim, ()):
        return replace(window, asked={**window.asked, aim: LEADER})
    return window


def _adapt_faults(test: Test, schedule: Schedule) -> list[FaultWindow]:
    """Return the faults that the simulator can inject, without the nodes that a scenario has named."""
    kinds = list_simulated_kinds(test, dict.fromkeys(window.fault for window in schedule))
    windows = [window for window in schedule if (window.fault, str(window.asked.get("kind", ""))) in kinds]
    if test.simulates_programs:
        return [_drop_triggers(window, AT) for window in windows]
    return [_drop_triggers(window, AT, ON) for window in windows]


def _drop_triggers(window: FaultWindow, *keys: str) -> FaultWindow:
    """Return the fault without triggers that the simulator lacks. Without one, any node replaces the source."""
    asked = {key: value for key, value in window.asked.items() if key not in (NODES, *keys)}
    fault = fault_type(window.fault)
    has_lost_source = find_target(fault, asked) == SOURCE and ON not in asked
    return replace(window, asked={**asked, str(fault.aim()): "one"} if has_lost_source else asked, context=None)
