"""The fixtures of the conformance suite, which runs once for each environment."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path

import pytest

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker import resources
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import ensure_node_image
from splitbrain.harness.environments.docker.resources import RUN_LABEL
from splitbrain.harness.environments.local.environment import LocalEnvironment
from support.machines.environment_setup import EVERYWHERE, GROUNDS, NODES, Ground, PublishedGround
from support.machines.leftovers import on_engine
from support.machines.scenario_cluster import Stage
from support.machines.ssh_setup import SshGround
from support.machines.sshd import (
    Machine,
    container_machines,
    have_rules,
    hosts_option,
    namespace_machines,
    no_namespaces,
)
from support.processes.waiting import eventually
from support.toys.failpoint_store import SERVER

Scenario = Callable[[Stage], Awaitable[None]]
Machines = Mapping[Node, Machine]


@pytest.fixture(scope="module")
def machines_in_containers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    """Return one container for each node, shared by the tests of a file, which leave them unchanged."""
    with container_machines(NODES, tmp_path_factory.mktemp("machines")) as machines:
        have_rules(machines)
        yield machines


@pytest.fixture(scope="module")
def machines_in_namespaces(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    """Return the same machines as namespaces, for tests marked `local`."""
    directory = tmp_path_factory.mktemp("machines")
    if (reason := no_namespaces()) is not None:
        pytest.skip(reason)
    with namespace_machines(NODES, directory) as machines:
        have_rules(machines)
        yield machines


@pytest.fixture
def own_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return an empty home directory and an empty state directory, without an ssh agent."""
    home = tmp_path / "home"
    home.mkdir()
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("SPLITBRAIN_STATE", str(tmp_path / "state"))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    return home


@pytest.fixture(params=EVERYWHERE)
def ground(request: pytest.FixtureRequest, tmp_path: Path) -> Ground:
    """Return the environment under test."""
    if request.param == "docker-published":
        return PublishedGround(tmp_path / "nodes", request.getfixturevalue("monkeypatch"))
    if request.param in GROUNDS:
        return GROUNDS[request.param](tmp_path / "nodes")
    request.getfixturevalue("own_home")
    return SshGround(tmp_path / "nodes", request.getfixturevalue(request.param.replace("ssh-", "machines_in_")))


@pytest.fixture
def play(ground: Ground) -> Callable[[Scenario], None]:
    """Return a function that plays a scenario on a new cluster, and checks that nothing is left of it."""

    def play_on_new_cluster(scenario: Scenario) -> None:
        environment = ground.make(ground.system)

        async def main() -> None:
            try:
                await environment.setup()
                await scenario(Stage(environment, ground.system, ground))
            finally:
                await environment.teardown()

        environment.run(main)
        assert ground.left() == []

    return play_on_new_cluster


# -- the options that select each environment with real nodes


@pytest.fixture
def local():
    if (reason := LocalEnvironment.why_unavailable()) is not None:
        pytest.skip(reason)
    return ("--env", "local", "--nodes", "3")


@pytest.fixture
def docker():
    return ("--env", "docker", "--nodes", "3")


@pytest.fixture
def ssh(machines_in_containers):
    return ("--env", "ssh", "--hosts", hosts_option(machines_in_containers), *machines_in_containers["n1"].options())


@pytest.fixture
def attach():
    """Start the store in containers as somebody else would."""
    image = asyncio.run(ensure_node_image(DockerEngine(), print, None))
    run = f"splitbrain-test-{secrets.token_hex(4)}"

    def start(client):
        subnet = resources.create_network(client, run, None, internal=True)
        for index, node in enumerate(NODES):
            endpoint = {run: client.api.create_endpoint_config(ipv4_address=str(subnet[11 + index]))}
            container = client.containers.create(
                image,
                entrypoint=["python3", "-c", SERVER, "7000"],
                init=True,  # process 1 would ignore SIGTERM
                name=f"{run}-{node}",
                labels={RUN_LABEL: run},
                network=run,
                networking_config=endpoint,
                working_dir="/tmp",
            )
            container.start()

    def remove(client):
        for _, find, remove_one in resources.RESOURCE_KINDS:
            for name in find(client, run):
                remove_one(client, name)

    def are_listening(client):
        probe = ["python3", "-c", "import socket; socket.create_connection(('127.0.0.1', 7000))"]
        return all(client.containers.get(f"{run}-{node}").exec_run(probe).exit_code == 0 for node in NODES)

    try:
        on_engine(start)
        eventually("the store listens", lambda: on_engine(are_listening), 180)
        yield ("--env", "attach", "--hosts", ",".join(f"{node}=container:{run}-{node}" for node in NODES))
    finally:
        on_engine(remove)
