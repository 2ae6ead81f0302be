"""Derive the faults that a cell must cover from its options, for the rows of releases that recorded no requests."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from splitbrain.harness.definition.profiles import LOAD, MIX
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.option import DEFAULT, NONE, is_exploring, parse_nemesis
from splitbrain.harness.nemesis.selection import missing_capabilities, select_layers
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System


def list_required_faults(cell: Cell, layers: Collection[str] = ()) -> Sequence[str]:
    """Return the faults that the runs of a cell must cover: the named ones, and for `all` those the environment
    supports.

    Faults that are impossible for the system or for a single node are not required. A fault that is unavailable only on
    a particular machine is still required. `layers` are those that the runs recorded: only they know the adapter.
    With `explore`, only the named faults are required.
    """
    available = ENVIRONMENTS[cell.env].capabilities if cell.env in ENVIRONMENTS else frozenset(Capability)
    system = SYSTEMS.get(cell.system, System)  # never imports user code
    try:
        specs = parse_nemesis(cell.nemesis or NONE, interval_s=1.0, custom=None)
    except UsageError:  # the row does not come from a validated plan
        return []
    if cell.nemesis != DEFAULT:  # that list asks for a layer only if the user wrote it
        layers = {*layers, *select_layers(system, cell.clock, specs)}
    lacks = missing_capabilities(system, cell.clock, layers)
    specs = tuple(spec for spec in specs if cell.nodes != 1 or not fault_type(spec.name).needs_peers)
    specs = tuple(spec for spec in specs if spec.named or not is_exploring(cell.nemesis))
    # a trigger may never fire
    specs = tuple(spec for spec in specs if spec.named or not fault_type(spec.name).is_triggered)
    needs = {spec.name: frozenset(fault_type(spec.name).capabilities().values()) - lacks for spec in specs}
    return [spec.name for spec in specs if needs[spec.name] and (spec.named or available & needs[spec.name])]


def count_required_faults(cell: Cell, rows: Sequence[Row]) -> dict[str, int]:
    """Return the number of proven faults of each kind that the runs of a cell must cover.

    With `explore`, the seed decides which kinds a run has, so they are counted together. The faults that are named
    beside it take place only in the profile `mix`, and none do in `load`.
    """
    kinds = list_required_faults(cell, {layer for row in rows for layer in row.layers})
    counts = {kind: sum(row.faults.get(kind, 0) for row in rows) for kind in kinds}
    if not is_exploring(cell.nemesis):
        return counts
    profiles = {row.profile for row in rows}
    required = {} if profiles == {LOAD} else {"any fault": sum(sum(row.faults.values()) for row in rows)}
    return required | (counts if MIX in profiles else {})
