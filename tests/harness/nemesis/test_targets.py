"""Targets: the nodes that a name means, of those that are up."""

from __future__ import annotations

from itertools import permutations
from random import Random

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from msgspec.structs import replace

from splitbrain.harness.cluster.base import ClusterObservation
from splitbrain.harness.environments.base import NodeObservation
from splitbrain.harness.nemesis.targets import (
    TARGET_DESCRIPTIONS,
    TARGET_WEIGHTS,
    ClusterView,
    NoTargetError,
    choose_nodes,
)
from splitbrain.harness.systems.base import NodeStatus
from support.samples.synthetic_clusters import FIVE, calm, names, random_views, seeds, status, with_nodes

SIZES = {"one", "minority-third", "minority", "majority", "all"}


@given(random_views, st.sampled_from(sorted(TARGET_WEIGHTS)), seeds)
def test_targets_are_up_and_in_the_order_of_the_cluster(view, target, seed):
    if not view.up:
        with pytest.raises(NoTargetError, match="no node is up"):
            choose_nodes(target, view, Random(seed))
        return
    chosen = choose_nodes(target, view, Random(seed))
    assert chosen
    assert set(chosen) <= set(view.up)
    assert list(chosen) == sorted(set(chosen), key=view.nodes.index)


@given(random_views)
def test_a_node_is_up_if_it_runs_and_no_other_fault_holds_it(view):
    for node in view.nodes:
        sight = view.now.nodes[node]
        assert (node in view.up) == (sight.pid is not None and not sight.paused and node not in view.held)
    assert set(view.only_responding.up) == {node for node in view.up if node in view.now.statuses}


@given(random_views)
def test_a_node_follows_if_its_leader_claims_to_lead_in_the_same_term(view):
    statuses = view.now.statuses
    assume(any(status.term for status in statuses.values()))
    for node in view.up:
        leader = statuses.get(statuses[node].leader) if node in statuses else None
        follows = leader is not None and leader.leads and leader.term == statuses[node].term
        assert (node in view.only_with_leader.up) == follows


def test_every_node_that_answers_may_write_where_nobody_knows_of_leaders():
    seen = {node: NodeObservation(pid=1) for node in ("n1", "n2")}
    assert ClusterView(("n1", "n2"), ClusterObservation(0, seen, {"n2": NodeStatus()})).only_with_leader.up == ("n2",)


@given(random_views, seeds)
def test_a_node_hears_if_a_running_peer_can_reach_it(view, seed):
    random = Random(seed)
    cut = frozenset(pair for pair in permutations(view.nodes, 2) if random.random() < 0.5)
    at_work = [node for node, sight in view.now.nodes.items() if sight.pid is not None and not sight.paused]
    for node in view.up:
        peers = [peer for peer in at_work if peer != node]
        reached = any((peer, node) not in cut for peer in peers)
        assert (node in replace(view, cut=cut).only_reachable.up) == reached
        assert (node in view.only_reachable.up) == bool(peers)
        for peer in peers:
            assert replace(view, active_links=frozenset({(peer, node)})).only_reachable.up == (node,)


@given(random_views, st.sampled_from(sorted(SIZES)), seeds)
def test_a_size_is_that_of_the_whole_cluster_as_far_as_so_many_nodes_are_up(view, target, seed):
    count = len(view.nodes)
    sizes = {"one": 1, "minority-third": (count - 1) // 3, "minority": (count - 1) // 2}
    wanted = max(1, {**sizes, "majority": count // 2 + 1, "all": count}[target])
    if view.up:
        assert len(choose_nodes(target, view, Random(seed))) == min(wanted, len(view.up))


@given(random_views, seeds)
def test_the_target_leader_means_all_leaders_that_are_up_or_else_any_node(view, seed):
    if view.up:
        chosen = set(choose_nodes("leader", view, Random(seed)))
        leading = set(view.now.leaders) & set(view.up)
        assert chosen == leading if leading else len(chosen) == 1


@given(random_views, seeds)
def test_the_target_edge_means_as_many_followers_as_may_fail(view, seed):
    followers = set(view.up) - set(view.now.leaders)
    if view.up:
        chosen = set(choose_nodes("edge", view, Random(seed)))
        assert len(chosen) == (min(len(followers), max(1, (len(view.nodes) - 1) // 2)) or 1)
        assert chosen <= (followers or set(view.up))


@given(random_views, seeds)
def test_the_target_behind_means_the_node_that_reports_the_shortest_log(view, seed):
    if view.up:
        (chosen,) = choose_nodes("behind", view, Random(seed))
        lengths = {node: view.now.statuses[node].last for node in view.up if node in view.now.statuses}
        assert not lengths or lengths[chosen] == min(lengths.values())


def test_the_former_leader_led_before_and_does_not_lead_now():
    now = calm(leader="n1")
    assert choose_nodes("former-leader", ClusterView(FIVE, now, former_leader="n4"), Random(1)) == ("n4",)
    chosen = {
        choose_nodes("former-leader", ClusterView(FIVE, now, former_leader="n1"), Random(seed)) for seed in range(100)
    }
    assert len(chosen) == 5, "it leads again, so anybody may be meant"


def test_a_silent_leader_is_known_by_its_followers_in_the_highest_term():
    statuses = {node: status("n2", node, term=7) for node in ("n1", "n3")}
    statuses["n4"] = status("n5", "n4", term=6)
    seen = ClusterObservation(0, calm().nodes, statuses)
    assert seen.leaders == ("n2",)
    assert seen.term == 7


def test_after_a_partition_both_leaders_are_hit():
    statuses = {node: status("n1" if node in ("n1", "n2") else "n4", node, term=3) for node in FIVE}
    seen = ClusterObservation(0, calm().nodes, statuses)
    assert seen.leaders == ("n1", "n4")
    assert choose_nodes("leader", ClusterView(FIVE, seen), Random(1)) == ("n1", "n4")


def test_a_dead_leader_is_not_hit():
    dead = with_nodes(calm(leader="n1"), {"n1": NodeObservation(pid=None)})
    assert "n1" not in {
        node for seed in range(50) for node in choose_nodes("leader", ClusterView(FIVE, dead), Random(seed))
    }


def test_every_node_may_be_hit():
    assert {choose_nodes("one", ClusterView(FIVE, calm()), Random(seed))[0] for seed in range(100)} == set(names(5))


def test_every_target_is_explained_and_drawn():
    assert set(TARGET_DESCRIPTIONS) == set(TARGET_WEIGHTS)
    assert min(TARGET_WEIGHTS.values()) > 0
