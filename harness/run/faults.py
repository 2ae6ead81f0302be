"""Select the faults of a test that its system and its environment allow, and say why any fault is skipped."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from splitbrain.harness.definition.layers import (
    names_points,
    needs_disk_layer,
    needs_link_layer,
    required_of_disk_layer,
    select_layers,
)
from splitbrain.harness.definition.leases import choose_long_outage_s
from splitbrain.harness.definition.profiles import HOLDING_FAULTS
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.variation import list_unexplored
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.faults.disk import DiskFault
from splitbrain.harness.nemesis.faults.link import LinkFault
from splitbrain.harness.nemesis.scenario import WaitForLog
from splitbrain.harness.nemesis.selection import (
    RecurringFault,
    describe_omitted,
    layer_capabilities,
    missing_capabilities,
    select_possible_faults,
)
from splitbrain.harness.nodes.capabilities import Capability
from splitbrain.harness.run.session import Session
from splitbrain.harness.systems.base import System, is_simulated_program
from splitbrain.harness.systems.faults import list_custom_faults
from splitbrain.harness.systems.support import changes_singly, describe_missing_methods, find_lacking


async def select_session_faults(session: Session) -> tuple[Sequence[RecurringFault], dict[str, str]]:
    """Return the faults that are possible on the running nodes, and why each other is skipped. Record the layers.

    Raises `UsageError` if the user named a fault or a step that is not possible.
    """
    test = session.test
    environment = session.environment
    obstacles = await environment.find_obstacles()
    if any(isinstance(step, WaitForLog) for step in test.steps) and Capability.LOGS in obstacles:
        raise UsageError(f"scenario: it cannot wait for a log line: {obstacles[Capability.LOGS]}")

    with_specs = replace(test, nemesis=session.fault_specs)
    faults, skipped = select_run_faults(
        with_specs, session.system, environment.name, environment.capabilities, obstacles
    )

    layers = select_layers(test, session.system)
    if needs_disk_layer(test):
        layers |= {DiskFault.name}
    if needs_link_layer(test):
        layers |= {LinkFault.name}
    session.observations.layers = {name: obstacles.get(fault_type(name).capability) for name in sorted(layers)}
    if (request := required_of_disk_layer(test)) and (reason := await session.cluster.describe_missing_points()):
        raise UsageError(f"{request} are not possible: {reason}")
    if names_points(test) and environment.points is None:
        reason = await session.cluster.describe_missing_points(at_requests=True)
        raise UsageError(f"points at requests are not possible: {reason}")
    return faults, skipped | list_unexplored(test)


def require_engine_support(test: Test) -> None:
    """Raise `UsageError` if the user named a fault that the test's Docker Engine cannot inject. Starts nothing."""
    if test.environment not in ("docker", "attach"):
        return
    from splitbrain.harness.environments.docker import cgroups, engine  # simulated runs need no asyncio

    system = test.system_class
    has_whole_containers = test.environment == "attach" or bool(system.image or test.fixed_nodes)
    obstacles = cgroups.find_cgroup_obstacles(engine.read_info(), has_whole_containers)
    if not obstacles:
        return
    # Whatever else is lacking shows only once the nodes are set up.
    capabilities = frozenset(Capability)
    if has_whole_containers:
        capabilities -= {Capability.SLOW}
    select_run_faults(test, system, test.environment, capabilities, obstacles)

    # Docker usually has every kind of these faults, so a user who names no kind expects them all.
    for spec in test.nemesis:
        by_kind = fault_type(spec.name).capability_by_kind if spec.named and "kind" not in spec.given else {}
        for kind, capability in by_kind.items():
            if capability in obstacles:
                problem = f"{spec.name}:{kind} is not possible: {obstacles[capability]}"
                raise UsageError(f"--nemesis {spec.name}: {problem}; or name another kind, from `splitbrain nemesis`")


def select_run_faults(
    test: Test,
    system: System | type[System],
    environment: str,
    capabilities: frozenset[Capability],
    obstacles: Mapping[str, str],
) -> tuple[Sequence[RecurringFault], dict[str, str]]:
    """Return the faults that can be injected, and the reason for each skipped fault or kind.

    `capabilities` and `obstacles` are those of the named environment. Raises `UsageError` if the user named a fault
    that cannot be injected.
    """
    layers = select_layers(test, system)
    omitted = describe_omitted(system, test.clock, layers)
    hints: dict[str, str] = {capability: omitted[name] for name in omitted for capability in layer_capabilities([name])}
    optional = {
        name: reason
        for name in test.optional_faults or ()
        if (reason := omitted.get(name) or obstacles.get(fault_type(name).capability))
    }
    lacking = missing_capabilities(system, test.clock, layers) & find_lacking(system)
    if Capability.MEMBERSHIP in lacking:
        hints[Capability.MEMBERSHIP] = describe_missing_methods(system)
    elif changes_singly(system):
        hints["membership:swap"] = "it needs `change_members`, which changes several members at once"
    if Capability.TRANSFER in lacking:
        hints[Capability.TRANSFER] = "the adapter has no `transfer`"
    faults, skipped = select_possible_faults(
        [spec for spec in test.nemesis if spec.name not in optional],
        capabilities - lacking,
        f"{system.name} on {environment}" if system.lacks else environment,
        system.has_leader,
        {**hints, **obstacles},
        system.has_raft_traces and not is_simulated_program(system, environment),
        layer_capabilities(layers),
        list_custom_faults(system),
    )
    alternates = system.has_leader and system.followers_may_read and len(test.nodes) > 2
    long_s = dict.fromkeys(HOLDING_FAULTS, choose_long_outage_s(test, system) or 0.0)
    tuned = [replace(fault, alternates=alternates, long_s=long_s.get(fault.fault.name, 0.0)) for fault in faults]
    return tuned, {**optional, **skipped}
