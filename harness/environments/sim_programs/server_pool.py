"""Keep fork servers between the runs of a process, since starting one can take longer than a whole run."""

from __future__ import annotations

import atexit
import os
import resource
import threading
from collections.abc import Sequence
from contextlib import closing
from typing import Final

from splitbrain.harness.environments.sim_programs.fork_server import ForkServer, Interpreter, start_with_preloads
from splitbrain.harness.environments.sim_programs.process_watchdog import read_process_state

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
        """Return a server that has imported these modules; see `start_with_preloads`. Raises `EscapeError`."""
        key = interpreter, trusted, preloads
        if key not in self.servers:
            self.servers[key] = _take_idle(key) or start_with_preloads(*key)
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
