"""What only the Docker environment does. The conformance suite covers what all environments have in common."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import replace
from io import StringIO
from pathlib import Path
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock

import pytest

from splitbrain.harness.cleanup.undo_log import FileUndoLog, RunEntry
from splitbrain.harness.cli import call
from splitbrain.harness.environments.base import ClockSetting
from splitbrain.harness.environments.docker import environment as docker_environment
from splitbrain.harness.environments.docker import resources
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.resources import RUN_LABEL, Owner
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.real.environment import AgentEnvironment
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.systems.base import System
from support.machines.leftovers import engine_client, things_labelled
from support.processes.waiting import eventually

if TYPE_CHECKING:
    from docker import DockerClient

Ask = Callable[[AgentEnvironment, str, str], Awaitable[str]]
Answer = Callable[[AgentEnvironment, str, str, str], Awaitable[None]]
Session = Callable[[AgentEnvironment, Callable[[], Awaitable[None]]], None]

NODES = ("n1", "n2")
DEADLINE_S = 120.0
DEAD, LIVING, RECORDED = (f"splitbrain-test-{kind}-{os.getpid()}" for kind in ("dead", "living", "recorded"))
"""Runs whose resources these tests create."""
NET_ADMIN_ONLY = f"{1 << 12:016x}"


@pytest.fixture
def engine() -> Iterator[DockerClient]:
    with engine_client() as client:
        yield client


def things(engine: DockerClient, run: str | None = None) -> dict[str, Mapping[str, str]]:
    """Return the containers, networks and volumes with the label of a run: name -> labels."""
    label = {"label": f"{RUN_LABEL}={run}" if run else RUN_LABEL}
    found = [(thing["Names"][0], thing["Labels"]) for thing in engine.api.containers(all=True, filters=label)]
    found += [(thing["Name"], thing["Labels"]) for thing in engine.api.networks(filters=label)]
    found += [(thing["Name"], thing["Labels"]) for thing in engine.api.volumes(filters=label)["Volumes"] or []]
    return dict(found)


def ours(engine: DockerClient) -> dict[str, Mapping[str, str]]:
    """Return the resources that this process owns."""
    return {name: labels for name, labels in things(engine).items() if Owner.from_labels(labels) == Owner.current()}


def test_options_are_checked_before_anything_is_created(echo: System) -> None:
    with pytest.raises(UsageError, match=r"^--clock sundial: .* choose from node, monotonic, libfaketime$"):
        DockerEnvironment(NODES, print, echo, clock="sundial")
    with pytest.raises(UsageError, match=r"^--subnet 10\.0\.0\.1/24: "):
        DockerEnvironment(NODES, print, echo, subnet="10.0.0.1/24")


def reclaimed(remains: Mapping[str, object]) -> list[str]:
    """Return what `reclaim` reports."""
    lines: list[str] = []
    asyncio.run(DockerEnvironment.reclaim(remains, lines.append))
    return lines


@pytest.mark.parametrize(
    ("host", "advice"), [("unix:///other", "set DOCKER_HOST=unix:///other"), (None, "unset DOCKER_")]
)
def test_reclaiming_fails_if_another_engine_answers(
    host: str | None, advice: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def remove_run(engine: object, run: str) -> str:
        return ""  # as where nothing is left

    monkeypatch.setattr(docker_environment, "remove_run", remove_run)
    monkeypatch.setattr("splitbrain.harness.environments.docker.engine.why_unavailable", lambda: None)
    monkeypatch.setattr("splitbrain.harness.environments.docker.engine.engine_identity", lambda: "THIS")
    with pytest.raises(EnvironmentFailure, match=f"it ran on the engine OTHER, but another engine answers: {advice}"):
        reclaimed({"run": "splitbrain-1", "engine": "OTHER", "host": host})
    for engine in ("THIS", None):  # None: an engine without identity, or an older undo log
        assert reclaimed({"run": "splitbrain-1", "engine": engine, "host": host}) == []


@pytest.mark.docker
def test_the_identity_of_an_engine_is_stable(echo: System) -> None:
    remains = [json.loads(json.dumps(DockerEnvironment(NODES, print, echo).cleanup_record())) for _ in range(2)]
    assert remains[0]["run"] != remains[1]["run"]
    assert remains[0]["engine"] == remains[1]["engine"]
    assert remains[0]["engine"]
    assert reclaimed(remains[0]) == []


@pytest.mark.docker
def test_containers_have_no_capability_but_net_admin(
    echo: System, ask: Ask, session: Session, engine: DockerClient
) -> None:
    environment = DockerEnvironment(NODES, print, echo)

    async def test() -> None:
        assert await ask(environment, "n1", "hello") == "hello"
        made = ours(engine)
        assert len(made) == 2 * len(NODES) + 1  # a container and a volume for each node, and the network
        for name in made:
            if not name.startswith("/"):
                continue
            container = engine.containers.get(name.removeprefix("/"))
            status = container.exec_run(["grep", "CapBnd", "/proc/1/status"]).output.decode()
            assert status.split() == ["CapBnd:", NET_ADMIN_ONLY]
            assert container.attrs["HostConfig"]["PortBindings"] in ({}, None)

    session(environment, test)
    assert ours(engine) == {}


@pytest.mark.docker
def test_a_partition_survives_a_restart_of_the_node(echo: System, ask: Ask, answers: Answer, session: Session) -> None:
    environment = DockerEnvironment(NODES, print, echo)

    async def test() -> None:
        target = environment.address("n2")[0]
        await answers(environment, "n1", f"reach {target}", "yes")
        await environment.cut({"n2": frozenset({"n1"})})
        await environment.kill("n2")
        await environment.start("n2")
        assert await ask(environment, "n2", "hello") == "hello"
        assert await ask(environment, "n1", f"reach {target}") == "no"
        await environment.heal()
        await answers(environment, "n1", f"reach {target}", "yes")

    session(environment, test)


@pytest.mark.docker
def test_dead_nodes_are_reaped(echo: System, ask: Ask, session: Session, engine: DockerClient) -> None:
    environment = DockerEnvironment(("n1",), print, echo)

    async def test() -> None:
        for _ in range(3):
            await ask(environment, "n1", "hello")
            await environment.kill("n1")
            assert not await environment.is_running("n1")
            await environment.start("n1")
        (container,) = (name for name in ours(engine) if name.startswith("/"))
        states = engine.containers.get(container.removeprefix("/")).exec_run(
            ["sh", "-c", "sed 's/.*) //; s/ .*//' /proc/[0-9]*/stat"]
        )
        assert "Z" not in states.output.decode().split()

    session(environment, test)


@pytest.mark.docker
def test_ports_are_published_on_localhost_if_addresses_are_unreachable(
    echo: System, ask: Ask, session: Session, engine: DockerClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(docker_environment, "_is_reachable", lambda address: False)
    environment = DockerEnvironment(NODES, print, echo)

    async def test() -> None:
        for node in NODES:
            assert environment.address(node)[0] == "127.0.0.1"
            assert await ask(environment, node, f"hello {node}") == f"hello {node}"
        options = engine.networks.get(environment._run_name).attrs["Options"]
        assert options["com.docker.network.bridge.enable_ip_masquerade"] == "false"
        for name in ours(engine):
            if name.startswith("/"):
                ports = engine.containers.get(name.removeprefix("/")).attrs["NetworkSettings"]["Ports"]
                assert {binding["HostIp"] for bindings in ports.values() for binding in bindings} == {"127.0.0.1"}

    session(environment, test)


@pytest.mark.docker
def test_an_engine_whose_ports_are_out_of_reach_is_refused(
    echo: System, session: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(docker_environment, "_is_reachable", lambda address: False)
    monkeypatch.setattr(docker_environment, "_read_greeting", lambda address: b"")  # as at the near end of a tunnel
    with pytest.raises(UsageError, match="cannot be reached from here: set DOCKER_HOST"):
        session(DockerEnvironment(("n1",), print, echo), pytest.fail)


@pytest.mark.parametrize(
    ("machine", "setting", "is_published"),
    [("192.0.2.1", "", False), ("192.0.2.1", "0", False), ("192.0.2.1", "1", True), ("127.0.0.9", "", True)],
)
def test_ports_are_opened_to_the_network_of_an_engine_only_on_request(
    echo: System, monkeypatch: pytest.MonkeyPatch, machine: str, setting: str, is_published: bool
) -> None:
    monkeypatch.setattr(docker_environment.engine, "machine_address", lambda: machine)
    monkeypatch.setenv("SPLITBRAIN_PUBLISH_PORTS", setting)
    environment = DockerEnvironment(("n1",), print, echo)
    environment._create_resources = create = AsyncMock()
    environment._is_port_reachable = AsyncMock(return_value=True)
    with nullcontext() if is_published else pytest.raises(UsageError, match="SPLITBRAIN_PUBLISH_PORTS"):
        asyncio.run(environment._create_with_published_ports("image"))
    assert create.called == is_published


@pytest.mark.docker
def test_libfaketime_shifts_the_wall_clock_of_any_program(echo: System, ask: Ask, session: Session) -> None:
    environment = DockerEnvironment(("n1",), print, echo, clock="libfaketime")

    async def shift_s() -> float:
        return float(await ask(environment, "n1", "time")) - time.time()

    async def test() -> None:
        assert abs(await shift_s()) < 5
        await environment.set_clock("n1", ClockSetting(offset_ms=-3_600_000))
        assert abs(await shift_s() + 3600) < 5
        await environment.kill("n1")
        await environment.start("n1")
        assert abs(await shift_s() + 3600) < 5
        with pytest.raises(UsageError, match="rate"):
            await environment.set_clock("n1", ClockSetting(rate=1.1))

    session(environment, test)


@pytest.mark.leftovers
@pytest.mark.docker
def test_only_resources_of_dead_harnesses_are_removed(echo: System, session: Session, engine: DockerClient) -> None:
    dead = replace(Owner.current(), started="1").labels() | {RUN_LABEL: DEAD}
    living = Owner.current().labels() | {RUN_LABEL: LIVING}
    said: list[str] = []

    async def test() -> None:
        assert things(engine, DEAD) == {}
        assert list(things(engine, LIVING)) == [LIVING]

    networks = [engine.networks.create(labels[RUN_LABEL], internal=True, labels=labels) for labels in (dead, living)]
    try:
        session(DockerEnvironment(("n1",), said.append, echo), test)
    finally:
        for network in engine.networks.list(ids=[network.id for network in networks]):
            network.remove()
    assert any(f"removed {DEAD}" in notice for notice in said)


_HARNESS = """
import asyncio, sys
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.systems.base import System

class Idle(System):
    def command(self, node, nodes):
        return ["sleep", "600"]

environment = DockerEnvironment(("n1",), lambda notice: None, Idle())

async def main():
    try:
        await environment.setup()
        print("ready", flush=True)
        await asyncio.sleep(600)
    finally:
        await environment.teardown()

environment.run(main)
"""


_RECLAIM = """
import asyncio
from splitbrain.harness.environments.docker.environment import DockerEnvironment

asyncio.run(DockerEnvironment.reclaim_unrecorded(print))
"""
_ELSEWHERE = ("unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount-proc")


@pytest.mark.slow
@pytest.mark.docker
def test_resources_of_an_owner_in_another_pid_namespace_are_kept(
    engine: DockerClient, request: pytest.FixtureRequest
) -> None:
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    labels = Owner.current().labels() | {RUN_LABEL: LIVING}
    network = engine.networks.create(labels[RUN_LABEL], internal=True, labels=labels)
    request.addfinalizer(network.remove)
    command = [*_ELSEWHERE, sys.executable, "-c", _RECLAIM]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=True)
    assert LIVING not in done.stdout
    assert list(things(engine, LIVING)) == [LIVING]


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.leftovers
@pytest.mark.docker
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_or_killed_harness_leaves_nothing_to_the_next_run(
    number: signal.Signals, echo: System, session: Session, engine: DockerClient
) -> None:
    def left_by(pid: int) -> list[str]:
        return [name for name, labels in things(engine).items() if Owner.from_labels(labels).pid == str(pid)]

    async def test() -> None:
        assert left_by(harness.pid) == []

    with subprocess.Popen([sys.executable, "-c", _HARNESS], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as harness:
        assert harness.stdout is not None
        assert harness.stdout.readline() == b"ready\n"
        assert len(left_by(harness.pid)) == 3
        harness.send_signal(number)
        harness.communicate(timeout=DEADLINE_S)
    if number is signal.SIGKILL:
        assert len(left_by(harness.pid)) == 3
        session(DockerEnvironment(("n1",), print, echo), test)
    assert left_by(harness.pid) == []


@pytest.mark.leftovers
@pytest.mark.docker
def test_heal_removes_volumes_and_networks_without_a_container(
    engine: DockerClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SPLITBRAIN_STATE", str(tmp_path))
    dead = replace(Owner.current(), started="1").labels() | {RUN_LABEL: DEAD}
    living = Owner.current().labels() | {RUN_LABEL: LIVING}
    for labels in (dead, living):
        engine.volumes.create(f"{labels[RUN_LABEL]}-volume", labels=labels)
    recorded = FileUndoLog(RunEntry("docker", "/store/run", {"run": RECORDED}))
    recorded.close(clean=False)
    labels = replace(Owner.current(), started="1").labels() | {RUN_LABEL: RECORDED}
    engine.networks.create(labels[RUN_LABEL], internal=True, labels=labels)
    try:
        assert call(["heal"]) == 0
        said = capsys.readouterr().out
        assert f"removed {DEAD} (1 volume), left by a splitbrain process that died" in said
        assert f"docker run /store/run, whose splitbrain process died: removed {RECORDED} (1 network)" in said
        assert list(things(engine, LIVING)) == [f"{LIVING}-volume"]
        assert things(engine, DEAD) == things(engine, RECORDED) == {}
        assert call(["heal"]) == 0
        assert capsys.readouterr().out == "nothing to heal\n"
    finally:
        engine.volumes.get(f"{LIVING}-volume").remove()


@pytest.mark.docker
def test_a_teardown_removes_everything_it_can_before_it_reports_a_failure(
    echo: System, session: Session, engine: DockerClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    said: list[str] = []
    environment = DockerEnvironment(NODES, said.append, echo)
    refused: list[str] = []
    remove = resources.remove_container

    def refuse_once(client: DockerClient, name: str) -> None:
        if not refused:
            refused.append(name)
            raise OSError("the engine is busy")
        remove(client, name)

    async def test() -> None:
        kinds = [
            (kind, find, refuse_once if kind == "container" else rm) for kind, find, rm in resources.RESOURCE_KINDS
        ]
        monkeypatch.setattr(resources, "RESOURCE_KINDS", kinds)
        assert not await environment.teardown()
        assert len([name for name in ours(engine) if name.startswith("/")]) == 1
        assert await environment.teardown()

    session(environment, test)
    assert ours(engine) == {}
    (line,) = said
    assert "the engine is busy; `splitbrain heal` removes what is left of splitbrain-" in line


def test_an_unconfirmed_request_keeps_the_undo_log(echo: System, monkeypatch: pytest.MonkeyPatch) -> None:
    """A container created after the teardown would never be removed."""
    from requests.exceptions import ReadTimeout

    said: list[str] = []
    environment = DockerEnvironment(NODES, said.append, echo)

    def slow(client: object) -> None:
        raise ReadTimeout("no answer")

    async def nothing(engine: object, run: str) -> str:
        return ""

    monkeypatch.setattr(docker_environment, "remove_run", nothing)
    monkeypatch.setattr(environment._engine, "_new_client", lambda timeout_s: StringIO())

    async def main() -> bool:
        with pytest.raises(EnvironmentFailure, match="no answer"):
            await environment._engine.call("create the container of n1", slow, creates=True)
        return await environment.teardown()

    assert environment.run(main) is False
    assert "the engine has not confirmed: create the container of n1" in said[-1]


@pytest.mark.docker
@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_an_interrupted_teardown_completes(number: signal.Signals, tmp_path: Path) -> None:
    """The signal arrives when the logs have been fetched, which is the last step before the teardown."""
    command = [sys.executable, "-P", "-m", "splitbrain", "run", "--env", "docker", "--nodes", "3", "--nemesis", "none"]
    command += ["--time-limit", "1", "--directory", str(tmp_path / "run"), "--store", str(tmp_path / "store")]
    variables = {**os.environ, "SPLITBRAIN_STATE": str(tmp_path / "state")}
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as run:
        trace = tmp_path / "run" / "n3" / "trace.jsonl"
        eventually("the last trace has been fetched", trace.exists, DEADLINE_S, run)
        run.send_signal(number)
        _, said = run.communicate(timeout=DEADLINE_S)
    assert run.returncode == 130, said
    assert said.splitlines()[-1] == "splitbrain: interrupted; everything it started has been stopped"
    assert things_labelled({"splitbrain.pid": str(run.pid)}) == []
    assert list((tmp_path / "state" / "ledger").iterdir()) == []
