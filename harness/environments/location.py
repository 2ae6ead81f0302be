"""Where a node is: its address and its files, and how to run a command there."""

from __future__ import annotations

import math
import os
import shlex
from collections.abc import Callable, Sequence
from subprocess import CalledProcessError, CompletedProcess
from typing import TYPE_CHECKING, Final

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short

if TYPE_CHECKING:
    from subprocess import CompletedProcess

Argument = str | int | float | os.PathLike[str]
CommandRunner = Callable[[list[str], str, float], "CompletedProcess[str]"]
"""Runs a command on a node, given its arguments, its input and its timeout in seconds."""

SERVICE_PORT: Final = 7000
"""The port of a node's service if its system does not choose another.

It never changes, so that a firewall between machines can be opened for it once (docs/ssh.md).
"""

_RUNNER = "_runner"

_MAX_OUTPUT_CHARACTERS = 300


class NodeLocation(msgspec.Struct, frozen=True, dict=True):
    """A node's address and file paths, as seen from inside its environment. For example, if the node runs in a
    container, `directory` is a path inside that container.

    `python` is an interpreter on the node's machine.
    """

    name: str
    address: str
    port: int
    directory: str
    python: str = "python3"
    member: str = ""
    """Empty until a membership change replaces the Raft replica on this node. Then it is the new replica's name, such
    as `n3/2`."""

    @property
    def probe_port(self) -> int:
        """The UDP port on which the node's agent receives test packets from other nodes. Only the harness uses it."""
        return SERVICE_PORT + 1

    @property
    def peer_port(self) -> int:
        """A second port for the node, if it needs one for its peers."""
        return self.port + 2

    @property
    def data(self) -> str:
        """The directory that must survive a restart of the node."""
        return f"{self.directory}/data"

    @property
    def trace(self) -> str:
        """The path of the node's trace file."""
        return f"{self.directory}/trace.jsonl"

    @property
    def log(self) -> str:
        """The file that receives what the node prints."""
        return f"{self.directory}/node.log"

    @property
    def clock(self) -> str:
        """A JSON file, `{"offset_ms": 0, "rate": 1.0}`, that says how the node's clock should be skewed.

        The harness replaces the file atomically when it changes the clock.
        """
        return f"{self.directory}/clock.json"

    @property
    def disk(self) -> str:
        """A JSON file, `{"sync_error": true}` for instance, that says which disk faults the node should simulate.

        The harness replaces the file when those faults change.
        """
        return f"{self.directory}/disk.json"

    def run(
        self,
        command: Argument | Sequence[Argument],
        *arguments: Argument,
        timeout_s: float = 30,
        check: bool = True,
        input: str | None = None,  # noqa: A002 - as in `subprocess.run`
    ) -> CompletedProcess[str]:
        """Run a command on the node, wait for it, and return its exit status and output.

        A single string is a shell command line. A list, or several arguments, is a program with its arguments.

        The command starts in the node's `directory`, with the environment variables from `System.variables`. `input` is
        sent to its stdin.

        If the command takes longer than `timeout_s`, it is killed and `subprocess.TimeoutExpired` is raised. If `check`
        is true, an exit status other than 0 raises `subprocess.CalledProcessError`.
        """

        runner: CommandRunner | None = vars(self).get(_RUNNER)
        if runner is None:
            raise UsageError(f"node.run: {self.name} is not a node of a running test with real nodes")
        if not isinstance(timeout_s, int | float) or not 0 < timeout_s < math.inf:
            raise ValueError(f"node.run: timeout_s must be a number of seconds greater than 0, not {timeout_s!r}")
        if not isinstance(input, str | None):
            raise TypeError(f"node.run: input must be a string, not {type(input).__name__}")
        completed = runner(to_argv(command, *arguments), input or "", timeout_s)
        if check and completed.returncode:
            raise CommandFailed(self.name, completed)
        return completed


def attach_runner(location: NodeLocation, runner: CommandRunner) -> NodeLocation:
    """Return a copy of the location whose `run` uses the runner."""
    copy = msgspec.structs.replace(location)
    vars(copy)[_RUNNER] = runner  # not a field, so that equality, hashing and JSON ignore it
    return copy


def to_argv(command: Argument | Sequence[Argument], *arguments: Argument) -> list[str]:
    """Return the program and arguments of a command in any form that `NodeLocation.run` accepts. Raises TypeError."""
    if isinstance(command, str) and not arguments:
        return ["sh", "-c", command]
    words = [*command, *arguments] if isinstance(command, list | tuple) else [command, *arguments]
    if not words or not all(isinstance(word, str | int | float | os.PathLike) for word in words):
        raise TypeError(f"a command must be a string or a list of strings, not {words!r}")
    return [os.fspath(word) if isinstance(word, os.PathLike) else str(word) for word in words]


class CommandFailed(CalledProcessError):  # noqa: N818 - its base class has the suffix
    """A `CalledProcessError` whose message names the node and includes the end of the command's output."""

    def __init__(self, node: str, completed: CompletedProcess[str]) -> None:
        super().__init__(completed.returncode, completed.args, completed.stdout, completed.stderr)
        self.node = node

    def __str__(self) -> str:
        return f"{self.node}: {describe_failure(self.cmd, describe_status(self.returncode), self.stdout, self.stderr)}"


def describe_status(status: int) -> str:
    """Describe an exit status, which is -N after signal N."""
    return f"was ended by signal {-status}" if status < 0 else f"exited with status {status}"


def describe_failure(command: Sequence[str], outcome: str, stdout: str, stderr: str) -> str:
    """Return the command, its outcome, and the end of its stderr, or of its stdout if stderr is empty."""
    text = command[2] if len(command) == 3 and list(command[:2]) == ["sh", "-c"] else shlex.join(command)
    output = " ".join((stderr.strip() or stdout.strip())[-_MAX_OUTPUT_CHARACTERS:].split())
    return f"`{short(text)}` {outcome}" + (f": {short(output, 2 * _MAX_OUTPUT_CHARACTERS)}" if output else "")
