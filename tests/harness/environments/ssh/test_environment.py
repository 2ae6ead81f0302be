"""What a run records so that another process can clean its machines; and faults specific to SSH."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import socket
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from splitbrain.harness.cleanup.heal import heal
from splitbrain.harness.cleanup.undo_log import FileUndoLog, RunEntry
from splitbrain.harness.environments.base import ClockSetting
from splitbrain.harness.environments.real.environment import AgentEnvironment
from splitbrain.harness.environments.ssh import environment as ssh
from splitbrain.harness.environments.ssh.connection import SshConnection
from splitbrain.harness.environments.ssh.environment import SshEnvironment
from splitbrain.harness.environments.ssh.hosts import parse_ssh_hosts
from splitbrain.harness.environments.ssh.login import SshAccess
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.builtin.raft import Raft
from support.machines.sshd import DEADLINE_S, Machine
from support.processes.waiting import eventually

Ask = Callable[[AgentEnvironment, str, str], Awaitable[str]]
Answer = Callable[[AgentEnvironment, str, str, str], Awaitable[None]]
Session = Callable[[AgentEnvironment, Callable[[], Awaitable[None]]], None]

pytestmark = pytest.mark.usefixtures("own_home")


def environment(access: SshAccess) -> SshEnvironment:
    return SshEnvironment(parse_ssh_hosts("n1=admin@127.0.0.1:1"), print, Raft(), access)


@pytest.fixture
def key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the relative path of a file in the current directory."""
    monkeypatch.chdir(tmp_path)
    Path("key").touch()
    return Path("key")


def test_paths_in_an_undo_log_are_absolute(key: Path, tmp_path: Path) -> None:
    access = environment(SshAccess(identity=key, known_hosts=key)).cleanup_record()["access"]
    assert access == {"identity": f"{tmp_path}/key", "known_hosts": f"{tmp_path}/key", "accept_unknown_hosts": False}


def test_remains_are_json(key: Path) -> None:
    remains = environment(SshAccess(key)).cleanup_record()
    assert json.loads(json.dumps(remains)) == remains


def test_reclaiming_without_the_key_is_an_environment_failure(key: Path) -> None:
    remains = environment(SshAccess(key)).cleanup_record()
    key.unlink()
    with pytest.raises(EnvironmentFailure, match=r"--identity .*/key: no such file"):
        asyncio.run(SshEnvironment.reclaim(remains, print))


def test_reclaiming_with_a_broken_configuration_is_an_environment_failure(key: Path, own_home: Path) -> None:
    remains = environment(SshAccess(key)).cleanup_record()
    (own_home / ".ssh" / "config").write_text("Host *\n  Port many\n  nonsense")
    with pytest.raises(EnvironmentFailure, match="config cannot be read"):
        asyncio.run(SshEnvironment.reclaim(remains, print))


def test_removals_are_reported_even_if_another_machine_is_unreachable(
    key: Path, own_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SPLITBRAIN_STATE", str(own_home / "state"))
    hosts = parse_ssh_hosts("n1=admin@192.0.2.1,n2=admin@192.0.2.2")
    remains = SshEnvironment(hosts, print, Raft(), SshAccess(key)).cleanup_record()
    FileUndoLog(RunEntry("ssh", "store/somewhere", remains)).close(clean=False)

    async def reclaim_machine(
        machine: ssh._MachineRecord, access: ssh._AccessRecord, say: Callable[[str], None]
    ) -> None:
        if machine.host.node == "n1":
            raise EnvironmentFailure("n1: no connection")
        say("n2: removed chain SB")

    monkeypatch.setattr(ssh, "_reclaim_machine", reclaim_machine)
    said: list[str] = []
    assert not heal(said.append)
    assert said == [
        "ssh run store/somewhere, whose splitbrain process died: n2: removed chain SB",
        "ssh run store/somewhere, whose splitbrain process died: not cleaned up: n1: no connection",
    ]


@pytest.mark.parametrize(
    ("hosts", "named"),
    [
        ("n1=127.0.0.1,n2=127.1", "n1 and n2 are the same machine, 127.0.0.1: "),
        ("n1=127.0.0.1/10.0.0.1,n2=127.0.2,n3=192.0.2.3/127.0.0.2", "n2 and n3 are the same machine, 127.0.0.2: "),
        ("n1=127.0.0.1,n2=127.0.1,n3=127.1,n4=10.1", "n1, n2 and n3 are the same machine, 127.0.0.1: "),
    ],
)
def test_duplicate_machines_are_rejected_before_connecting(
    hosts: str, named: str, session: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def connect(connection: SshConnection) -> None:
        pytest.fail("it was connected to")

    async def test() -> None:
        pytest.fail("it was set up")

    monkeypatch.setattr(SshConnection, "connect", connect)
    with pytest.raises(UsageError, match=f"^--hosts: {re.escape(named)}"):
        session(SshEnvironment(parse_ssh_hosts(hosts), print, Raft()), test)


_FORWARDER = """
import asyncio, sys

async def copy(reader, writer):
    while data := await reader.read(1 << 16):
        writer.write(data)
    writer.close()

async def forward(reader, writer):
    there = await asyncio.open_connection(sys.argv[2], 22)
    await asyncio.gather(copy(reader, there[1]), copy(there[0], writer))

async def main():
    server = await asyncio.start_server(forward, "", int(sys.argv[1]))
    await server.serve_forever()

asyncio.run(main())
"""


def is_open(address: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, port)) == 0


@contextmanager
def forwarding(gateway: Machine, port: int, machine: Machine) -> Iterator[None]:
    """Forward that port of one machine to the SSH server of the other."""
    program = shlex.join(["python3", "-c", _FORWARDER, str(port), machine.address])
    pid = gateway.execute(f"setsid {program} >/dev/null 2>&1 </dev/null & echo $!")
    try:
        eventually("the port is open", lambda: is_open(gateway.address, port), DEADLINE_S)
        yield
    finally:
        gateway.execute(f"kill {pid}")


def test_a_partition_from_the_gateway_does_not_cut_off_the_harness(
    machines: dict[str, Machine], echo: System, answers: Answer, session: Session
) -> None:
    first, gateway = machines["n1"], machines["n2"]
    port = 2201
    hosts = parse_ssh_hosts(
        f"n1={first.root}@{gateway.address}:{port}/{first.address},n2={gateway.root}@{gateway.address}"
    )
    access = SshAccess(first.keys.identity, gateway.keys.known_hosts, accept_unknown_hosts=True)
    environment = SshEnvironment(hosts, print, echo, access)

    async def test() -> None:
        await environment.cut({"n1": frozenset({"n2"})})
        await answers(environment, "n2", f"reach {first.address}", "no")
        assert await environment.is_running("n1")
        await environment.heal()
        await answers(environment, "n2", f"reach {first.address}", "yes")

    with forwarding(gateway, port, first):
        session(environment, test)


def test_libfaketime_is_used_if_installed_and_reported_if_missing(
    machines: dict[str, Machine], echo: System, ask: Ask, session: Session
) -> None:
    machine = machines["n1"]
    environment = SshEnvironment([machine.host()], print, echo, machine.access(), clock="libfaketime")

    async def shift_s() -> float:
        return float(await ask(environment, "n1", "time")) - time.time()

    async def test() -> None:
        assert abs(await shift_s()) < 5
        await environment.set_clock("n1", ClockSetting(offset_ms=-3_600_000))
        assert abs(await shift_s() + 3600) < 5

    if machine.execute("ls /usr/lib/*/faketime/libfaketimeMT.so.1 2>/dev/null || :"):
        session(environment, test)
    else:
        with pytest.raises(UsageError, match=r"not found on n1: install the package libfaketime"):
            session(environment, test)
