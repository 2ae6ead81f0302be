"""One machine reached by SSH: connecting with retries, commands, files and channels, each with a deadline.

Also translates paramiko's exceptions: network problems are retried, a refused key or a wrong host key is not.

Not responsible for keys (`access`), or for what is installed on a machine (`machine`).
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

from splitbrain.harness.environments.concurrency import in_thread
from splitbrain.harness.environments.ssh.authentication import SshAccess, endpoint, new_client
from splitbrain.harness.environments.ssh.hosts import SshHost
from splitbrain.harness.errors import EnvironmentFailure, UsageError

if TYPE_CHECKING:
    import paramiko

T = TypeVar("T")

PAUSES_S = (0.2, 0.4, 0.8, 1.6, 3.2)
"""Pauses before the five retries (five, as in Jepsen)."""

_TRYING_S = 30.0
"""No retry begins later than this. An attempt that gets no answer at all takes five seconds."""

_DIAL_TIMEOUT_S = 5.0
_LOGIN_TIMEOUT_S = 10.0
_CONNECT_DEADLINE_S = 30.0  # three stages: the connection, the handshake, the keys
_DEADLINE_S = 15.0
_FILES_DEADLINE_S = 120.0
_LOSS_S = 1.0
"""How long paramiko's thread may take to end after the connection was lost, and its users have heard of that."""
_AUTHENTICATION_TIMEOUT = "Authentication timeout."
"""How paramiko reports it; there is no exception type for it."""

_GRACE_S = 1
_KEEPALIVE_S = 5
_SILENCE_MS = 20_000
"""How long the kernel waits for an acknowledgement: paramiko's keepalives expect no reply."""

_CHUNK_BYTES = 1 << 16

_MARK = "--splitbrain-begins--"
_MARKED = ("exec", "sh", "-c", 'printf %s "$1"; printf %s "$1" >&2; shift; exec "$@"', "sh", _MARK)
"""Runs a command after printing a mark. Whatever precedes that comes from the login shell, such as a greeting."""

_UNPACK = (
    "import io, os, sys, zipfile; os.chdir(sys.argv[1]); "
    "zipfile.ZipFile(io.BytesIO(sys.stdin.buffer.read())).extractall()"
)


class _Unreachable(Exception):  # noqa: N818
    """The network failed; a retry may succeed."""


class _Exit(msgspec.Struct, frozen=True):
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
    """The stdin and stdout of a command on the machine; see `agent_link.Channel`."""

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
        ended = _Exit(self._channel.recv_exit_status(), b"", _stderr(self._channel))
        if ended.status == 0:
            return b""
        raise ConnectionResetError(f"exit status {ended.status}: {ended.last_line()}")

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
        self.endpoint = endpoint(host, access)
        self._client = new_client(host, access, say)
        self._search = access.identity is None
        self._sleep = sleep
        self._connecting = asyncio.Lock()
        self._given_up = False
        self._as_root: tuple[str, ...] = ()

    # -- the connection

    @property
    def connected(self) -> bool:
        """Return whether there is a connection, as far as is known."""
        transport = self._client.get_transport()
        return transport is not None and transport.is_authenticated()

    async def connect(self) -> None:
        """Connect unless connected, with up to six attempts in half a minute.

        After that has failed once, each call makes a single attempt until one succeeds, so that a lost machine does not
        hold everybody up. Raises `UsageError` if either side refuses the other's key, `EnvironmentFailure` if the
        machine cannot be reached.
        """
        async with self._connecting:
            if not self.connected:
                await self._retry(() if self._given_up else PAUSES_S)

    async def _retry(self, pauses_s: Sequence[float]) -> None:
        """Connect, retrying after each of the pauses."""
        end_s = time.monotonic() + _TRYING_S
        attempts = 0
        for pause_s in (*pauses_s, None):
            attempts += 1
            try:
                await self._in_thread("connect", self._connect, _CONNECT_DEADLINE_S)
            except _Unreachable as error:
                problem = error
            else:
                self._given_up = False
                return
            if pause_s is None or time.monotonic() + pause_s > end_s:
                break
            await self._sleep(pause_s)
        self._given_up = True
        count = f"{attempts} attempts" if attempts > 1 else "1 attempt"
        raise self._failure(f"no connection to {self.endpoint} after {count}: {problem}") from problem

    def _connect(self) -> None:
        try:
            self._log_in(self._dial())
        except BaseException:
            self._client.close()  # otherwise a half-open connection stays
            raise

    def _log_in(self, dialled: socket.socket) -> None:
        from paramiko import BadHostKeyException, SSHException

        try:
            self._authenticate(dialled)
        except BadHostKeyException as error:
            raise UsageError(self._changed(error)) from error
        except (SSHException, EOFError) as error:
            if (problem := self._problem(error)) is not None:
                raise _Unreachable(problem) from error
            raise UsageError(self._refused(error)) from error
        except OSError as error:
            raise _Unreachable(error.strerror or str(error)) from error

    def _problem(self, error: Exception) -> str | None:
        """Return what is wrong with the network or the server; None if the server just refused our keys."""
        transport = self._client.get_transport()
        if transport is not None and transport.is_active():
            silent = not transport.initial_kex_done or str(error) == _AUTHENTICATION_TIMEOUT
            return "it accepts the connection but does not answer" if silent else None
        if transport is not None and transport.initial_kex_done:
            return "it hung up while trying keys; if there were too many, choose one with --identity FILE"
        return str(error) or "it closed the connection"

    def _dial(self) -> socket.socket:
        try:
            dialled = socket.create_connection((self.endpoint.host, self.endpoint.port), _DIAL_TIMEOUT_S)
        except OSError as error:
            raise _Unreachable(error.strerror or str(error)) from error
        dialled.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _SILENCE_MS)
        return dialled

    def _authenticate(self, dialled: socket.socket) -> None:
        where = self.endpoint
        self._client.connect(
            where.host,
            where.port,
            where.user,
            sock=dialled,
            key_filename=list(where.identities),  # type: ignore[arg-type]  # its documentation allows a list
            look_for_keys=self._search,
            timeout=_LOGIN_TIMEOUT_S,
            banner_timeout=_LOGIN_TIMEOUT_S,
            auth_timeout=_LOGIN_TIMEOUT_S,
        )
        transport = self._client.get_transport()
        assert transport is not None
        transport.set_keepalive(_KEEPALIVE_S)

    def _changed(self, error: paramiko.BadHostKeyException) -> str:
        where = self.endpoint.host if self.endpoint.port == 22 else f"[{self.endpoint.host}]:{self.endpoint.port}"
        there, known = error.key.fingerprint, error.expected_key.fingerprint
        return (
            f"{self.host.node}: the host key of {where} has changed from {known} to {there}: another machine may be "
            f"answering; if the change is expected, remove the old key with ssh-keygen -R '{where}'"
        )

    def _refused(self, error: Exception) -> str:
        return f"{self.host.node}: {self.endpoint} accepts none of our keys ({error}): choose one with --identity FILE"

    async def close(self) -> None:
        """Close the connection and all its channels. Safe to call twice."""
        with suppress(EnvironmentFailure):  # it does not matter any more if that hangs
            await self._in_thread("close", self._client.close, _DEADLINE_S)

    # -- commands

    async def gain_root(self) -> None:
        """Make sure that commands can run as root. Raises `UsageError` if that would need a password."""
        if await self.run("id", "-u") == "0":
            return
        ended = await self._execute(("sudo", "-n", "true"), _DEADLINE_S)
        if ended.status != 0:
            raise UsageError(
                f"{self.host.node}: {self.endpoint.user} is not root on {self.endpoint.host}, "
                f"and `sudo -n true` fails there ({ended.last_line()}): allow it without a password, or log in as root"
            )
        self._as_root = ("sudo", "-n")

    async def server_port(self) -> int:
        """Return the port at which our connection arrives; a gateway may have forwarded it from another one."""
        addresses = (await self.run("sh", "-c", 'echo "$SSH_CONNECTION"')).split()
        return int(addresses[3]) if len(addresses) == 4 else self.endpoint.port

    async def run(
        self, *command: str, deadline_s: float = _DEADLINE_S, stdin: bytes = b"", as_root: bool = False
    ) -> str:
        """Return what the command printed to stdout. stderr is ignored, because sudo warns there even if it works.

        Raises `EnvironmentFailure`, with the last line printed, if the command fails or misses the deadline; then its
        process group is killed. `as_root` needs `gain_root` first.
        """
        whole = (*(self._as_root if as_root else ()), "timeout", "-s", "KILL", _limit(deadline_s), *command)
        ended = await self._execute(whole, deadline_s, stdin)
        if ended.status != 0:
            raise self._failure(f"{command[0]} failed ({_meaning(ended.status)}): {ended.last_line()}")
        return ended.output.decode(errors="replace").strip()

    async def _execute(self, command: Sequence[str], deadline_s: float, stdin: bytes = b"") -> _Exit:
        def execute() -> _Exit:
            with closing(self._session(command)) as channel:
                channel.settimeout(deadline_s + _GRACE_S)
                return _exchange(channel, stdin)

        return await self._in_thread(shlex.join(command), execute, deadline_s)

    async def open_channel(self, *command: str, as_root: bool = False) -> SshChannel:
        """Start the command and return a channel to it. Closing the channel ends its stdin, but sends no signal."""
        whole = (*(self._as_root if as_root else ()), *command)
        return await self._in_thread(shlex.join(whole), lambda: SshChannel(self._session(whole)), _DEADLINE_S)

    def _session(self, command: Sequence[str]) -> paramiko.Channel:
        from paramiko import SSHException

        transport = self._transport()
        try:
            channel = transport.open_session(timeout=_DEADLINE_S)
            channel.exec_command(shlex.join([*_MARKED, *command]))
        except (SSHException, OSError, EOFError) as error:
            # paramiko reports a lost connection in many ways
            transport.join(_LOSS_S)
            if transport.is_alive():
                raise
            raise ConnectionResetError("the connection was lost") from error
        _skip_greeting(channel)
        return channel

    def _transport(self) -> paramiko.Transport:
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
        ended = await self._execute((python, "-I", "-c", _UNPACK, directory), _FILES_DEADLINE_S, packed.getvalue())
        if ended.status != 0:
            raise self._failure(f"write to {directory}: {ended.last_line()}")

    # -- threads and exceptions

    async def _in_thread(self, what: str, work: Callable[[], T], deadline_s: float) -> T:
        from paramiko import SSHException

        try:
            return await in_thread("ssh", work, deadline_s)
        except TimeoutError as error:
            raise self._failure(f"{what}: not finished within {deadline_s:g} s") from error
        except (SSHException, OSError, EOFError) as error:
            # paramiko's EOFError says nothing
            raise self._failure(f"{what}: {str(error) or 'the connection was lost'}") from error

    def _failure(self, what: str) -> EnvironmentFailure:
        return EnvironmentFailure(f"{self.host.node}: {what}")


def _exchange(channel: paramiko.Channel, stdin: bytes) -> _Exit:
    """Return how the command ended. Input is sent concurrently, because it may reply before it has read everything."""

    def feed() -> None:
        with suppress(OSError, EOFError):  # the command has ended without reading the rest
            channel.sendall(stdin)
            channel.shutdown_write()

    feeding = threading.Thread(target=feed, name="ssh", daemon=True)
    feeding.start()
    output = b"".join(iter(lambda: channel.recv(_CHUNK_BYTES), b""))
    if not channel.eof_received:
        raise ConnectionResetError("the connection was lost")
    return _Exit(channel.recv_exit_status(), output, _stderr(channel))


def _stderr(channel: paramiko.Channel) -> bytes:
    """Return what the command printed to stderr, of which paramiko buffers up to two megabytes."""
    return b"".join(iter(lambda: channel.recv_stderr(_CHUNK_BYTES), b"")).rpartition(_MARK.encode())[2]


def _skip_greeting(channel: paramiko.Channel) -> None:
    """Read up to where the command's own output begins. Raises OSError if the login never gets to the command."""
    channel.settimeout(_DEADLINE_S)
    greeting, end = bytearray(), _MARK.encode()
    while not greeting.endswith(end):
        if not (byte := channel.recv(1)):
            if not channel.eof_received:
                raise ConnectionResetError("the connection was lost")
            said = _Exit(0, bytes(greeting), _stderr(channel)).last_line()
            raise OSError(f"the login runs no commands ({said}): choose a user with a shell")
        greeting += byte
    channel.settimeout(None)


def _limit(deadline_s: float) -> str:
    """Return the seconds after which the machine itself kills a command, for timeout(1)."""
    return str(math.ceil(deadline_s) + _GRACE_S)


def _meaning(status: int) -> str:
    return f"exit status {status}" if status >= 0 else "killed by a signal"
