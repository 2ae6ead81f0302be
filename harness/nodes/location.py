"""Where a node is: its address and its files, and how to run a command there."""

from __future__ import annotations

import errno
import math
import os
import posixpath
import shlex
from collections.abc import Callable, Mapping, Sequence
from subprocess import CalledProcessError, CompletedProcess
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import short

if TYPE_CHECKING:
    from subprocess import CompletedProcess

Argument = str | int | float | os.PathLike[str]
CommandRunner = Callable[[list[str], str, float], "CompletedProcess[str]"]
"""Runs a command on a node, given its arguments, its input and its timeout in seconds."""

NodeControl = Callable[..., Any]
"""Carries out a method of `NodeLocation` for a custom fault, given its name and its arguments."""

SERVICE_PORT: Final = 7000
"""The port of a node's service if its system does not choose another.

It never changes, so that a firewall between machines can be opened for it once (docs/environments.md).
"""

SHUTDOWN_TIMEOUT_S: Final = 10.0
"""How long a node gets to exit after SIGTERM, by default. Docker allows the same."""

_RUNNER = "_runner"
_CONTROL = "_control"
_HELPERS = "_helpers"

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
    """Empty until a membership change replaces the member on this node. Then it is the new member's name, such as
    `n3/2`."""

    @property
    def joins(self) -> bool:
        """Whether the node's member is added to a running cluster, instead of being one of its founders."""
        return bool(self.member)

    @property
    def helpers(self) -> Mapping[str, NodeLocation]:
        """The location of each of the adapter's `helpers`, by name."""
        return cast("Mapping[str, NodeLocation]", vars(self).get(_HELPERS, {}))

    @property
    def probe_port(self) -> int:
        """The UDP port on which the node's agent receives test packets from other nodes. Only splitbrain uses it."""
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

        splitbrain replaces the file atomically when it changes the clock.
        """
        return f"{self.directory}/clock.json"

    @property
    def disk(self) -> str:
        """A JSON file, `{"sync_error": true}` for instance, that says which disk faults the node should simulate.

        splitbrain replaces the file when those faults change.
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
        sent to its stdin. With `--env attach`, the command starts in the container's working directory instead.

        If the command takes longer than `timeout_s`, it is killed and `subprocess.TimeoutExpired` is raised. If `check`
        is true, an exit status other than 0 raises `subprocess.CalledProcessError`.

        The command also works while the node is down. But with `--env attach`, or if the adapter sets `image`, the
        command runs in the node's own container, as with `docker exec`. A fault that kills or pauses that container
        also kills or pauses the command.

        This method is not available in the simulator, or in the adapter's methods that only describe a node, such as
        `command` and `files`.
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

    def stop(self, timeout_s: float = SHUTDOWN_TIMEOUT_S) -> str | None:
        """In a custom fault: send the node SIGTERM, wait until it has exited, and kill it after `timeout_s`.

        Return what happened, which can serve as the fault's evidence, or None if the node was not running. The node is
        started again when the fault ends, at the latest.
        """
        if not isinstance(timeout_s, int | float) or not 0 < timeout_s < math.inf:
            raise ValueError(f"node.stop: timeout_s must be a number of seconds greater than 0, not {timeout_s!r}")
        return cast(str | None, self._control("stop", timeout_s))

    def kill(self) -> str | None:
        """In a custom fault: do the same as `stop`, but with SIGKILL."""
        return cast(str | None, self._control("kill"))

    def start(self) -> str | None:
        """In a custom fault: start the node, without waiting until it is ready. Return None if it was running."""
        return cast(str | None, self._control("start"))

    def read_file(self, path: str | os.PathLike[str]) -> bytes:
        """In a custom fault: return the content of a file in `directory`, to which `path` may be relative.

        This also works while the node is down, but not with `--env attach`.
        """
        if (content := self._control("read_file", self._find_name(path))) is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), os.fspath(path))
        return cast(bytes, content)

    def write_file(self, path: str | os.PathLike[str], content: bytes | str) -> None:
        """In a custom fault: create or overwrite a file in `directory`, to which `path` may be relative.

        This also works while the node is down, but not with `--env attach`.
        """
        data = content.encode() if isinstance(content, str) else bytes(memoryview(content))
        self._control("write_file", self._find_name(path), data)

    def _find_name(self, path: str | os.PathLike[str]) -> str:
        name = posixpath.relpath(posixpath.join(self.directory, path), self.directory)
        if name.partition("/")[0] == "..":
            raise ValueError(f"{path} is outside node.directory; use `node.run` for such files")
        return name

    def _control(self, method: str, *arguments: object) -> object:
        control: NodeControl | None = vars(self).get(_CONTROL)
        if control is None:
            raise UsageError(f"node.{method} works only on the nodes that `start` and `stop` of a custom fault get")
        return control(method, *arguments)


def member_node(member: str) -> str:
    """Return the node at which a member runs."""
    return member.partition("/")[0]


def next_member_name(member: str) -> str:
    """Return the name of the next member at the same node."""
    node, _, number = member.partition("/")
    return f"{node}/{int(number or 1) + 1}"


def attach_runner(location: NodeLocation, runner: CommandRunner) -> NodeLocation:
    """Return a copy of the location whose `run` uses the runner."""
    copy = msgspec.structs.replace(location)
    vars(copy)[_RUNNER] = runner  # not a field, so that equality, hashing and JSON ignore it
    return copy


class _HelperLocations(dict[str, NodeLocation]):
    def __missing__(self, name: str) -> NodeLocation:
        raise KeyError(f"there is no helper {name}; the adapter has {', '.join(self) or 'none'}")


def attach_helpers(location: NodeLocation, helpers: Mapping[str, NodeLocation]) -> NodeLocation:
    """Return a copy of the location that knows where the helpers are."""
    copy = msgspec.structs.replace(location)
    vars(copy).update(vars(location), **{_HELPERS: _HelperLocations(helpers)})
    return copy


def attach_control(location: NodeLocation, control: NodeControl) -> NodeLocation:
    """Return a copy of the location on which a custom fault can call `stop`, `start` and the like."""
    copy = msgspec.structs.replace(location)
    vars(copy).update(vars(location), **{_CONTROL: control})
    return copy


def redirect_location(location: NodeLocation, address: str, port: int) -> NodeLocation:
    """Return a copy of the location with another address and port. Its `run` still reaches the node."""
    copy = msgspec.structs.replace(location, address=address, port=port)
    vars(copy).update(vars(location))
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
