"""The commands that `node.run` has started on a node, each under its own `exec_supervisor`.

Their state is in files, so that a new agent can take over. They are outside the node's process tree, so faults do not
signal them.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from .exec_supervisor import CommandResult
from .pid_file import Process, ProcessError
from .tree import supervisor_variables

_RESULT_FILE = "result.json"
_PID_FILE = "keeper.pid"
"""Named like that of a node's supervisor, so that clean.sh kills the runner's descendants first."""


class NodeCommands:
    """The commands of the node in `directory`. Each has a unique name, which the harness chooses."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._root = directory / ".commands"
        self._runners: list[Process] = []
        """The children of this agent, which it has to reap."""

    def start(
        self, name: str, command: Sequence[str], variables: Mapping[str, str], stdin: str, timeout_s: float
    ) -> None:
        """Start the command and return at once. Does nothing if a command of that name has ever been started."""
        try:
            (self._root / name).mkdir(parents=True)
        except FileExistsError:
            return
        merged = {**os.environ, **variables}
        request = {"command": command, "variables": merged, "stdin": stdin, "timeout_s": timeout_s}
        child = subprocess.Popen(
            [sys.executable, "-P", "-m", f"{__package__}.exec_supervisor", self._root / name / _RESULT_FILE],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd=self._directory,
            env=supervisor_variables(),
            start_new_session=True,
        )
        runner = Process(self._root / name / _PID_FILE)
        runner.adopt(child)  # before it gets the request, so that no command runs without a pid file
        self._runners = [runner, *(other for other in self._runners if not other.reap())]
        assert child.stdin is not None
        with child.stdin as pipe:
            pipe.write(json.dumps(request).encode())

    def read_result(self, name: str) -> CommandResult | None:
        """Return the command's result, or None while it runs. Raises `ProcessError` if its runner has died."""
        is_running = Process(self._root / name / _PID_FILE).state() is not None  # first, as it may finish meanwhile
        with suppress(FileNotFoundError):
            return CommandResult(*json.loads((self._root / name / _RESULT_FILE).read_bytes()))
        if not is_running:
            raise ProcessError("the process that ran the command has died, so its outcome is unknown")
        return None

    def discard_result(self, name: str) -> None:
        """Delete the command's result. Its name stays taken."""
        (self._root / name / _RESULT_FILE).unlink(missing_ok=True)

    def kill_all(self, deadline_s: float) -> None:
        """Kill all commands and what they left in the background, and remove their files."""
        for pid_file in self._root.glob(f"*/{_PID_FILE}"):
            Process(pid_file).kill_descendants(deadline_s)
            Process(pid_file).kill(deadline_s)
        self._runners = [runner for runner in self._runners if not runner.reap()]
        shutil.rmtree(self._root, ignore_errors=True)
