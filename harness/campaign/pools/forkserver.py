"""A fork server that starts runs. Importing splitbrain takes as long as a short run, so it imports once and then forks.

    campaign ── socket ── fork server ── fork ── run

The socket is the server's standard input, because any module may print to standard output while Python starts. The
campaign sends one line to request a run, and the server replies with the process id. The campaign sends a second line
once the run's whole process group has ended, and the server replies with the exit code. The run is not reaped before
then, so its process id cannot be reused.

However the campaign's process ends, the kernel closes the socket and the server exits. However the server ends, the
kernel sends SIGTERM to its run (prctl(2), PR_SET_PDEATHSIG), which then tears down its nodes.

`local` implements the other end of the socket, and enforces time limits.
"""

from __future__ import annotations

import ctypes
import gc
import json
import os
import resource
import runpy
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module

PRELOADED_MODULES = (
    "splitbrain.harness.cli",
    "splitbrain.harness.commands.run",
    "splitbrain.harness.environments.local.environment",
    "splitbrain.harness.workloads.register",
    "splitbrain.checkers.api",
    "splitbrain.checkers.linearizability.register.versions",
    "splitbrain.checkers.linearizability.search.driver",
    "splitbrain.checkers.linearizability.wing_gong",
)
"""Together these import everything that a simulated or local run needs. They start no threads, which a fork loses.
"""
_PR_SET_PDEATHSIG = 1


def main() -> None:
    """Serve requests until the campaign's process ends. Each child runs the command line as a new process would."""
    for name in PRELOADED_MODULES:
        import_module(name)
    gc.freeze()  # otherwise garbage collection in a child would write to every object and defeat copy-on-write
    if module := serve_fork_requests():
        runpy.run_module(module, run_name="__main__")


def serve_fork_requests() -> str | None:
    """Fork a child for each request. Return the module to run in each child, and None once the socket is closed.

    The server replies with the child's process id and, after a second line, with its exit code.
    """
    server_pid = os.getpid()
    while request := sys.stdin.buffer.readline():
        pid = os.fork()
        if pid == 0:
            fields = json.loads(request)
            _set_up_child(server_pid, fields["words"], fields["memory_bytes"], fields["output"])
            return str(fields["module"])
        with suppress(PermissionError):  # the child has already called setpgid and exec
            os.setpgid(pid, pid)  # ensures that the group exists before the reply is sent
        _send_reply(pid)
        if not sys.stdin.buffer.readline():
            break
        _send_reply(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    return None


def terminate_with_parent(parent: int) -> None:
    """Arrange for this process to receive SIGTERM when its parent exits, or at once if the parent already has."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
    if os.getppid() != parent:
        signal.raise_signal(signal.SIGTERM)


def _send_reply(number: int) -> None:
    """Write the number as one line to the campaign's process, over the socket that is this process's stdin."""
    os.write(sys.stdin.fileno(), b"%d\n" % number)


def _set_up_child(server_pid: int, words: Sequence[str], memory_bytes: int, output: str) -> None:
    """Set the process group, standard streams, memory limit and command-line arguments of a forked child.

    The child gets SIGTERM when the server exits.
    """
    os.setpgid(0, 0)
    with open(os.devnull, "r+b") as devnull, open(output, "ab") as errors:
        for descriptor, file in enumerate((devnull, devnull, errors)):
            os.dup2(file.fileno(), descriptor)
    terminate_with_parent(server_pid)
    # Set only the soft limit, which node agents raise again. The hard limit (`ulimit -v`) may be lower than requested.
    hard = resource.getrlimit(resource.RLIMIT_AS)[1]
    soft = memory_bytes if hard == resource.RLIM_INFINITY else min(memory_bytes, hard)
    resource.setrlimit(resource.RLIMIT_AS, (soft, hard))
    sys.argv[1:] = words


if __name__ == "__main__":
    main()
