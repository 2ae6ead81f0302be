"""With `--env attach`, containers are restarted by the engine, and come back at other addresses."""

from __future__ import annotations

import asyncio
import os
import secrets
import shlex
import subprocess
import sys
from contextlib import ExitStack

import pytest

from splitbrain.harness.environments.docker.attach import AttachEnvironment
from splitbrain.harness.environments.docker.base_image import BASE_IMAGE_VARIABLE, ensure_base_image
from splitbrain.harness.environments.docker.engine import DockerEngine
from support.machines.leftovers import on_engine
from support.processes.waiting import eventually
from support.toys.gossip import StaticGossip, heard_by
from support.toys.quirky_system import SERVER, call_json, write_adapter

pytestmark = [pytest.mark.slow, pytest.mark.docker]

DEADLINE_S = 60.0


@pytest.fixture(scope="module")
def python_image():
    return asyncio.run(ensure_base_image(DockerEngine(), print, os.environ.get(BASE_IMAGE_VARIABLE)))


@pytest.fixture
def start():
    """A function that starts a container in a new network, with an address of the engine's choice."""
    network = f"splitbrain-test-{secrets.token_hex(4)}"

    def start_container(image, command, **options):
        name = on_engine(
            lambda client: client.containers.run(image, command, detach=True, network=network, **options).name
        )
        stack.callback(on_engine, lambda client: client.api.remove_container(name, force=True, v=True))
        return name

    with ExitStack() as stack:
        on_engine(lambda client: client.networks.create(network))
        stack.callback(on_engine, lambda client: client.api.remove_network(network))
        yield start_container


@pytest.fixture
def start_register(start, python_image):
    def start_server(ending, **options):
        name = start(python_image, ["python3", "-c", SERVER, "7000", "0", "0", ending], **options)
        eventually("it serves", lambda: b"serving" in on_engine(lambda client: client.api.logs(name)), DEADLINE_S)
        return name

    return start_server


def run(tmp_path, container, options):
    usual = f"--env attach --hosts n1=container:{container} --rate 50 --seed 1"
    return call_json(tmp_path, "run", "--system", write_adapter(tmp_path), *f"{usual} {options}".split())


def test_an_exception_is_a_crash_although_the_engine_restarts_the_container(tmp_path, start_register):
    container = start_register("exception", restart_policy={"Name": "always"})
    results = run(tmp_path, container, "--nemesis none --time-limit 3")
    assert [results["checks"][name]["verdict"] for name in ("exits", "recovery")] == ["invalid", "valid"]
    assert [row["last_lines"][-1] for row in results["exits"]] == ["KeyError: None"]


def test_clients_follow_a_container_to_its_new_address(tmp_path, start, start_register, python_image):
    filler, container = start(python_image, ["sleep", "600"]), start_register("none")
    on_engine(lambda client: client.api.kill(filler))  # which frees the lower address
    results = run(tmp_path, container, "--nemesis kill --interval 1 --time-limit 2")
    assert (results["verdict"], results["exits"]) == ("valid", []), results["reason"]


def test_the_command_that_try_suggests_runs(tmp_path, start_register):
    (tmp_path / "my hosts").write_text(f"n1=container:{start_register('none')}\n")
    command = [
        sys.executable,
        "-m",
        "splitbrain",
        "try",
        write_adapter(tmp_path),
        "--env",
        "attach",
        "--hosts",
        "my hosts",
    ]
    output = subprocess.run(command, capture_output=True, text=True, timeout=120, cwd=tmp_path).stdout
    _, *words = shlex.split(output.splitlines()[-1].partition(": ")[2])
    assert call_json(tmp_path, *words, "--nemesis", "none", "--time-limit", "1")["verdict"] == "valid"


def test_a_partition_follows_containers_that_swap_their_addresses(start, scratch_image):
    environment = AttachEnvironment(
        {node: start(scratch_image, ["7000"]) for node in ("n1", "n2", "n3")}, print, StaticGossip()
    )
    everything = {(one, other) for one in environment.nodes for other in environment.nodes if one != other}

    async def main():
        try:
            await environment.setup()
            addresses = [environment.address(node) for node in ("n1", "n2")]
            await environment.cut({"n3": frozenset({"n1"}), "n1": frozenset({"n2"})})
            await environment.on_all(["n1", "n2"], environment.kill)
            assert await environment.find_recovery_obstacle(served_ns=0) is None
            await environment.start("n2")
            assert await heard_by(environment, "n1") is None, "n2 must not answer for it"
            await environment.start("n1")
            assert [environment.address(node) for node in ("n2", "n1")] == addresses
            assert addresses[0][0] in (await environment.find_recovery_obstacle(served_ns=0)).reason
            await environment.on_all(environment.nodes, environment.observe)
            heard = set()
            for _ in range(10):  # a probe may be late
                heard |= await environment.probe_links(everything)
            assert everything - heard == {("n1", "n3"), ("n2", "n1")}
        finally:
            assert await environment.teardown()

    environment.run(main)
