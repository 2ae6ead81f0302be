"""`docker exec`: the channel to an agent, and the commands of `node.run` in a container of any image.

Such an image may have no shell and no tool that kills a process.

The engine can start a command in a container, but cannot end it. So each command is marked with an environment
variable, and a short-lived container that shares the process namespace kills the marked processes. A process escapes
if it has both cleared its environment and detached from its parent, and then outlives even an `attach` run.
"""

from __future__ import annotations

import socket
import struct
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from splitbrain.harness.agent.deadline import Deadline
from splitbrain.harness.agent.processes.exec_supervisor import NOT_STARTED, BoundedOutput, CommandResult
from splitbrain.harness.environments.docker.resources import RUN_LABEL, remove_container
from splitbrain.harness.environments.docker.variables import format_overrides

if TYPE_CHECKING:
    from docker import DockerClient

STDOUT = 1
_FRAME_HEADER = struct.Struct(">BxxxL")

MARK_VARIABLE = "SPLITBRAIN_COMMAND_ID"
_START_ERROR = "OCI runtime exec failed"
"""How the engine begins its message, on the command's stdout, if it cannot start the command."""
_CANNOT_EXECUTE = 126
_EXIT_CODE_TIMEOUT_S = 5.0
_POLL_S = 0.01
_KILL_SCRIPT = """
import contextlib, os, pathlib, sys
from splitbrain.harness.agent.processes.procfs import all_pids, descendants
def is_marked(pid):
    with contextlib.suppress(OSError):
        return b"\\0" + sys.argv[1].encode() in b"\\0" + pathlib.Path(f"/proc/{pid}/environ").read_bytes()
killed = set()  # a process of a paused container stays until it is resumed
while marked := set(filter(is_marked, all_pids())) - killed:
    killed |= marked
    for pid in [*marked, *(child.pid for parent in marked for child in descendants(parent))]:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, 9)
"""


class ExecChannel:
    """The stdin and stdout of a program that runs beside a container's main process; see `rpc.Channel`."""

    def __init__(
        self,
        client: DockerClient,
        container: str,
        command: Iterable[str],
        variables: Mapping[str, str | None] | None = None,
        has_input: bool = True,
    ) -> None:
        environment = format_overrides(variables) if variables else None
        self._execution = client.api.exec_create(container, list(command), stdin=has_input, environment=environment)[
            "Id"
        ]
        self._client = client
        self._stream = client.api.exec_start(self._execution, socket=True)
        self._socket: socket.socket = getattr(self._stream, "_sock", None) or self._stream  # type: ignore[assignment]
        self._socket.settimeout(None)
        self._stderr = b""

    def send(self, data: bytes) -> None:
        self._socket.sendall(data)

    def close_input(self) -> None:
        """End the program's stdin. Its output can still be read."""
        socket.socket.shutdown(self._socket, socket.SHUT_WR)  # the method of a TLS socket would stop decrypting

    def receive(self) -> bytes:
        """Return the next chunk of stdout. At the end, return nothing, or raise if the command wrote to stderr."""
        while frame := self.receive_frame():
            stream, data = frame
            if stream == STDOUT:
                return data
            self._stderr = data
        if self._stderr:
            raise ConnectionResetError(self._stderr.decode(errors="replace").strip().splitlines()[-1])
        return b""

    def receive_frame(self) -> tuple[int, bytes] | None:
        """Return the next chunk of output, after the number of its stream; None at the end."""
        try:
            while header := self._read(_FRAME_HEADER.size):
                stream, size = _FRAME_HEADER.unpack(header)
                if data := self._read(size):
                    return stream, data
        except ValueError as error:  # closed meanwhile
            raise ConnectionResetError(str(error)) from error
        return None

    def _read(self, size: int) -> bytes:
        """Return that many bytes, or none at the end. The SDK's own reader polls, and misses what TLS has buffered."""
        data = b""
        while len(data) < size:
            if not (chunk := self._socket.recv(size - len(data))):
                return b""
            data += chunk
        return data

    def close(self) -> None:
        with suppress(OSError):  # already closed by the other end
            self._socket.shutdown(socket.SHUT_RDWR)
        self._stream.close()
        self._client.close()


class ContainerCommand(ExecChannel):
    """A command that has been started in a container. All methods except `result` and `close` block."""

    def __init__(
        self,
        client: DockerClient,
        container: str,
        command: Sequence[str],
        variables: Mapping[str, str | None],
        stdin: str,
    ) -> None:
        super().__init__(client, container, command, variables, has_input=bool(stdin))
        self._kept_stdout = BoundedOutput()
        self._kept_stderr = BoundedOutput()
        self._status: int | None = None
        self._has_pid = True
        self._is_closed = False
        if stdin:
            threading.Thread(target=self._write_input, args=(stdin,), name="docker", daemon=True).start()

    def _write_input(self, text: str) -> None:
        with suppress(OSError):  # the command need not read its input
            self.send(text.encode())
            self.close_input()

    def wait(self) -> None:
        """Collect the output until the command exits or is closed. Raises OSError if the engine loses track of it."""
        try:
            while frame := self.receive_frame():
                stream, data = frame
                output = self._kept_stdout if stream == STDOUT else self._kept_stderr
                output.append(data)
            if not self._is_closed:
                self._status = self._wait_for_exit_code()
        except OSError:
            if not self._is_closed:
                raise

    def _wait_for_exit_code(self) -> int:
        deadline = Deadline(_EXIT_CODE_TIMEOUT_S)
        while True:
            state = self._client.api.exec_inspect(self._execution)
            if not state["Running"] and state["ExitCode"] is not None:
                self._has_pid = bool(state.get("Pid"))
                return int(state["ExitCode"])
            if deadline.has_passed():
                raise ConnectionResetError("the connection to the command was lost")
            time.sleep(_POLL_S)

    def close(self) -> None:
        self._is_closed = True
        super().close()

    @property
    def was_refused(self) -> bool:
        """Whether the output is the engine's reason for not starting the command."""
        stdout = self._kept_stdout.text()
        if self._status and stdout.startswith(_START_ERROR):
            return True
        # For a container that is just ending, there are several messages. The engine ends each of them like this.
        return self._status == _CANNOT_EXECUTE and not self._has_pid and stdout.endswith("\r\n")

    def result(self) -> CommandResult:
        """Return the output so far, with the exit status if there is one."""
        stdout = self._kept_stdout.text()
        stderr = self._kept_stderr.text()
        if self.was_refused:
            return CommandResult(NOT_STARTED, stderr=stdout)
        return CommandResult(self._status, stdout, stderr)


def kill_commands(client: DockerClient, name: str, agent: str, mark: str) -> None:
    """Kill the commands in the container `name` whose mark begins with `mark`, with their descendants.

    The killing container has the image of the container `agent`, and belongs to the same run.
    """
    from docker.errors import NotFound

    if not client.api.inspect_container(name)["State"]["Running"]:
        return
    details = client.api.inspect_container(agent)
    labels = details["Config"]["Labels"]
    killer = client.containers.create(
        details["Image"],
        ["python3", "-P", "-c", _KILL_SCRIPT, f"{MARK_VARIABLE}={mark}"],
        labels=labels if RUN_LABEL in labels else {},  # with the labels of a sidecar, it would count as an agent
        cap_drop=["ALL"],
        cap_add=["KILL", "SYS_PTRACE", "DAC_OVERRIDE"],  # to read the variables of any user's process
        security_opt=["no-new-privileges"],
        network_mode="none",
        pid_mode=f"container:{name}",
        auto_remove=True,
    )
    try:
        killer.start()
        with suppress(NotFound):  # it has finished already
            killer.wait(condition="removed")
    finally:
        remove_container(client, str(killer.id))  # the engine removes only a container that has started
