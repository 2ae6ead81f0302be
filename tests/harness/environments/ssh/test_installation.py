"""Installing on a machine, and removing exactly what was installed."""

from __future__ import annotations

import asyncio
import re
import secrets
import subprocess
import sysconfig
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from splitbrain.harness.environments.ssh import installation as ssh_machine
from splitbrain.harness.environments.ssh.connection import SshConnection
from splitbrain.harness.environments.ssh.installation import (
    clean,
    create_directory,
    install,
    interpreter,
    mark_command,
    node_directory,
    package_files,
    run_directory,
)
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from support.machines.sshd import DEADLINE_S, Machine
from support.processes.waiting import async_eventually

pytestmark = pytest.mark.usefixtures("own_home")

Test = Callable[[SshConnection, str, str], Awaitable[None]]


def on(machine: Machine, test: Test, user: str | None = None) -> None:
    """Run the test with a connection, a run's directory and the prefix of its chains; then clean up."""

    async def main() -> None:
        connection = SshConnection(machine.host(user), machine.access(), print)
        try:
            await connection.connect()
            await connection.gain_root()
            token = secrets.token_hex(4)
            directory, prefix = await run_directory(connection, token), f"SB-{token}-"
            try:
                await test(connection, directory, prefix)
            finally:
                await clean(connection, directory, prefix)
        finally:
            await connection.close()

    asyncio.run(main())


@pytest.fixture
def machine(machines: dict[str, Machine]) -> Machine:
    return machines["n2"]


async def shell(connection: SshConnection, script: str) -> str:
    return await connection.run("sh", "-c", script, as_root=True)


async def begun(connection: SshConnection, *command: str) -> int:
    """Start a process that outlives the session and has no pid file, and return its pid."""
    return int(await connection.run("sh", "-c", 'setsid "$@" >/dev/null 2>&1 </dev/null & echo $!', "sh", *command))


async def alive(connection: SshConnection, pid: int) -> bool:
    state = await shell(connection, f"sed 's/.*) //; s/ .*//' /proc/{pid}/stat 2>/dev/null || :")
    return state not in ("", "Z", "X")


# -- installing


def test_a_machine_gets_our_sources_and_the_library() -> None:
    files = asyncio.run(package_files(sysconfig.get_config_var("SOABI")))
    nested = "splitbrain/raft_impl/storage/wal.py"
    assert {"splitbrain/raft_impl/__main__.py", nested, "msgspec/__init__.py"} <= set(files)


def test_an_installed_machine_can_run_a_node_and_its_files_are_private(machine: Machine) -> None:
    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        await install(connection, directory)
        assert await connection.run("stat", "-c", "%a", directory) == "700"
        asked = mark_command(directory, interpreter(directory), "-m", "splitbrain.raft_impl", "--help")
        assert "--election-ms" in await connection.run(*asked, as_root=True)
        with pytest.raises(EnvironmentFailure, match="File exists"):
            await install(connection, directory)

    on(machine, test)


@pytest.fixture
def python(machine: Machine) -> str:
    """Return where a script hides the machine's own python3."""
    if machine.root == "root":
        pytest.skip("the machine's own programs are as they are")
    return str(machine.keys.directory / "bin" / "python3")


@pytest.mark.parametrize(
    ("script", "said"),
    [
        ("#!/bin/sh\necho 3 9 cpython-39 /bin/python3\n", r"^n2: needs python3 3\.11 or newer, but has 3\.9$"),
        ("#!/bin/sh\necho 2 7 None /bin/python3\n", r"^n2: needs python3 3\.11 or newer, but has 2\.7$"),
    ],
)
def test_an_old_python_is_reported(machine: Machine, python: str, script: str, said: str) -> None:
    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        with pytest.raises(UsageError, match=said):
            await install(connection, directory)

    Path(python).write_text(script)
    Path(python).chmod(0o755)
    try:
        on(machine, test)
    finally:
        Path(python).unlink()


def test_a_missing_python_is_reported(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh_machine, "_QUERY_PYTHON_SCRIPT", f"PATH=/nowhere\n{ssh_machine._QUERY_PYTHON_SCRIPT}")

    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        with pytest.raises(UsageError, match=r"^n2: needs python3 .*, but has none: install the package python3$"):
            await install(connection, directory)

    on(machine, test)


def test_a_missing_venv_module_is_reported(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        ssh_machine,
        "_CREATE_VENV_SCRIPT",
        ssh_machine._CREATE_VENV_SCRIPT.replace("import venv", "import venv_that_is_missing"),
    )

    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        with pytest.raises(UsageError, match=r"^n2: /\S+ has no module venv: install the package python3-venv there$"):
            await install(connection, directory)

    on(machine, test)


# -- cleaning

FOREIGN_RULES = r"""
*filter
:FOREIGN - [0:0]
:SB-00000000-n1-partition - [0:0]
-A INPUT -s 192.0.2.1/32 -m comment --comment "a \"b\" -j PREFIXn1-x" -j FOREIGN
-A INPUT -s 192.0.2.2/32 -j SB-00000000-n1-partition
-A FOREIGN -p tcp -m tcp --dport 9 -j DROP
-A SB-00000000-n1-partition -j RETURN
COMMIT
*mangle
-A PREROUTING -s 192.0.2.5/32 -j MARK --set-xmark 0x1/0xffffffff
COMMIT
"""
OUR_RULES = """
*filter
:PREFIXn1-partition - [0:0]
:PREFIXn1-clients - [0:0]
-I INPUT 1 -j PREFIXn1-partition
-I INPUT 1 -j PREFIXn1-clients
-A OUTPUT -d 192.0.2.3/32 -j PREFIXn1-clients
-A FOREIGN -j PREFIXn1-partition
-A PREFIXn1-partition -s 192.0.2.4/32 -j DROP
-A PREFIXn1-clients -g PREFIXn1-partition
COMMIT
*mangle
:PREFIXn1-delay - [0:0]
-A PREROUTING -j PREFIXn1-delay
-A PREFIXn1-delay -j MARK --set-xmark 0x7/0xffffffff
COMMIT
"""


async def rules(connection: SshConnection) -> str:
    """Return all rules without timestamps and packet counters."""
    saved = await shell(connection, "PATH=$PATH:/usr/sbin:/sbin iptables-save")
    return "\n".join(re.sub(r"\[\d+:\d+\]", "[]", line) for line in saved.splitlines() if not line.startswith("#"))


async def restore(connection: SshConnection, text: str, prefix: str) -> None:
    script = "PATH=$PATH:/usr/sbin:/sbin iptables-restore --noflush"
    await connection.run("sh", "-c", script, stdin=text.replace("PREFIX", prefix).encode(), as_root=True)


async def flush(connection: SshConnection) -> None:
    await shell(connection, "PATH=$PATH:/usr/sbin:/sbin; iptables -F && iptables -X && iptables -t mangle -F")


def test_only_our_chains_are_removed(machine: Machine) -> None:
    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        await restore(connection, FOREIGN_RULES, prefix)
        try:
            before = await rules(connection)
            await restore(connection, OUR_RULES, prefix)
            assert await rules(connection) != before
            removed = await clean(connection, directory, prefix)
            assert await rules(connection) == before
            assert sorted(removed) == [f"removed chain {prefix}n1-{kind}" for kind in ("clients", "delay", "partition")]
            assert await clean(connection, directory, prefix) == []
            assert await rules(connection) == before
        finally:
            await flush(connection)

    on(machine, test)


def test_our_chains_of_ipv6_are_removed_too(machine: Machine) -> None:
    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        ip6tables, chain = "PATH=$PATH:/usr/sbin:/sbin ip6tables", f"{prefix}n1-partition"
        await shell(connection, f"{ip6tables} -N {chain} && {ip6tables} -I INPUT -j {chain}")
        assert await clean(connection, directory, prefix) == [f"removed IPv6 chain {chain}"]
        assert prefix not in await shell(connection, f"{ip6tables} -S")

    on(machine, test)


def test_only_our_processes_are_killed(machine: Machine) -> None:
    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        nodes = node_directory(directory, "n2")
        await create_directory(connection, directory)
        await connection.run("mkdir", "-p", nodes)
        ours = await begun(connection, *mark_command(directory, "sh", "-c", "sleep 600 & wait"))
        wiped = await begun(connection, "env", "-i", "sleep", "600")
        foreign = await begun(connection, "sh", "-c", "sleep 600 & wait", directory)
        another = await begun(connection, *mark_command(f"{directory}-mine", "sleep", "600"))
        started = await shell(connection, f"sed 's/.*) //' /proc/{wiped}/stat | cut -d ' ' -f 20")
        # One is of our process, one has a pid that was reused, and one is incomplete.
        await shell(connection, f"echo {wiped} {started} >{nodes}/node.pid")
        await shell(connection, f"echo {foreign} 1 >{nodes}/slow.pid; : >{nodes}/memory.pid")
        removed = await clean(connection, directory, prefix)
        assert f"killed process {ours} (sh)" in removed
        assert f"killed process {wiped} (sleep)" in removed
        assert len([line for line in removed if line.startswith("killed")]) == 3  # and the child of the first
        assert not await alive(connection, ours)
        assert not await alive(connection, wiped)
        assert await alive(connection, foreign)
        assert await alive(connection, another)
        assert await clean(connection, directory, prefix) == []
        await shell(connection, f"kill -9 -{foreign} -{another}")

    on(machine, test)


def test_stopped_processes_and_their_children_are_killed(machine: Machine) -> None:
    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        pid = await begun(connection, *mark_command(directory, "sh", "-c", "trap '' TERM HUP; sleep 600 & wait"))
        await shell(connection, f"kill -STOP -{pid}")
        removed = await clean(connection, directory, prefix)
        assert len(removed) == 2
        assert not await alive(connection, pid)

    on(machine, test)


def test_an_incomplete_installation_is_removed(machine: Machine) -> None:
    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        await create_directory(connection, directory)
        await connection.upload({"venv/half": b"import"}, directory)
        beside = f"{directory[:-1]}~"
        await connection.run("mkdir", beside)
        assert await clean(connection, directory, prefix) == [f"removed {directory}"]
        assert await clean(connection, directory, prefix) == []
        await connection.run("rmdir", beside)

    on(machine, test)


@pytest.mark.parametrize("plant", ['mv "$0" "$0.old"; mkdir "$0"', 'mv "$0" "$0.old"; cp -a "$0.old" "$0"'])
def test_a_directory_that_only_has_our_name_is_kept(machine: Machine, plant: str) -> None:
    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        await create_directory(connection, directory)
        await connection.run("sh", "-ec", f'{plant}; touch "$0/notes"', directory)
        await clean(connection, directory, prefix)
        assert await connection.run("ls", directory) == "notes"
        await connection.run("rm", "-r", directory, f"{directory}.old")

    on(machine, test)


def test_the_files_behind_a_mount_are_kept_however_its_path_is_spelled(machine: Machine) -> None:
    if machine.root == "root":
        pytest.skip("a container may not mount")

    async def test(connection: SshConnection, _: str, prefix: str) -> None:
        parent = await connection.run("mktemp", "-d")
        directory = f"{parent}/link//splitbrain-0a1b2c3d"
        await shell(connection, f"cd {parent} && mkdir 'a b' mine && touch mine/notes && ln -s 'a b' link")
        await create_directory(connection, directory)
        await shell(connection, f"mkdir {directory}/data && mount --bind {parent}/mine {directory}/data")
        await clean(connection, directory, prefix)
        assert await shell(connection, f"ls {parent}/mine {parent}/link/ | grep -v : | xargs") == "notes"
        await connection.run("rm", "-r", parent)

    on(machine, test)


def test_links_are_not_followed_when_removing(machine: Machine) -> None:
    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        kept = await connection.run("mktemp", "-d")
        await connection.run("touch", f"{kept}/file")
        await connection.run("ln", "-s", kept, directory)
        await clean(connection, directory, prefix)
        assert await connection.run("ls", kept) == "file"
        await connection.run("rm", "-r", directory, kept)

    on(machine, test)


@pytest.mark.parametrize(
    ("directory", "prefix"),
    [("/", "SB-0a1b2c3d-"), ("/var/tmp/other", "SB-0a1b2c3d-"), ("", "SB-0a1b2c3d-"), ("/a/splitbrain-0a1b2c3d", "")],
)
def test_foreign_directories_and_prefixes_are_refused(directory: str, prefix: str) -> None:
    script = ["sh", str(ssh_machine._CLEAN_SCRIPT), directory, prefix]
    done = subprocess.run(script, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert (done.returncode, done.stdout) == (64, "")


def test_installing_and_cleaning_work_with_sudo(machine: Machine) -> None:
    if machine.root != "root":
        pytest.skip("a namespace has one user only")

    async def test(connection: SshConnection, directory: str, prefix: str) -> None:
        await install(connection, directory)
        await shell(connection, f"mkdir -p {directory}/nodes/n2/data && chmod 700 {directory}/nodes")
        command = mark_command(directory, "setsid", "sleep", "600")
        channel = await connection.open_channel(*command, as_root=True)
        mark = f"grep -qsF SPLITBRAIN_DIRECTORY={directory} /proc/[0-9]*/environ && echo yes || :"
        await async_eventually("it is there", lambda: marked(connection, mark), DEADLINE_S)
        channel.close()
        removed = await clean(connection, directory, prefix)
        assert removed[-1] == f"removed {directory}"
        assert removed[0].startswith("killed process ")
        assert await clean(connection, directory, prefix) == []

    on(machine, test, "admin")


async def marked(connection: SshConnection, script: str) -> bool:
    return await shell(connection, script) == "yes"
