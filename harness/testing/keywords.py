"""Tests defined by keyword options, as the pytest marker and `simulate` take them."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.definition.builder import define, select_revision
from splitbrain.harness.definition.options import OPTIONS, Options
from splitbrain.harness.definition.revisions import CLOSING_AUDIT
from splitbrain.harness.definition.scenario_file import load_scenario
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.generator.explicit import Operations, ScheduledOperation
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow, Schedule
from splitbrain.harness.systems import choose_system
from splitbrain.harness.systems.names import join_compose_files
from splitbrain.harness.systems.support import list_own_attributes
from splitbrain.harness.workloads import WORKLOADS

DEFAULTS: Mapping[str, object] = {"env": "sim", "time_limit": 10.0}
"""The defaults that differ from those of `splitbrain run`: a suite has many tests, so each must be fast."""


def define_case(
    *,
    seed: int,
    schedule: Iterable[FaultWindow | Mapping[str, object]] | None = None,
    operations: Iterable[ScheduledOperation | Mapping[str, object]] | None = None,
    scenario: Sequence[str] | str | Path | None = None,
    compose: str | Path | Sequence[str | Path] | None = None,
    **overrides: Any,  # noqa: ANN401 - validated here
) -> Test:
    """Return the test that `splitbrain run` would define with these options, but with `DEFAULTS` as defaults.

    A `schedule` fixes the faults, so that `nemesis` and `interval` are ignored. So does a `scenario`: a list of
    steps, or the path of a file. With `operations`, clients perform only those. The default `revision` is that of
    `select_case_revision`. Raises `UsageError`, which lists every problem.
    """
    if unknown := [name for name in overrides if name not in OPTIONS]:
        known = [*OPTIONS, "compose", "schedule", "scenario", "operations"]
        raise UsageError(f"{', '.join(unknown)}: unknown option; choose from {', '.join(known)}")
    if (
        system := choose_system(overrides.get("system"), None if compose is None else join_compose_files(compose))
    ) is not None:
        overrides["system"] = system
    if scenario is not None and schedule is not None:
        raise UsageError("scenario: it cannot be combined with `schedule`")
    if overrides.get("revision") is None:  # None must not override the revision of a scenario file
        overrides.pop("revision", None)
    if isinstance(scenario, str | Path):
        scenario, overrides = load_scenario(Path(scenario), overrides)
    try:
        steps = msgspec.convert(scenario, tuple[str, ...] | None)
    except msgspec.ValidationError as error:
        raise UsageError(f"scenario: {error}; give a list of steps, or the path of a file") from error
    try:
        options = msgspec.convert({**DEFAULTS, **overrides}, Options)
        if "env" not in overrides and options.system_class.list_fixed_nodes():
            options = msgspec.structs.replace(options, env="docker")
    except msgspec.ValidationError as error:
        raise UsageError(str(error).replace(" - at `$.", " for `")) from error
    windows = None if schedule is None else _parse_schedule(schedule)
    scripted = None if operations is None else _parse_operations(operations)
    test = define(
        options,
        seed,
        windows,
        scripted,
        steps,
        given=overrides,
        say=lambda notice: print(notice, file=sys.stderr),
    )
    return test.with_revision(options.revision or select_case_revision(test))


def states_revision(keywords: Mapping[str, object]) -> bool:
    """Return whether these keywords of `define_case`, or the scenario file that they name, choose a revision."""
    if keywords.get("revision") is not None:
        return True
    scenario = keywords.get("scenario")
    if not isinstance(scenario, str | Path):
        return False
    _, options = load_scenario(Path(scenario), {name: keywords[name] for name in OPTIONS if keywords.get(name)})
    return options.get("revision") is not None


def select_case_revision(test: Test) -> int:
    """Return the revision of a test whose keywords state none. Imports the adapter."""
    revision = select_revision(test)
    if test.environment != "sim" or _needs_realistic_data(test):
        return revision
    # A test that an earlier release exported may have only a seed, to which later revisions give another main phase.
    return min(revision, CLOSING_AUDIT)


def _needs_realistic_data(test: Test) -> bool:
    """Return whether the test uses something that no release had before that revision, so that no old seed has it."""
    is_always_eventual = WORKLOADS.find(test.workload).consistency is not None
    system = test.system_class
    declares_sizes = "max_value_bytes" in list_own_attributes(system) and system.max_value_bytes is not None
    return bool(test.preload) or is_always_eventual or (declares_sizes and test.simulates_programs)


def _parse_operations(operations: Iterable[ScheduledOperation | Mapping[str, object]]) -> Operations:
    """Validate and convert the user's operations to `ScheduledOperation` objects. Raises `UsageError`."""
    try:
        # Round-trip through JSON, so that values have the same types as in a replay from the artefact.
        return msgspec.json.decode(msgspec.json.encode(list(operations)), type=Operations)
    except (msgspec.ValidationError, TypeError) as error:
        raise UsageError(f"operations: {error}; each has time_ns, client, f and optionally key and value") from error


def _parse_schedule(schedule: Iterable[FaultWindow | Mapping[str, object]]) -> Schedule:
    """Validate and convert the user's fault windows to `FaultWindow` objects. Raises `UsageError`."""
    try:
        return msgspec.convert([msgspec.to_builtins(window) for window in schedule], tuple[FaultWindow, ...])
    except msgspec.ValidationError as error:
        raise UsageError(
            f"schedule: {error}; each has fault, begin_ns, end_ns, asked and optionally resolved"
        ) from error
