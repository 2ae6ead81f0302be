"""Call the adapter's code in its own simulated process, which `adapter_main` implements."""

from __future__ import annotations

import io
import os
import pickle
import sys
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final, TypeVar

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.sim.loop import SimFuture
from splitbrain.harness.environments.sim.programs import adapter_main
from splitbrain.harness.environments.sim.programs.adapter_main import ENVIRONMENT, REQUEST, SYSTEM, AdapterSide
from splitbrain.harness.environments.sim.programs.command import PythonCommand
from splitbrain.harness.environments.sim.programs.disk import HostDisk
from splitbrain.harness.environments.sim.programs.host import Host
from splitbrain.harness.environments.sim.programs.launch import Launch, find_installed_imports
from splitbrain.harness.environments.sim.programs.process import Program
from splitbrain.harness.environments.sim.programs.virtual_kernel.protocol import HARNESS_SOCKET_ID
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.base import System

T = TypeVar("T")

_HARNESS_MODULES: Final = (
    adapter_main.__name__,
    "splitbrain.harness.cluster.base",
    "splitbrain.harness.clients.wrapper",
)


class AdapterProcess:
    """The process of the clients' host. Raises `EscapeError` if it cannot be started.

    In calls, `system` and `environment` stand for their counterparts in that process.
    """

    def __init__(self, host: Host, disks: Sequence[HostDisk], system: System, environment: object) -> None:
        self._host = host
        self._environment = environment
        self._persistent_ids = {id(system): SYSTEM, id(environment): ENVIRONMENT}
        self._numbers = count(1)
        self._calls: dict[int, SimFuture] = {}
        self.on_request: Callable[..., None] = lambda *request: None
        """Called with the number and the arguments of each request of a custom fault."""
        self.program = Program(host, _prepare_launch(host, system), self._report_exit, disks)
        self.program.on_message = self._receive

    def begin_call(self, function: Callable[..., Awaitable[object]], *arguments: object) -> SimFuture:
        """Begin to await `function(*arguments)` in the process, and return a future of the result."""
        buffer = io.BytesIO()
        pickler = _CallWriter(buffer)
        pickler.persistent_ids = self._persistent_ids
        pickler.dump((function, arguments))
        number = next(self._numbers)
        future = self._calls[number] = SimFuture()
        message = pickle.dumps((number, buffer.getvalue()))
        self.program.post("socket", "receive_datagram", HARNESS_SOCKET_ID, message, None)
        return future

    async def call_own(self, method: Callable[..., Awaitable[T]], *arguments: object) -> T:
        """Return the result of a method of `AdapterSide`."""
        result: T = await self.begin_call(method, self._environment, *arguments)
        return result

    def create_client(self, open_client: Callable[..., object], node: Node, timeout_s: float) -> RemoteClient:
        return RemoteClient(self, next(self._numbers), partial(open_client, self._environment, node, timeout_s))

    def close_client(self, number: int) -> None:
        self.begin_call(AdapterSide.close_client, self._environment, number)

    def _receive(self, message: bytes) -> None:
        number, outcome = pickle.loads(message)
        if number == REQUEST:
            self.on_request(*outcome)
            return
        result, error = pickle.loads(outcome)
        future = self._calls.pop(number)
        if error is None:
            future.set_result(result)
        else:
            future.set_exception(error)

    def _report_exit(self, program: Program, status: int) -> None:
        last_line = "".join(self._host.output.list_last_lines()[-1:]) or "it printed nothing"
        raise EnvironmentFailure(f"the process of the clients ended with status {status}: {last_line}")


class _CallWriter(pickle.Pickler):
    persistent_ids: dict[int, str]

    def persistent_id(self, obj: Any) -> str | None:  # noqa: ANN401
        return self.persistent_ids.get(id(obj))


def _prepare_launch(host: Host, system: System) -> Launch:
    """Return how to start the process, with the harness's working directory and search path."""
    launcher = host.simulation.launcher
    search_path = [os.path.abspath(place) for place in sys.path]
    arguments = ["-c", f"from {adapter_main.__name__} import main; main()", *search_path]
    # The harness may have been imported from a directory that a new interpreter would not search.
    variables = {"PYTHONPATH": ":".join([str(Path(__file__).parents[5]), os.environ.get("PYTHONPATH", "")])}
    interpreter, _ = launcher.describe_interpreter(PythonCommand(sys.executable, (), arguments, variables))
    module = sys.modules[type(system).__module__]
    file = getattr(module, "__file__", None)
    sources = [(Path(file), module.__package__ or "")] if file else []
    preloads = (*find_installed_imports(sources, search_path), *system.libraries)
    server = launcher.lease.get(interpreter, preloads, _HARNESS_MODULES)
    return Launch(server, arguments, {}, os.getcwd(), has_harness_socket=True)


class RemoteClient:
    """A `clients.base.Client` that uses a client in the adapter's process."""

    def __init__(self, process: AdapterProcess, number: int, create: Callable[[], object]) -> None:
        self._process = process
        self._number = number
        self._create = create
        self._is_created = False
        self._deletes: Collection[str] = ()

    async def open(self) -> None:
        self._is_created = True
        self._deletes = await self._process.call_own(AdapterSide.open_remote_client, self._number, self._create)

    async def has_method(self, name: str) -> bool:
        return await self._process.call_own(AdapterSide.has_client_method, self._number, name)

    async def list_deletes(self) -> Collection[str]:
        return self._deletes

    async def call(self, operation: str, *arguments: object) -> object:
        if not self._is_created:
            await self.open()
        return await self._process.call_own(AdapterSide.call_client, self._number, operation, arguments)

    def close(self) -> None:
        if self._is_created:
            self._is_created = False
            self._process.close_client(self._number)
