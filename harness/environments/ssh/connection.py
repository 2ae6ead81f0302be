"""An SSH connection to one machine: connects with retries, runs commands, uploads files, all with deadlines.

It also translates paramiko's exceptions: network problems are retried, but a rejected key or a wrong host key is not.

See `login` for keys, and `installation` for what is installed on a machine.
"""

from __future__ import annotations

import asyncio
import io
import math
import shlex
import socket
import threading
import time
import zipfile
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, TypeVar

import msgspec

from splitbrain.harness.agent.deadline import Deadline, choose_bound_s, ignore_load, scale_to_load
from splitbrain.harness.environments.real.tasks import renew_by_pings, run_in_thread
from splitbrain.harness.environments.ssh.hosts import SshHost
from splitbrain.harness.environments.ssh.login import SshAccess, new_client, resolve_endpoint
from splitbrain.harness.errors import EnvironmentFailure, UsageError

if TYPE_CHECKING:
    import paramiko

T = TypeVar("T")

RETRY_DELAYS_S = (0.2, 0.4, 0.8, 1.6, 3.2)
"""Pauses before the five retries (five, as in Jepsen)."""

_RETRY_PERIOD_S = 30.0
"""No retry begins later than this. An attempt that gets no answer at all takes five seconds."""

_DIAL_TIMEOUT_S = 5.0
_LOGIN_TIMEOUT_S = 10.0
_CONNECT_DEADLINE_S = 30.0  # three stages: the connection, the handshake, the keys
_DEADLINE_S = 15.0
"""How long a machine may leave pings unanswered during a command."""
_BOUND_S = choose_bound_s(_DEADLINE_S)
_FILES_DEADLINE_S = 120.0
_TRANSPORT_EXIT_S = 1.0
"""How long paramiko's thread may take to exit after it has reported a lost connection."""
_AUTHENTICATION_TIMEOUT = "Authentication timeout."
"""How paramiko reports it; there is no exception type for it."""

_GRACE_S = 1
_KEEPALIVE_S = 5
_TCP_USER_TIMEOUT_MS = 20_000
"""How long the kernel waits for an acknowledgement: paramiko's keepalives expect no reply."""

_CHUNK_BYTES = 1 << 16

_OUTPUT_MARKER = "--splitbrain-begins--"
_MARKER_WRAPPER = ("exec", "sh", "-c", 'printf %s "$1"; printf %s "$1" >&2; shift; exec "$@"', "sh", _OUTPUT_MARKER)
"""Runs a command after printing a mark. Whatever precedes that comes from the login shell, such as a greeting."""

_UNPACK_SCRIPT = (
    "import io, os, sys, zipfile; os.chdir(sys.argv[1]); "
    "zipfile.ZipFile(io.BytesIO(sys.stdin.buffer.read())).extractall()"
)


class _Unreachable(Exception):  # noqa: N818
    """The network failed; a retry may succeed."""


class _CommandResult(msgspec.Struct, frozen=True):
    """How a command ended."""

    status: int
    """-1 if a signal ended it."""
    output: bytes
    errors: bytes

    def last_line(self) -> str:
        """Return the last line that it printed, preferably to stderr."""
        printed = self.errors.strip() or self.output.strip() or b"no output"
        return printed.decode(errors="replace").splitlines()[-1]


class SshChannel:
    """The stdin and stdout of a command on the machine; see `rpc.Channel`."""

    def __init__(self, channel: paramiko.Channel) -> None:
        self._channel = channel
        self._closed = False

    def send(self, data: bytes) -> None:
        try:
            self._channel.sendall(data)
        except EOFError as error:
            raise ConnectionResetError("the connection was lost") from error

    def receive(self) -> bytes:
        """See `Channel.receive`. Also raises OSError when the command failed."""
        data = self._channel.recv(_CHUNK_BYTES)
        if data or self._closed:
            return data
        if not self._channel.eof_received:
            raise ConnectionResetError("the connection was lost")
        result = _CommandResult(self._channel.recv_exit_status(), b"", _read_stderr(self._channel))
        if result.status == 0:
            return b""
        raise ConnectionResetError(f"exit status {result.status}: {result.last_line()}")

    def close(self) -> None:
        self._closed = True
        self._channel.close()


class SshConnection:
    """The machine of one node. Call `connect` first, and again after a loss."""

    def __init__(
        self,
        host: SshHost,
        access: SshAccess,
        say: Callable[[str], None],
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        """Raises `UsageError` if ~/.ssh/config cannot be read."""
        self.host = host
        self.endpoint = resolve_endpoint(host, access)
        self._client = new_client(host, access, say)
        self._look_for_keys = access.identity is None
        self._sleep = sleep
        self._connect_lock = asyncio.Lock()
        self._is_unreachable = False
        self._sudo_prefix: tuple[str, ...] = ()

    # -- the connection

    @property
    def is_connected(self) -> bool:
        """Return whether there is a connection, as far as is known."""
        transport = self._client.get_transport()
        return transport is not None and transport.is_authenticated()

    async def connect(self) -> None:
        """Connect unless already connected, with up to six attempts in half a minute.

        After a failure, each call makes a single attempt until one succeeds, so that a lost machine does not delay the
        whole run. Raises `UsageError` if either side rejects the other's key, and `EnvironmentFailure` if the machine
        cannot be reached.
        """
        async with self._connect_lock:
            if not self.is_connected:
                await self._connect_with_retries(() if self._is_unreachable else RETRY_DELAYS_S)

    async def _connect_with_retries(self, delays_s: Sequence[float]) -> None:
        """Connect, retrying once after each of the delays.

        Gives up early after `_RETRY_PERIOD_S`. On giving up, sets `_is_unreachable` and raises `EnvironmentFailure`.
        """
        end_s = time.monotonic() + scale_to_load(_RETRY_PERIOD_S)
        attempts = 0
        for delay_s in (*delays_s, None):
            attempts += 1
            try:
                await self._run_in_thread("connect", self._connect, Deadline(_CONNECT_DEADLINE_S))
            except _Unreachable as error:
                problem = error
            else:
                self._is_unreachable = False
                return
            if delay_s is None or time.monotonic() + delay_s > end_s:
                break
            await self._sleep(delay_s)
        self._is_unreachable = True
        count = f"{attempts} attempts" if attempts > 1 else "1 attempt"
        raise self._make_failure(f"no connection to {self.endpoint} after {count}: {problem}") from problem

    def _connect(self) -> None:
        """Make one attempt to connect and log in. Closes the client if the attempt fails."""
        try:
            self._log_in(self._dial())
        except BaseException:
            self._client.close()  # otherwise a half-open connection stays
            raise

    def _log_in(self, sock: socket.socket) -> None:
        """Authenticate over the socket. Raises `UsageError` for key problems, `_Unreachable` for network problems."""
        from paramiko import BadHostKeyException, SSHException

        try:
            self._authenticate(sock)
        except BadHostKeyException as error:
            raise UsageError(self._describe_changed_key(error)) from error
        except (SSHException, EOFError) as error:
            if (problem := self._diagnose_network_problem(error)) is not None:
                raise _Unreachable(problem) from error
            raise UsageError(self._describe_rejected_keys(error)) from error
        except OSError as error:
            raise _Unreachable(error.strerror or str(error)) from error

    def _diagnose_network_problem(self, error: Exception) -> str | None:
        """Return what is wrong with the network or the server; None if the server just refused our keys."""
        transport = self._client.get_transport()
        if transport is not None and transport.is_active():
            silent = not transport.initial_kex_done or str(error) == _AUTHENTICATION_TIMEOUT
            return "it accepts the connection but does not answer" if silent else None
        if transport is not None and transport.initial_kex_done:
            return "it hung up while trying keys; if there were too many, choose a key with --identity FILE"
        return str(error) or "it closed the connection"

    def _dial(self) -> socket.socket:
        """Open a TCP connection to the SSH server. Raises `_Unreachable`."""
        try:
            sock = socket.create_connection((self.endpoint.host, self.endpoint.port), _DIAL_TIMEOUT_S)
        except OSError as error:
            raise _Unreachable(error.strerror or str(error)) from error
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _TCP_USER_TIMEOUT_MS)
        return sock

    def _authenticate(self, sock: socket.socket) -> None:
        """Perform the SSH handshake and login, and enable keepalives. paramiko's exceptions propagate."""
        endpoint = self.endpoint
        timeout_s = scale_to_load(_LOGIN_TIMEOUT_S)
        self._client.connect(
            endpoint.host,
            endpoint.port,
            endpoint.user,
            sock=sock,
            key_filename=list(endpoint.identities),  # type: ignore[arg-type]  # its documentation allows a list
            look_for_keys=self._look_for_keys,
            timeout=timeout_s,
            banner_timeout=timeout_s,
            auth_timeout=timeout_s,
        )
        transport = self._client.get_transport()
        assert transport is not None
        transport.set_keepalive(_KEEPALIVE_S)

    def _describe_changed_key(self, error: paramiko.BadHostKeyException) -> str:
        host = self.endpoint.host if self.endpoint.port == 22 else f"[{self.endpoint.host}]:{self.endpoint.port}"
        actual = error.key.fingerprint
        known = error.expected_key.fingerprint
        return (
            f"{self.host.node}: the host key of {host} has changed from {known} to {actual}: another machine may be "
            f"answering; if the change is expected, remove the old key with ssh-keygen -R '{host}'"
        )

    def _describe_rejected_keys(self, error: Exception) -> str:
        return (
            f"{self.host.node}: {self.endpoint} accepts none of our keys ({error}): choose a key with --identity FILE"
        )

    async def close(self) -> None:
        """Close the connection and all its channels. Safe to call twice."""
        with suppress(EnvironmentFailure):  # it does not matter any more if that hangs
            await self._run_in_thread("close", self._client.close, Deadline(_DEADLINE_S))

    # -- commands

    async def gain_root(self) -> None:
        """Make sure that commands can run as root. Raises `UsageError` if that would need a password."""
        if await self.run("id", "-u") == "0":
            return
        result = await self._execute(("sudo", "-n", "true"), Deadline(_DEADLINE_S, ignore_load))
        if result.status != 0:
            raise UsageError(
                f"{self.host.node}: {self.endpoint.user} is not root on {self.endpoint.host}, "
                f"and `sudo -n true` fails there ({result.last_line()}): allow it without a password, or log in as root"
            )
        self._sudo_prefix = ("sudo", "-n")

    async def server_port(self) -> int:
        """Return the port at which our connection arrives; a gateway may have forwarded it from another one."""
        addresses = (await self.run("sh", "-c", 'echo "$SSH_CONNECTION"')).split()
        return int(addresses[3]) if len(addresses) == 4 else self.endpoint.port

    async def run(self, *command: str, deadline_s: float = _BOUND_S, stdin: bytes = b"", as_root: bool = False) -> str:
        """Return what the command printed to stdout. stderr is ignored, because sudo warns there even if it works.

        Raises `EnvironmentFailure`, with the last line printed, if the command fails or the machine falls silent.
        After `deadline_s` it fails in any case, and its process group is killed. `as_root` needs `gain_root` first.
        """
        full_command = (
            *(self._sudo_prefix if as_root else ()),
            "timeout",
            "-s",
            "KILL",
            _remote_timeout(deadline_s),
            *command,
        )
        result = await self._execute(full_command, Deadline(_DEADLINE_S, ignore_load, bound_s=deadline_s), stdin)
        if result.status != 0:
            raise self._make_failure(f"{command[0]} failed ({_describe_status(result.status)}): {result.last_line()}")
        return result.output.decode(errors="replace").strip()

    async def _execute(self, command: Sequence[str], deadline: Deadline, stdin: bytes = b"") -> _CommandResult:
        """Run a command on the machine, and return its exit status and output, even if the status is not 0."""

        def execute() -> _CommandResult:
            with closing(self._start_command(command)) as channel:
                channel.settimeout(deadline.bound_s + _GRACE_S)
                return _communicate(channel, stdin)

        with renew_by_pings(deadline, self._ping):
            return await self._run_in_thread(shlex.join(command), execute, deadline)

    async def open_channel(self, *command: str, as_root: bool = False) -> SshChannel:
        """Start the command and return a channel to it. Closing the channel ends its stdin, but sends no signal."""
        full_command = (*(self._sudo_prefix if as_root else ()), *command)
        deadline = Deadline(_DEADLINE_S, ignore_load)
        with renew_by_pings(deadline, self._ping):
            return await self._run_in_thread(
                shlex.join(full_command), lambda: SshChannel(self._start_command(full_command)), deadline
            )

    def _ping(self) -> bool:
        """Return True once the server has answered, or False if the connection is lost."""
        from paramiko import SSHException

        try:
            self._transport().global_request("keepalive@openssh.com")  # a refusal is an answer too
        except (SSHException, OSError, EOFError):
            return False
        return self.is_connected

    def _start_command(self, command: Sequence[str]) -> paramiko.Channel:
        """Start a command on the machine, and return its channel, positioned after any login greeting."""
        from paramiko import SSHException

        transport = self._transport()
        try:
            channel = transport.open_session(timeout=_BOUND_S)
            channel.exec_command(shlex.join([*_MARKER_WRAPPER, *command]))
        except (SSHException, OSError, EOFError) as error:
            # paramiko reports a lost connection in many ways
            transport.join(_TRANSPORT_EXIT_S)
            if transport.is_alive():
                raise
            raise ConnectionResetError("the connection was lost") from error
        _skip_greeting(channel)
        return channel

    def _transport(self) -> paramiko.Transport:
        """Return the active SSH transport. Raises `ConnectionResetError` if the connection is lost."""
        transport = self._client.get_transport()
        if transport is None or not transport.is_active():
            raise ConnectionResetError("the connection is lost")
        return transport

    # -- files

    async def upload(self, files: Mapping[str, bytes], directory: str, python: str = "python3") -> None:
        """Write the files (path below `directory` -> content) and the directories they need.

        The machine's `python` unpacks them. SFTP would fail if the login shell prints anything.
        """
        packed = io.BytesIO()
        with zipfile.ZipFile(packed, "w") as archive:
            for path, content in files.items():
                archive.writestr(path, content)
        result = await self._execute(
            (python, "-I", "-c", _UNPACK_SCRIPT, directory), Deadline(_FILES_DEADLINE_S, ignore_load), packed.getvalue()
        )
        if result.status != 0:
            raise self._make_failure(f"write to {directory}: {result.last_line()}")

    # -- threads and exceptions

    async def _run_in_thread(self, description: str, work: Callable[[], T], deadline: Deadline) -> T:
        """Return the result of calling `work` in a thread. Timeouts and SSH errors become `EnvironmentFailure`."""
        from paramiko import SSHException

        try:
            return await run_in_thread("ssh", work, deadline)
        except TimeoutError as error:
            raise self._make_failure(f"{description}: not finished within {deadline.missed_s:g} s") from error
        except (SSHException, OSError, EOFError) as error:
            # paramiko's EOFError has no message
            raise self._make_failure(f"{description}: {str(error) or 'the connection was lost'}") from error

    def _make_failure(self, description: str) -> EnvironmentFailure:
        return EnvironmentFailure(f"{self.host.node}: {description}")


def _communicate(channel: paramiko.Channel, stdin: bytes) -> _CommandResult:
    """Send stdin and wait for the result. A thread sends, since the command may write before it has read its input."""

    def send_input() -> None:
        with suppress(OSError, EOFError):  # the command has ended without reading the rest
            channel.sendall(stdin)
            channel.shutdown_write()

    feeder = threading.Thread(target=send_input, name="ssh", daemon=True)
    feeder.start()
    output = b"".join(iter(lambda: channel.recv(_CHUNK_BYTES), b""))
    if not channel.eof_received:
        raise ConnectionResetError("the connection was lost")
    return _CommandResult(channel.recv_exit_status(), output, _read_stderr(channel))


def _read_stderr(channel: paramiko.Channel) -> bytes:
    """Return what the command printed to stderr, of which paramiko buffers up to two megabytes."""
    return b"".join(iter(lambda: channel.recv_stderr(_CHUNK_BYTES), b"")).rpartition(_OUTPUT_MARKER.encode())[2]


def _skip_greeting(channel: paramiko.Channel) -> None:
    """Read up to where the command's own output begins. Raises OSError if the login never gets to the command."""
    channel.settimeout(_BOUND_S)
    greeting = bytearray()
    end = _OUTPUT_MARKER.encode()
    while not greeting.endswith(end):
        if not (byte := channel.recv(1)):
            if not channel.eof_received:
                raise ConnectionResetError("the connection was lost")
            last_line = _CommandResult(0, bytes(greeting), _read_stderr(channel)).last_line()
            raise OSError(f"the login runs no commands ({last_line}): choose a user with a shell")
        greeting += byte
    channel.settimeout(None)


def _remote_timeout(deadline_s: float) -> str:
    """Return the seconds after which the machine itself kills a command, for timeout(1)."""
    return str(math.ceil(deadline_s) + _GRACE_S)


def _describe_status(status: int) -> str:
    return f"exit status {status}" if status >= 0 else "killed by a signal"
