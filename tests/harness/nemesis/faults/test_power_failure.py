"""The order of the steps with which a power failure ends on real nodes."""

from __future__ import annotations

import asyncio

import pytest

from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import DiskSetting, NodeObservation
from splitbrain.harness.nemesis.faults.disk import FaultyDisks
from splitbrain.harness.systems.base import System


class RecordingNodes:
    has_processes, is_simulated, nodes = True, False, ("n1", "n2")

    def __init__(self):
        self.steps = []

    async def on_all(self, nodes, action):
        for node in nodes:
            await action(node)

    async def set_disk(self, node, setting):
        if node == "n1" and setting.volatile:
            assert not setting.sync_error
            self.steps.append("stall" if setting.sync_delay_ms > 1000 else "let one sync succeed")

    def now_ns(self):
        return 0

    async def observe(self, node):
        return NodeObservation()

    async def sleep(self, seconds):
        pass

    async def kill(self, node):
        self.steps.append(f"kill {node}")

    async def start(self, node):
        self.steps.append(f"start {node}")


@pytest.mark.parametrize(
    ("setting", "first_steps"),
    [
        ({}, ["stall"]),
        ({"sync_delay_ms": 20}, []),
        ({"sync_error": True}, []),
        ({"sync_error": True, "posix": True}, ["let one sync succeed", "stall"]),
    ],
)
def test_all_nodes_are_down_before_the_first_is_back(setting, first_steps):
    nodes = RecordingNodes()
    asyncio.run(FaultyDisks(("n1", "n2"), "lose", DiskSetting(volatile=True, **setting)).undo(Cluster(nodes, System())))
    before_start = nodes.steps[: nodes.steps.index("start n1")]
    assert list(dict.fromkeys(before_start)) == [*first_steps, "kill n1", "kill n2"]
