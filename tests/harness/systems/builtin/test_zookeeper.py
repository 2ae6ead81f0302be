"""The health of a ZooKeeper cluster, from what its servers answer to `srvr`."""

from __future__ import annotations

import pytest

from splitbrain.harness.cluster.base import _find_lagging_nodes
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems.builtin import zookeeper

NODES = [NodeLocation(f"n{number}", "127.0.0.1", number, "") for number in (1, 2, 3)]


@pytest.mark.parametrize(
    ("leader", "followers", "is_healthy"),
    [
        ("0x2e00000000", "0x2d00000006", True),
        ("0x2e00000000", "0x0", True),
        ("0x2e00000002", "0x2e00000002", True),
        ("0x2e00000001", "0x2d00000006", False),
        ("0x2e00000002", "0x2e00000001", False),
    ],
)
def test_followers_lag_only_if_they_lack_a_transaction(monkeypatch, leader, followers, is_healthy):
    def answer(node, timeout_s):
        zxid, mode = (leader, "leader") if node.name == "n2" else (followers, "follower")
        return f"Zookeeper version: 3.8.0-1, built on 2024\nZxid: {zxid}\nMode: {mode}\nNode count: 5\n"

    monkeypatch.setattr(zookeeper, "_send_srvr", answer)
    system = zookeeper.ZooKeeper()
    statuses = {node.name: system.status(node, NODES) for node in NODES}
    assert {(status.leader, status.term) for status in statuses.values()} == {("n2", 0x2E)}
    assert (_find_lagging_nodes(statuses, {}) is None) == is_healthy


@pytest.mark.parametrize(
    ("tuning", "fault", "has_caveat"),
    [
        ({}, "partition", True),
        ({"reads": "sync"}, "pause", True),
        ({}, "kill", False),
        ({"reads": "local"}, "pause", False),
    ],
)
def test_a_synced_read_has_a_caveat_if_a_deposed_leader_may_answer(tuning, fault, has_caveat):
    assert (zookeeper.ZooKeeper.find_caveat(tuning, fault, {}) is not None) == has_caveat
