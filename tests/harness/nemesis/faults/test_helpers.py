"""Where the helper services of a deployment are in a partition, and what proves that they were cut off."""

from __future__ import annotations

from random import Random

import msgspec
import networkx as nx
import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.environments.base import NodeObservation
from splitbrain.harness.nemesis.faults.partition import Partition, PartitionFault
from splitbrain.harness.nemesis.grudges import SHAPES, choose_largest_side
from splitbrain.harness.nemesis.targets import ClusterView, NoTargetError
from support.samples.synthetic_clusters import FIVE, calm, observations, with_nodes


def resolve(shape, seed=1, nodes=FIVE, helpers=("etcd",), **view):
    return PartitionFault(shape=shape).resolve(ClusterView(nodes, calm(), helpers=helpers, **view), Random(seed))


@given(st.dictionaries(st.sampled_from(FIVE), st.frozensets(st.sampled_from(FIVE))), st.randoms())
def test_the_side_is_a_largest_component_of_the_intact_links(drops, random):
    grudge, graph = {node: sources - {node} for node, sources in drops.items()}, nx.complete_graph(FIVE)
    graph.remove_edges_from((node, source) for node in grudge for source in grudge[node])
    sides = list(nx.connected_components(graph))
    assert {*choose_largest_side(FIVE, grudge, random)} in [side for side in sides if len(side) == max(map(len, sides))]


def test_the_seed_breaks_a_tie():
    sides = [resolve("bisect", seed, FIVE[:2]).helpers.nodes for seed in (*range(20), *range(20))]
    assert ({*sides}, sides[:20]) == ({FIVE[:1], FIVE[1:2]}, sides[20:])


@pytest.mark.parametrize("count", [3, 4, 5])
@pytest.mark.parametrize("shape", ["bridge", "majorities-ring", "one-link"])
def test_bridges_and_rings_spare_the_helpers(shape, count):
    partition = resolve(shape, nodes=FIVE[:count])
    assert (partition.helpers.nodes, partition.find_cut_off()) == (FIVE[:count], (set(), set()))


def test_a_ring_is_not_injected_between_nodes_that_talk_only_to_helpers():
    with pytest.raises(NoTargetError):
        resolve("majorities-ring", active_links=frozenset())


@pytest.mark.parametrize(
    ("shape", "is_deaf", "is_mute"), [("leader", True, True), ("deaf-leader", True, False), ("one-way", False, True)]
)
def test_a_node_loses_the_helpers_in_the_same_directions_as_its_peers(shape, is_deaf, is_mute):
    partition = resolve(shape)
    assert partition.find_cut_off() == tuple({*partition.main_targets * flag} for flag in (is_deaf, is_mute))


@pytest.mark.parametrize("shape", SHAPES)
def test_only_a_partition_with_helpers_records_them(shape):
    assert msgspec.to_builtins(resolve(shape, helpers=())).keys() == {"nodes", "drops"}
    assert msgspec.convert(msgspec.to_builtins(resolve(shape)), Partition) == resolve(shape)


def test_packets_of_a_helper_prove_a_partition_if_its_filter_is_in_place():
    cut = resolve("leader")
    (alone,) = cut.main_targets

    def observe(others, **caught):
        nodes = {node: NodeObservation(pid=1, caught={"partition": others}, probes=2) for node in FIVE}
        nodes[alone] = NodeObservation(pid=1, caught={"partition": 0, **caught}, probes=2)
        return observations(calm(), with_nodes(calm(), nodes))

    assert cut.evidence(observe(0, helpers=3))["helpers"] == {"etcd": [node for node in FIVE if node != alone]}
    assert cut.evidence(observe(0, helpers=0)) is None
    assert (cut.evidence(observe(1)), alone in cut.lost(observe(1))) == (None, True)
