"""The engine accepts every connection to a published port. No command may take that for an answer of the node."""

from __future__ import annotations

import json
import secrets

import pytest

from splitbrain.harness.environments.docker import resources
from splitbrain.harness.environments.docker.attach import AttachEnvironment
from splitbrain.harness.environments.docker.resources import RUN_LABEL
from splitbrain.harness.errors import UsageError
from support.machines.leftovers import on_engine
from support.processes.preloaded import run_forked
from support.toys.gossip import StaticGossip

pytestmark = pytest.mark.docker

ADAPTER = """
import splitbrain
from splitbrain.harness.environments.docker import environment

environment._is_reachable = lambda address: False  # as with a rootless engine

class Loopback(splitbrain.System):
    def command(self, node, nodes):
        return [node.python, "-m", "http.server", "--bind", "127.0.0.1", str(node.port)]

    def client(self, node, nodes):
        raise AssertionError("no node is ready")
"""


@pytest.fixture
def options(tmp_path):
    (tmp_path / "loopback.py").write_text(ADAPTER)
    return [tmp_path / "loopback.py", "--env", "docker", "--nodes", 1, "--startup-timeout", 10]


def test_a_run_does_not_begin_with_a_node_that_the_engine_cannot_reach(options, tmp_path):
    done = run_forked("run", "--system", *options, "--directory", "run", cwd=tmp_path)
    results = json.loads((tmp_path / "run/results.json").read_text())
    assert (done.returncode, results["operations"]["total"]) == (2, 0)
    assert ".11:7000" in results["reason"], "it names the address on which the node has to listen"


def test_try_names_the_address_on_which_that_node_has_to_listen(options, tmp_path):
    done = run_forked("try", *options, cwd=tmp_path)
    assert done.returncode == 1
    assert ".11:7000" in done.stdout


def test_a_running_container_with_nothing_behind_its_published_port_is_refused(scratch_image):
    name = f"splitbrain-test-{secrets.token_hex(4)}"
    settings = {"name": name, "labels": {RUN_LABEL: name}, "ports": {"7000/tcp": ("127.0.0.1", 0)}}
    on_engine(lambda client: client.containers.create(scratch_image, ["8000"], **settings).start())
    environment = AttachEnvironment({"n1": name}, print, StaticGossip())

    async def main():
        try:
            with pytest.raises(UsageError, match="does not answer"):
                await environment.setup()
        finally:
            assert await environment.teardown()

    try:
        environment.run(main)
    finally:
        on_engine(lambda client: resources.remove_container(client, name))
