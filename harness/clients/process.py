"""A client in any language: a process that answers each line of JSON with another. docs/clients.md has the protocol.

The process is not trusted to follow it. Only a well-formed reply to the current request is an outcome. After anything
else the operation is indeterminate, and the process is killed, so that a late reply cannot answer another request.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Literal, NamedTuple, cast

import msgspec
from msgspec import UNSET

from splitbrain.harness.agent.variables import remove_proxies
from splitbrain.harness.clients.base import Definite, Indefinite, Mismatch, Versioned
from splitbrain.harness.nodes.location import NodeLocation, describe_status
from splitbrain.harness.nodes.tether import kill_group, tether
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import Integer

_MAX_LINE_BYTES = 1 << 26
_STDOUT = 1
_LAST_OUTPUT_S = 0.1
"""How long the output of a process may take to arrive after its exit."""


class Launch(NamedTuple):
    """How to start a client process. `on_kill` ends what killing the process on this machine does not."""

    command: Sequence[str]
    variables: Mapping[str, str]
    directory: str | None = None
    on_kill: Callable[[], None] | None = None


def build_variables(node: NodeLocation, nodes: Sequence[NodeLocation], timeout_s: float) -> dict[str, str]:
    """Return the environment variables that tell a client where to connect."""
    return {
        "SPLITBRAIN_NODE": node.name,
        "SPLITBRAIN_ADDRESS": node.address,
        "SPLITBRAIN_PORT": str(node.port),
        "SPLITBRAIN_NODES": ",".join(f"{other.name}={other.address}" for other in nodes),
        "SPLITBRAIN_PORTS": ",".join(f"{other.name}={other.port}" for other in nodes),
        "SPLITBRAIN_TIMEOUT_MS": str(max(1, round(timeout_s * 1000))),
    }


class Ready(msgspec.Struct, frozen=True):
    """The first message of a process."""

    type: Literal["ready"]
    operations: frozenset[str]


class _Reply(msgspec.Struct, frozen=True):
    id: int
    type: Literal["ok", "fail", "info"]
    value: Any = None
    version: Integer | None = None
    actual: Any = UNSET
    error: Any = None

    def to_result(self, operation: str) -> object:
        """Return what the method of a Python client would return, or raise what it would raise."""
        if self.type != "ok":
            raise (Definite if self.type == "fail" else Indefinite)(short(str(self.error or self.type)))
        if self.value is False and self.actual is not UNSET:
            return Mismatch(self.actual, self.version)
        # A `Versioned` result of an update means that it succeeded.
        is_in_doubt = self.value is False or (operation == "cas" and self.value is not True)
        return self.value if self.version is None or is_in_doubt else Versioned(self.value, self.version)


class ClientGone(Indefinite):
    """An error for a process that has missed a timeout, exited or broken the protocol, and has been killed."""


class ClientProcess(asyncio.SubprocessProtocol):
    """One process. `log` gets its other output, and `on_retraction` a sentence if it contradicts an earlier reply."""

    def __init__(self, launch: Launch, log: Callable[[bytes], None], on_retraction: Callable[[str], None]) -> None:
        self.operations: frozenset[str] = frozenset()
        self.problem: str | None = None
        """Why the process cannot be used any more."""
        self.last_line = ""
        self._loop = asyncio.get_running_loop()
        self.exited = self._loop.create_future()
        self._launch = launch
        self._log = log
        self._on_retraction = on_retraction
        self._transport: asyncio.SubprocessTransport | None = None
        self._awaited: asyncio.Future[Any] | None = None
        self._is_closing = False
        self._last_id = 0
        self._last_reply: _Reply | None = None
        self._incomplete = bytearray()

    @property
    def is_idle(self) -> bool:
        """Whether the process can take a request."""
        return self.problem is None and self._awaited is None

    @property
    def pid(self) -> int | None:
        """The id of the process, while it can be used."""
        return self._transport.get_pid() if self._transport is not None and self.problem is None else None

    async def start(self, timeout_s: float) -> None:
        """Start the process, and wait until it is ready. Raises `ClientGone`."""
        command, options = tether(self._launch.command)
        self._awaited = self._loop.create_future()
        try:
            # Unlike a node, a client is the user's own program, and may read its password from the shell.
            variables = {**remove_proxies(os.environ), **self._launch.variables}
            await self._loop.subprocess_exec(
                lambda: self, *command, cwd=self._launch.directory, env=variables, **options
            )
        except (OSError, ValueError) as error:
            self.kill(f"could not be started: {error}")
        ready = await self._receive(timeout_s, f"did not report ready within {timeout_s:g} s")
        self.operations = ready.operations

    async def call(self, operation: str, arguments: Sequence[object], timeout_s: float) -> object:
        """Return the result of an operation. Raises `Definite` or `Indefinite`. The process must be idle."""
        request = msgspec.json.encode({"id": self._last_id + 1, "f": operation, "args": arguments})
        self._last_id += 1
        self._awaited = self._loop.create_future()
        self._stdin.write(request + b"\n")
        reply: _Reply = await self._receive(timeout_s, "timed out")
        return reply.to_result(operation)

    async def _receive(self, timeout_s: float, too_slow: str) -> Any:  # noqa: ANN401 - `Ready` or a reply
        assert self._awaited is not None
        timer = self._loop.call_later(timeout_s, self._time_out, self._awaited, too_slow)
        try:
            message = await self._awaited
        except asyncio.CancelledError:
            self.kill("was abandoned")
            raise
        finally:
            timer.cancel()
            self._awaited = None
        if message is None:
            raise ClientGone(self.problem)
        return message

    def _time_out(self, awaited: asyncio.Future[Any], problem: str) -> None:
        if not awaited.done():
            self.kill(problem)

    def close_input(self) -> None:
        """Ask the process to exit."""
        self._is_closing = True
        if self._transport is not None:
            self._stdin.close()

    def kill(self, problem: str) -> None:
        """Kill the process with its children, and end the wait for its reply. `problem` follows "the client"."""
        if self.problem is not None:
            return
        self.problem = problem
        self._log(
            bytes(self._incomplete) + (b"" if self._is_closing else f"splitbrain: the client {problem}\n".encode())
        )
        if self._awaited is not None and not self._awaited.done():
            self._awaited.set_result(None)
        if self._transport is None:
            self.exited.set_result(None)
            return
        kill_group(self._transport.get_pid())
        if self._launch.on_kill is not None and not self.exited.done():
            self._launch.on_kill()

    @property
    def _stdin(self) -> asyncio.WriteTransport:
        assert self._transport is not None
        return cast(asyncio.WriteTransport, self._transport.get_pipe_transport(0))

    # -- called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.SubprocessTransport, transport)
        if self.problem is not None:
            kill_group(self._transport.get_pid())

    def process_exited(self) -> None:
        if not self.exited.done():
            self.exited.set_result(None)
        if self.problem is not None:
            self._release()
        else:  # a child of the process may keep the pipes open
            self._loop.call_later(_LAST_OUTPUT_S, self._release)

    def connection_lost(self, exc: Exception | None) -> None:
        self._release()

    def _release(self) -> None:
        assert self._transport is not None
        self.kill(describe_status(self._transport.get_returncode() or 0))
        self._transport.close()

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if fd != _STDOUT:
            self._log_output(data)
            return
        self._incomplete += data
        if b"\n" in data:
            *lines, self._incomplete = self._incomplete.split(b"\n")
            for line in lines:
                self._read_line(line)
        elif len(self._incomplete) > _MAX_LINE_BYTES:
            self._incomplete.clear()
            self.kill(f"printed a line of more than {_MAX_LINE_BYTES >> 20} MB")

    def _log_output(self, data: bytes) -> None:
        self._log(data)
        self.last_line = short(data.decode(errors="replace").strip().rpartition("\n")[2]) or self.last_line

    def _read_line(self, line: bytearray) -> None:
        if (message := parse_message(line)) is None:
            self._log_output(bytes(line) + b"\n")
            return
        try:
            self._accept(msgspec.convert(message, _Reply) if self._last_id else msgspec.convert(message, Ready))
        except ValueError as error:  # includes msgspec's
            self.kill(f"broke the protocol: {error}: {short(line.decode(errors='replace'))}")

    def _accept(self, message: Ready | _Reply) -> None:
        """Pass on the message that is awaited. Raises ValueError for any other."""
        awaited = self._awaited
        last = self._last_reply
        if isinstance(message, _Reply):
            if last is not None and message.id <= last.id:
                # The first reply is in the history already. Only `info` is true whatever follows.
                if message != last and (message.id, "info") != (last.id, last.type):
                    self._on_retraction(f"the client answered request {message.id} twice, in different ways")
                raise ValueError("a second reply")
            if message.id != self._last_id:
                raise ValueError(f"expected the id {self._last_id}")
        if awaited is None or awaited.done():
            raise ValueError("no message was expected")
        self._last_reply = message if isinstance(message, _Reply) else None
        awaited.set_result(message)


def parse_message(line: bytes | bytearray) -> dict[str, Any] | None:
    """Return the message in a line; None for other output, which includes log records in JSON."""
    with suppress(ValueError, RecursionError):
        message = msgspec.json.decode(line, type=dict[str, Any])
        return message if "id" in message or "type" in message else None
    return None
