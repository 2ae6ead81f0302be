"""Select the requested faults that an environment supports, and the disk and clock layers that they need.

A layer changes how the nodes run, and what a gate tests. So a run gets one only if the user names its fault, or if the
adapter lists the fault in `include_faults`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from types import MappingProxyType

import msgspec

from splitbrain.harness.environments.base import Capability
from splitbrain.harness.environments.clock_modes import LIBFAKETIME, MONOTONIC
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import FAULTS, fault_type
from splitbrain.harness.nemesis.fault import AT, ON, Fault, find_target, has_trigger
from splitbrain.harness.nemesis.option import NemesisSpec, format_spec
from splitbrain.harness.nemesis.targets import LEADER_OPTIONS
from splitbrain.harness.nodes.capabilities import LAYER_CAPABILITIES
from splitbrain.harness.systems.base import System

_MAX_FULL_RATE_FAULTS = 4
"""With more fault types than this at their full rate, a cluster would have no time to make progress."""

AnySystem = System | type[System]


class RecurringFault(msgspec.Struct, frozen=True):
    """A type of fault that is injected repeatedly, restricted to what one environment supports.

    `kinds` are the supported kinds. A `rarity` of 2 doubles the time between injections without changing their
    duration.
    """

    fault: type[Fault]
    given: Mapping[str, str | float] = {}
    interval_s: float = 10.0
    rarity: float = 1.0
    kinds: tuple[str, ...] = ()
    has_leader: bool = True
    """Whether the system reports a leader that the fault can target."""
    is_lasting: bool = False
    """Whether the fault is injected only at the end of the run, when the cluster must serve every key despite it.
    """
    alternates: bool = False
    """Whether every other injection, starting with the first, uses `Fault.follower_choices`. A short run has too few
    injections to leave this to chance.
    """
    long_s: float = 0.0
    """The least duration of every third injection, starting with the first."""

    def at_points(self, pattern: str) -> RecurringFault:
        """Return the fault with only the kinds that are possible at the points which match the pattern, if any are."""
        kinds = tuple(kind for kind in self.kinds if not self.fault.find_conflict({AT: pattern, "kind": kind}))
        return msgspec.structs.replace(self, kinds=kinds or self.kinds)

    @property
    def has_trigger(self) -> bool:
        """Whether the fault waits for a trace event or a log line, instead of following the clock."""
        return has_trigger(self.fault, self.given)


# -- support in an environment -----------------------------------------------------------------------------------------


def select_possible_faults(
    specs: Sequence[NemesisSpec],
    capabilities: Collection[Capability],
    environment: str,
    has_leader: bool = True,
    obstacles: Mapping[str, str] = MappingProxyType({}),
    has_trace: bool = True,
    layered: Collection[Capability] = (),
    custom: Collection[str] = (),
) -> tuple[tuple[RecurringFault, ...], dict[str, str]]:
    """Return the faults that an environment supports, and the reason for each skipped fault or kind.

    Each fault is restricted to its supported kinds. `obstacles` gives why a capability or kind is unusable.
    Raises `UsageError` if the user named a fault that is not possible. Faults selected by `all` get a higher `rarity`.
    Without `has_trace`, triggered faults are not possible; without `has_leader`, neither are options that refer to a
    leader. `layered` has the capabilities that a layer provides, which cannot react in time for a triggered fault.
    `custom` names the adapter's custom faults.
    """
    faults: list[RecurringFault] = []
    skipped: dict[str, str] = {}
    for spec in specs:
        if fault_type(spec.name).is_triggered and not has_trace:
            skipped[spec.name] = "the nodes write no Raft traces"
            if spec.named:
                raise UsageError(f"--nemesis {spec.name}: not possible: {skipped[spec.name]}")
            continue
        if ON in spec.given and (Capability.LOGS in obstacles or Capability.LOGS not in capabilities):
            reason = obstacles.get(Capability.LOGS, "the simulated Raft writes no logs; use the fault `events` there")
            raise UsageError(f"--nemesis {format_spec(spec)}: not possible: {reason}")
        needed = _required_capabilities(spec, custom)
        usable = set(capabilities).difference(layered if fault_type(spec.name).is_triggered else ())
        lacking = {
            kind: obstacles.get(capability, f"{environment} lacks {capability} here")
            for kind, capability in needed.items()
            if capability in obstacles or capability not in usable
        }
        lacking |= {kind: obstacles[label] for kind in needed if (label := f"{spec.name}:{kind}") in obstacles}
        kinds = tuple(kind for kind in needed if kind not in lacking)
        if lacking and spec.named and (not kinds or "kind" in spec.given):
            # An obstacle is the better reason, because the user can remove it.
            reason, *_ = sorted(lacking.values(), key=lambda reason: reason not in obstacles.values())
            raise UsageError(f"--nemesis {format_spec(spec)}: not possible: {reason}")
        if not has_leader and (target := find_target(fault_type(spec.name), spec.given)) in LEADER_OPTIONS:
            raise UsageError(f"--nemesis {format_spec(spec)}: not possible: the system reports no {target}")
        skipped |= {_format_label(spec.name, kind): reason for kind, reason in lacking.items()}
        if kinds:
            # With `all`, each fault is injected less often, or the cluster would never make progress.
            periodic = sum(fault.is_in_all and not fault.is_triggered for fault in FAULTS.values())
            rarity = 1.0 if spec.named or spec.is_drawn else max(1.0, periodic / _MAX_FULL_RATE_FAULTS)
            fault = RecurringFault(
                fault_type(spec.name, custom), spec.given, spec.interval_s, rarity, kinds, has_leader, spec.lasting
            )
            faults.append(fault)
    return tuple(faults), skipped


def is_skipped(name: str, skipped: Collection[str]) -> bool:
    """Return whether `select_possible_faults` skipped every kind of the named fault."""
    return name in skipped or all(_format_label(name, kind) in skipped for kind in fault_type(name).capabilities())


def _format_label(name: str, kind: str) -> str:
    return f"{name}:{kind}" if kind else name


def _required_capabilities(spec: NemesisSpec, custom: Collection[str]) -> Mapping[str, Capability]:
    """Return the capability needed by each kind that the spec allows.

    If the spec combines its kind with a parameter of another kind, that other kind is included.
    """
    requested_kind = spec.given.get("kind")
    needed = fault_type(spec.name, custom).capabilities()
    return {
        kind: capability for kind, capability in needed.items() if requested_kind in (None, kind) or kind in spec.given
    }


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
