"""Grudges: the shapes of partitions, as pure functions from nodes to a `Grudge` (destination -> sources dropped).

Most grudges come from `jepsen.nemesis` and `jepsen.nemesis.combined`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random

from splitbrain.harness.environments.base import Grudge, Node

Components = Sequence[Sequence[Node]]


def complete_grudge(components: Components) -> Grudge:
    """Return the grudge that allows traffic only within each component (Jepsen `complete-grudge`)."""
    everyone = frozenset(node for component in components for node in component)
    cut = {node: everyone - frozenset(component) for component in components for node in component}
    return {node: sources for node, sources in cut.items() if sources}


def bisect(nodes: Sequence[Node]) -> Components:
    """Return the nodes in two halves, the smaller one first (Jepsen `bisect`)."""
    middle = len(nodes) // 2
    return nodes[:middle], nodes[middle:]


def split_one(nodes: Sequence[Node], loner: Node) -> Components:
    """Return one node alone, and the others together (Jepsen `split-one`)."""
    return [loner], [node for node in nodes if node != loner]


def bridge(nodes: Sequence[Node]) -> Grudge:
    """Return the grudge of two halves that are connected only through one node (Jepsen `bridge`)."""
    left, right = bisect(nodes)
    middle = right[0] if right else None
    cut = {node: sources - {middle} for node, sources in complete_grudge((left, right)).items() if node != middle}
    return {node: sources for node, sources in cut.items() if sources}


def majorities_ring(nodes: Sequence[Node], random: Random) -> Grudge:
    """Return a grudge in which every node hears a majority (Jepsen `majorities-ring`).

    With three to five nodes, each one hears its neighbours on a shuffled ring, and no two hear the same majority. With
    more, random links are added between the nodes with the fewest until each hears a majority, and two nodes may then
    hear the same one.
    """
    if len(nodes) <= 5:
        return _build_perfect_ring(random.sample(nodes, len(nodes)))
    return _build_stochastic_ring(nodes, random)


def _build_perfect_ring(cycle: Sequence[Node]) -> Grudge:
    """Return the grudge in which each node hears only a majority made of itself and its neighbours in `cycle`."""
    count = len(cycle)
    majority = count // 2 + 1
    grudge = {}
    for start in range(count):
        window = [cycle[(start + step) % count] for step in range(majority)]
        grudge[window[majority // 2]] = frozenset(cycle) - frozenset(window)
    return {node: sources for node, sources in grudge.items() if sources}


def _build_stochastic_ring(nodes: Sequence[Node], random: Random) -> Grudge:
    """Return a grudge built by randomly linking the least connected nodes until each hears a majority."""
    majority = len(nodes) // 2 + 1
    heard: dict[Node, set[Node]] = {node: {node} for node in nodes}
    while (least_connected := min(heard, key=lambda node: len(heard[node]))) and len(heard[least_connected]) < majority:
        candidates = [node for node in nodes if node not in heard[least_connected]]
        min_degree = min(len(heard[node]) for node in candidates)
        peer = random.choice([node for node in candidates if len(heard[node]) == min_degree])
        heard[least_connected].add(peer)
        heard[peer].add(least_connected)
    all_nodes = frozenset(nodes)
    return {node: all_nodes - peers for node, peers in heard.items() if all_nodes - peers}


def one_way(components: Components) -> Grudge:
    """Return the grudge in which the first component hears the others, but is not heard by them."""
    mute = components[0]
    others = [node for component in components[1:] for node in component]
    return {node: frozenset(mute) for node in others if mute}


def choose_largest_side(nodes: Sequence[Node], grudge: Grudge, random: Random) -> tuple[Node, ...]:
    """Return the largest group of nodes that are connected by intact links. `random` breaks a tie."""
    sides: list[set[Node]] = []
    for node in nodes:
        peers = {peer for peer in nodes if peer not in grudge.get(node, ()) and node not in grudge.get(peer, ())}
        joined = peers.union(*(side for side in sides if side & peers))
        sides = [*(side for side in sides if not side & peers), joined]
    largest = random.choice([side for side in sides if len(side) == max(map(len, sides))])
    return tuple(node for node in nodes if node in largest)


def _isolate_random_node(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    return complete_grudge(split_one(nodes, random.choice(nodes)))


def _split_in_halves(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    return complete_grudge(bisect(random.sample(nodes, len(nodes))))


def _split_off_third(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    """Return a grudge that cuts off a random minority: fewer than a third of the nodes, but at least one."""
    shuffled = random.sample(nodes, len(nodes))
    third = max(1, (len(nodes) - 1) // 3)
    return complete_grudge((shuffled[:third], shuffled[third:]))


def _bridge_via_follower(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    """Return a bridge whose middle node is not a leader. A leader there would reach all nodes, with no effect."""
    return bridge(_shuffle_leaders_first(nodes, leaders, random))


def _build_ring(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    """Return `majorities_ring` of the nodes. `leaders` is ignored."""
    return majorities_ring(nodes, random)


def _isolate_leaders(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    """Return a grudge that isolates each leader, or a random node if there is no leader."""
    alone = list(leaders) or [random.choice(nodes)]
    return complete_grudge([*([node] for node in alone), [node for node in nodes if node not in alone]])


def _mute_random_node(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    """Return a grudge in which a random node can receive packets, but no peer hears it."""
    return one_way(split_one(nodes, random.choice(nodes)))


def _deafen_leader(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    """Return a grudge in which a leader receives nothing but can still send, so the others keep following it.

    If there is no leader, a random node is chosen.
    """
    deaf = [*leaders, random.choice(nodes)][0]
    return {deaf: frozenset(nodes) - {deaf}} if len(nodes) > 1 else {}


def _split_around_leaders(nodes: Sequence[Node], leaders: Sequence[Node], random: Random, size: int) -> Grudge:
    """Return the grudge that puts the leaders into a component of that size."""
    ranked = _shuffle_leaders_first(nodes, leaders, random)
    return complete_grudge((ranked[:size], ranked[size:]))


def _shuffle_leaders_first(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Sequence[Node]:
    """Return the leaders, then all others in a random order."""
    others = [node for node in nodes if node not in leaders]
    return [*leaders, *random.sample(others, len(others))]


def _put_leader_in_minority(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    return _split_around_leaders(nodes, leaders, random, max(1, (len(nodes) - 1) // 2))


def _put_leader_in_majority(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    return _split_around_leaders(nodes, leaders, random, len(nodes) // 2 + 1)


def _cut_one_link(nodes: Sequence[Node], leaders: Sequence[Node], random: Random) -> Grudge:
    """Return a grudge that cuts one link in both directions. It prefers a leader's link, since others may be idle."""
    if len(nodes) < 2:
        return {}
    left = random.choice(leaders or nodes)
    right = random.choice([node for node in nodes if node != left])
    return {left: frozenset({right}), right: frozenset({left})}


def describe(grudge: Grudge) -> str:
    """Return the grudge in words, each link once: `n1 from n2, n3` if cut in both directions, else `n2 deaf to n1`."""
    mutual = {node: {peer for peer in sources if node in grudge.get(peer, ())} for node, sources in grudge.items()}
    deaf = {node: set(sources) - mutual[node] for node, sources in grudge.items()}
    parts: list[str] = []
    while any(mutual.values()):
        peers = set(max(sorted(mutual.items()), key=lambda item: len(item[1]))[1])
        group = sorted(node for node in mutual if mutual[node] == peers)
        parts.append(f"{', '.join(group)} from {', '.join(sorted(peers))}")
        for node in group:
            mutual[node] = set()
        for peer in peers:
            mutual[peer] -= set(group)
    for unheard in sorted({tuple(sorted(sources)) for sources in deaf.values() if sources}):
        group = sorted(node for node in deaf if deaf[node] == set(unheard))
        parts.append(f"{', '.join(group)} deaf to {', '.join(unheard)}")
    return "; ".join(parts)


SHAPES: Mapping[str, Callable[[Sequence[Node], Sequence[Node], Random], Grudge]] = {
    "one": _isolate_random_node,
    "bisect": _split_in_halves,
    "minority-third": _split_off_third,
    "bridge": _bridge_via_follower,
    "majorities-ring": _build_ring,
    "leader": _isolate_leaders,
    "one-way": _mute_random_node,
    "deaf-leader": _deafen_leader,
    "one-link": _cut_one_link,
    "leader-in-minority": _put_leader_in_minority,
    "leader-in-majority": _put_leader_in_majority,
}
"""The shapes by name: each returns a grudge for (nodes, current leaders, randomness)."""
