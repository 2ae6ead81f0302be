"""Partitions and their effect on a cluster, on every environment."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from splitbrain.harness.environments.base import Grudge, Node
from splitbrain.harness.nodes.runtime import CallFailed
from support.machines.environment_setup import NODES
from support.machines.scenario_cluster import READ, Stage, isolated

Play = Callable[[Callable[[Stage], Awaitable[None]]], None]


def others_than(node: Node) -> tuple[Node, ...]:
    return tuple(other for other in NODES if other != node)


async def refuses_to_read(stage: Stage, node: Node) -> bool:
    """Return whether a read at the node fails now."""
    try:
        return not (await stage.call(node, READ))["ok"]
    except CallFailed:  # it is still waiting for a quorum to confirm its leadership
        return True


def test_an_isolated_leader_is_replaced_and_serves_no_reads(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        old = await stage.leader()
        term = (await stage.status(old))["term"]
        await stage.write(old, 1)
        await stage.environment.cut(isolated(old))
        new = await stage.leader_among(others_than(old), other_than=old)
        assert (await stage.status(new))["term"] > term
        await stage.write(new, 2)
        assert await refuses_to_read(stage, old)

        async def stepped_down() -> bool:  # the harness can still reach it
            return (await stage.status(old))["role"] != "leader"

        await stage.eventually(f"{old} steps down", stepped_down)
        assert (await stage.status(old))["term"] < (await stage.status(new))["term"]
        await stage.environment.heal()
        await stage.leader()
        assert await stage.read(old) == 2

    play(scenario)


def test_a_leader_that_no_node_hears_is_replaced(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        mute = await stage.leader()
        await stage.environment.cut({node: frozenset({mute}) for node in others_than(mute)})
        await stage.leader_among(others_than(mute), other_than=mute)
        await stage.environment.heal()
        await stage.leader()

    play(scenario)


def test_packets_are_dropped_only_along_the_grudge_in_force(play: Play) -> None:
    one_way: Grudge = {"n2": frozenset({"n1"})}
    bridge: Grudge = {"n1": frozenset({"n3"}), "n3": frozenset({"n1"})}

    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        await stage.hear_all_but({})
        await environment.cut(one_way)  # n1 does not reach n2, but n2 reaches n1
        await stage.hear_all_but(one_way)
        await environment.cut(bridge)  # replaces the first one
        await stage.hear_all_but(bridge)
        for node in ("n1", "n2"):
            await environment.kill(node)
            await environment.start(node)
        await stage.hear_all_but(bridge)  # restarting a process does not lift a partition
        await environment.heal()
        await stage.hear_all_but({})

    play(scenario)
