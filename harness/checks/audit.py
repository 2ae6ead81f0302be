"""What clients looked at after the last fault. A valid verdict means no more than that."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec import Struct

from splitbrain.checkers.history import Event, Key
from splitbrain.checkers.history.display import pluralize
from splitbrain.harness.checks.obligations import EVERY_KEY, LEADER, MET, NEW_KEY, OLD_KEY, READS, RESTART, Obligation
from splitbrain.harness.checks.topology import Topology, describe_topology
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Node
from splitbrain.harness.workloads.auditable import Auditable
from splitbrain.harness.workloads.base import Workload

AUDIT = "audit"
"""The topic of what an audit could not confirm."""


class Audit(Struct, frozen=True):
    """A summary of the last audit of a run, or of its final reads if the run has no audit."""

    keys: int
    """How many keys were read, including the keys that the audit itself wrote."""
    keys_by_node: Mapping[Node, int]
    """How many keys were read through each node."""
    successes: Mapping[str, Sequence[Node]]
    """The nodes at which each kind of operation succeeded. A transaction counts as a `commit` if it writes, and
    otherwise as a `read`.
    """
    left_out: int = 0
    """How many keys were not read through some node for lack of time, in any round."""
    unconfirmed: Sequence[str] = ()
    """What else could not be confirmed, in any round. An entry names its round, unless it also applies to the last
    audit.
    """
    obligations: Sequence[Obligation] = ()
    """What the audits checked: first everything that earlier audits did not confirm, and then everything that the last
    audit checked.
    """
    topology: Topology = Topology()
    """Which nodes had to serve each kind of operation."""


def summarize_obligations(test: Test, obligations: Iterable[Obligation], topology: Topology) -> Audit:
    """Return what the obligations of an audit have looked at."""
    keys = 0
    keys_by_node = dict.fromkeys(test.nodes, 0)
    successes = defaultdict[str, set[Node]](set)
    for obligation in obligations:
        if obligation.topic == EVERY_KEY:
            keys = max(keys, obligation.keys)
        if obligation.topic == READS and obligation.keys:
            keys_by_node |= dict.fromkeys(obligation.nodes, obligation.keys)
        if obligation.kind and obligation.topic != LEADER and (obligation.outcome == MET or obligation.keys):
            successes[obligation.kind].update(obligation.nodes)
    return Audit(keys, keys_by_node, _sort_successes(test, successes), topology=topology)


def _sort_successes(test: Test, successes: Mapping[str, Collection[Node]]) -> dict[str, list[Node]]:
    return {kind: sorted(successes[kind], key=test.nodes.index) for kind in sorted(successes)}


def summarize_audit(test: Test, workload: Workload, final: Iterable[Event]) -> Audit:
    """Return what has succeeded among the events of an examination."""
    keys: dict[Node, set[Key]] = {node: set() for node in test.nodes}
    successes = defaultdict[str, set[Node]](set)
    auditable = workload if isinstance(workload, Auditable) and workload.is_auditable else None
    for event in final:
        if not is_answer(event) or (auditable is None and event.type != "ok"):
            continue
        node = test.find_node(event.process)
        if auditable is None:
            keys[node].add(event.key)
            successes[event.f].add(node)
            continue
        keys[node].update(list_read_keys(auditable, event))
        if auditable.shows_success(event):
            successes[auditable.find_kind(event)].add(node)
    return Audit(
        keys=len(set[Key]().union(*keys.values())),
        keys_by_node={node: len(keys[node]) for node in test.nodes},
        successes=_sort_successes(test, successes),
    )


def list_read_keys(workload: Auditable, event: Event) -> Sequence[Key]:
    """Return the keys whose state the event shows."""
    if workload.read_kind is None:
        # Without reads, a refusal is a look at the key too: it tells that the lock is held.
        is_look = is_answer(event)
    else:
        is_look = event.type == "ok" and workload.find_kind(event) == workload.read_kind
    return workload.find_keys(event) if is_look else ()


def describe_audit(audit: Audit) -> str:
    """Return one line, such as "41 keys were read through each of 3 nodes; read, write succeeded at every node"."""
    node_count = len(audit.keys_by_node)
    readers = {node: count for node, count in audit.keys_by_node.items() if count}
    keys = "1 key was" if audit.keys == 1 else f"{audit.keys} keys were"
    if any(count < audit.keys for count in readers.values()):
        counts = ", ".join(f"{count} through {node}" for node, count in readers.items())
        through = f"{len(readers)} of {node_count} nodes ({counts})"
    elif len(readers) < node_count:
        through = f"{len(readers)} of {node_count} {pluralize('node', node_count)}"
    else:
        through = "1 node" if node_count == 1 else f"each of {node_count} nodes"

    kinds_by_place = defaultdict[str, list[str]](list)
    for kind, nodes in audit.successes.items():
        place = "every node" if len(nodes) == node_count > 1 else ", ".join(nodes)
        kinds_by_place[place].append(kind)
    successes = [f"{', '.join(kinds)} succeeded at {place}" for place, kinds in kinds_by_place.items()]
    clauses = [f"{keys} read through {through}", *successes, *_describe_samples(audit), *_describe_copies(audit)]
    return "; ".join([*clauses, *(describe_topology(audit.topology) if node_count > 1 else ())])


def _list_met(audit: Audit, topic: str) -> list[Obligation]:
    return [obligation for obligation in audit.obligations if obligation.topic == topic and obligation.outcome == MET]


def _describe_samples(audit: Audit) -> list[str]:
    counts = {topic: sum(met.keys for met in _list_met(audit, topic)) for topic in (OLD_KEY, NEW_KEY)}
    samples = [f"{count} {pluralize(topic, count)}" for topic, count in counts.items() if count]
    return [f"{' and '.join(samples)} accepted updates"] if samples else []


def _describe_copies(audit: Audit) -> list[str]:
    """Say whose copies were read. A node may forward its reads, so only those of a leader are known to be its own."""
    if not audit.obligations:
        return []
    clauses = []
    leaders_by_moment = defaultdict[str, list[Node]](list)
    for met in _list_met(audit, LEADER):
        leaders_by_moment[met.kind] += met.nodes
    names = {moment: ", ".join(sorted(leaders)) for moment, leaders in leaders_by_moment.items()}
    has_restarted = bool(_list_met(audit, RESTART))
    if has_restarted and len(names) == 2 and len(set(names.values())) == 1:
        clauses.append(f"keys were read with {names['']} as the leader, before and after a restart of all nodes")
    else:
        clauses += [
            f"keys were read with {leaders} as the leader {moment}".strip() for moment, leaders in names.items()
        ]
        if has_restarted:
            clauses.append("all nodes were restarted before the last reads")
    if cut_short := [met for met in _list_met(audit, LEADER) if met.problem]:
        worst = min(cut_short, key=lambda met: met.keys)
        clauses.append(worst.problem + (", and other reads were cut short too" if len(cut_short) > 1 else ""))
    readers = [node for node, keys in audit.keys_by_node.items() if keys]
    if len(readers) > 1 and not leaders_by_moment:
        clauses.append("a node may have answered from another node's copy")
    return clauses
