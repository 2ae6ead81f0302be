"""Nodes that come and go: who is a member, under which name, and what happens while no majority works."""

from __future__ import annotations

import json
from random import Random

import pytest

from splitbrain import simulate
from splitbrain.checkers.raft.check import check_invariants
from splitbrain.checkers.result import Verdict
from splitbrain.harness.cleanup.undo_log import NullUndoLog
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.controller import FaultController
from splitbrain.harness.nemesis.history import Begun, Continued, Ended, Skipped, is_proved
from splitbrain.harness.nodes.location import member_node, next_member_name
from splitbrain.harness.systems.builtin.raft import Raft
from support.samples.synthetic_clusters import names, requested

MEMBERSHIP = FAULTS["membership"]


@pytest.fixture
def simulated(tmp_path):
    """A function: what `test(cluster, controller)` returns, run on healthy simulated nodes, whose traces are sound."""

    def run(test, count=3):
        nodes = names(count)
        environment = SimEnvironment(nodes, lambda notice: None, Raft(), 1, tmp_path)
        cluster = Cluster(environment, Raft())
        controller = FaultController(cluster, NullUndoLog(), Random(1))

        async def main():
            await environment.setup()
            assert await cluster.wait_healthy(10) is None
            outcome = await test(cluster, controller)
            assert await cluster.wait_healthy(10) is None
            await environment.teardown()
            return outcome

        outcome = environment.run(main)
        assert check_invariants(tmp_path, nodes).verdict is Verdict.VALID
        return outcome

    return run


async def members(cluster):
    (leader,) = [status for status in (await cluster.statuses()).values() if status.leads]
    return sorted(leader.members)


def test_a_member_is_named_after_its_node():
    assert [next_member_name("n3"), next_member_name("n3/2"), next_member_name("n3/9")] == ["n3/2", "n3/3", "n3/10"]
    assert [member_node("n3"), member_node("n3/10")] == ["n3", "n3"]


@pytest.mark.parametrize(("kind", "during"), [("remove", 2), ("add", 3), ("replace", 3)])
def test_whoever_comes_back_has_a_new_name(simulated, kind, during):
    async def test(cluster, controller):
        for generation in (2, 3):
            begun = await controller.begin(requested(MEMBERSHIP, kind=kind, target="leader"))
            assert isinstance(begun, Begun)
            await cluster.environment.sleep(2)  # an election may come first
            ended = await controller.end("membership")
            assert is_proved(ended.evidence), ended
            assert len(ended.evidence["members"]) == during
            assert sorted(ended.evidence["members_after"]) == await members(cluster)
            assert len(ended.evidence["members_after"]) == 3
            assert any(member.endswith(f"/{generation}") for member in await members(cluster)) or generation == 3
        return await members(cluster)

    assert sum("/" in name for name in simulated(test)) in (1, 2)


def test_two_live_members_are_swapped_in_one_change(simulated, tmp_path):
    async def test(cluster, controller):
        begun = await controller.begin(requested(MEMBERSHIP, kind="swap", target="leader"))
        await cluster.environment.sleep(5)
        assert is_proved((await controller.end("membership")).evidence)
        return begun.nodes

    nodes = simulated(test, count=5)
    (stays,) = set(names(5)) - set(nodes)
    trace = map(json.loads, (tmp_path / stays / "trace.jsonl").read_text().splitlines())
    joint = [(set(one["outgoing"]), set(one["config"])) for one in trace if "outgoing" in one]
    assert ({stays, *nodes[:2]}, {stays, *map(next_member_name, nodes[2:])}) in joint


@pytest.mark.slow
@pytest.mark.parametrize(("error", "verdict"), [(None, "invalid"), (EnvironmentFailure("n1 is lost"), "unknown")])
def test_a_change_that_never_ends_is_blamed_on_the_cluster_unless_a_machine_failed(error, verdict, monkeypatch):
    async def never(*_):
        if error:
            raise error
        return False

    monkeypatch.setattr(Raft, "change_members", never)
    assert simulate(seed=1, nodes=3, rate=10, time_limit=3, nemesis="membership:replace").verdict == verdict


def test_a_change_without_a_majority_goes_on_until_there_is_one(simulated):
    """The nemesis does one thing at a time, so it must get to end the fault that prevents the change."""

    async def test(cluster, controller):
        await controller.begin(requested(MEMBERSHIP, kind="remove", target="one"))
        (gone,) = set(cluster.environment.nodes) - {member_node(name) for name in await members(cluster)}
        await controller.begin(requested(FAULTS["pause"], target="one"))  # one of two, so there is no majority
        before_ns = cluster.environment.now_ns()
        waiting = await controller.end("membership")
        assert isinstance(waiting, Continued)
        assert "not undone yet" in waiting.reason
        assert cluster.environment.now_ns() - before_ns < 5e9
        await controller.end("pause")
        assert isinstance(await controller.end("membership"), Ended)
        return gone, await members(cluster)

    gone, now = simulated(test)
    assert next_member_name(gone) in now


def test_a_pair_loses_no_majority(simulated):
    async def test(cluster, controller):
        replaced = await controller.begin(requested(MEMBERSHIP, kind="replace", target="one"))
        assert isinstance(replaced, Skipped)
        assert replaced.reason == "replace: too few of 2 nodes would be left"
        removed = await controller.begin(requested(MEMBERSHIP, kind="remove", target="one", linger=0))
        assert is_proved(removed.evidence)
        await controller.end("membership")

    simulated(test, count=2)


def test_a_transfer_makes_the_target_the_leader_and_is_skipped_if_nobody_agrees(simulated):
    async def test(cluster, controller):
        (leader,) = (await cluster.observe()).leaders
        begun = await controller.begin(requested(FAULTS["transfer"], target="one"))
        await controller.end("transfer")
        assert leader not in begun.nodes
        while (await cluster.observe()).leaders != begun.nodes:
            await cluster.environment.sleep(0.1)
        others = [node for node in cluster.environment.nodes if node not in begun.nodes]
        for node in others:
            await cluster.environment.pause(node)
        await cluster.environment.sleep(3)  # a leader without followers gives up
        skipped = await controller.begin(requested(FAULTS["transfer"], target="one"))
        for node in others:
            await cluster.environment.resume(node)
        return skipped

    assert isinstance(simulated(test), Skipped)


def test_a_restarted_node_is_back_within_an_instant_and_can_be_hit_by_others(simulated):
    async def test(cluster, controller):
        before_ns = cluster.environment.now_ns()
        begun = await controller.begin(requested(FAULTS["restart"], target="all"))
        assert is_proved(begun.evidence)
        assert cluster.environment.now_ns() - before_ns < 1e8
        assert isinstance(await controller.begin(requested(FAULTS["pause"], target="one")), Begun)
        await controller.end("pause")
        await controller.end("restart")

    simulated(test)


@pytest.mark.integration
def test_a_run_with_restarts_ends_with_one_of_all_nodes_before_the_last_reads(tmp_path):
    from splitbrain.harness.definition.builder import define
    from splitbrain.harness.definition.options import Options
    from splitbrain.harness.run.runner import run
    from splitbrain.harness.store import create_run_directory

    test = define(Options(env="sim", nodes=3, nemesis="restart:leader", time_limit=5.0), seed=1)
    directory = create_run_directory(tmp_path, test.name)
    results = run(test, SimEnvironment(test.nodes, lambda notice: None, Raft(), 1, directory.path), Raft(), directory)
    assert results.verdict == Verdict.VALID, results.reason
    assert results.faults[-1].nodes == test.nodes
    last = [json.loads(line) for line in directory.history.read_text().splitlines()][-1]
    assert last["f"] == "read"
    assert last["time"] / 1e9 > results.faults[-1].end
