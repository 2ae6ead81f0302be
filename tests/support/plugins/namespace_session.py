"""Run tests inside a private network namespace, on behalf of a pytest session outside.

Both ends are here. `Namespaced` is the one outside: it starts a second pytest in a new namespace and hands it one test
at a time. `_Server` is the plugin that runs them there. A request is the node id of a test, and the answer is the list
of its reports.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from multiprocessing.connection import Connection
from pathlib import Path

import pytest

_REEXECUTE = (
    "import sys; from splitbrain.harness.environments.local.namespaces import reexecute\n"
    "sys.exit(reexecute(sys.argv[1:]))"
)
_END_S = 30.0


class Namespaced:
    """A pytest session inside a private network namespace, which lasts until `close`."""

    def __init__(self, config: pytest.Config, files: Iterable[Path]) -> None:
        options = ["-m", "local", "-n0", "-p", "no:cacheprovider", f"--tb={config.option.tbstyle}"]
        if config.getoption("--night") is not None:
            options.append(f"--night={config.getoption('--night')}")
        if config.getoption("--timeout") is not None:
            options.append(f"--timeout={config.getoption('--timeout')}")
        self._output = tempfile.TemporaryFile("w+")  # noqa: SIM115 # closed by `close`
        self._process = subprocess.Popen(
            [sys.executable, "-c", _REEXECUTE, sys.executable, __file__, *options, *map(str, files)],
            cwd=config.rootpath,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._output,
        )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._requests = Connection(os.dup(self._process.stdin.fileno()), readable=False)
        self._answers = Connection(os.dup(self._process.stdout.fileno()), writable=False)
        self._process.stdin.close()

    def run(self, item: pytest.Item) -> list[pytest.TestReport]:
        """Return the reports of the test, or none if the session died."""
        with suppress(BrokenPipeError, EOFError):
            self._requests.send(item.nodeid)
            reports: list[pytest.TestReport] = self._answers.recv()
            return reports
        return []

    def close(self) -> str:
        """End the session and return what it printed."""
        with self._process, self._answers, self._output:
            self._requests.close()
            try:
                self._process.wait(_END_S)
            except subprocess.TimeoutExpired:
                self._process.kill()  # the kernel then ends whatever is left in the namespace
            self._output.seek(0)
            return self._output.read()


class _Server:
    """The plugin inside: instead of all tests in order, run those that are requested, until the requests end."""

    def __init__(self, requests: Connection, answers: Connection) -> None:
        self._requests = requests
        self._answers = answers
        self._reports: list[pytest.TestReport] = []
        self._items: dict[str, pytest.Item] = {}

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        self._items[item.nodeid] = item  # the session outside selects the tests

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        with suppress(EOFError):
            while True:
                item = self._items[self._requests.recv()]
                # The next test is unknown. So fixtures of the module stay up until a test of another module comes.
                session._setupstate.teardown_exact(item)
                session.config.hook.pytest_runtest_protocol(item=item, nextitem=item.parent)
                self._answers.send(self._reports)
                self._reports = []
        return True

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.append(report)


def _serve(arguments: list[str]) -> int:
    """Keep the two pipes for the server; pytest and the processes that tests start print to stderr."""
    server = _Server(Connection(os.dup(0), writable=False), Connection(os.dup(1), readable=False))
    os.dup2(2, 1)
    return pytest.main(arguments, plugins=[server])


if __name__ == "__main__":
    sys.exit(_serve(sys.argv[1:]))
