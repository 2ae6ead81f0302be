"""The listing commands: `splitbrain systems`, `splitbrain workloads` and `splitbrain mutants`."""

from __future__ import annotations

from typing import Annotated, TypeVar

import msgspec

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag
from splitbrain.harness.errors import UsageError
from splitbrain.harness.registry import OpenRegistry
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.workloads import WORKLOADS, is_served
from splitbrain.raft_impl.mutants import MUTANTS

T = TypeVar("T")


class _SystemRow(msgspec.Struct):
    system: str
    about: str
    workloads: list[str]
    settings: list[str]


class _WorkloadRow(msgspec.Struct):
    workload: str
    does: str
    calls: list[str]
    systems: list[str]


class _MutantRow(msgspec.Struct):
    mutant: str
    bug: str
    breaks: str


def systems_command(
    as_json: Annotated[bool, Flag("--json", help="Print only the systems, as one JSON object.")] = False,
) -> None:
    """List the systems that can be tested, with their workloads and their settings for --tuning.

    splitbrain systems
    """
    rows = [
        _SystemRow(
            name,
            system_class.about,
            list(system_class.workloads),
            [f"{setting}={'|'.join(values)}" for setting, values in system_class.settings.items()],
        )
        for name, system_class in _load_classes(SYSTEMS).items()
    ]
    if as_json:
        Terminal(as_json).document({"systems": rows})
        return
    Terminal().table(
        ("system", "description", "workloads"), [(row.system, row.about, ", ".join(row.workloads)) for row in rows]
    )
    Terminal().lines([""])
    Terminal().table(("system", "--tuning, default first"), [(row.system, ", ".join(row.settings)) for row in rows])
    Terminal().lines(["", "splitbrain run --system NAME, or with a custom adapter: --system kv.py"])


def workloads_command(
    as_json: Annotated[bool, Flag("--json", help="Print only the workloads, as one JSON object.")] = False,
) -> None:
    """List the workloads, with their operations, their checks, and the systems that support them.

    splitbrain workloads
    """
    systems = _load_classes(SYSTEMS)
    rows = [
        _WorkloadRow(
            name,
            workload_class.about,
            list(workload_class.calls),
            [system for system, system_class in systems.items() if is_served(workload_class, system_class.workloads)],
        )
        for name, workload_class in _load_classes(WORKLOADS).items()
    ]
    if as_json:
        Terminal(as_json).document({"workloads": rows})
        return
    cells = [(row.workload, row.does, ", ".join(row.calls), ", ".join(row.systems)) for row in rows]
    Terminal().table(("workload", "operations; checked property", "client methods", "systems"), cells)


def mutants_command(
    as_json: Annotated[bool, Flag("--json", help="Print only the mutants, as one JSON object.")] = False,
) -> None:
    """List the deliberate bugs that --mutant can enable in the built-in Raft, and the property that each bug violates.

    splitbrain mutants
    """
    rows = [_MutantRow(mutant.id, mutant.description, mutant.breaks) for mutant in MUTANTS.values()]
    if as_json:
        Terminal(as_json).document({"mutants": rows})
        return
    Terminal().table(("mutant", "bug", "violates"), [(row.mutant, row.bug, row.breaks) for row in rows])


def _load_classes(registry: OpenRegistry[T]) -> dict[str, type[T]]:
    """Return every class by name. One that cannot be imported is reported and left out."""
    classes = {}
    for name in dict.fromkeys([*registry, *registry.installed]):
        try:
            classes[name] = registry.find(name)
        except UsageError as error:
            Terminal().say(str(error))
    return classes
