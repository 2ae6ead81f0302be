"""Start a fork server, have it import modules, and fork simulated processes from it.

Importing a large library, such as a web framework, would slow down every start of a node. So a parent process, the
*fork server*, imports the libraries once. This is called *preloading*, and `launch` chooses the libraries.

A run is refused if the program's module search path leads to another copy of a preloaded library, because the wrong
code would be tested. To use such a copy, a user puts the absolute path of its directory in `PYTHONPATH`.

Servers are kept between the runs of a process, since starting a server can take longer than a whole run.
"""

from __future__ import annotations

import atexit
import os
import resource
import signal
import socket
import subprocess
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from importlib.util import find_spec
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

from splitbrain.harness.agent import libc
from splitbrain.harness.agent.clock_layer.vdso import find_functions
from splitbrain.harness.agent.deadline import Deadline, wait_for_data, watch_process
from splitbrain.harness.agent.launcher.seccomp import Listener
from splitbrain.harness.environments.sim.programs import syscalls
from splitbrain.harness.environments.sim.programs.channel import Channel, SharedFiles, read_process_state
from splitbrain.harness.environments.sim.programs.escapes import EscapeError
from splitbrain.harness.environments.sim.programs.support import describe_unsupported_python
from splitbrain.harness.environments.sim.programs.syscalls import CallHandler
from splitbrain.harness.environments.sim.programs.virtual_kernel import protocol
from splitbrain.harness.errors import EnvironmentFailure

_BOOT: Final = """\
import sys
print(sys.implementation.name, *sys.version_info[:2])
sys.path[:] = [*filter(None, sys.path), sys.argv[1]]
from virtual_kernel.fork_server import serve
sys.path.pop()
serve()
"""
_START_TIMEOUT_S: Final = 120.0
_NO_RANDOM_ADDRESSES = 0x40000
_QUERY_PERSONALITY = 0xFFFFFFFF
_MAX_HASH_SEED_BYTES: Final = 64
_MAX_ERROR_BYTES: Final = 1 << 16


class Interpreter(NamedTuple):
    """How a fork server is started. `hidden_names` are the environment variables that only its processes get."""

    executable: str
    flags: tuple[str, ...]
    variables: tuple[tuple[str, str], ...]
    hidden_names: frozenset[str]


class _ServerMachine:
    """The `Machine` of a fork server. While it preloads modules, nothing may depend on a node."""

    def __init__(self) -> None:
        self.opened_paths: set[str] = set()
        self.has_compiled = False
        self.is_preloading = False

    def require_node(self) -> None:
        if self.is_preloading:
            raise EscapeError("an import depends on the node")

    def read_clock_ns(self, is_wall: bool) -> int:
        return protocol.EPOCH_NS if is_wall else protocol.BOOT_NS

    def before_open(self, path: str, given_path: str, flags: int) -> None:
        self.opened_paths.add(given_path)
        if not given_path.startswith("/") or given_path.endswith("random"):
            self.require_node()

    def before_name_change(self) -> None:
        self.has_compiled = True  # CPython renames each `.pyc` file into place

    def before_truncation(self, path: str, size: int) -> None:
        self.require_node()

    def before_synchronous_write(self, path: str) -> None:
        self.require_node()

    def begin_sync(self, path: str | None, data_only: bool, answer: Callable[[int], object]) -> bool:
        answer(0)
        return False


class _GuardedRandom(Random):
    """The entropy of a fork server, which all nodes would share.

    C code may seed its hash tables from it when it is imported, but a `random.Random` must not be seeded.
    """

    machine: _ServerMachine

    def randbytes(self, n: int) -> bytes:
        if n > _MAX_HASH_SEED_BYTES:
            self.machine.require_node()
        return super().randbytes(n)


class ForkServer:
    """A process with the virtual kernel. Raises `EscapeError` if it cannot be started with this interpreter."""

    def __init__(self, interpreter: Interpreter) -> None:
        self._is_ready = False
        """False during a request, and after an interrupted one, whose late reply would answer the wrong request."""
        self._child_count = 0
        self._machine = _ServerMachine()
        entropy = _GuardedRandom(0)
        entropy.machine = self._machine
        self._handler = CallHandler(self._machine, entropy)
        self._requests, their_requests = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._descriptors, their_descriptors = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._descriptors.settimeout(_START_TIMEOUT_S)
        with their_requests, their_descriptors, open(os.memfd_create("errors"), "w+b") as errors:
            self._process = _spawn(interpreter, their_requests, their_descriptors, errors.fileno())
            their_requests.close()
            their_descriptors.close()
            try:
                self.version, self.search_path, self.clock_address = self._set_up(interpreter)
            except (EOFError, OSError):
                self.close()
                lines = os.pread(errors.fileno(), _MAX_ERROR_BYTES, 0).decode(errors="replace").splitlines()
                raise EscapeError(f"{interpreter.executable} cannot run the simulator: {''.join(lines[-1:])}") from None
            except BaseException:
                self.close()
                raise

    def _set_up(self, interpreter: Interpreter) -> tuple[str, list[str], int]:
        """Check the version and have the filter installed. Return the version, `sys.path` and the clock's address."""
        deadline = Deadline(_START_TIMEOUT_S, watch_process(self.pid))
        greeting = b""
        while not greeting.endswith(b"\n"):
            wait_for_data(self._descriptors, deadline)
            greeting += self._descriptors.recv(100) or _raise_eof()
        implementation, *version = greeting.decode().split()
        if reason := describe_unsupported_python(implementation, tuple(map(int, version))):
            raise EscapeError(reason)
        greenlet = find_spec("greenlet")
        greenlet_directory = str(Path(greenlet.origin or "").parents[1]) if greenlet else ""
        settings = syscalls.build_filter(), find_functions(), greenlet_directory
        protocol.send_message(self._requests.send, settings)
        with open(create_environ_file(dict.fromkeys(interpreter.hidden_names, "")), "rb") as names:
            socket.send_fds(self._descriptors, [b"."], [names.fileno()])
        wait_for_data(self._descriptors, deadline)
        _, listeners, _, _ = socket.recv_fds(self._descriptors, 1, 1, socket.MSG_CMSG_CLOEXEC)
        self._listener = Listener(listeners[0] if listeners else _raise_eof())
        self._channel = Channel(self._requests, self.pid, self._listener, self._handler)
        full_version, search_path, clock_address = self._channel.receive()
        return full_version.split()[0], search_path, clock_address

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def is_reusable(self) -> bool:
        """Whether another run may use it: it awaits a request, and all of its children have been reaped."""
        return self._is_ready and not self._child_count

    @property
    def opened_paths(self) -> set[str]:
        return self._machine.opened_paths

    @property
    def has_compiled(self) -> bool:
        """Whether it has compiled a module, which leaves another heap than loading the result does."""
        return self._machine.has_compiled

    def preload(self, name: str, is_trusted: bool) -> bool:
        """Import a module, and return whether that was possible for all nodes. If not, the server is unusable."""
        self._machine.is_preloading = not is_trusted
        self._channel.send((name, is_trusted))
        try:
            self._channel.receive()
        except (EOFError, EscapeError):
            return False
        self._machine.is_preloading = False
        return True

    def finish_preloading(self) -> None:
        """End preloading, and discard one process: the first fork has a different heap from all later ones."""
        self._request(None, self._handler)
        pid = self._request(0, self._handler)
        os.kill(pid, signal.SIGKILL)
        self._request(pid, self._handler)

    def fork(self, descriptors: Sequence[int], handler: CallHandler) -> Channel:
        """Return the channel to a new process. It gets its environment file, its log and the nodes' directories."""
        if not self._is_ready:
            raise EnvironmentFailure("the simulator's fork server was interrupted")
        self._is_ready = False
        self._child_count += 1
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        files = SharedFiles(os.memfd_create("traceback"), os.memfd_create("outputs"))
        with theirs:
            socket.send_fds(self._descriptors, [b"."], [theirs.fileno(), *files, *descriptors])
        return Channel(ours, self._request(0, handler), self._listener, handler, files)

    def kill(self, channel: Channel) -> int:
        """Kill a process unless it has ended. Return its exit code, or -N after signal N."""
        with closing(channel):
            if not self._is_ready:
                self.close()
                return -signal.SIGKILL
            with suppress(ProcessLookupError):
                os.kill(channel.pid, signal.SIGKILL)
            status = self._request(channel.pid, self._handler)
        self._child_count -= 1
        return os.waitstatus_to_exitcode(status)

    def _request(self, pid: int | None, handler: CallHandler) -> Any:  # noqa: ANN401
        """Ask for a fork, or for a child's status. A new child may make system calls before the server replies."""
        self._is_ready = False
        self._channel.handler = handler
        self._channel.send(pid)
        try:
            reply = self._channel.receive()
        except EOFError:
            raise EnvironmentFailure("the simulator's fork server was killed") from None
        self._is_ready = True
        return reply

    def close(self) -> None:
        """Kill the server and whatever it has started."""
        self._is_ready = False
        if self._process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.pid, signal.SIGKILL)
            self._process.wait(_START_TIMEOUT_S)
        self.disconnect()

    def disconnect(self) -> None:
        """Close this process's connections to the server, which exits once no other has any."""
        self._requests.close()
        self._descriptors.close()


def _raise_eof() -> Any:  # noqa: ANN401 - it never returns
    raise EOFError


def _spawn(
    interpreter: Interpreter, stdin: socket.socket, stdout: socket.socket, stderr: int
) -> subprocess.Popen[bytes]:
    """Start the server, if possible at fixed addresses, so that sets of objects have the same order in every run."""
    command = [interpreter.executable, *interpreter.flags, "-S", "-u", "-c", _BOOT, str(Path(__file__).parent)]
    personality = libc.call("personality", _QUERY_PERSONALITY)
    with suppress(OSError):  # Docker's default profile forbids it
        libc.call("personality", personality | _NO_RANDOM_ADDRESSES)
    try:
        return subprocess.Popen(
            command,
            stdin=stdin.fileno(),
            stdout=stdout.fileno(),
            stderr=stderr,
            env=dict(interpreter.variables),
            cwd="/",
            start_new_session=True,
        )
    finally:
        libc.call("personality", personality)


def create_environ_file(variables: Mapping[str, str]) -> int:
    """Return the descriptor of a file with these variables; see `virtual_kernel.environ`."""
    descriptor = os.memfd_create("environ")
    os.write(descriptor, os.fsencode("".join(["\0", *(f"{name}={value}\0" for name, value in variables.items())])))
    return descriptor


def _start_with_preloads(interpreter: Interpreter, trusted: Iterable[str], preloads: Iterable[str]) -> ForkServer:
    """Return a server that has imported the `trusted` modules, and the packages of `preloads` that allow it."""
    modules = {**dict.fromkeys(trusted, True), **dict.fromkeys(preloads, False)}
    may_compile = True
    while True:
        server = ForkServer(interpreter)
        try:
            failed = next((name for name, is_trusted in modules.items() if not server.preload(name, is_trusted)), None)
            if failed is None and not (server.has_compiled and may_compile):
                server.finish_preloading()
                return server
        except BaseException:
            server.close()
            raise
        server.close()
        if failed is None:
            may_compile = False
        else:
            package = failed.partition(".")[0]
            modules = {
                name: is_trusted
                for name, is_trusted in modules.items()
                if name != failed and (is_trusted or name.partition(".")[0] != package)
            }


_MAX_IDLE_SERVERS: Final = 6

_Key = tuple[Interpreter, Sequence[str], Sequence[str]]

_lock = threading.Lock()
_servers: dict[ForkServer, _Key] = {}
_idle: list[ForkServer] = []
_search_paths: dict[Interpreter, list[str]] = {}


class ServerLease:
    """The fork servers of one run. No other run uses them until `release`."""

    def __init__(self) -> None:
        self.servers: dict[_Key, ForkServer] = {}

    def get(self, interpreter: Interpreter, preloads: Sequence[str], trusted: Sequence[str] = ()) -> ForkServer:
        """Return a server that has imported these modules; see `_start_with_preloads`. Raises `EscapeError`."""
        key = interpreter, trusted, preloads
        if key not in self.servers:
            self.servers[key] = _take_idle(key) or _start_with_preloads(*key)
            _servers[self.servers[key]] = key
        return self.servers[key]

    def release(self) -> None:
        with _lock:
            _idle.extend(self.servers.values())
            self.servers = {}
            kept = [server for server in _idle if server.is_reusable][-_MAX_IDLE_SERVERS:]
            for server in [server for server in _idle if server not in kept]:
                _close(server)


def _take_idle(key: _Key) -> ForkServer | None:
    with _lock:
        for server in [server for server in _idle if _servers[server] == key]:
            if read_process_state(server.pid)[0] != "Z":
                _idle.remove(server)
                return server
            _close(server)
    return None


def _close(server: ForkServer) -> None:
    _idle.remove(server)
    del _servers[server]
    server.close()


def find_search_path(interpreter: Interpreter) -> list[str]:
    """Return the interpreter's `sys.path`. Raises `EscapeError` if it cannot run the simulator."""
    if interpreter not in _search_paths:
        with closing(ForkServer(interpreter)) as server:
            _search_paths[interpreter] = server.search_path
    return _search_paths[interpreter]


def measure_child_cpu_s() -> float:
    """Return the CPU time of all child processes that have ended, and of the fork servers with theirs."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime + sum(read_process_state(server.pid)[1] for server in list(_servers))


@atexit.register
def close_idle_servers() -> None:
    with _lock:
        while _idle:
            _close(_idle[0])


def _forget_servers() -> None:
    """Leave the servers to the parent, in a process that was forked from the harness."""
    global _lock
    for server in _servers:
        server.disconnect()
    _lock = threading.Lock()
    _servers.clear()
    _idle.clear()


os.register_at_fork(after_in_child=_forget_servers)
