"""The process that starts runs: it has imported what they need, which takes as long as a short run, and forks for each.

    campaign ── socket ── starter ── fork ── run

The socket is the starter's standard input: anything may print to standard output while Python starts. A line asks for a
run, and the answer is its process id. A second line says that its whole process group has ended, and the answer is its
exit code. The run is not reaped before, so nothing else can get its id.

However the campaign's process ends, the kernel closes the socket, and the starter exits. However the starter ends, the
kernel sends SIGTERM to its run (prctl(2), PR_SET_PDEATHSIG), which tears down what it has started.

Not responsible for limits on time (`pool`), nor for the other end of the socket (`processes`).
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

NEEDED = (
    "splitbrain.harness.cli",
    "splitbrain.harness.commands.run",
    "splitbrain.harness.workloads.register",
    "splitbrain.checkers.api",
)
"""Modules that import all that simulated runs need. Importing them starts no thread, which a fork would lack."""
_PR_SET_PDEATHSIG = 1


def main() -> None:
    """Start runs until the campaign's process has ended. In each fork, call the command line like a new process."""
    for name in NEEDED:
        import_module(name)
    gc.freeze()  # or looking for garbage in a run would write to all objects, and so copy their memory
    if forked_for_run():
        runpy.run_module("splitbrain", run_name="__main__")


def forked_for_run() -> bool:
    """Return True in each fork, which is prepared to be a run, and False once no more runs are wanted."""
    starter = os.getpid()
    while request := sys.stdin.buffer.readline():
        pid = os.fork()
        if pid == 0:
            _prepare(starter, **json.loads(request))
            return True
        with suppress(PermissionError):  # the run has done so itself, and executes another program by now
            os.setpgid(pid, pid)  # the group exists from now on
        _answer(pid)
        if not sys.stdin.buffer.readline():
            break
        _answer(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    return False


def end_with(parent: int) -> None:
    """Let SIGTERM end this process when its parent ends, or now if it has."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
    if os.getppid() != parent:
        signal.raise_signal(signal.SIGTERM)


def _answer(number: int) -> None:
    os.write(sys.stdin.fileno(), b"%d\n" % number)


def _prepare(starter: int, words: Sequence[str], memory_bytes: int, output: str) -> None:
    """Give this process a group, streams and limits of its own, and the arguments of its command line."""
    os.setpgid(0, 0)
    with open(os.devnull, "r+b") as nothing, open(output, "ab") as errors:
        for descriptor, file in enumerate((nothing, nothing, errors)):
            os.dup2(file.fileno(), descriptor)
    end_with(starter)
    # The soft limit alone, which the agents of nodes lift again. The hard one, as of `ulimit -v`, may be lower.
    hard = resource.getrlimit(resource.RLIMIT_AS)[1]
    soft = memory_bytes if hard == resource.RLIM_INFINITY else min(memory_bytes, hard)
    resource.setrlimit(resource.RLIMIT_AS, (soft, hard))
    sys.argv[1:] = words


if __name__ == "__main__":
    main()
