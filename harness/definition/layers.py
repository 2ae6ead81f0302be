"""Which layers a test needs, and for which points it waits.

The disk layer has the points at file operations, and the link layer has the points at requests to helpers.
"""

from __future__ import annotations

from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.points import is_exact_pattern, names_helper
from splitbrain.harness.nemesis import selection
from splitbrain.harness.nemesis.fault import AT
from splitbrain.harness.nemesis.faults.disk import ERROR_OPTIONS, DiskFault
from splitbrain.harness.nemesis.faults.link import LinkFault
from splitbrain.harness.nemesis.scenario import (
    WaitForPoint,
    awaits_first_update,
    find_fault_at_point,
    find_first_start,
)
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.faults import list_custom_faults

CRASH_POINTS = "crash points"


def names_points(test: Test) -> bool:
    """Return whether a fault or a step of the user waits for a point."""
    return bool(_list_point_patterns(test))


def _list_point_patterns(test: Test) -> list[tuple[str, str | None]]:
    """Return each pattern of points for which the test waits, with the name of the fault that follows, if any."""
    patterns: list[tuple[str, str | None]] = [
        (str(request[AT]), name) for name, request in test.list_fault_requests() if AT in request
    ]
    steps = test.steps
    for index, step in enumerate(steps):
        if isinstance(step, WaitForPoint):
            spec = find_fault_at_point(steps, index)
            patterns.append((step.pattern, spec.name if spec else None))
    return patterns


def _is_link(test: Test, fault: str | None) -> bool:
    """Return whether this is the built-in fault `link`. May import the adapter, unless the test is simulated."""
    if fault != LinkFault.name or test.environment == "sim":
        return False
    return fault not in list_custom_faults(test.system_class)


def _names_file_points(test: Test) -> bool:
    """Return whether the test waits for a point that may be a file operation."""
    patterns = _list_point_patterns(test)
    return not all(names_helper(pattern) or _is_link(test, fault) for pattern, fault in patterns)


def names_requests(test: Test) -> bool:
    """Return whether the test waits for a point that may be a request to a helper. Imports the adapter.

    A recorded pattern spells out its point, so the replay of a crash at a file operation gets no link layer.
    """
    patterns = [pattern for pattern, _ in _list_point_patterns(test)]
    is_open = not all(map(is_exact_pattern, patterns))
    return (is_open or any(map(names_helper, patterns))) and test.has_helpers


def has_link_fault(test: Test) -> bool:
    return any(_is_link(test, name) for name, _ in test.list_fault_requests())


def needs_link_layer(test: Test) -> bool:
    return has_link_fault(test) or names_requests(test)


def disk_layer_request(test: Test) -> str | None:
    """Return what the user has asked for that only the disk layer can do, if anything."""
    steps = test.steps
    requests = [request for name, request in test.list_fault_requests() if name == DiskFault.name]
    for option in ERROR_OPTIONS:
        if any(option in request for request in requests):
            return f"disk errors with {option}="
    if awaits_first_update(steps):
        return "lost files of the first start"
    return CRASH_POINTS if _names_file_points(test) else None


def required_of_disk_layer(test: Test) -> str | None:
    """Return the `disk_layer_request`, unless the link layer may have the points that it waits for."""
    request = disk_layer_request(test)
    return None if request == CRASH_POINTS and names_requests(test) else request


def needs_disk_layer(test: Test) -> bool:
    has_points = test.profile in profiles.DISK_PROFILES and test.environment != "sim"
    return has_points or disk_layer_request(test) is not None


def tests_first_start(test: Test) -> bool:
    """Return whether only the setup of the nodes is made durable, not what they write until the cluster is ready."""
    return crashes_first_start(test) or awaits_first_update(test.steps)


def crashes_first_start(test: Test) -> bool:
    return test.profile == profiles.FIRST_START or find_first_start(test.steps) is not None


def select_layers(test: Test, system: System | type[System]) -> frozenset[str]:
    """Return the layers that inject the test's faults. Exploration gets them without naming their faults."""
    layers = selection.select_layers(system, test.clock, test.nemesis)
    if not test.profile:
        return layers
    wanted = {"clock"} if test.profile == profiles.MIX else {"clock", "disk"}
    used = wanted.intersection(spec.name for spec in test.nemesis)
    return layers | used.intersection(selection.list_unsupported(system, test.clock))
