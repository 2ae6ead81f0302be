"""A node is ready only if the node itself answers, whatever lies between it and the harness."""

from __future__ import annotations

import socket

import pytest

from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.systems.base import NodeStatus, System
from support.machines.environment_setup import REAL, RealGround, run_on_cluster

pytestmark = pytest.mark.parametrize("ground", REAL, indirect=True)

DEADLINE_S = 60.0
PROGRAM = """
import os, signal, socket, sys
if not os.path.exists("hang"):
    server = socket.create_server((sys.argv[1], int(sys.argv[2])))
    while True:
        server.accept()[0].close()
signal.pause()
"""


class Listens(System):
    """A program that hangs before it opens its port if it has the file `hang`."""

    status_timeout_s = 20.0

    def command(self, node, nodes):
        return [node.python, "-c", PROGRAM, node.address, str(node.port)]


class Connects(Listens):
    def status(self, node, nodes):
        socket.create_connection((node.address, node.port), self.status_timeout_s).close()
        return NodeStatus()


class RunsCommand(Listens):
    """A system whose nodes may be ready without their port, as a standby may."""

    def status(self, node, nodes):
        node.run(["true"])
        return NodeStatus()


def test_a_node_that_hangs_before_it_listens_is_ready_only_to_a_status_that_needs_no_port(ground: RealGround) -> None:
    async def scenario(environment: Environment) -> None:
        assert await Cluster(environment, Listens()).wait_healthy(DEADLINE_S) is None
        await environment.kill("n2")
        await environment.write_file("n2", "hang", b"")
        await environment.start("n2")
        assert await environment.is_running("n2")

        ready = {cls: {*await Cluster(environment, cls()).statuses()} for cls in (Listens, Connects, RunsCommand)}
        assert ready == {Listens: {"n1", "n3"}, Connects: {"n1", "n3"}, RunsCommand: {"n1", "n2", "n3"}}

    run_on_cluster(ground, Listens(), scenario)
