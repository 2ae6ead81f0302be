"""Local nodes have a private /tmp that still shows the machine's entries, and can switch to other users."""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
import tempfile
from pathlib import Path

import pytest

from splitbrain.harness.environments.base import Environment
from splitbrain.harness.environments.local.users import has_other_users
from splitbrain.harness.nodes.location import NodeLocation
from support.machines.environment_setup import LocalGround, run_on_cluster
from support.toys.gossip import Gossip

pytestmark = pytest.mark.local


def test_what_a_node_creates_in_tmp_is_private_and_survives_restarts(tmp_path: Path) -> None:
    ground, path = LocalGround(tmp_path), f"/tmp/splitbrain-test-{secrets.token_hex(4)}"

    class Appending(Gossip):
        def command(self, node, nodes):
            return ["sh", "-c", f'echo {node.name} >>{path}; exec "$@"', "sh", *super().command(node, nodes)]

    async def read(node: NodeLocation, lines: int) -> str:
        script = f'until [ "$(wc -l <{path})" = {lines} ]; do sleep 0.05; done; cat {path}'
        return (await asyncio.to_thread(node.run, script)).stdout

    async def scenario(environment: Environment) -> None:
        assert await read(environment.location("n1"), 1) == "n1\n"
        await environment.kill("n1")
        await ground.kill_agent("n1")
        await environment.start("n1")
        assert await read(environment.location("n1"), 2) == "n1\nn1\n"
        assert await read(environment.location("n2"), 1) == "n2\n"

    run_on_cluster(ground, Appending(), scenario)
    assert not Path(path).exists()


def test_the_entries_of_the_machine_stay_visible_except_sockets(tmp_path: Path) -> None:
    def use(node: NodeLocation) -> None:
        with (
            tempfile.TemporaryDirectory(dir="/tmp") as directory,
            tempfile.NamedTemporaryFile("w", dir="/tmp", buffering=1) as file,
            socket.socket(socket.AF_UNIX) as stale,
        ):
            stale.bind(socket_path := f"{directory}.sock")
            try:
                file.write("from the machine\n")
                node.run(f"cp {file.name} {directory}/copy && rm {file.name}")
                node.run(node.python, "-c", f"import socket; socket.socket(socket.AF_UNIX).bind('{socket_path}')")
            finally:
                os.unlink(socket_path)
            assert Path(directory, "copy").read_text() == Path(file.name).read_text() == "from the machine\n"

    async def scenario(environment: Environment) -> None:
        await asyncio.to_thread(use, environment.location("n1"))

    run_on_cluster(LocalGround(tmp_path), Gossip(), scenario)


def test_another_user_reaches_its_data_below_a_private_directory(tmp_path: Path) -> None:
    if not has_other_users():
        pytest.skip("this user has no subordinate ids")
    tmp_path.chmod(0o700)

    def use(node: NodeLocation) -> None:
        node.run("chown", "nobody", node.data)
        as_nobody = ["setpriv", "--reuid=nobody", "--regid=65534", "--clear-groups"]
        node.run(*as_nobody, "sh", "-c", f"id -un >{node.data}/owner; cp {node.data}/owner /tmp/$$")
        assert Path(node.data, "owner").read_text() == "nobody\n"
        node.run(f"cp {node.data}/owner kept")

    async def scenario(environment: Environment) -> None:
        await asyncio.to_thread(use, environment.location("n1"))

    run_on_cluster(LocalGround(tmp_path), Gossip(), scenario)
    assert (tmp_path / "n1" / "kept").read_text() == "nobody\n"
