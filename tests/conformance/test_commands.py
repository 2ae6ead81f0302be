"""`node.run` and setup commands behave the same in every environment in which the agent starts the nodes."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Mapping, Sequence

import msgspec
import pytest

from splitbrain.harness.agent.processes.exec_supervisor import MAX_OUTPUT_BYTES
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.location import NodeLocation
from support.machines.environment_setup import REAL, RealGround, run_on_cluster
from support.processes.waiting import eventually
from support.toys.gossip import Gossip

pytestmark = pytest.mark.parametrize("ground", REAL, indirect=True)

COUNT_SLEEPERS = "cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\\0' ' ' | grep -o 'sleep 60[1]' | wc -l"


class Greeting(Gossip):
    def variables(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Mapping[str, str]:
        return {"GREETING": f"hello {node.name}"}


def test_a_command_runs_on_the_node_and_reports_its_outcome(ground: RealGround) -> None:
    def use(node: NodeLocation) -> None:
        assert node.run("echo $GREETING; pwd").stdout == f"hello n2\n{node.directory}\n"
        assert node.run("echo", "$GREETING", 7).stdout == node.run(["echo", "$GREETING", "7"]).stdout == "$GREETING 7\n"
        assert node.run("cat", input="é" * 100_000).stdout == "é" * 100_000
        node.run(node.python, "-c", f"import socket; socket.socket().bind(('{node.address}', 0))")
        failed = node.run("echo out; echo err >&2; exit 3", check=False)
        assert (failed.returncode, failed.stdout, failed.stderr) == (3, "out\n", "err\n")
        with pytest.raises(subprocess.CalledProcessError, match=r"^n2: `no-such x` exited with status 127: no-such: "):
            node.run("no-such", "x")
        flood = node.run("echo first; yes line | head -c 20000000; echo last").stdout
        assert (flood[:5], flood[-5:], "was removed" in flood) == ("first", "last\n", True)
        assert len(flood) < MAX_OUTPUT_BYTES + 100
        with pytest.raises(subprocess.TimeoutExpired) as timeout:
            node.run("echo begun; setsid sleep 601 & sleep 601", timeout_s=0.5)
        assert timeout.value.stdout == "begun\n"
        assert node.run(COUNT_SLEEPERS).stdout == "0\n"
        node.run(f"env -i setsid sh -c 'sleep 600; : {node.directory}' &")  # the teardown has to find it

    async def scenario(environment: Environment) -> None:
        node = environment.location("n2")
        plain = msgspec.json.decode(msgspec.json.encode(node), type=NodeLocation)
        assert {node} == {plain} == {environment.location("n2")}
        with pytest.raises(UsageError, match="not a node of a running test"):
            plain.run("true")
        with pytest.raises(UsageError, match="cannot be called from a method that describes a node"):
            node.run("true")
        await asyncio.to_thread(use, node)

    run_on_cluster(ground, Greeting(), scenario)


def test_a_command_runs_once_through_faults_and_the_loss_of_the_agent(ground: RealGround) -> None:
    async def scenario(environment: Environment) -> None:
        node = environment.location("n1")
        script = "echo once >>count; until [ -e go ]; do sleep 0.05; done; cat count"
        command = asyncio.create_task(asyncio.to_thread(node.run, script))
        await asyncio.to_thread(eventually, "it runs", lambda: node.run("cat count", check=False).stdout, 20)
        assert await environment.pause("n1")
        assert await environment.kill("n1")
        await ground.kill_agent("n1")
        await asyncio.to_thread(node.run, "touch go")
        assert (await command).stdout == "once\n"

    run_on_cluster(ground, Gossip(), scenario)


class Prepared(Gossip):
    last_step = "cp server.txt server && chmod +x server"

    def files(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Mapping[str, str]:
        return {"server.txt": '#!/bin/sh\nexec "$@"'}

    def setup_commands(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Sequence[Sequence[str]]:
        return [["printf", f"preparing {node.name}"], ["sh", "-c", self.last_step]]

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        return ["./server", *super().command(node, nodes)]


def test_setup_commands_run_once_between_the_files_and_the_first_start(ground: RealGround) -> None:
    async def scenario(environment: Environment) -> None:
        assert await environment.kill("n3")
        await environment.start("n3")
        assert await environment.last_log_line("n3") == "preparing n3"

    run_on_cluster(ground, Prepared(), scenario)


@pytest.mark.parametrize(
    ("step", "timeout_s", "message"),
    [
        ("echo no space >&2; exit 4", 60, "`echo no space >&2; exit 4` exited with status 4: no space$"),
        ("sleep 600", 3, r"`sleep 600` did not finish within 3 s \(`startup_timeout_s`"),
    ],
)
def test_a_failed_setup_command_aborts_the_run(ground: RealGround, step: str, timeout_s: int, message: str) -> None:
    system = Prepared()
    system.last_step, system.startup_timeout_s = step, timeout_s
    with pytest.raises(EnvironmentFailure, match=f"^n1: the setup command {message}"):
        run_on_cluster(ground, system, lambda environment: environment.sleep(0))
    assert ground.left() == []


def test_the_teardown_ends_a_running_command(ground: RealGround) -> None:
    environment = ground.make(Gossip())

    async def main() -> None:
        try:
            await environment.setup()
            node = environment.location("n1")
            command = asyncio.create_task(asyncio.to_thread(node.run, f"touch begun; sleep 600; : {node.directory}"))
            await asyncio.to_thread(node.run, "until [ -e begun ]; do sleep 0.05; done")
        finally:
            await environment.teardown()
        with pytest.raises(EnvironmentFailure, match="the run is over"):
            await command

    environment.run(main)
    assert ground.left() == []
