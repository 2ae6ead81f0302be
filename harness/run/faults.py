"""Select the faults of a test that its system and its environment allow, and say why the others are skipped."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.selection import (
    RecurringFault,
    describe_omitted,
    layer_capabilities,
    missing_capabilities,
    select_possible_faults,
)
from splitbrain.harness.nodes.capabilities import Capability
from splitbrain.harness.systems.base import System, is_simulated_program
from splitbrain.harness.systems.faults import list_custom_faults
from splitbrain.harness.systems.support import changes_singly, describe_missing_methods, find_lacking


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
    layers = test.select_layers(system)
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
    return [replace(fault, alternates=alternates) for fault in faults], {**optional, **skipped}
