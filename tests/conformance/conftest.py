"""The fixtures of the conformance suite, which runs once for each environment."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path

import pytest

from splitbrain.harness.environments.base import Node
from support.environment_setup import EVERYWHERE, GROUNDS, NODES, Ground
from support.scenario_cluster import Stage
from support.ssh_setup import SshGround
from support.sshd import Machine, container_machines, have_rules, namespace_machines, no_namespaces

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
