"""Find out which faults the simulator can inject into a system, without starting any node."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.environments.capabilities import Capability
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.nemesis_option import NemesisSpec
from splitbrain.harness.run.choose_environment import create_environment
from splitbrain.harness.run.select_run_faults import select_run_faults
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.test import Test


def find_simulator_limits(test: Test) -> tuple[frozenset[Capability], Mapping[str, str]]:
    """Return the capabilities and the obstacles of a simulated test's environment. Raises `UsageError`."""
    system = test.new_system()
    environment = create_environment(test, system, Path(), lambda notice: None)
    return environment.capabilities, environment.run(environment.find_obstacles)


def list_simulated_kinds(test: Test, names: Iterable[str]) -> set[tuple[str, str]]:
    """Return the (fault, kind) pairs of the named faults that a simulated test can inject. Raises `UsageError`.

    A fault that has no kinds gets an empty one.
    """
    system, limits, kinds = SYSTEMS.find(test.system), find_simulator_limits(test), set[tuple[str, str]]()
    for name in names:
        alone = replace(test, nemesis=(NemesisSpec(name, {}, interval_s=1.0),), optional_faults=())
        with suppress(UsageError):  # none of its kinds is possible
            (fault,), _ = select_run_faults(alone, system, test.environment, *limits)
            kinds |= {(name, kind) for kind in fault.kinds}
    return kinds
