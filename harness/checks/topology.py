"""Which nodes serve a key, for each kind of operation. This table decides what an audit requires of a single node.

    serves   a key is served by                        after the faults, a node that has served the kind must serve
    one      one node at a time                        nothing, since leaders and owners move
    some     several nodes, which differ by key        the kind on some key
    fixed    a group of nodes that does not change     that, and each key that it served before the faults
    all      every node                                every key

Some node must always serve each key, and the number of a key's readers must not fall. The adapter declares rows in
`serves`, and `run.recovery.calm` learns the others.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence, Set
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness.environments.base import Node

ONE: Final = "one"
SOME: Final = "some"
FIXED: Final = "fixed"
ALL: Final = "all"

GROUPS: Final = (SOME, FIXED)
"""The rows whose nodes are learned even if the row is declared."""

Serving = Literal["one", "some", "fixed", "all"]


class Row(Struct, frozen=True, omit_defaults=True):
    """Which nodes serve one kind of operation."""

    serves: Serving
    """Whether a key is served by `one` node at a time, by `some` nodes, by a `fixed` group, or by `all` nodes."""
    nodes: tuple[Node, ...]
    """The nodes that have served the kind."""
    is_declared: bool = False
    """Whether `serves` comes from the adapter, and not from what the cluster did before the faults."""


class Topology(Struct, frozen=True):
    """Which nodes serve a key, as the adapter declares it or as the cluster showed it before the faults."""

    rows: Mapping[str, Row] = {}
    """The row for each kind of operation."""
    idle: tuple[Node, ...] = ()
    """The nodes that were asked before the faults, but served nothing."""


def learn_row(servers: Collection[Set[Node]], nodes: Sequence[Node], can_take_turns: bool) -> Row:
    """Return the row for a kind, given the servers of each key.

    A leader that moves looks like several replicas. But only replicas `can_take_turns` on a key without a refusal.
    """
    shared = [group for group in servers if len(group) > 1]
    if not shared or not can_take_turns:
        return Row(ONE, list_members(servers, nodes))
    members = list_members(shared, nodes)
    if any(len(group) < len(members) for group in servers):
        return Row(SOME, members)
    return Row(ALL if len(members) == len(nodes) else FIXED, members)


def admit(topology: Topology, latecomers: Collection[Node]) -> Topology:
    """Return the topology in which these idle nodes, which were only late, belong to every group."""
    rows = {
        kind: replace(row, nodes=(*row.nodes, *latecomers)) if row.serves in GROUPS else row
        for kind, row in topology.rows.items()
    }
    return Topology(rows, idle=tuple(node for node in topology.idle if node not in latecomers))


def list_members(groups: Collection[Set[Node]], nodes: Sequence[Node]) -> tuple[Node, ...]:
    return tuple(node for node in nodes if any(node in group for group in groups))


def describe_topology(topology: Topology) -> list[str]:
    """Return clauses such as "before any fault, all nodes served read"."""
    kinds_by_server = defaultdict[tuple[bool, str], list[str]](list)
    for kind, row in topology.rows.items():
        kinds_by_server[row.is_declared, _name_servers(row)].append(kind)
    clauses = []
    for is_declared, source in ((True, "as `serves` declares"), (False, "before any fault")):
        parts = [f"{who} {', '.join(kinds)}" for (own, who), kinds in kinds_by_server.items() if own == is_declared]
        if parts:
            clauses.append(f"{source}, {' and '.join(parts)}")
    if topology.idle:
        clauses.append(f"{', '.join(topology.idle)} served nothing before any fault")
    return clauses


def _name_servers(row: Row) -> str:
    group = ", ".join(row.nodes)
    names = {ONE: "one node at a time", SOME: f"some of {group}", FIXED: f"the fixed group {group}", ALL: "all nodes"}
    return f"{names[row.serves] if group else 'no node'} {'must serve' if row.is_declared else 'served'}"


def format_declaration(topology: Topology) -> str:
    """Return the value of `serves` for the topology. It is valid in Python and in YAML."""
    table = {kind: row.serves for kind, row in topology.rows.items()}
    first, *others = set(table.values())
    return json.dumps(table if others else first)
