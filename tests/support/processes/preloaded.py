"""Run `splitbrain` in a fork of a process that has imported it, since the imports take longer than most commands.

Both ends are here. Each process of tests starts one server, which runs one command at a time. Tests of signals,
streams, imports and installation start the real program instead.
"""

from __future__ import annotations

import atexit
import faulthandler
import gc
import os
import runpy
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from importlib import import_module
from multiprocessing.connection import Connection, Pipe
from pathlib import Path

from splitbrain.harness.campaign.pools.forkserver import PRELOADED_MODULES, terminate_with_parent

_STREAMS = ("stdout", "stderr")
_TEARDOWN_S = 30


def run_forked(
    *arguments: object, cwd: Path | None = None, env: Mapping[str, str] | None = None, timeout: float = 400
) -> subprocess.CompletedProcess[str]:
    """Do what `subprocess.run` does with `python -m splitbrain ARGUMENTS`, and capture the output as text."""
    words = [str(argument) for argument in arguments]
    variables = dict(os.environ if env is None else env)
    # The interpreter reads these only when it starts.
    server = _start_server(frozenset(item for item in variables.items() if item[0].startswith("PYTHON")))
    with tempfile.TemporaryDirectory() as outputs:
        server.send((words, os.path.abspath(cwd or "."), variables, outputs))
        pid = server.recv()
        try:
            if not server.poll(timeout):
                raise subprocess.TimeoutExpired(words, timeout)
        except BaseException:  # also the timeout of the test, or Ctrl-C
            _stop(server, pid)
            print(Path(outputs, "stderr").read_text(), file=sys.stderr)
            raise
        return subprocess.CompletedProcess(
            words, server.recv(), *(Path(outputs, name).read_text() for name in _STREAMS)
        )


def _stop(server: Connection, pid: int) -> None:
    """Have the command print its stacks and stop its nodes. Kill it if it does not."""
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGUSR1)
        os.kill(pid, signal.SIGTERM)
        if not server.poll(_TEARDOWN_S):
            os.kill(pid, signal.SIGKILL)
    server.recv()


@cache
def _start_server(python_variables: frozenset[tuple[str, str]]) -> Connection:
    variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    ours, theirs = Pipe()
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-P", __file__, str(theirs.fileno())],
            cwd="/",
            env=variables | dict(python_variables),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
            start_new_session=True,
        )
    atexit.register(process.kill)
    return ours


def _serve(client: Connection) -> bool:
    """Answer each request with a process id, and later an exit code. Return True only in each child."""
    server_pid = os.getpid()
    with client, suppress(EOFError):
        while True:
            request = client.recv()
            pid = os.fork()
            if pid == 0:
                terminate_with_parent(server_pid)
                _set_up_child(*request)
                return True
            client.send(pid)
            _, status = os.waitpid(pid, 0)
            client.send(os.waitstatus_to_exitcode(status))
    return False


def _set_up_child(words: list[str], directory: str, variables: dict[str, str], outputs: str) -> None:
    for descriptor, name in enumerate(_STREAMS, start=1):
        with Path(outputs, name).open("ab") as file:
            os.dup2(file.fileno(), descriptor)
    faulthandler.register(signal.SIGUSR1)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(variables)
    sys.path.insert(0, directory)
    sys.argv[1:] = words


if __name__ == "__main__":
    for module in PRELOADED_MODULES:
        import_module(module)
    gc.freeze()
    if _serve(Connection(int(sys.argv[1]))):
        runpy.run_module("splitbrain", run_name="__main__")
