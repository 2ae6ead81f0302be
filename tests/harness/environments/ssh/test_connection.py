"""Connections to machines with an OpenSSH server: keys, deadlines, files, channels and lost connections."""

from __future__ import annotations

import asyncio
import re
import socket
import threading
from base64 import b64decode
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness.environments.ssh import connection as ssh_connection
from splitbrain.harness.environments.ssh.connection import RETRY_DELAYS_S, SshConnection
from splitbrain.harness.environments.ssh.hosts import SshHost
from splitbrain.harness.environments.ssh.login import SshAccess
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from support.machines.sshd import DEADLINE_S, Machine, connected, generate_key
from support.processes.ports import reserve_port
from support.processes.waiting import async_eventually

pytestmark = pytest.mark.usefixtures("own_home")

_END_SESSION = """
pid=$$
while name=$(cat /proc/$pid/comm) && case $name in sshd*) false ;; esac; do
    pid=$(sed -n 's/^PPid:[[:space:]]*//p' /proc/$pid/status)
done
kill -9 "$pid"
"""
"""A script that kills the server process of its own session."""


@pytest.fixture
def machine(machines: dict[str, Machine]) -> Machine:
    return machines["n1"]


def refused(host: SshHost, access: SshAccess) -> str:
    """Return the usage error that connecting raises without a retry."""

    async def never(seconds: float) -> None:
        raise AssertionError("another attempt is of no use")

    async def main() -> None:
        connection = SshConnection(host, access, print, never)
        try:
            await connection.connect()
        finally:
            await connection.close()

    with pytest.raises(UsageError) as raised:
        asyncio.run(main())
    assert len(str(raised.value).splitlines()) == 1
    return str(raised.value)


# -- keys


def test_an_unknown_host_key_is_an_error_that_lists_the_options(machine: Machine) -> None:
    said = refused(machine.host(), SshAccess(machine.keys.identity))
    assert f"n1: unknown host key of {machine.address}, ssh-ed25519 SHA256:" in said
    assert "--known-hosts FILE" in said
    assert "--accept-unknown-hosts" in said


def test_an_accepted_host_key_must_stay_the_same(machine: Machine, own_home: Path) -> None:
    notices: list[str] = []

    async def main() -> None:
        access = SshAccess(machine.keys.identity, accept_unknown_hosts=True)
        connection = SshConnection(machine.host(), access, notices.append)
        for _ in range(2):
            await connection.connect()
            assert await connection.run("echo", "hello") == "hello"
            await connection.close()

    asyncio.run(main())
    (notice,) = notices
    assert notice.endswith(": accepted")
    assert list((own_home / ".ssh").iterdir()) == []


def test_host_keys_are_read_from_the_users_known_hosts(machine: Machine, own_home: Path) -> None:
    generate_key(own_home / "other")
    other = (own_home / "other.pub").read_text()
    unrelated = f"@cert-authority * {other}@revoked * {other}@new\n# {other}\nhost ssh-rsa ?\nh\xf6st ssh-ed25519 AAA\n"
    (own_home / ".ssh" / "known_hosts").write_text(unrelated + machine.keys.known_hosts.read_text(), "latin-1")

    async def main() -> None:
        connection = SshConnection(machine.host(), SshAccess(machine.keys.identity), print)
        await connection.connect()
        await connection.close()

    asyncio.run(main())


@pytest.mark.parametrize("accept", [False, True])
def test_a_changed_host_key_is_an_error_whatever_the_options(machine: Machine, tmp_path: Path, accept: bool) -> None:
    generate_key(tmp_path / "other")
    known = tmp_path / "known"
    known.write_text(f"{machine.address} {(tmp_path / 'other.pub').read_text()}")
    said = refused(machine.host(), SshAccess(machine.keys.identity, known, accept))
    assert f"n1: the host key of {machine.address} has changed from SHA256:" in said
    assert f"ssh-keygen -R '{machine.address}'" in said


@pytest.mark.parametrize(("is_known", "accept"), [(True, False), (False, True)])
def test_a_revoked_host_key_is_refused(machine: Machine, own_home: Path, is_known: bool, accept: bool) -> None:
    lines = machine.keys.known_hosts.read_text().splitlines()
    (own_home / ".ssh" / "known_hosts").write_text("".join(f"@revoked * {line.split(None, 1)[1]}\n" for line in lines))
    access = SshAccess(machine.keys.identity, machine.keys.known_hosts if is_known else None, accept)
    assert "revoked" in refused(machine.host(), access)


def test_a_refused_key_is_an_error_that_names_the_option(machine: Machine, tmp_path: Path) -> None:
    generate_key(tmp_path / "stranger")
    said = refused(machine.host(), replace(machine.access(), identity=tmp_path / "stranger"))
    assert f"n1: {machine.root}@{machine.address}:22 accepts none of our keys (" in said
    assert "--identity FILE" in said


@pytest.mark.parametrize("content", ["", "no key at all\n"])
def test_an_invalid_key_file_is_the_same_error(machine: Machine, tmp_path: Path, content: str) -> None:
    (tmp_path / "empty").write_text(content)
    assert "--identity FILE" in refused(machine.host(), replace(machine.access(), identity=tmp_path / "empty"))


# -- network failures


def paused(port: int) -> tuple[list[float], str]:
    """Return the pauses between attempts to connect to a port of this machine, and the final error."""
    pauses: list[float] = []

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)

    async def main() -> None:
        await SshConnection(SshHost("n1", "127.0.0.1", "admin", port), SshAccess(), print, sleep).connect()

    with pytest.raises(EnvironmentFailure) as raised:
        asyncio.run(main())
    return pauses, str(raised.value)


def test_a_refused_connection_is_retried_five_times_with_growing_pauses() -> None:
    port = reserve_port()
    pauses, said = paused(port)
    assert pauses == list(RETRY_DELAYS_S) == sorted(pauses)
    assert len(pauses) == 5
    assert said == f"n1: no connection to admin@127.0.0.1:{port} after 6 attempts: Connection refused"


@pytest.fixture
def hanging_up() -> Iterator[int]:
    """Return the port of a server that closes every connection, as an overloaded sshd does."""
    with closing(socket.create_server(("127.0.0.1", 0))) as server:

        def serve() -> None:
            with suppress(OSError):
                while True:
                    server.accept()[0].close()

        threading.Thread(target=serve, daemon=True).start()
        yield server.getsockname()[1]
        server.shutdown(socket.SHUT_RDWR)


def test_a_connection_closed_by_the_server_is_retried(hanging_up: int) -> None:
    pauses, said = paused(hanging_up)
    assert pauses == list(RETRY_DELAYS_S)
    assert "after 6 attempts" in said


def test_a_lost_machine_gets_a_single_attempt_until_it_is_back(machine: Machine) -> None:
    pauses: list[float] = []

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)

    async def main() -> None:
        connection = SshConnection(machine.host(), machine.access(), print, sleep)
        right, wrong = connection.endpoint, replace(connection.endpoint, port=1)
        connection.endpoint = wrong
        for said in ("after 6 attempts", "after 1 attempt", "after 1 attempt"):
            with pytest.raises(EnvironmentFailure, match=said):
                await connection.connect()
        assert pauses == list(RETRY_DELAYS_S)
        connection.endpoint = right
        await connection.connect()
        await connection.close()
        connection.endpoint = wrong
        with pytest.raises(EnvironmentFailure, match="after 6 attempts"):
            await connection.connect()

    asyncio.run(main())


def test_a_silent_machine_is_not_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh_connection, "_LOGIN_TIMEOUT_S", 0.05)
    monkeypatch.setattr(ssh_connection, "_RETRY_PERIOD_S", 0.0)
    with closing(socket.create_server(("127.0.0.1", 0))) as silent:
        pauses, said = paused(silent.getsockname()[1])
    assert pauses == []
    assert re.fullmatch(r"n1: no connection to admin@127.0.0.1:\d+ after 1 attempt: .*(not answer|banner)", said)


def test_connecting_succeeds_as_soon_as_the_network_is_back(machine: Machine) -> None:
    host = replace(machine.host(), port=1)
    connection = SshConnection(host, machine.access(), print, lambda seconds: repaired())

    async def repaired() -> None:
        connection.endpoint = replace(connection.endpoint, port=22)

    async def main() -> None:
        await connection.connect()
        assert await connection.run("echo", "hello") == "hello"
        await connection.close()

    asyncio.run(main())


# -- commands


def test_a_command_gets_its_arguments_unchanged_and_its_input(machine: Machine) -> None:
    words = ["a b", "'", '"', "$HOME", "*", "", "\\", "a\nb"]

    async def test(connection: SshConnection) -> None:
        assert await connection.run("printf", "<%s>", *words) == "".join(f"<{word}>" for word in words)
        assert await connection.run("sh", "-c", "cat; echo error >&2", stdin=b"input\n") == "input"

    connected(machine, test)


def test_large_input_and_output_do_not_block_each_other(machine: Machine) -> None:
    data = bytes(range(32, 127)) * 100_000

    async def test(connection: SshConnection) -> None:
        assert await connection.run("cat", stdin=data, deadline_s=60) == data.decode().strip()
        assert await connection.run("true", stdin=data) == ""

    connected(machine, test)


def test_a_failed_command_is_reported_with_its_node_and_last_line(machine: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        with pytest.raises(EnvironmentFailure, match=r"^n1: sh failed \(exit status 3\): the reason$"):
            await connection.run("sh", "-c", "echo chatter; echo the reason; exit 3")
        with pytest.raises(
            EnvironmentFailure, match=r"^n1: no-such-program failed \(exit status 127\): .*No such file"
        ):
            await connection.run("no-such-program")

    connected(machine, test)


def test_a_hanging_command_is_killed_after_its_deadline(machine: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        with pytest.raises(EnvironmentFailure, match=r"^n1: .*sleep 4711.*: not finished within 0\.5 s$"):
            await connection.run("sh", "-c", "sleep 4711 & sleep 4711", deadline_s=0.5)
        assert await connection.run("echo", "still here") == "still here"

        async def gone() -> bool:
            count = "cat /proc/[0-9]*/cmdline | tr '\\0' ' ' | grep -c '[s]leep 4711' || :"
            return await connection.run("sh", "-c", count) == "0"

        await async_eventually("both have ended", gone, DEADLINE_S)

    connected(machine, test)


# -- root

NET_ADMIN = 1 << 12


async def may_filter(connection: SshConnection, as_root: bool) -> bool:
    status = await connection.run("grep", "CapEff", "/proc/self/status", as_root=as_root)
    return bool(int(status.split()[1], 16) & NET_ADMIN)


def test_root_is_gained_as_root_or_with_sudo(machine: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        await connection.gain_root()
        assert await may_filter(connection, as_root=True)

    connected(machine, test)


@pytest.fixture
def container(request: pytest.FixtureRequest, machine: Machine) -> Machine:
    """Return a machine with accounts other than root."""
    if machine.root != "root":
        pytest.skip("a namespace has one user only")
    return machine


def test_only_commands_that_need_root_use_sudo(container: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        await connection.gain_root()
        assert await connection.run("id", "-un") == "admin"
        assert await connection.run("id", "-un", as_root=True) == "root"
        assert await may_filter(connection, as_root=True)
        assert not await may_filter(connection, as_root=False)

    connected(container, test, "admin")


def test_a_sudo_that_needs_a_password_is_an_error_with_a_remedy(container: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        with pytest.raises(UsageError) as raised:
            await connection.gain_root()
        assert str(raised.value) == (
            f"n1: guest is not root on {container.address}, and `sudo -n true` fails there "
            "(sudo: a password is required): allow it without a password, or log in as root"
        )

    connected(container, test, "guest")


# -- files


def test_uploaded_files_are_complete(machine: Machine) -> None:
    files = {"a": b"", "folder/b": bytes(range(256)) * 1000, "folder/deeper/c": b"text\n", "folder/d": b"x"}

    async def test(connection: SshConnection) -> None:
        directory = await connection.run("mktemp", "-d")
        for _ in range(2):
            await connection.upload(files, directory)
        found = {path: await connection.run("base64", f"{directory}/{path}") for path in files}
        assert {path: b64decode(text) for path, text in found.items()} == files
        await connection.run("rm", "-r", directory)
        with pytest.raises(EnvironmentFailure, match=rf"^n1: write to {directory}: .*No such file"):
            await connection.upload(files, directory)

    connected(machine, test)


def test_uploading_to_a_full_disk_fails(machine: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        await connection.run("ln", "-s", "/dev/full", f"{(directory := await connection.run('mktemp', '-d'))}/full")
        with pytest.raises(EnvironmentFailure, match=rf"^n1: write to {directory}: "):
            await connection.upload({"full": b"x" * 100_000}, directory)
        await connection.run("rm", "-r", directory)

    connected(machine, test)


# -- channels


def test_a_channel_transfers_data_unchanged(machine: Machine) -> None:
    data = bytes(range(256)) * 4000

    async def test(connection: SshConnection) -> None:
        channel = await connection.open_channel("cat")
        sending = threading.Thread(target=channel.send, args=(data,))
        sending.start()
        received = b""
        while len(received) < len(data):
            received += await asyncio.to_thread(channel.receive)
        sending.join(DEADLINE_S)
        assert received == data
        channel.close()
        channel.close()
        assert channel.receive() == b""

    connected(machine, test)


def test_closing_a_channel_ends_its_command_and_wakes_the_reader(machine: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        channel = await connection.open_channel("cat")
        waiting = asyncio.create_task(asyncio.to_thread(channel.receive))
        channel.close()
        assert await asyncio.wait_for(waiting, DEADLINE_S) == b""

    connected(machine, test)


def test_a_channel_ends_with_its_command(machine: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        channel = await connection.open_channel("echo", "bye")
        assert await asyncio.to_thread(channel.receive) == b"bye\n"
        assert await asyncio.to_thread(channel.receive) == b""
        failed = await connection.open_channel("sh", "-c", "echo a reason >&2; exit 3")
        with pytest.raises(OSError, match=r"^exit status 3: a reason$"):
            await asyncio.to_thread(failed.receive)

    connected(machine, test)


@pytest.mark.parametrize("step", ["Transport.open_session", "Channel.exec_command"])
def test_a_connection_lost_while_a_command_starts_is_reported_as_such(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    async def test(connection: SshConnection) -> None:
        transport = connection._transport()

        def lose(*_: object, **__: object) -> None:
            transport.close()
            raise ConnectionResetError(104, "Connection reset by peer")

        monkeypatch.setattr(f"paramiko.{step}", lose)
        with pytest.raises(EnvironmentFailure, match=r"^n1: .*echo hello: the connection was lost$"):
            await connection.run("echo", "hello")

    connected(machine, test)


def test_a_lost_connection_fails_every_operation_until_reconnected(machine: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        channel = await connection.open_channel("cat")
        running = asyncio.create_task(connection.run("sleep", "60", deadline_s=60))
        # If it killed the server at once, its own start might be what fails.
        killer = await connection.open_channel("sh", "-c", f"read line\n{_END_SESSION}")
        killer.send(b"\n")
        with pytest.raises(OSError, match="the connection was lost"):
            await asyncio.to_thread(channel.receive)
        with pytest.raises(OSError, match=r"."):
            channel.send(b"?")
        with pytest.raises(EnvironmentFailure, match=r"^n1: .*sleep 60: the connection was lost$"):
            await running
        await async_eventually("the loss is noticed", lambda: not connection.is_connected, DEADLINE_S)
        with pytest.raises(EnvironmentFailure, match=r"^n1: .*echo.*: the connection is lost$"):
            await connection.run("echo", "hello")
        await connection.connect()
        assert await connection.run("echo", "hello") == "hello"

    connected(machine, test)


def test_concurrent_callers_share_one_connection(machine: Machine) -> None:
    async def test(connection: SshConnection) -> None:
        await connection.close()
        await asyncio.gather(*(connection.connect() for _ in range(5)))
        sessions = await connection.run("sh", "-c", "echo $SSH_CONNECTION")
        await connection.connect()
        assert await connection.run("sh", "-c", "echo $SSH_CONNECTION") == sessions

    connected(machine, test)
