"""Observations and measurements, by which faults are proved, on every environment."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest

from splitbrain.harness.agent.measurements import CpuQuota, DiskCounts, MemoryUse, QueueCounts, Slowdown
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.environments.base import Capability, ClockSetting, DiskSetting, Pair
from splitbrain.harness.errors import EnvironmentFailure
from support.machines.environment_setup import EVERYWHERE, NODES
from support.machines.scenario_cluster import Stage, isolated

pytestmark = pytest.mark.parametrize("ground", EVERYWHERE, indirect=True)

Play = Callable[[Callable[[Stage], Awaitable[None]]], None]
PAIRS = frozenset((source, destination) for source in NODES for destination in NODES if source != destination)


def test_observations_follow_the_process_of_a_node(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        await stage.leader()
        first = await environment.observe("n2")
        assert first.pid is not None
        assert (first.paused, first.get(Slowdown), first.get(MemoryUse)) == (False, Slowdown(), MemoryUse())
        assert first.caught == {}
        assert await environment.pause("n2")
        assert (await environment.observe("n2")).paused
        assert (await environment.observe("n2")).pid == first.pid
        assert not (await environment.observe("n1")).paused
        await environment.resume("n2")
        assert not (await environment.observe("n2")).paused
        assert await environment.kill("n2")
        assert (await environment.observe("n2")).pid is None
        assert not await environment.kill("n2"), "there was nobody to kill"
        assert not await environment.pause("n2"), "there was nobody to pause"
        assert not (await environment.observe("n2")).paused
        await environment.start("n2")
        second = await environment.observe("n2")
        assert second.pid is not None
        assert second.pid != first.pid

    play(scenario)


async def hears(stage: Stage, deaf: frozenset[Pair]) -> None:
    """Wait until all pairs but those hear each other; those must never."""

    async def as_wanted() -> bool:
        heard = await stage.environment.probe_links(PAIRS)
        assert not heard & deaf
        return heard == PAIRS - deaf

    await stage.eventually(f"all hear each other but {sorted(deaf)}", as_wanted)


def test_a_partition_is_observed_only_where_and_while_it_drops_packets(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        stage.need(Capability.PARTITION)
        await hears(stage, frozenset())
        assert await environment.probe_links([]) == frozenset()
        assert await environment.probe_links([("n1", "n2")]) <= {("n1", "n2")}
        await environment.cut({"n2": frozenset({"n1"})})  # one way: n1 hears n2
        await hears(stage, frozenset({("n1", "n2")}))
        assert (await environment.observe("n2")).probes > 0
        assert [set((await environment.observe(node)).caught) for node in ("n1", "n3")] == [set(), set()]
        await environment.cut({"n1": frozenset({"n2", "n3"}), "n3": frozenset({"n1"})})  # instead of the first
        await hears(stage, frozenset({("n2", "n1"), ("n3", "n1"), ("n1", "n3")}))
        assert [set((await environment.observe(node)).caught) for node in NODES] == [
            {"partition"},
            set(),
            {"partition"},
        ]
        await environment.heal()
        await hears(stage, frozenset())
        assert [(await environment.observe(node)).caught for node in NODES] == [{}, {}, {}]

    play(scenario)


def test_a_leader_cut_off_from_clients_stays_leader(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        stage.need(Capability.CLIENTS)
        leader = await stage.leader()
        term = (await stage.status(leader))["term"]
        await environment.cut_clients([leader])

        async def mute() -> bool:
            return await stage.tried_status(leader) == {}

        await stage.eventually(f"{leader} does not hear us", mute)
        await stage.wait_until(leader, "our packets are dropped", lambda seen: seen.caught.get("clients", 0) > 0)
        await hears(stage, frozenset())
        for node in set(NODES) - {leader}:
            status = await stage.status(node)
            assert (status["leader"], status["term"]) == (leader, term)
        await environment.cut_clients([])
        assert await stage.leader() == leader
        assert (await environment.observe(leader)).caught == {}

    play(scenario)


SHAPES = {
    "delayed": (Traffic(delay_ms=30, jitter_ms=10), Capability.PACKET_QUEUE),
    "duplicated": (Traffic(duplicate=0.5), Capability.PACKET_DUPLICATE),
    "reordered": (Traffic(delay_ms=30, jitter_ms=20, reorder=0.5), Capability.PACKET_QUEUE),
}


@pytest.mark.parametrize("fate", SHAPES)
def test_shaped_traffic_is_counted_by_fate_and_can_be_lifted(play: Play, fate: str) -> None:
    traffic, need = SHAPES[fate]

    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        stage.need(need)
        await stage.leader()
        before = getattr((await environment.observe("n1")).get(QueueCounts), fate)
        await environment.shape({"n1": traffic})

        async def met_it() -> bool:  # a packet overtakes others only where there are some
            await stage.write("n1", 4)
            return getattr((await environment.observe("n1")).get(QueueCounts), fate) > before

        await stage.eventually(f"packets are {fate}", met_it)
        assert "packets" in (await environment.observe("n1")).caught
        assert "packets" not in (await environment.observe("n2")).caught
        await stage.write("n1", 5)
        await environment.shape({})
        assert (await environment.observe("n1")).caught == {}
        await hears(stage, frozenset())
        assert await stage.read("n1") == 5

    play(scenario)


def test_probes_ask_for_partitions_only_and_are_not_counted_as_packets(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        stage.need(Capability.PACKET_LOSS, Capability.PACKET_QUEUE)
        for traffic in (Traffic(loss=1.0), Traffic(delay_ms=400)):
            await environment.shape({"n1": traffic})
            await stage.wait_until("n1", "it is caught", lambda seen: seen.caught.get("packets", 0) > 0)
            await hears(stage, frozenset())
        for node in NODES:
            await environment.kill(node)
        await environment.cut(isolated("n1"))

        async def only_probes_are_dropped() -> bool:
            before = [await environment.observe(node) for node in NODES]
            await hears(stage, frozenset(pair for pair in PAIRS if "n1" in pair))
            after = [await environment.observe(node) for node in NODES]
            return all(
                new.probes > old.probes and new.caught == old.caught for old, new in zip(before, after, strict=True)
            )

        # The connections of killed nodes may take a moment to end.
        await stage.eventually("probes are dropped, and counted as nothing else", only_probes_are_dropped)

    play(scenario)


def test_a_slow_node_is_stopped_for_its_share_of_the_time(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        stage.need(Capability.SLOW)
        await stage.leader()
        await environment.slow("n1", 0.7)
        seen = await stage.wait_until(
            "n1", "it stands still", lambda seen: 0.5 < seen.get(Slowdown).stopped_share < 0.95
        )
        assert not seen.paused, "it goes on in between"
        assert (await environment.observe("n2")).get(Slowdown).stopped_share == 0
        assert (await stage.status("n1"))["node"] == "n1"
        await environment.slow("n1", 0)
        seen = await environment.observe("n1")
        assert (seen.get(Slowdown).stopped_share, seen.paused) == (0, False)
        await stage.leader()

    play(scenario)


def test_a_node_is_throttled_while_it_has_a_small_quota(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        if Capability.CPU_QUOTA not in environment.capabilities:
            with pytest.raises(EnvironmentFailure, match="CPU quotas are not supported"):
                await environment.throttle("n1", 5)
            return
        await stage.leader()
        before = await environment.observe("n1")
        assert before.get(CpuQuota).quota_ms == 0
        await environment.throttle("n1", 4)
        seen = await stage.wait_until(
            "n1", "throttled", lambda seen: seen.get(CpuQuota).throttled_ms > before.get(CpuQuota).throttled_ms + 200
        )
        assert (seen.get(CpuQuota).quota_ms, seen.paused, seen.pid) == (4, False, before.pid)
        assert (await environment.observe("n2")).get(CpuQuota).quota_ms == 0
        assert (await stage.status("n1"))["node"] == "n1"
        await environment.throttle("n1", 0)
        seen = await environment.observe("n1")
        assert seen.get(CpuQuota).quota_ms == 0
        await stage.leader()
        await stage.write("n1", 6)
        assert (await environment.observe("n1")).get(CpuQuota).throttled_ms == seen.get(CpuQuota).throttled_ms, (
            "no longer"
        )

    play(scenario)


def test_memory_is_taken_beside_a_node_and_released(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        stage.need(Capability.MEMORY)
        await stage.environment.consume_memory("n1", 64)
        await stage.wait_until("n1", "the memory is taken", lambda seen: 60 <= seen.get(MemoryUse).megabytes < 120)
        assert (await stage.environment.observe("n2")).get(MemoryUse).megabytes == 0
        await stage.environment.consume_memory("n1", 0)
        assert (await stage.environment.observe("n1")).get(MemoryUse).megabytes == 0
        await stage.leader()

    play(scenario)


DISKS = {
    "delayed": DiskSetting(sync_delay_ms=100),
    "failed": DiskSetting(sync_error=True),
    "refused": DiskSetting(full=True),
    "held": DiskSetting(volatile=True),
}


@pytest.mark.parametrize("deed", DISKS)
def test_a_faulty_disk_affects_writes_until_it_is_repaired(play: Play, deed: str) -> None:
    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        stage.need(Capability.DISK)
        if deed == "refused" and (obstacle := (await environment.find_obstacles()).get("disk:full")):
            pytest.skip(obstacle)
        node = await stage.leader()
        other = next(peer for peer in NODES if peer != node)
        before = getattr((await environment.observe(node)).get(DiskCounts), deed)
        await environment.set_disk(node, DISKS[deed])
        written = 0

        async def risen() -> bool:
            nonlocal written
            written += 1
            await stage.write(other, written)
            return getattr((await environment.observe(node)).get(DiskCounts), deed) > before

        await stage.eventually(f"a write was {deed}", risen)
        if deed == "refused":
            assert (await environment.observe(node)).get(DiskCounts).free_bytes in (0, None), (
                "none is left, if it has a disk"
            )
        if deed in ("failed", "refused"):
            await stage.wait_until(
                node, "it has ended, as nobody knows what is on its disk", lambda seen: seen.pid is None
            )
        await environment.kill(node)
        await environment.set_disk(node, DiskSetting())
        await environment.start(node)
        await stage.leader()
        assert await stage.read(node) == written
        assert (await environment.observe(node)).get(DiskCounts).free_bytes != 0

    play(scenario)


def test_a_strobed_clock_alternates_between_wrong_and_right(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        stage.need(Capability.CLOCK_RATE)

        async def error_s() -> float:
            true_s, node_s = await stage.clocks_s("n1")
            return node_s - true_s

        right_s = await error_s()
        await stage.environment.set_clock("n1", ClockSetting(offset_ms=20_000, strobe_ms=150))
        seen: set[int] = set()

        async def both() -> bool:
            seen.add(round(await error_s() - right_s))
            return {0, 20} <= seen

        await stage.eventually("the clock is right, and off by 20 s", both)
        await stage.environment.set_clock("n1", ClockSetting())

        async def right() -> bool:
            return abs(await error_s() - right_s) < 1

        await stage.eventually("the clock is right", right)

    play(scenario)


def test_a_killed_agent_is_replaced_without_losing_its_faults(play: Play) -> None:
    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        await stage.leader()
        before = await environment.observe("n2")
        await environment.cut({"n2": frozenset({"n1"})})
        await environment.slow("n3", 0.5)
        for node in NODES:
            await stage.ground.kill_agent(node)
        seen = await environment.observe("n2")
        assert seen.pid == before.pid
        assert "partition" in seen.caught
        await hears(stage, frozenset({("n1", "n2")}))
        await stage.wait_until("n3", "it is slow as ever", lambda seen: seen.get(Slowdown).stopped_share > 0.2)
        await environment.slow("n3", 0)
        assert await environment.kill("n2")
        await environment.start("n2")
        await environment.heal()
        await hears(stage, frozenset())
        await stage.leader()

    play(scenario)


def test_a_teardown_during_faults_leaves_nothing(play: Play) -> None:
    """`play` checks what is left."""

    async def scenario(stage: Stage) -> None:
        environment = stage.environment
        await environment.cut({"n2": frozenset({"n1"})})
        await environment.cut_clients(["n3"])
        if Capability.PACKET_QUEUE in environment.capabilities:
            await environment.shape({"n1": Traffic(delay_ms=50)})
        if Capability.MEMORY in environment.capabilities:
            await environment.consume_memory("n1", 16)
        await environment.slow("n1", 0.9)
        await environment.pause("n2")
        await environment.set_disk("n3", DiskSetting(sync_delay_ms=1000))

    play(scenario)
