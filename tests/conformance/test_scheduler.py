"""Every environment with real nodes measures what a node gets from the scheduler."""

from __future__ import annotations

import pytest

from splitbrain.harness.environments.base import Environment
from splitbrain.harness.systems.base import System
from support.machines.environment_setup import REAL, RealGround, run_on_cluster

pytestmark = pytest.mark.parametrize("ground", REAL, indirect=True)


class Sleeps(System):
    def command(self, node, nodes):
        return ["sleep", "1000"]


def test_a_node_has_counters_while_it_runs(ground: RealGround) -> None:
    async def scenario(environment: Environment) -> None:
        first, second = [await environment.sample_scheduler(node) for node in ("n1", "n2")]
        assert first.waits_ns
        assert first.node_ticks <= first.busy_ticks <= first.total_ticks
        assert first.machine == second.machine

        await environment.kill("n1")
        assert await environment.sample_scheduler("n1") is None

    run_on_cluster(ground, Sleeps(), scenario)
