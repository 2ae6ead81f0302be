"""Nodes with several roles: faults hit all of them or a single one, and each exit names its role."""

from __future__ import annotations

import asyncio

import pytest

from splitbrain.harness.environments.base import Environment
from support.machines.environment_setup import REAL, RealGround, run_on_cluster
from support.machines.scenario_cluster import Stage
from support.toys.versioned_server import WithRoles

pytestmark = pytest.mark.parametrize("ground", REAL, indirect=True)


async def read_pids(environment: Environment) -> dict[str, int | None]:
    return {role: process.pid for role, process in (await environment.observe("n2")).roles.items()}


async def find_paused(environment: Environment) -> set[str]:
    node = await environment.observe("n2")
    return {name for name, process in {"node": node, **node.roles}.items() if process.paused}


def test_a_fault_hits_one_role_or_the_whole_node(ground: RealGround) -> None:
    async def scenario(environment: Environment) -> None:
        assert list(environment.roles()) == ["helper", "storage"]
        assert not await environment.kill_role("n1", "helper")
        first = await read_pids(environment)
        await ground.kill_agent("n2")
        assert await environment.kill_role("n2", "helper")
        assert await read_pids(environment) == {"helper": None, "storage": first["storage"]}
        await environment.start("n2")
        second = await read_pids(environment)
        assert second["storage"] == first["storage"]
        assert second["helper"] not in (None, first["helper"])
        assert await environment.pause_role("n2", "storage")
        assert await find_paused(environment) == {"storage"}
        assert await environment.pause("n2")
        assert await find_paused(environment) == {"node", "storage", "helper"}
        await environment.resume("n2")
        assert await find_paused(environment) == set()
        for end in (environment.kill, environment.stop):
            await environment.start("n2")
            await end("n2")
            assert await read_pids(environment) == {"helper": None, "storage": None}
        assert not await environment.unexpected_exits("n2")

    run_on_cluster(ground, WithRoles(), scenario)


def test_every_exit_of_a_role_is_reported(ground: RealGround) -> None:
    system = WithRoles()

    async def scenario(environment: Environment) -> None:
        async def crash(command: str) -> None:
            async def has_exited() -> bool:
                return len(await environment.unexpected_exits("n2")) > count

            count = len(await environment.unexpected_exits("n2"))
            await asyncio.to_thread(environment.location("n2").run, command)
            await Stage(environment, system, ground).eventually("the role exits", has_exited)
            assert not await environment.is_running("n2")
            assert not await environment.orphaned_listeners("n2")
            await environment.start("n2")

        await crash("touch crash")
        await crash(f"kill -SEGV {(await read_pids(environment))['storage']}")
        await crash("touch crash")
        exits = [(ending.role, ending.code) for ending in await environment.unexpected_exits("n2")]
        assert sorted(exits) == [("helper", 3), ("helper", 3), ("storage", 139)]

    run_on_cluster(ground, system, scenario)
