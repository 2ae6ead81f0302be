"""Decide which disk and clock faults of a test need a layer, because the system has no support for them.

A layer changes how the nodes run, and what a gate tests. So a run gets one only if the user names its fault, or if the
adapter lists the fault in `include_faults`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from splitbrain.harness.environments.capabilities import LAYER_CAPABILITIES, Capability
from splitbrain.harness.environments.clock_modes import LIBFAKETIME, MONOTONIC
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.nemesis_option import NemesisSpec
from splitbrain.harness.systems.base import System

AnySystem = System | type[System]


def list_unsupported(system: AnySystem, clock: str) -> list[str]:
    """Return the faults for which the system would need a layer, given the option `--clock`."""
    lacks = missing_capabilities(system, clock)
    return [name for name in LAYER_CAPABILITIES if fault_type(name).capability in lacks]


def is_included(name: str, system: AnySystem, clock: str) -> bool:
    """Return whether `all` and the default list include this fault although it needs a layer."""
    return name in system.include_faults or (name == "clock" and clock == MONOTONIC)


def select_layers(system: AnySystem, clock: str, specs: Iterable[NemesisSpec]) -> frozenset[str]:
    """Return the layers that these faults need, by the names of their faults."""
    requested = {spec.name for spec in specs if spec.named or is_included(spec.name, system, clock)}
    return frozenset(requested.intersection(list_unsupported(system, clock)))


def layer_capabilities(layers: Iterable[str]) -> frozenset[Capability]:
    """Return the capabilities that these layers provide."""
    return frozenset(capability for name in layers for capability in LAYER_CAPABILITIES[name])


def missing_capabilities(system: AnySystem, clock: str, layers: Collection[str] = ()) -> frozenset[Capability]:
    """Return the capabilities that neither the system, nor libfaketime, nor these layers provide."""
    return system.lacks - layer_capabilities(layers) - ({Capability.CLOCK} if clock == LIBFAKETIME else set())


def describe_omitted(system: AnySystem, clock: str, layers: Collection[str]) -> Mapping[str, str]:
    """Return how to get each of the faults that need a layer and do not have it."""
    names = list_unsupported(system, clock)
    hint = (
        f"name it, as in --nemesis all,{','.join(sorted(names, reverse=True))}, or set `include_faults` in the adapter"
    )
    return {name: f"not included by default: {hint}" for name in names if name not in layers}
