"""Start the process of a program: choose its fork server, and give it its descriptors and settings."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.sim_programs.cpu_pinning import SharedCpu
from splitbrain.harness.environments.sim_programs.fork_server import ForkServer, Interpreter, create_environ_file
from splitbrain.harness.environments.sim_programs.fork_server_imports import find_preloads
from splitbrain.harness.environments.sim_programs.process_channel import Channel
from splitbrain.harness.environments.sim_programs.python_command import PythonCommand
from splitbrain.harness.environments.sim_programs.server_pool import ServerLease, find_search_path
from splitbrain.harness.environments.sim_programs.system_calls import CallHandler
from splitbrain.harness.environments.sim_programs.virtual_kernel.protocol import DIRECTORY_PREFIX, FIRST_DIRECTORY_FD
from splitbrain.harness.errors import EnvironmentFailure

_FIXED_VARIABLES: Final = {
    "PYTHONHASHSEED": "0",
    "LANG": "C.UTF-8",
    "TZ": "UTC",
    "OMP_NUM_THREADS": "1",  # otherwise, importing numpy would start threads
    "OPENBLAS_NUM_THREADS": "1",
}
_INHERITED_AT_START: Final = ("PYTHONHOME", "PYTHONPATH", "PYTHONUSERBASE", "PYTHONPYCACHEPREFIX", "LD_LIBRARY_PATH")
_NEEDED_AT_START: Final = ("PYTHON", "LD_", "LC_", "LANG", "TZ")
"""The prefixes of the variables that have no effect once the interpreter runs."""


class Launch(NamedTuple):
    """What to start, and where. With an `executable`, it is a real program in another language."""

    server: ForkServer
    arguments: Sequence[str]
    variables: Mapping[str, str]
    directory: str
    search_path: Sequence[str] = ()
    executable: str | None = None
    has_harness_socket: bool = False


def format_directory(index: int) -> str:
    """Return the path under which all programs know the directory of the host with that index."""
    return f"{DIRECTORY_PREFIX}{FIRST_DIRECTORY_FD + index}"


class Launcher:
    """Starts the processes of one run. `directories` are the real ones of the hosts, in the order of `addresses`."""

    def __init__(self, directories: Sequence[Path], addresses: Mapping[Node, str]) -> None:
        self.lease, self.cpu = ServerLease(), SharedCpu()
        self._directories = directories
        self._addresses = dict(addresses)
        self._descriptors = [os.open(directory, os.O_RDONLY | os.O_DIRECTORY) for directory in directories]
        self._inherited = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        self._environ_file = create_environ_file(self._inherited)
        self._preloads: dict[object, Sequence[str]] = {}

    def to_real_path(self, path: str) -> str:
        """Translate a path that may be in a host's directory, so that the harness can use it."""
        for index, directory in enumerate(self._directories):
            if path == (shown := format_directory(index)) or path.startswith(f"{shown}/"):
                return f"{directory}{path.removeprefix(shown)}"
        return path

    def describe_interpreter(self, command: PythonCommand) -> tuple[Interpreter, list[str]]:
        """Return the interpreter of a command, and the entries of its PYTHONPATH that may differ between nodes."""
        variables = {
            **_FIXED_VARIABLES,
            **{name: value for name, value in self._inherited.items() if name in _INHERITED_AT_START},
            **{name: value for name, value in command.variables.items() if name.startswith(_NEEDED_AT_START)},
        }
        if not variables["PYTHONHASHSEED"].isdigit():
            variables["PYTHONHASHSEED"] = _FIXED_VARIABLES["PYTHONHASHSEED"]
        places = list(filter(None, variables.pop("PYTHONPATH", "").split(":")))
        local = [place for place in places if not place.startswith("/") or place.startswith(DIRECTORY_PREFIX)]
        if shared := [place for place in places if place not in local]:
            variables["PYTHONPATH"] = ":".join(shared)
        hidden = frozenset({*self._inherited, *command.variables, "TMPDIR"} - variables.keys())
        return Interpreter(command.executable, command.flags, tuple(sorted(variables.items())), hidden), local

    def prepare(self, command: PythonCommand, index: int) -> Launch:
        """Return how to start a command on the host with that index. Raises `EscapeError`."""
        self.cpu.release()  # a new fork server would stay on that CPU
        (interpreter, local_path), directory = self.describe_interpreter(command), self._directories[index]
        if (key := (index, interpreter, *command.arguments[:2])) not in self._preloads:
            places = [
                *(str(directory / self.to_real_path(place)) for place in local_path),
                *find_search_path(interpreter),
            ]
            self._preloads[key] = find_preloads(list(map(self.to_real_path, command.arguments)), directory, places)
        server, shown = self.lease.get(interpreter, self._preloads[key]), format_directory(index)
        return Launch(server, command.arguments, {"TMPDIR": f"{shown}/tmp", **command.variables}, shown, local_path)

    def start(self, launch: Launch, host: Node, pid: int, seed: int, log: int, handler: CallHandler) -> Channel:
        """Fork the process. It runs its first step when it gets the next message."""
        channel = launch.server.fork([self._environ_file, log, *self._descriptors], handler)
        variables = {**self._inherited, **launch.variables} if launch.executable else dict(launch.variables)
        channel.send(
            {
                "arguments": list(map(str.__str__, launch.arguments)),
                "variables": {str.__str__(name): str(value) for name, value in variables.items()},
                "directory": launch.directory,
                "search_path": list(launch.search_path),
                "executable": launch.executable,
                "has_harness_socket": launch.has_harness_socket,
                "directories": [format_directory(index) for index in range(len(self._directories))],
                "addresses": self._addresses,
                "host": host,
                "pid": pid,
                "seed": seed,
            }
        )
        try:
            channel.receive()  # until it is ready, its system calls could be mistaken for those of another process
        except EOFError:
            launch.server.kill(channel)
            raise EnvironmentFailure(f"{host}: its process ended before the program began") from None
        return channel

    def close(self) -> None:
        self.cpu.release()
        self.lease.release()
        for descriptor in (self._environ_file, *self._descriptors):
            os.close(descriptor)
