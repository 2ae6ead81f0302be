"""The simulated program that runs the adapter's code: its commands, clients, `status`, `form`, faults and checks.

It uses the same threads, event loops and timeouts as the harness does with real nodes, but on the virtual kernel.
`adapter` sends it calls, and gets their outcomes.
"""

from __future__ import annotations

import asyncio
import io
import pickle
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from functools import cached_property
from typing import Any, Final, NamedTuple

from splitbrain.harness.clients.base import Client, HasOptionalMethods
from splitbrain.harness.clients.deletes import ask_for_deletes
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.real import network
from splitbrain.harness.environments.real.runtime import AsyncioRuntime
from splitbrain.harness.environments.sim.programs.virtual_kernel.protocol import BOOT_NS, FIRST_VIRTUAL_FD
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.location import NodeLocation, attach_runner
from splitbrain.harness.nodes.policy import VIRTUAL_TIME
from splitbrain.harness.nodes.runtime import Connection, Connections
from splitbrain.harness.nodes.timeouts import Timeouts, read_timeouts
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.commands import (
    Commands,
    ask_adapter,
    read_setup_commands,
    read_start_commands,
    read_upgraded_commands,
)
from splitbrain.harness.systems.fault_methods import FaultMethods

SYSTEM = "system"
ENVIRONMENT = "environment"
"""The persistent ids under which calls refer to this process's own adapter and connections."""

REQUEST: Final = 0
"""The number of a message that asks the harness for something, instead of answering one of its calls."""

_MAX_MESSAGE_BYTES: Final = 1 << 30


class AdapterSettings(NamedTuple):
    """What it takes to create the adapter, and to tell it where the nodes are."""

    system: str
    keywords: Mapping[str, Any]
    timeouts: Timeouts
    locations: Sequence[NodeLocation]
    workload_calls: Sequence[str]


class NodeSetup(NamedTuple):
    """What the adapter wants on a node before its first start."""

    files: Mapping[str, str]
    variables: Mapping[str, str]
    commands: Sequence[list[str]]


class AdapterSide(AsyncioRuntime, Connections):
    """The adapter, its clients and their connections."""

    policy = VIRTUAL_TIME

    def __init__(self) -> None:
        super().__init__()
        self.system = System()
        self._locations: dict[Node, NodeLocation] = {}
        self._clients: dict[int, Client] = {}
        self._requests: list[Future[object]] = []

    async def load(self, settings: AdapterSettings) -> None:
        self._locations = {location.name: attach_runner(location, _run_command) for location in settings.locations}
        self.nodes = tuple(self._locations)
        self.system = SYSTEMS.find(settings.system)(**settings.keywords)
        self.system.workload_calls = settings.workload_calls
        for (name, value), own in zip(settings.timeouts._asdict().items(), read_timeouts(self.system), strict=True):
            if value != own:
                setattr(self.system, f"{name}_s", value)

    def now_ns(self) -> int:
        return time.monotonic_ns() - BOOT_NS

    def location(self, node: Node) -> NodeLocation:
        return self._locations[node]

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        return await network.connect(node, (self.location(node).address, self.location(node).port), timeout_s)

    # -- nodes

    def _update_location(self, location: NodeLocation) -> tuple[NodeLocation, list[NodeLocation]]:
        """Take note of a node, which may have a new member, and return the adapter's arguments for it."""
        self._locations[location.name] = attach_runner(location, _run_command)
        return self._locations[location.name], list(self._locations.values())

    async def read_setup(self, location: NodeLocation) -> NodeSetup:
        arguments = self._update_location(location)
        files, variables = (dict(ask_adapter(self.system, name, *arguments)) for name in ("files", "variables"))
        return NodeSetup(files, variables, read_setup_commands(self.system, *arguments))

    async def read_commands(self, location: NodeLocation, is_upgraded: bool) -> tuple[Commands, Any]:
        """Return the commands of a node, and their variables."""
        read = read_upgraded_commands if is_upgraded else read_start_commands
        arguments = self._update_location(location)
        return read(self.system, *arguments), dict(ask_adapter(self.system, "variables", *arguments))

    # -- clients and faults

    async def open_remote_client(self, number: int, create: Callable[[], Client]) -> Collection[str]:
        """Open a client, and return its deletes. Another call for those would change the simulation."""
        client = self._clients[number] = create()
        await client.open()
        return await ask_for_deletes(client)

    async def has_client_method(self, number: int, name: str) -> bool:
        client = self._clients[number]
        return isinstance(client, HasOptionalMethods) and await client.has_method(name)

    async def call_client(self, number: int, operation: str, arguments: Sequence[object]) -> object:
        return await self._clients[number].call(operation, *arguments)

    async def close_client(self, number: int) -> None:
        if (client := self._clients.pop(number, None)) is not None:
            client.close()

    @cached_property
    def _fault_methods(self) -> FaultMethods:
        return FaultMethods(self, self.system)

    async def call_fault(self, name: str, method: str, node: Node) -> object:
        return await self._fault_methods.call(name, method, node, self._request)

    def _request(self, *arguments: object) -> object:
        """Have the harness call `CustomFaults.control`, and block this thread until it has."""
        future = Future[object]()
        self._requests.append(future)
        self._harness.send(pickle.dumps((REQUEST, (len(self._requests) - 1, *arguments))))
        return future.result()

    async def complete_request(self, number: int, result: object, error: str | None) -> None:
        future = self._requests[number]
        if error is None:
            future.set_result(result)
        else:
            future.set_exception(EnvironmentFailure(error))

    # -- calls from the harness

    @cached_property
    def _harness(self) -> socket.socket:
        return socket.socket(fileno=FIRST_VIRTUAL_FD)

    async def serve(self) -> None:
        """Answer calls concurrently, until the harness kills this process."""
        loop = asyncio.get_running_loop()
        harness = self._harness

        async def answer(number: int, call: bytes) -> None:
            try:
                function, arguments = _CallReader(call, self).load()
                outcome = _encode_result(await function(*arguments))
            except Exception as error:  # noqa: BLE001 - the harness raises it
                outcome = _encode_error(error)
            harness.send(pickle.dumps((number, outcome)))

        loop.add_reader(harness, lambda: self.spawn(answer(*pickle.loads(harness.recv(_MAX_MESSAGE_BYTES)))))
        await loop.create_future()


class _CallReader(pickle.Unpickler):
    def __init__(self, data: bytes, side: AdapterSide) -> None:
        super().__init__(io.BytesIO(data))
        self._side = side

    def persistent_load(self, name: str) -> object:
        return self._side.system if name == SYSTEM else self._side


def _run_command(command: list[str], text: str, timeout_s: float) -> subprocess.CompletedProcess[str]:
    """Stand in for `node.run`. The virtual kernel ends the run, and names the custom fault or check that did this."""
    return subprocess.run(command, input=text, timeout=timeout_s, text=True, check=False)


def _encode_result(result: object) -> bytes:
    try:
        return pickle.dumps((result, None))
    except (pickle.PicklingError, AttributeError, TypeError) as error:
        raise UsageError(f"--env sim: the adapter returned a value that cannot be pickled: {error}") from error


def _encode_error(error: Exception) -> bytes:
    """Return the pickled exception. If it does not survive that, use its first base class that does."""
    for cls in type(error).__mro__:
        try:
            is_own = cls is type(error)
            data = pickle.dumps((None, error if is_own else cls(short(f"{type(error).__name__}: {error}", 500))))
            pickle.loads(data)
        except Exception:  # noqa: BLE001 - whatever the user's class raises
            continue
        return data
    raise AssertionError("a plain Exception can be pickled")


def main() -> None:
    """Serve the harness, whose `sys.path` is in the arguments."""
    sys.path[:] = sys.argv[1:]
    asyncio.run(AdapterSide().serve())
