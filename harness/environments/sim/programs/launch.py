"""Start the process of a program: choose its fork server, and give it its descriptors and settings.

A fork server imports some modules beforehand, so that the program starts in milliseconds.

It imports the installed modules that the program imports unconditionally. The user's own modules are never preloaded,
since they may be edited between two runs. Nor is any library if the program changes `sys.path`, since it may want
another copy of a library. The choice depends only on the source, so it is the same in every run.
"""

from __future__ import annotations

import ast
import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from splitbrain.harness.agent import libc
from splitbrain.harness.agent.variables import remove_proxies, select_variables
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.sim.programs.channel import Channel
from splitbrain.harness.environments.sim.programs.command import PythonCommand
from splitbrain.harness.environments.sim.programs.fork_server import (
    ForkServer,
    Interpreter,
    ServerLease,
    create_environ_file,
    find_search_path,
)
from splitbrain.harness.environments.sim.programs.syscalls import CallHandler
from splitbrain.harness.environments.sim.programs.virtual_kernel.protocol import DIRECTORY_PREFIX, FIRST_DIRECTORY_FD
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

_PINNED_STEPS: Final = 500
_FREE_STEPS: Final = 4
"""In between, the kernel may move the harness, for example away from another simulation."""

_INSTALLED_DIRECTORY: Final = r"/(site|dist)-packages/?$"
_MAX_SCANNED_FILES: Final = 500
_SEARCH_PATH_USE: Final = rb"\bsys\.(meta_)?path\b|\baddsitedir\b|\bfrom sys import .*\bpath\b"
"""Code that may change where modules are found, such as `sys.path.insert(0, lib)` or `site.addsitedir(lib)`."""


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
    """The launcher of the processes of one run.

    `directories` are the real directories of the hosts, in the order of `addresses`.
    """

    def __init__(self, directories: Sequence[Path], addresses: Mapping[Node, str]) -> None:
        self.lease = ServerLease()
        self.cpu = SharedCpu()
        self._directories = directories
        self._addresses = dict(addresses)
        self._descriptors = [os.open(directory, os.O_RDONLY | os.O_DIRECTORY) for directory in directories]
        self._shell = remove_proxies(os.environ)
        self._inherited = select_variables(os.environ)
        self._adapter_environ_file = create_environ_file(self._shell)  # the adapter and its clients keep the shell
        self._node_environ_file = create_environ_file(self._inherited)
        self._preloads: dict[object, Sequence[str]] = {}

    def to_real_path(self, path: str) -> str:
        """Translate a path that may be in a host's directory, so that the harness can use it."""
        for index, directory in enumerate(self._directories):
            shown = format_directory(index)
            if path == shown or path.startswith(f"{shown}/"):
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
        hidden = frozenset({*self._shell, *command.variables, "TMPDIR"} - variables.keys())
        return Interpreter(command.executable, command.flags, tuple(sorted(variables.items())), hidden), local

    def prepare(self, command: PythonCommand, index: int) -> Launch:
        """Return how to start a command on the host with that index. Raises `EscapeError`."""
        self.cpu.release()  # a new fork server would stay on that CPU
        interpreter, local_path = self.describe_interpreter(command)
        directory = self._directories[index]
        if (key := (index, interpreter, *command.arguments[:2])) not in self._preloads:
            places = [
                *(str(directory / self.to_real_path(place)) for place in local_path),
                *find_search_path(interpreter),
            ]
            self._preloads[key] = find_preloads(list(map(self.to_real_path, command.arguments)), directory, places)
        server = self.lease.get(interpreter, self._preloads[key])
        shown = format_directory(index)
        return Launch(server, command.arguments, {"TMPDIR": f"{shown}/tmp", **command.variables}, shown, local_path)

    def start(self, launch: Launch, host: Node, pid: int, seed: int, log: int, handler: CallHandler) -> Channel:
        """Fork the process. It runs its first step when it gets the next message."""
        environ_file = self._adapter_environ_file if launch.has_harness_socket else self._node_environ_file
        channel = launch.server.fork([environ_file, log, *self._descriptors], handler)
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
        for descriptor in (self._adapter_environ_file, self._node_environ_file, *self._descriptors):
            os.close(descriptor)


class SharedCpu:
    """One CPU to which the calling thread is pinned, until `release`.

    That avoids waking a process on another CPU at every step.
    """

    def __init__(self) -> None:
        self._allowed = os.sched_getaffinity(0)
        self._cpu: int | None = None
        self._step_count = 0
        self._pinned_pids: set[int] = set()

    def before_step(self, pid: int) -> None:
        """Have the process take its next step on the CPU of this thread."""
        self._step_count += 1
        if self._cpu is None and self._step_count > _FREE_STEPS:
            self._cpu = libc.call("sched_getcpu")
            self._step_count = 0
            self._pinned_pids = {0}
            _set_affinity(0, {self._cpu})
        elif self._step_count > _PINNED_STEPS:
            self.release()
        if self._cpu is not None and pid not in self._pinned_pids:
            self._pinned_pids.add(pid)
            _set_affinity(pid, {self._cpu})

    def release(self) -> None:
        """Let this thread, and any process that it starts, use all its CPUs again."""
        if self._cpu is not None:
            self._cpu = None
            self._step_count = 0
            _set_affinity(0, self._allowed)


def _set_affinity(pid: int, cpus: set[int]) -> None:
    with suppress(OSError):  # it affects only the speed
        os.sched_setaffinity(pid, cpus)


def find_preloads(arguments: Sequence[str], directory: Path, search_path: Sequence[str]) -> tuple[str, ...]:
    """Return the modules for a program with these arguments, which starts in the directory.

    The Python files of that directory are scanned too, because a program such as uvicorn may load them by name.
    """
    sources = [(path, "") for path in sorted(directory.glob("*.py"))]
    places = [str(directory), *search_path]
    if arguments[0] == "-m":  # the module itself is not imported: that might start a server
        main = _find_file(f"{arguments[1]}.__main__", places) or _find_file(arguments[1], places)
        package = arguments[1] if main and main.name == "__main__.py" else arguments[1].rpartition(".")[0]
        if main:
            sources.append((main, package))
    elif arguments[0] != "-c":
        script = directory / arguments[0]
        sources.append((script, ""))
        places[0] = str(script.parent)
    return find_installed_imports(sources, places)


def find_installed_imports(sources: Iterable[tuple[Path, str]], search_path: Sequence[str]) -> tuple[str, ...]:
    """Return the installed modules that these files import, directly or through other modules of the user.

    Each file comes with the name of its package.
    """
    pending = dict(sources)
    names = dict[str, None]()
    scanned: set[Path] = set()
    while pending and len(scanned) < _MAX_SCANNED_FILES:
        path = next(iter(pending))
        scanned.add(path)
        for name in _list_imports(path, pending.pop(path)):
            if _is_installed(name.partition(".")[0], search_path):
                names[name] = None
            elif (file := _find_file(name, search_path)) is not None and file not in scanned:
                pending[file] = name if file.name == "__init__.py" else name.rpartition(".")[0]
    if any(re.search(_SEARCH_PATH_USE, _read_source(path)) for path in scanned):
        return tuple(name for name in names if name.partition(".")[0] in ("splitbrain", *sys.stdlib_module_names))
    return tuple(names)


def _is_installed(package: str, search_path: Sequence[str]) -> bool:
    """Return whether the first place that has the package is the standard library or a directory of packages."""
    if package in ("splitbrain", *sys.builtin_module_names):
        return True
    for place in search_path:
        if _find_file(package, [place]) is not None:
            return bool(re.search(_INSTALLED_DIRECTORY, place)) or Path(place, "os.py").exists()
    return package in sys.stdlib_module_names and package != "__main__"


def _find_file(module: str, search_path: Sequence[str]) -> Path | None:
    relative = module.replace(".", "/")
    paths = (Path(place, name) for place in search_path for name in (f"{relative}/__init__.py", f"{relative}.py"))
    return next(filter(Path.is_file, paths), None)


def _read_source(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:  # the program will report it
        return b""


def _list_imports(path: Path, package: str) -> Sequence[str]:
    try:
        return _parse_imports(_read_source(path), package)
    except (SyntaxError, ValueError):  # the program will report it
        return ()


@lru_cache(maxsize=_MAX_SCANNED_FILES)
def _parse_imports(source: bytes, package: str) -> tuple[str, ...]:
    return tuple(name for statement in ast.parse(source).body for name in _list_names(statement, package))


def _list_names(statement: ast.stmt, package: str) -> Iterator[str]:
    """Yield the modules that a statement imports, and the names that it imports from them, which may be modules."""
    if isinstance(statement, ast.Import):
        yield from (alias.name for alias in statement.names)
    elif isinstance(statement, ast.ImportFrom) and (package or not statement.level):
        base = package.rsplit(".", statement.level - 1)[:1] if statement.level else []
        module = ".".join(filter(None, [*base, statement.module]))
        yield module
        yield from (f"{module}.{alias.name}" for alias in statement.names if alias.name != "*")
