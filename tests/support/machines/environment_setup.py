"""What the conformance suite needs to know of each environment in addition to its contracts.

How to create one, which packets really get through in it, and what is left of it after the teardown.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

import pytest

from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.resources import RUN_LABEL
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.environments.real.tasks import run_program
from splitbrain.harness.environments.sim.programs.environment import ProgramEnvironment
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.nodes.runtime import Connection
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.builtin.raft import Raft
from support import SUPPORT
from support.machines.leftovers import on_engine, pids_of, processes_naming, things_labelled
from support.machines.program_connections import ForwardedConnection

if TYPE_CHECKING:
    from docker import DockerClient
    from docker.models.containers import Container

NODES = ("n1", "n2", "n3")
DISK_MEGABYTES = 16
_PORT = 7979
"""A port for the datagrams of these tests."""
_EXECUTE_S = 30.0

Heard = Mapping[Node, frozenset[Node]]
"""Whose packets each node receives: destination -> sources."""


class Ground(ABC):
    """One environment, and ways to observe it that bypass its contract."""

    logs: ClassVar[tuple[str, ...]] = ("node.log", "trace.jsonl")
    """The files that `fetch` returns for each node."""

    system: ClassVar[Raft] = Raft()
    """The system under test."""

    layers: tuple[str, ...] = ()
    """The layers that `make` asks for, on real nodes."""

    notice_count: ClassVar[int] = 0
    """How many notices an undisturbed cluster gives."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.said: list[str] = []

    @abstractmethod
    def make(self, system: System) -> Environment:
        """Return a new environment. Call it only once."""

    @abstractmethod
    async def heard(self) -> Heard:
        """Return whose packets each node receives now. Some may be lost by accident."""

    @abstractmethod
    def left(self) -> list[str]:
        """Return what is left after the teardown."""

    async def kill_agent(self, node: Node) -> None:
        """Kill the node's agent, but not the node."""
        pytest.skip("its nodes have no agents")


class SimGround(Ground):
    logs = ("trace.jsonl",)  # a simulated node has no log

    def make(self, system: System) -> Environment:
        self._environment = SimEnvironment(NODES, self.said.append, system, seed=1, directory=self.directory)
        return self._environment

    async def heard(self) -> Heard:
        heard: dict[Node, set[Node]] = {node: set() for node in NODES}
        for source, destination in _pairs():
            self._environment.network.make_sender(source, destination, heard[destination].add)(source)
        await self._environment.sleep(1)
        return {node: frozenset(sources) for node, sources in heard.items()}

    def left(self) -> list[str]:
        return []


class _ReachableProgramEnvironment(ProgramEnvironment):
    async def setup(self) -> None:
        await super().setup()
        await self.sync_baseline()  # as a run does before its first fault

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        return await ForwardedConnection.open(self, node, timeout_s)


class ProgramGround(SimGround):
    """The built-in Raft as an ordinary program, in the simulator."""

    logs = ("node.log", "trace.jsonl", "output.jsonl")
    adapter = str(SUPPORT / "programs" / "raft_as_program.py")

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        if reason := ProgramEnvironment.why_unavailable():
            pytest.skip(reason)
        directory.mkdir()
        self.system = SYSTEMS.find(self.adapter)()

    def make(self, system: System) -> Environment:
        if type(system) not in (Raft, type(self.system)):
            pytest.skip("the adapter's process would have to import the test")
        self._environment = _ReachableProgramEnvironment(NODES, self.said.append, system, self.adapter, {}, 1, True)
        return self._environment

    def left(self) -> list[str]:
        hosts = [node.host for node in self._environment._nodes.values()]
        processes = [f"process {pid}" for host in hosts for pid in host.real_pids]
        return [*processes, *(str(host.directory) for host in hosts if host.directory.exists())]


class RealGround(Ground):
    """Nodes beside which programs can be run."""

    exchange_s: ClassVar[float] = 1.5
    """How long programs wait for each other, which are started at the same time."""

    @abstractmethod
    async def addresses(self) -> Mapping[Node, str]:
        """Return the address of each node."""

    @abstractmethod
    async def execute(self, node: Node, command: list[str]) -> str:
        """Return what the command prints, run beside the node."""

    async def heard(self) -> Heard:
        """Send datagrams between programs that run beside the nodes, and bind no address."""
        addresses = await self.addresses()
        names = {address: node for node, address in addresses.items()}

        async def exchange(node: Node) -> frozenset[Node]:
            others = [address for address, name in names.items() if name != node]
            output = await self.execute(node, ["python3", "-c", _EXCHANGE, str(self.exchange_s), *others])
            return frozenset(names[address] for address in output.split())

        return dict(zip(NODES, await asyncio.gather(*map(exchange, NODES)), strict=True))


class LocalGround(RealGround):
    exchange_s = 0.4

    def make(self, system: System) -> Environment:
        self._before = socket.if_nameindex()
        self._environment = LocalEnvironment(
            NODES, self.said.append, system, self.directory, DISK_MEGABYTES, layers=self.layers
        )
        return self._environment

    async def addresses(self) -> Mapping[Node, str]:
        return {node: self._environment.address(node)[0] for node in NODES}

    async def execute(self, node: Node, command: list[str]) -> str:
        networks, (address, _) = self._environment._networks, self._environment.address(node)
        assert networks is not None
        return await run_program(*networks.command_prefix(address), *command, deadline_s=_EXECUTE_S)

    def left(self) -> list[str]:
        devices = set(socket.if_nameindex()) - set(self._before)
        directories = [str(self.directory), *(location.directory for location in self._environment._locations.values())]
        return [
            *(process for path in directories for process in processes_naming(path)),
            *(name for _, name in devices),
        ]

    async def kill_agent(self, node: Node) -> None:
        command = f"harness.agent --directory {self._environment.location(node).directory} "
        for pid in await asyncio.to_thread(pids_of, command):
            os.kill(pid, signal.SIGKILL)


_EXCHANGE = (
    f"PORT = {_PORT}"
    + """
import socket, sys, time
own = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
own.bind(("", PORT))
own.settimeout(0.02)
heard, end, others = set(), time.monotonic() + float(sys.argv[1]), sys.argv[2:]
while time.monotonic() < end and len(heard) < len(others):
    for other in others:
        own.sendto(b"?", (other, PORT))
    try:
        heard.add(own.recvfrom(1)[1][0])
    except (TimeoutError, ConnectionRefusedError):
        pass
for other in others * 5:
    own.sendto(b"?", (other, PORT))
print(*heard)
"""
)


KILL_AGENT = """
import os, pathlib, signal
commands = {file: file.read_bytes().split(b"\\0") for file in pathlib.Path("/proc").glob("[0-9]*/cmdline")}
(agent,) = (int(file.parent.name) for file, command in commands.items() if b"splitbrain.harness.agent" in command)
os.kill(agent, signal.SIGKILL)
"""


class DockerGround(RealGround):
    def make(self, system: System) -> Environment:
        self._environment = DockerEnvironment(
            NODES, self.said.append, system, disk_megabytes=DISK_MEGABYTES, layers=self.layers
        )
        return self._environment

    def _containers(self, client: DockerClient) -> dict[Node, Container]:
        """Return the containers of these nodes: other tests may have their own."""
        made = client.containers.list(filters={"label": f"{RUN_LABEL}={self._environment._run_name}"})
        return {container.attrs["Config"]["Hostname"]: container for container in made}

    async def addresses(self) -> Mapping[Node, str]:
        containers = await asyncio.to_thread(on_engine, self._containers)
        return {node: _address(container) for node, container in containers.items()}

    async def execute(self, node: Node, command: list[str]) -> str:
        def run(client: DockerClient) -> str:
            _, output = self._containers(client)[node].exec_run(command, stderr=False)
            return str(output.decode())

        return await asyncio.to_thread(on_engine, run)

    def left(self) -> list[str]:
        return things_labelled({RUN_LABEL: self._environment._run_name})

    async def kill_agent(self, node: Node) -> None:
        def kill(client: DockerClient) -> None:
            code, output = self._containers(client)[node].exec_run(["python3", "-c", KILL_AGENT])
            assert (code, output) == (0, b""), output.decode()

        await asyncio.to_thread(on_engine, kill)


class PublishedGround(DockerGround):
    """Containers that are reached only through published ports, as with a rootless engine."""

    notice_count = 1  # that the ports are published

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(directory)
        monkeypatch.setattr("splitbrain.harness.environments.docker.environment._is_reachable", lambda address: False)


class FaketimeGround(DockerGround):
    """Containers with libfaketime, and nodes that use the wall clock."""

    system = Raft(clock_base="realtime")

    def make(self, system: System) -> Environment:
        self._environment = DockerEnvironment(NODES, self.said.append, system, clock="libfaketime")
        return self._environment


class LocalFaketimeGround(LocalGround):
    """Processes with libfaketime, and nodes that use the wall clock."""

    system = Raft(clock_base="realtime")

    def make(self, system: System) -> Environment:
        if not [*Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")]:
            pytest.skip("libfaketime is not installed: install the package libfaketime")
        self._before = socket.if_nameindex()
        self._environment = LocalEnvironment(NODES, self.said.append, system, self.directory, clock="libfaketime")
        return self._environment


def run_on_cluster(ground: Ground, system: System, scenario: Callable[[Environment], Awaitable[None]]) -> None:
    """Start the system, run the scenario, and check that the teardown leaves nothing."""
    environment = ground.make(system)

    async def main() -> None:
        try:
            await environment.setup()
            await scenario(environment)
        finally:
            await environment.teardown()

    environment.run(main)
    assert ground.left() == []


def _pairs() -> list[tuple[Node, Node]]:
    return [(source, destination) for source in NODES for destination in NODES if source != destination]


def _address(container: Container) -> str:
    (network,) = container.attrs["NetworkSettings"]["Networks"].values()
    return str(network["IPAddress"])


GROUNDS: Mapping[str, type[Ground]] = {
    "sim": SimGround,
    "sim-programs": ProgramGround,
    "local": LocalGround,
    "docker": DockerGround,
    "libfaketime": FaketimeGround,
    "local-libfaketime": LocalFaketimeGround,
}
_LOCAL = pytest.param("local", marks=pytest.mark.local)
# Agents do the same everywhere, and local ones are tested with every change. So the other places take turns.
_IN_TURN = [pytest.mark.slow, pytest.mark.rotated]
_SSH = pytest.param("ssh-namespaces", marks=[pytest.mark.local, *_IN_TURN])
_PROGRAMS = pytest.param("sim-programs", marks=pytest.mark.slow)
_DOCKER = [pytest.param(name, marks=[pytest.mark.docker, *_IN_TURN]) for name in ("docker", "docker-published")]
EVERYWHERE = ["sim", _PROGRAMS, _LOCAL, *_DOCKER, _SSH]
"""The environments as parameters of the fixture `ground`."""
REAL = EVERYWHERE[2:]
SSH_CONTAINERS = pytest.param("ssh-containers", marks=[pytest.mark.docker, *_IN_TURN])
"""Machines with disks and accounts of their own, for what concerns those. Faults are the same in all containers."""
