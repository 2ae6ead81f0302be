"""The disk and clock layers behave the same in every environment in which the agent starts the nodes."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import pytest

from splitbrain.harness.agent.measurements import ClockShift, DiskLayerState
from splitbrain.harness.environments.base import ClockSetting, DiskSetting, Environment
from support.machines.environment_setup import REAL, RealGround, run_on_cluster
from support.plugins.layers import require_layers
from support.toys.gossip import Gossip

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("ground", REAL, indirect=True)]

DAY_S = 86_400


def test_power_fails_and_the_clock_steps_on_one_node_even_after_the_loss_of_its_agent(ground: RealGround) -> None:
    require_layers("disk", "clock")
    ground.layers = ("disk", "clock")

    async def scenario(environment: Environment) -> None:
        async def run(node: str, script: str) -> str:
            return (await asyncio.to_thread(environment.location(node).run, script)).stdout

        await environment.set_clock("n1", ClockSetting(offset_ms=DAY_S * 1000))
        await environment.set_disk("n1", DiskSetting(volatile=True))
        await ground.kill_agent("n1")
        for node in ("n1", "n2"):
            await run(node, "echo synced >data/file; sync; echo unsynced >>data/file")
        await environment.kill("n1")
        await environment.set_disk("n1", DiskSetting())
        assert not await environment.is_running("n1")
        await environment.start("n1")
        assert [await run(node, "cat data/file") for node in ("n1", "n2")] == ["synced\n", "synced\nunsynced\n"]
        days = [round((int(await run(node, "date +%s")) - time.time()) / DAY_S) for node in ("n1", "n2")]
        assert days == [1, 0]
        observation = await environment.observe("n1")
        assert observation.get(DiskLayerState).damage["files"] == {"file": len("unsynced\n")}
        assert observation.get(ClockShift).off_ns == DAY_S * 10**9
        assert await environment.describe_stray_data() is None

        await environment.set_disk("n2", DiskSetting(volatile=True))
        await run("n2", "mkdir db; echo update | tee db/log >requests")
        await environment.kill("n2")
        await environment.set_disk("n2", DiskSetting())
        await run("n2", "cat db/log")
        files = await environment.stray_data.find()
        assert (files.node, files.paths) == ("n2", [f"{environment.location('n2').directory}/db/log"])
        assert await environment.find_layer_failure(needs_disk=True) is None

    run_on_cluster(ground, Gossip(), scenario)
    assert str(ground.directory) not in Path("/proc/self/mounts").read_text()
