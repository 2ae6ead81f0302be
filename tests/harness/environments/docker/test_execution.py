"""`node.run` in containers that splitbrain did not build."""

from __future__ import annotations

import asyncio
import subprocess

import pytest

from splitbrain.harness.environments.docker.attach import AttachEnvironment
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import ensure_node_image
from splitbrain.harness.environments.docker.system_image import PodEnvironment
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems.base import System
from support.machines.leftovers import on_engine
from support.processes.waiting import eventually
from support.toys.gossip import StaticGossip

pytestmark = [pytest.mark.docker, pytest.mark.slow]


def list_commands(container: str) -> list[str]:
    return [process[-1] for process in on_engine(lambda client: client.api.top(container))["Processes"]]


def test_a_command_is_killed_at_its_timeout_in_an_image_without_tools(scratch_image: str) -> None:
    environment = PodEnvironment(("n1",), print, StaticGossip())

    def use(node: NodeLocation) -> None:
        with pytest.raises(subprocess.TimeoutExpired) as timeout:
            node.run("/gossip", 7100, timeout_s=2)
        assert timeout.value.stdout == "listening\n"
        assert list_commands(environment._role_containers("n1")[""]) == ["/gossip 7000"]
        with pytest.raises(subprocess.CalledProcessError, match=r"status 127: .*\"sh\""):
            node.run("true")

    async def main() -> None:
        try:
            await environment.setup()
            await asyncio.to_thread(use, environment.location("n1"))
            await environment.kill("n1")
            with pytest.raises(subprocess.TimeoutExpired) as timeout:
                await asyncio.to_thread(environment.location("n1").run, "/gossip", 7100, timeout_s=2)
            assert timeout.value.stdout == "listening\n"
        finally:
            assert await environment.teardown()

    environment.run(main)


class Attached(System):
    def variables(self, node, nodes):
        return {"GREETING": "hello"}


@pytest.mark.parametrize("cleanup", ["teardown", "heal"])
def test_commands_leave_nothing_in_an_attached_container(cleanup: str) -> None:
    image, server = asyncio.run(ensure_node_image(DockerEngine(), print, None)), "python3 -m http.server 7000"
    container = on_engine(lambda client: client.containers.run(image, server, detach=True, user="1234").name)
    environment = AttachEnvironment({"n1": container}, print, Attached())

    def use(node: NodeLocation) -> None:
        done = node.run("echo $GREETING; id -u; cat; echo err >&2; exit 3", input="in", check=False)
        assert (done.returncode, done.stdout, done.stderr) == (3, "hello\n1234\nin", "err\n")
        node.run("sleep 600 &")
        assert "sleep 600" in list_commands(container)

    async def main() -> None:
        try:
            await environment.setup()
            await asyncio.to_thread(use, environment.location("n1"))
            assert await environment.pause("n1")
            if cleanup == "heal":
                await AttachEnvironment.reclaim(environment.cleanup_record(), print)
        finally:
            assert await environment.teardown()

    try:
        connect = ["python3", "-c", "import socket; socket.create_connection(('localhost', 7000))"]
        eventually("it listens", lambda: not on_engine(lambda c: c.containers.get(container).exec_run(connect))[0], 30)
        environment.run(main)
        eventually("only the server is left", lambda: list_commands(container) == [server], 30)
    finally:
        on_engine(lambda client: client.api.remove_container(container, force=True))
