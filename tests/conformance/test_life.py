"""Starting, stopping, killing and pausing nodes, on every environment."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import pytest

from splitbrain.harness.environments.base import Capability
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.runtime import CallFailed, ConnectFailed
from splitbrain.harness.systems.builtin.raft import Raft
from support.machines.environment_setup import EVERYWHERE, NODES, SSH_CONTAINERS, Ground
from support.machines.scenario_cluster import STATUS, Fields, Stage, ask

pytestmark = pytest.mark.parametrize("ground", [*EVERYWHERE, SSH_CONTAINERS], indirect=True)

Play = Callable[[Callable[[Stage], Awaitable[None]]], None]


def test_a_cluster_forms_and_serves_every_client(play: Play, tmp_path: Path) -> None:
    async def scenario(stage: Stage) -> None:
        leader = await stage.leader()
        for number, node in enumerate(NODES):
            status = await stage.call(node, STATUS)
            assert (status["node"], status["leader"]) == (node, leader)
            await stage.write(node, number)
            assert [await stage.read(reader) for reader in NODES] == [number] * len(NODES)
        await stage.environment.fetch(tmp_path / "fetched")
        for node in NODES:
            assert {file.name for file in (tmp_path / "fetched" / node).iterdir()} - {"log-times.json"} == set(
                stage.ground.logs
            )
            assert f'"node":"{node}"' in (tmp_path / "fetched" / node / "trace.jsonl").read_text()
        await stage.environment.fetch(stage.ground.directory)  # which may already contain the files
        assert len(stage.ground.said) == stage.ground.notice_count, stage.ground.said

    play(scenario)


def test_the_supervisor_counts_each_process_that_was_started_or_stopped_once(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        node = NODES[0]
        (before,) = (await environment.count_processes(node)).values()
        for action in (environment.stop, environment.start, environment.kill):
            await action(node)
            await action(node)
        (after,) = (await environment.count_processes(node)).values()
        assert after == before.add(starts=1, stops=2)

    play(scenario)


class Broken(Raft):
    """A system whose second node cannot be started."""

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        if node.name == NODES[1]:
            raise EnvironmentFailure(f"{node.name} is broken")
        return super().command(node, nodes)


def test_teardown_is_safe_twice_and_after_a_failed_setup(ground: Ground) -> None:
    environment = ground.make(Broken(mutant="no such mutant"))

    async def main() -> None:
        with pytest.raises((EnvironmentFailure, UsageError)):
            await environment.setup()
        await environment.teardown()
        await environment.teardown()

    environment.run(main)
    assert ground.left() == []


def test_every_kind_of_fault_is_declared(ground: Ground) -> None:
    assert {"partition", "clock", "kill", "pause"} <= set(ground.make(Raft()).capabilities) <= set(Capability)


def test_a_killed_node_keeps_what_it_had_written(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment, leader = stage.environment, await stage.leader()
        await stage.write(leader, 7)
        connection = await environment.connect(leader, 1.0)
        boot = (await ask(connection, STATUS, 1.0))["boot"]
        await environment.start(leader)  # no effect on a running node
        assert (await ask(connection, STATUS, 1.0))["boot"] == boot
        await environment.kill(leader)
        assert not await environment.is_running(leader)
        with pytest.raises(CallFailed):
            await ask(connection, STATUS, 1.0)
        with pytest.raises((ConnectFailed, CallFailed)):
            await stage.call(leader, STATUS)
        await environment.kill(leader)  # no effect on a dead node
        for node in NODES:
            await environment.kill(node)
        for node in NODES:
            await environment.start(node)
        assert (await stage.status(leader))["boot"] == boot + 1
        assert await stage.read(leader) == 7

    play(scenario)


def test_a_stopped_node_can_be_started_again(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment, leader = stage.environment, await stage.leader()
        await stage.write(leader, 7)
        for _ in range(2):  # the second call has no effect
            await environment.stop(leader)
            assert not await environment.is_running(leader)
        others = tuple(node for node in NODES if node != leader)
        await stage.leader_among(others, other_than=leader)
        await stage.write(others[0], 8)
        await environment.start(leader)
        assert await environment.is_running(leader)
        await stage.leader()
        assert await stage.read(leader) == 8

    play(scenario)


def test_a_paused_node_answers_only_after_it_is_resumed(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment, node = stage.environment, await stage.leader()
        await environment.resume(node)  # no effect on a running node
        connections = [await environment.connect(node, 1.0) for _ in range(2)]
        for _ in range(2):  # the second call has no effect
            await environment.pause(node)
        assert await environment.is_running(node)
        with pytest.raises(CallFailed):
            await ask(connections[0], STATUS, 0.3)
        waiting: list[Fields] = []

        async def wait() -> None:
            waiting.append(await ask(connections[1], STATUS, 60.0))

        environment.spawn(wait())
        others = tuple(other for other in NODES if other != node)
        await stage.leader_among(others, other_than=node)
        assert waiting == []
        await environment.resume(node)

        async def answered() -> bool:
            return waiting != []

        await stage.eventually(f"{node} answers what was asked while it stood still", answered)
        await stage.leader()

    play(scenario)
