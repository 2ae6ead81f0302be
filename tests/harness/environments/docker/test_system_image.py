"""Nodes of an image that has nothing but one static program: no Python, no iptables, no shell, no library."""

from __future__ import annotations

import secrets
from pathlib import Path

import pytest

from splitbrain.harness.agent.measurements import ClockShift, CpuQuota, QueueCounts
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.environments.base import Capability, ClockSetting, DiskSetting, NodeObservation
from splitbrain.harness.environments.docker.base_image import image_id
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.resources import RUN_LABEL
from splitbrain.harness.environments.docker.system_image import PodEnvironment
from splitbrain.harness.errors import UsageError
from support.machines.leftovers import on_engine, things_labelled
from support.plugins.layers import require_layers
from support.toys.gossip import StaticGossip, heard_by

pytestmark = pytest.mark.docker

NODES = ("n1", "n2", "n3")
DEADLINE_S = 60.0


async def look_until(environment: PodEnvironment, node: str, what: str, condition) -> NodeObservation:
    deadline_ns = environment.now_ns() + int(DEADLINE_S * 1e9)
    while not condition(seen := await environment.observe(node)):
        assert environment.now_ns() < deadline_ns, f"not seen of {node}: {what}"
        await environment.sleep(0.05)
    return seen


async def hear(environment: PodEnvironment, expected: dict[str, str]) -> None:
    """Wait until each node hears the ones in that text, and no others."""
    wanted = [frozenset(environment.address(peer)[0] for peer in text.split()) for text in expected.values()]
    deadline_ns = environment.now_ns() + int(DEADLINE_S * 1e9)
    while (heard := [await heard_by(environment, node) for node in expected]) != wanted:
        assert environment.now_ns() < deadline_ns, (heard, wanted)
        await environment.sleep(0.05)


def test_every_fault_from_outside_works_on_a_static_program(scratch_image: str, tmp_path: Path) -> None:
    environment = PodEnvironment(NODES, print, StaticGossip())

    async def partitions_outlive_the_node() -> None:
        await environment.cut({"n2": frozenset({"n1", "n3"}), "n1": frozenset({"n2"}), "n3": frozenset({"n2"})})
        await hear(environment, {"n1": "n3", "n2": "", "n3": "n1"})
        first = await environment.observe("n2")
        assert await environment.kill("n2")
        assert (await environment.observe("n2")).pid is None
        assert not await environment.kill("n2")
        assert await environment.last_log_line("n2") == "listening"
        await environment.start("n2")
        assert (await environment.observe("n2")).pid not in (None, first.pid)
        await hear(environment, {"n1": "n3", "n2": "", "n3": "n1"})
        await environment.heal()

    async def it_can_be_paused_and_killed_then() -> None:
        assert await environment.pause("n3")
        assert (await environment.observe("n3")).paused
        await hear(environment, {"n1": "n2", "n2": "n1"})
        await environment.resume("n3")
        await hear(environment, {"n1": "n2 n3", "n2": "n1 n3", "n3": "n1 n2"})
        await environment.pause("n3")
        assert await environment.kill("n3")
        await environment.start("n3")

    async def test() -> None:
        assert environment.images == {StaticGossip.image: await image_id(DockerEngine(), StaticGossip.image)}
        await hear(environment, {"n1": "n2 n3", "n2": "n1 n3", "n3": "n1 n2"})
        await partitions_outlive_the_node()
        await it_can_be_paused_and_killed_then()
        await environment.shape({"n1": Traffic(delay_ms=50)})
        await look_until(environment, "n1", "delayed packets", lambda seen: seen.get(QueueCounts).delayed > 0)
        await environment.shape({})
        await environment.cut_clients(["n1"])
        assert await heard_by(environment, "n1") is None
        await environment.cut_clients([])
        await environment.throttle("n1", 5)
        assert (await environment.observe("n1")).get(CpuQuota).quota_ms == 5
        await environment.throttle("n1", 0)
        assert (await environment.observe("n1")).get(CpuQuota).quota_ms == 0
        await environment.stop("n1")
        await environment.fetch(tmp_path)
        assert [(tmp_path / node / "node.log").read_text() for node in NODES] == [
            "listening\n",
            "listening\n" * 2,
            "listening\n" * 2,
        ]

    async def main() -> None:
        try:
            await environment.setup()
            await test()
        finally:
            await environment.teardown()

    environment.run(main)
    assert things_labelled({RUN_LABEL: environment._run_name}) == []
    assert {Capability.SLOW, Capability.CLOCK, Capability.DISK}.isdisjoint(environment.capabilities)


def test_a_new_container_of_a_node_has_the_recorded_image_whatever_became_of_its_tag(scratch_image: str) -> None:
    class Tagged(StaticGossip):
        image = f"splitbrain-test-moved:{secrets.token_hex(4)}"

    environment = PodEnvironment(("n1",), print, Tagged())
    on_engine(lambda client: client.images.get(scratch_image).tag(Tagged.image))

    async def main() -> None:
        try:
            try:
                await environment.setup()
            finally:
                on_engine(lambda client: client.api.remove_image(Tagged.image))
            await environment.kill("n1")
            await environment.wipe("n1")
            await environment.start("n1")
            await hear(environment, {"n1": ""})
        finally:
            await environment.teardown()

    environment.run(main)


@pytest.mark.slow
@pytest.mark.parametrize(("layer", "added"), [("disk", ["SYS_ADMIN", "SYS_CHROOT"]), ("clock", ["SYS_PTRACE"])])
def test_a_layer_reaches_a_static_program_and_only_the_agent_gets_capabilities(scratch_image, layer, added) -> None:
    require_layers(layer)
    environment = PodEnvironment(("n1",), print, StaticGossip(), layers=[layer])

    def list_capabilities(client):
        containers = client.containers.list(filters={"label": f"{RUN_LABEL}={environment._run_name}"})
        return sorted(container.attrs["HostConfig"]["CapAdd"] or [] for container in containers)

    async def main() -> None:
        try:
            await environment.setup()
            assert on_engine(list_capabilities) == [[], ["NET_ADMIN", *added]]
            await hear(environment, {"n1": ""})
            if layer == "clock":
                await environment.set_clock("n1", ClockSetting(offset_ms=-5000))
            else:
                await environment.set_disk("n1", DiskSetting(volatile=True))
                await environment.kill("n1")
                await environment.set_disk("n1", DiskSetting())
            assert await environment.kill("n1") == (layer == "clock")
            await environment.start("n1")
            await hear(environment, {"n1": ""})
            observation = await environment.observe("n1")
            assert observation.get(ClockShift).off_ns == (-5 * 10**9 if layer == "clock" else None)
            mounts = Path(f"/proc/{observation.pid}/mounts").read_text()
            assert (f"{environment.location('n1').data} fuse" in mounts) == (layer == "disk")
            assert await environment.find_layer_failure() is None
        finally:
            await environment.teardown()

    environment.run(main)
    assert things_labelled({RUN_LABEL: environment._run_name}) == []


def test_a_missing_image_is_reported_in_one_line() -> None:
    class Missing(StaticGossip):
        image = "no-such-image-anywhere:1"

    environment = PodEnvironment(NODES, print, Missing())

    async def main() -> None:
        try:
            with pytest.raises(
                UsageError, match=r"^the image no-such-image-anywhere:1 does not exist and cannot be pull"
            ):
                await environment.setup()
        finally:
            await environment.teardown()

    environment.run(main)
    assert things_labelled({RUN_LABEL: environment._run_name}) == []
