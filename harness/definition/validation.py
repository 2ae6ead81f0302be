"""Validate a `Test`, which may come from the user or from an untrusted record."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice

import msgspec
from msgspec import UNSET

from splitbrain.harness.agent.data_files import is_glob
from splitbrain.harness.definition import options, profiles
from splitbrain.harness.definition.command_lines import user_code_flags
from splitbrain.harness.definition.layers import (
    disk_layer_request,
    has_link_fault,
    names_points,
    needs_disk_layer,
    needs_link_layer,
)
from splitbrain.harness.definition.options import MAX_SECONDS, MIN_INTERVAL_S
from splitbrain.harness.definition.preload import find_preload_obstacle
from splitbrain.harness.definition.test import (
    MAX_OPERATIONS,
    MAX_SEED,
    MIN_NODES_FOR_LASTING_FAULT,
    TIMEOUT_FIELDS,
    Test,
    collect_plain_options,
    summarize_faults,
)
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import FAULTS, fault_type
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow, find_schedule_problems
from splitbrain.harness.nemesis.fault import HELPER, TRIGGERS
from splitbrain.harness.nemesis.faults.data import FILE, DamageFault
from splitbrain.harness.nemesis.faults.disk import MODEL, POWER_FAILURES, DiskFault
from splitbrain.harness.nemesis.faults.link import LinkFault
from splitbrain.harness.nemesis.option import NemesisSpec, format_nemesis, list_adapter_faults, parse_single_fault
from splitbrain.harness.nemesis.scenario import (
    Scenario,
    WaitForLog,
    find_role_problems,
    list_specs,
    parse_scenario,
)
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems import can_simulate
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.client_settings import refuse_for_client_program
from splitbrain.harness.systems.helpers import list_helper_names
from splitbrain.harness.systems.server_settings import refuse_ignored_settings
from splitbrain.harness.systems.support import declares
from splitbrain.harness.workloads import WORKLOADS, is_served
from splitbrain.harness.workloads.auditable import Auditable


def validate_test(test: Test, *, runs_own_code: bool = False) -> Test:
    """Return the test unchanged, or raise a `UsageError` that lists all of its problems.

    The test may come from an untrusted file. User code that it names is imported only with `runs_own_code`, which means
    that the user named that code too.
    """
    errors = options.find_option_problems(collect_plain_options(test), test.environment)
    may_import = not errors and (runs_own_code or not user_code_flags(test.system, test.workload))
    custom = list_adapter_faults(test.system_class) if may_import else None
    errors += [*_find_number_problems(test), *find_seed_problems(test.seed)]
    if test.scenario is not UNSET:
        parse_scenario(test.scenario, custom)  # first, because its message names the step
    errors += _find_nemesis_problems(test.nemesis, custom)
    if not errors and (operations := test.rate * test.time_limit_s) > MAX_OPERATIONS:
        errors.append(f"--rate, --time-limit: {operations:.3g} operations; a run can have {MAX_OPERATIONS:g}")
    if len(set(test.nodes)) < len(test.nodes):
        errors.append("nodes: duplicate name")
    if len(test.nodes) < MIN_NODES_FOR_LASTING_FAULT and any(spec.lasting for spec in test.nemesis):
        errors.append(f"--nodes {len(test.nodes)}: a cluster this small cannot tolerate a lasting fault; use 3 or more")
    errors += find_schedule_problems(test.schedule or (), custom)
    errors += islice(_find_operation_problems(test), 1)
    if not errors and may_import:
        errors += _find_support_problems(test)
    if not errors and test.scenario is not UNSET:
        errors += islice(_find_scenario_problems(test, test.scenario, custom), 1)
    if not errors:
        errors += _find_exploration_problems(test, custom)
    errors += [problem for window in test.schedule or () for problem in _find_window_problems(window, test.nodes)]
    if errors:
        raise UsageError("; ".join(errors))
    if test.variation is not UNSET:
        validate_test(test.as_requested, runs_own_code=runs_own_code)
    return test


def _find_exploration_problems(test: Test, custom: Collection[str] | None) -> Iterator[str]:
    """Validate what the test asks of exploration and of crash points. `custom` is as in `parse_nemesis`."""
    if test.environment == "sim" and (request := disk_layer_request(test)):
        yield f"the simulator has no {request}; use --env local or docker"
    if not test.explore:
        return
    if test.is_scripted:
        yield "--nemesis explore: it cannot be combined with `scenario`, `schedule` or `operations`"
    if test.profile not in (None, *profiles.PROFILES):
        yield f"swarm: unknown profile {short(str(test.profile))}"
    requested = profiles.list_requested(test.explore, has_helpers=True)
    if profiles.MIX not in requested:
        with_episodes = [name for name in requested if name != profiles.LOAD]
        for spec in test.as_requested.nemesis:
            if spec.named and not any(_applies_to_episodes(spec, name, custom) for name in with_episodes):
                item = short(format_nemesis([spec]))
                yield f"--nemesis {item}: only the profile mix injects it; add mix, or omit it"
    if custom is not None:
        yield from profiles.find_name_problems(test.explore, [*FAULTS, *custom])
        system = test.system_class
        for name in sorted({*system.exclude_faults} - {*FAULTS, *custom}):
            yield f"--system {system.name}: exclude_faults: unknown fault {short(name)}; see `splitbrain nemesis`"


def _applies_to_episodes(spec: NemesisSpec, profile: str, custom: Collection[str] | None) -> bool:
    """Return whether the profile injects the fault as named. Episodes choose all but kinds of damage or power loss."""
    is_power_failure = spec.name == DiskFault.name and spec.given.get("kind", POWER_FAILURES[0]) in POWER_FAILURES
    chosen = spec.given.keys() & TRIGGERS if is_power_failure or spec.name == DamageFault.name else spec.given
    if custom is None:  # the adapter is not loaded, so any other name may be one of its faults
        custom = [spec.name] if profile == profiles.ACTIONS else []
    return spec.name in profiles.list_episode_faults(profile, custom) and not chosen and not spec.lasting


def _find_scenario_problems(test: Test, scenario: Scenario, custom: Collection[str] | None) -> Iterator[str]:
    """Validate the test's scenario, and yield the error messages. Without `custom`, the adapter is not loaded."""
    steps = test.steps
    if test.schedule is not None or test.operations is not None:
        yield "scenario: it cannot be combined with `schedule` or `operations`"
    if test.nemesis != summarize_faults(steps):
        yield "scenario: `nemesis` must list the faults of its steps"
    helpers = () if custom is None else list_helper_names(test.system_class)
    if len(test.nodes) == 1 and (names := [spec.name for spec in list_specs(steps) if spec.needs_peers]):
        yield f"scenario: {describe_missing_peers(names, helpers)}"
    if test.environment == "sim" and can_simulate(test.system) and any(isinstance(step, WaitForLog) for step in steps):
        yield "scenario: it waits for a log line, but the simulated Raft writes no logs; use --env local or docker"
    yield from find_role_problems(scenario, test.nodes, custom is None or test.has_leader, helpers)


def describe_missing_peers(faults: Sequence[str], helpers: Sequence[str]) -> str:
    """Return the message for faults that act between nodes, in a test with one node."""
    message = f"{', '.join(dict.fromkeys(faults))}: only possible between nodes; leave it out, or use --nodes 2 or more"
    if helpers and HELPER in fault_type(faults[0]).text_parameters:
        return f"{message}, or aim it at a helper, as in {faults[0]}:{HELPER}={helpers[0]}"
    return message


def _find_helper_problems(test: Test) -> Iterator[str]:
    """Yield a message for each fault that aims at a helper which the system lacks, or which it cannot hit."""
    system = test.system_class
    hint = "list the service that holds the nodes' state in the adapter's `helpers`"
    if has_link_fault(test) and not test.has_helpers:
        yield f"--nemesis {LinkFault.name}: {system.name} has no helper that it could hit; {hint}"
    if names_points(test) and not (needs_disk_layer(test) or needs_link_layer(test)):
        yield f"--nemesis: a fault waits for a request, but {system.name} has no helper; {hint}"
    for name, request in test.list_fault_requests():
        if HELPER not in request:
            continue
        fault = fault_type(name)
        helpers = list_helper_names(system, only_separable=not fault.holds_nodes)
        helper = str(request[HELPER])
        where = f"--nemesis {short(f'{name}:{HELPER}={helper}')}"
        if helper not in list_helper_names(system):
            choices = f"choose from {', '.join(helpers)}" if helpers else hint
            yield f"{where}: {system.name} has no such helper; {choices}"
        elif helper not in helpers:
            yield f"{where}: it is listed in `reachable`, or shares another service's network; choose another fault"


def _find_unknown_kinds(system: type[System]) -> list[str]:
    """Return a message if `serves` names a kind of operation that no workload has, since it would have no effect."""
    if not isinstance(system.serves, Mapping):
        return []
    workloads = [WORKLOADS[name]() for name in WORKLOADS]
    audited = [workload for workload in workloads if isinstance(workload, Auditable)]
    known = {kind for workload in audited for kind in workload.list_possible_kinds()}
    if unknown := sorted(map(str, system.serves.keys() - known)):
        problem = f"in serves, {short(unknown[0])} is no kind of operation"
        return [f"--system {system.name}: {problem}; `splitbrain try` prints the kinds of your workload"]
    return []


def _find_support_problems(test: Test) -> list[str]:
    """Return a message for each workload, operation, mutant or setting of the test that is not supported."""
    system = test.system_class
    workload = WORKLOADS.find(test.workload)
    if not hasattr(workload, "calls"):
        return [f"--workload {workload.name}: its class has no `calls`; list the methods that a client must have"]
    errors = []
    is_up_to_client = test.client_command is not None and not declares(system, "workloads")
    if (fixed := test.fixed_nodes) and fixed != test.nodes:
        errors.append(
            f"the test has the nodes {short(', '.join(test.nodes))}, but {system.name} has {', '.join(fixed)}"
        )
    if test.workload in WORKLOADS and not (is_up_to_client or is_served(workload, system.workloads)):
        errors.append(f"--workload {workload.name}: {system.name} serves {', '.join(system.workloads)}")
    if test.preload and (obstacle := find_preload_obstacle(test)):
        errors.append(f"--preload {test.preload}: {obstacle}; omit it, or choose a workload such as register")
    errors += _find_unknown_kinds(system)
    known = workload.operation_names()
    if unknown := {op.f for op in test.operations or ()}.difference(known):
        errors.append(f"operations: {workload.name} has no {short(min(unknown))}; choose from {', '.join(known)}")
    requests = [*(spec.given for spec in test.nemesis), *(window.asked for window in test.schedule or ())]
    if any(MODEL in request for request in requests) and Capability.DISK not in system.lacks:
        errors.append(
            f"--nemesis disk: {MODEL}= is an option of the disk layer, but {system.name} has its own file layer"
        )
    errors += dict.fromkeys(_find_helper_problems(test))
    if test.mutant is not None and test.mutant not in system.mutants:
        errors.append(f"--mutant {test.mutant}: {system.name} has {', '.join(system.mutants) or 'none'}")
    try:
        if test.tuning != options.RANDOM_TUNING:
            refuse_ignored_settings(system, test.settings())
        if test.client_command is not None:
            refuse_for_client_program(system, test.settings())
        if workload.has_transactions:
            system.isolation_with(test.settings())
    except UsageError as error:
        errors.append(str(error))
    return errors


def _find_number_problems(test: Test) -> list[str]:
    """Validate the numeric fields that are not plain copies of an option, and return the error messages."""
    names = (*TIMEOUT_FIELDS.values(), "check_limit_s")
    values = {name: value for name in names if (value := getattr(test, name)) is not UNSET}
    out_of_range = [(name, value) for name, value in values.items() if not 0 < value <= MAX_SECONDS]
    return [f"{name} {value:g}: must be greater than 0 and at most {MAX_SECONDS:g}" for name, value in out_of_range]


def find_seed_problems(seed: int) -> list[str]:
    """Return an error message if the seed is out of range, else an empty list."""
    return [f"--seed {short(str(seed))}: must be at most {MAX_SEED}"] if abs(seed) > MAX_SEED else []


def _find_nemesis_problems(specs: Sequence[NemesisSpec], custom: Collection[str] | None) -> list[str]:
    """Validate the faults, and return the error messages. Each spec must be one that `parse_nemesis` could return."""
    errors = []
    for spec in specs:
        if not MIN_INTERVAL_S <= spec.interval_s <= MAX_SECONDS:
            errors.append(f"--interval {spec.interval_s:g}: must be from {MIN_INTERVAL_S:g} to {MAX_SECONDS:g}")
        try:
            text = format_nemesis((msgspec.structs.replace(spec, named=True, interval_s=1.0),))
            parsed = parse_single_fault(text, 1.0, custom)
        except (UsageError, KeyError, ValueError, ArithmeticError):
            parsed = ()
        if [(parsed_spec.name, dict(parsed_spec.given)) for parsed_spec in parsed] != [(spec.name, dict(spec.given))]:
            errors.append(f"--nemesis {short(spec.name)}: unknown fault, or unknown parameters")
    return list(dict.fromkeys(errors))


def _find_operation_problems(test: Test) -> Iterator[str]:
    """Validate the scripted operations, and yield the error messages."""
    keys: dict[str, object] = {}
    for index, op in enumerate(test.operations or ()):
        where = f"operations[{index}]"
        if not 0 <= op.time_ns <= MAX_SECONDS * 1e9:
            yield f"{where}: time_ns {op.time_ns}: must be from 0 to {MAX_SECONDS * 1e9:g}"
        if not 0 <= op.client < test.concurrency:
            yield f"{where}: client {op.client}: must be from 0 to {test.concurrency - 1}, or raise the concurrency"
        for value in _walk_scalars([op.key, op.value]):
            if not _is_safe_value(value):
                yield f"{where}: invalid value {short(repr(value))}; use numbers and plain words"
        if (other := keys.setdefault(str(op.key), op.key)) != op.key:
            yield f"{where}: systems cannot tell the keys {other!r} and {op.key!r} apart; use one of them"


def _find_window_problems(window: FaultWindow, nodes: Sequence[str]) -> list[str]:
    """Validate a scheduled fault, and return the error messages: unsafe characters, huge numbers or unknown nodes."""
    where = f"schedule: {short(window.fault)} at {window.begin_ns / 1e9:g} s"
    asked = {key: value for key, value in window.asked.items() if key not in TRIGGERS}  # patterns have their rules
    parts = [item for part in (asked, window.resolved or {}) for item in part.items()]
    values = [*_walk_scalars([(key, value) for key, value in parts if not (key == FILE and is_glob(value))])]
    unsafe = next((value for value in values if not _is_safe_value(value)), None)
    errors = [] if unsafe is None else [f"{where}: invalid value {short(repr(unsafe))}"]
    targets = [] if window.resolved is None else window.resolved.get("nodes")
    if not isinstance(targets, list | tuple) or not set(map(str, targets)) <= set(nodes):
        errors.append(f"{where}: `resolved` must list `nodes` of this test")
    if not errors and window.resolved is not None:
        try:
            fault_type(window.fault).decode_injection(window.resolved)
        except msgspec.ValidationError as error:
            errors.append(f"{where}: `resolved`: {short(str(error))}; omit it to choose new targets")
    return errors


def _walk_scalars(value: object) -> Iterator[object]:
    """Yield every scalar in a JSON value, keys included."""
    if isinstance(value, Mapping):
        for key, inner in value.items():
            yield key
            yield from _walk_scalars(inner)
    elif isinstance(value, list | tuple):
        for inner in value:
            yield from _walk_scalars(inner)
    else:
        yield value


def _is_safe_value(value: object) -> bool:
    """Return whether a scalar from an untrusted record is None, a 64-bit number, or a short and harmless string."""
    if isinstance(value, str):
        return re.fullmatch(r"[A-Za-z0-9 _.,:%+*/()<>=-]{0,200}", value) is not None and ".." not in value
    return value is None or (isinstance(value, int | float) and abs(value) <= MAX_SEED)
