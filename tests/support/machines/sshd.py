"""Machines with an OpenSSH server for tests: in network namespaces, without root, and in containers.

Does not use the project's own way to reach and prepare machines, because it checks that.

In a namespace, a machine has its own user, network, mount and process namespaces, and a veth pair to a bridge in the
private namespace of the tests marked `local`. There sshd works only if it is not root, because root would drop its
privileges, and setgroups is forbidden where only one user is mapped. So the user is `admin`, who has the namespace's
capabilities from the start, and `sudo` does nothing. In a container, accounts and sudo are real.
"""

from __future__ import annotations

import asyncio
import io
import secrets
import shlex
import shutil
import socket
import subprocess
import sys
import tarfile
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import cache, partial
from ipaddress import IPv4Network
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker import resources
from splitbrain.harness.environments.docker.base_image import ensure_base_image, image_id
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import archive_context, context_digest
from splitbrain.harness.environments.docker.resources import RUN_LABEL
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.ssh.connection import SshConnection
from splitbrain.harness.environments.ssh.hosts import SshHost
from splitbrain.harness.environments.ssh.login import SshAccess
from support.machines.leftovers import engine_client
from support.processes.waiting import eventually, only_builder

if TYPE_CHECKING:
    from docker import DockerClient

DEADLINE_S = 30.0
_BUILD_DEADLINE_S = 600.0
_SUBNET = IPv4Network("10.214.0.0/24")
_FIRST_HOST = 11
_BRIDGE = "sshd0"
_PATH = "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
_CONTAINER_KEYS = "/etc/ssh/keys"


@dataclass(frozen=True, slots=True)
class Keys:
    """A user's key for all machines of a test, and the server's host key, which is in `known_hosts`."""

    directory: Path

    @classmethod
    def made(cls, directory: Path) -> Keys:
        directory.mkdir(parents=True)
        keys = cls(directory)
        if not keys.identity.exists():
            generate_key(keys.identity)
        shutil.copy(keys.identity.with_suffix(".pub"), directory)
        generate_key(keys.host)
        return keys

    @property
    def identity(self) -> Path:
        return self.directory.parent / "user"

    @property
    def host(self) -> Path:
        return self.directory / "host"

    @property
    def known_hosts(self) -> Path:
        return self.directory.parent / "known_hosts"

    def know(self, address: str) -> None:
        with self.known_hosts.open("a") as file:
            file.write(f"{address} {self.host.with_suffix('.pub').read_text()}")


def generate_key(path: Path) -> None:
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(path)], check=True, timeout=DEADLINE_S)


@dataclass(frozen=True)
class Machine:
    """A machine with an SSH server on port 22 of its address."""

    node: Node
    address: str
    keys: Keys
    root: str
    """A user who is root or may use sudo without a password."""
    container: str = ""
    """The name of the container; empty for a machine in a namespace."""

    def host(self, user: str | None = None) -> SshHost:
        return SshHost(self.node, self.address, user or self.root)

    def access(self) -> SshAccess:
        return SshAccess(self.keys.identity, self.keys.known_hosts)

    def execute(self, script: str) -> str:
        """Run the shell script with OpenSSH's own client, and return what it prints."""
        options = ["-o", f"UserKnownHostsFile={self.keys.known_hosts}", "-o", "BatchMode=yes", "-F", "none"]
        options += ["-o", "KexAlgorithms=curve25519-sha256"]  # the default takes a tenth of a second on each side
        command = ["ssh", *options, "-i", str(self.keys.identity), f"{self.root}@{self.address}", script]
        return subprocess.run(command, check=True, capture_output=True, text=True, timeout=DEADLINE_S).stdout

    def options(self) -> list[str]:
        """Return the options needed to reach it, in addition to --hosts."""
        return ["--identity", str(self.keys.identity), "--known-hosts", str(self.keys.known_hosts)]


def connected(machine: Machine, test: Callable[[SshConnection], Awaitable[None]], user: str | None = None) -> None:
    """Run the test with a connection to the machine."""

    async def main() -> None:
        connection = SshConnection(machine.host(user), machine.access(), print)
        try:
            await connection.connect()
            await test(connection)
        finally:
            await connection.close()

    asyncio.run(main())


def hosts_option(machines: Mapping[Node, Machine], user: str | None = None) -> str:
    """Return the machines in the format of --hosts."""
    return ",".join(f"{node}={user or machine.root}@{machine.address}" for node, machine in machines.items())


def _configuration(keys: str, variables: Mapping[str, str]) -> str:
    """Return the text of sshd_config; `keys` is the directory of the keys on the machine."""
    set_variables = f"SetEnv {shlex.join(f'{name}={value}' for name, value in variables.items())}" if variables else ""
    return f"""\
HostKey {keys}/host
AuthorizedKeysFile {keys}/user.pub
StrictModes no
UsePAM no
PasswordAuthentication no
KbdInteractiveAuthentication no
PidFile none
MaxStartups 100
Subsystem sftp /usr/lib/openssh/sftp-server
{set_variables}
"""


# -- in namespaces

_SERVER = shutil.which("sshd", path="/usr/sbin:/usr/local/sbin:/usr/bin")

_UID = "1000"
_FIRST_STAGE = f"""
mount --bind passwd /etc/passwd
exec unshare --user --map-user={_UID} --map-group={_UID} --net --keep-caps sh -eu ./second
"""
_SECOND_STAGE = """
ip link set lo up
: >unplugged
until ip link show eth0 >/dev/null 2>&1; do sleep 0.01; done
ip address add "$ADDRESS" dev eth0
ip link set eth0 up
exec unshare --pid --fork --kill-child --mount --mount-proc "$SERVER" -D -e -f "$PWD/sshd_config"
"""


@cache
def no_namespaces() -> str | None:
    """Return in one line why machines in namespaces are not possible; None if they are."""
    if _SERVER is None:
        return "sshd is not installed: install the package openssh-server"
    if (reason := namespaces.why_unavailable()) is not None:
        return reason
    stages = ("unshare", "--mount", "unshare", "--user", f"--map-user={_UID}", f"--map-group={_UID}", "--net")
    probe = [*stages, "--keep-caps", "unshare", "--pid", "--fork", "--mount", "--mount-proc", "true"]
    outside = () if namespaces.is_inside() else ("unshare", "--user", "--map-root-user", "--net", "--pid", "--fork")
    try:
        subprocess.run([*outside, *probe], check=True, capture_output=True, text=True, timeout=DEADLINE_S)
    except subprocess.CalledProcessError as error:
        return f"no machine in namespaces: {str(error.stderr).strip().splitlines()[-1]}"
    return None


@contextmanager
def namespace_machines(nodes: tuple[Node, ...], directory: Path) -> Iterator[dict[Node, Machine]]:
    """Provide one machine for each node while the context lasts. Call it inside the private namespace."""
    _ip("link", "add", _BRIDGE, "type", "bridge")
    machines: dict[Node, Machine] = {}
    try:
        _ip("address", "add", f"{_SUBNET[1]}/{_SUBNET.prefixlen}", "dev", _BRIDGE)
        _ip("link", "set", _BRIDGE, "up")
        with ExitStack() as stack:
            for index, node in enumerate(nodes, _FIRST_HOST):
                machine = Machine(node, str(_SUBNET[index]), Keys.made(directory / node), "admin")
                stack.enter_context(_running(machine))
                machines[node] = machine
            yield machines
    finally:
        _ip("link", "delete", _BRIDGE)


@contextmanager
def _running(machine: Machine) -> Iterator[None]:
    directory = machine.keys.directory
    _furnish(machine, directory)
    cable = f"to{machine.address.rpartition('.')[2]}"
    with (directory / "sshd.log").open("wb") as log:
        process = subprocess.Popen(
            ["unshare", "--mount", "sh", "-euc", _FIRST_STAGE],
            cwd=directory,
            env={"PATH": _PATH, "ADDRESS": f"{machine.address}/{_SUBNET.prefixlen}", "SERVER": str(_SERVER)},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        eventually("it has a network of its own", (directory / "unplugged").exists, DEADLINE_S)
        _ip("link", "add", cable, "type", "veth", "peer", "name", "eth0", "netns", str(process.pid))
        _ip("link", "set", cable, "master", _BRIDGE, "up")
        eventually("sshd listens", lambda: answers(machine.address), DEADLINE_S)
        yield
    finally:
        process.kill()  # which ends the machine's process 1, and so all of its processes
        process.wait(DEADLINE_S)
        # The kernel removes the veth pair with the namespace, but with a delay, and the next machine reuses its name.
        subprocess.run(["ip", "link", "delete", cable], capture_output=True, timeout=DEADLINE_S, check=False)


def _furnish(machine: Machine, directory: Path) -> None:
    """Create the machine's own files."""
    for folder in ("bin", "tmp"):
        (directory / folder).mkdir()
    variables = {
        "PATH": f"{directory}/bin:{Path(sys.base_prefix, 'bin')}:{_PATH}",
        "TMPDIR": f"{directory}/tmp",
        "XTABLES_LOCKFILE": "/dev/null",
    }
    accounts = [line for line in Path("/etc/passwd").read_text().splitlines() if line.split(":")[2] != _UID]
    texts = {
        "passwd": "\n".join([*accounts, f"{machine.root}:x:{_UID}:{_UID}::{directory}:/bin/sh", ""]),
        "sshd_config": _configuration(str(directory), variables),
        "bin/sudo": '#!/bin/sh\nshift\nexec "$@"\n',
        "second": _SECOND_STAGE,
    }
    for name, text in texts.items():
        (directory / name).write_text(text)
    (directory / "bin" / "sudo").chmod(0o755)
    machine.keys.know(machine.address)


def _ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, timeout=DEADLINE_S)


# -- in containers

_DOCKERFILE = f"""\
ARG BASE_IMAGE
FROM ${{BASE_IMAGE}}
LABEL splitbrain.image=sshd
RUN apt-get update \\
 && apt-get install -y --no-install-recommends openssh-server sudo python3 iptables iproute2 \\
 && rm -rf /var/lib/apt/lists/* /etc/ssh/ssh_host_* && mkdir -p /run/sshd {_CONTAINER_KEYS} \\
 && useradd -m -s /bin/sh -p '*' admin && useradd -m -s /bin/sh -p '*' guest \\
 && echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
"""
_SERVER_COMMAND = f"/usr/sbin/sshd -D -e -f {_CONTAINER_KEYS}/sshd_config"
_FIRST_PROCESS = f"""
trap 'exit 0' TERM
{_SERVER_COMMAND} &
while :; do
    sleep 3600 &
    wait $!
done
"""
"""Reaps orphans, and outlives the server."""

_CAPABILITIES = ["NET_ADMIN", "SYS_CHROOT", "SETUID", "SETGID", "CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL"]
"""NET_ADMIN for packet filters; the others for sshd and sudo."""


@contextmanager
def container_machines(nodes: tuple[Node, ...], directory: Path) -> Iterator[dict[Node, Machine]]:
    """Provide one container for each node on a private network, labelled like those of the harness."""
    run = f"splitbrain-{secrets.token_hex(4)}"
    with only_builder():
        image = asyncio.run(_image())
    with engine_client() as client:
        try:
            subnet = resources.create_network(client, run, None, internal=True)
            machines = {}
            for index, node in enumerate(nodes, _FIRST_HOST):
                keys = Keys.made(directory / node)
                machines[node] = machine = Machine(node, str(subnet[index]), keys, "root", f"{run}-{node}")
                machine.keys.know(machine.address)
                _start_container(client, run, image, machine)
            for machine in machines.values():
                eventually("sshd listens", partial(answers, machine.address), DEADLINE_S)
            yield machines
        finally:
            for container in resources.list_containers(client, run):
                resources.remove_container(client, container)
            for network in resources.list_networks(client, run):
                resources.remove_network(client, network)


def _start_container(client: DockerClient, run: str, image: str, machine: Machine) -> None:
    container = client.containers.create(
        image,
        ["sh", "-c", _FIRST_PROCESS],
        name=machine.container,
        hostname=machine.node,
        labels={RUN_LABEL: run},  # without an owner, so that no harness removes them
        cap_drop=["ALL"],
        cap_add=_CAPABILITIES,
        network=run,
        networking_config={run: client.api.create_endpoint_config(ipv4_address=machine.address)},
    )
    directory = machine.keys.directory
    (directory / "sshd_config").write_text(_configuration(_CONTAINER_KEYS, {}))
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name in ("sshd_config", "host", "user.pub"):
            tar.add(directory / name, arcname=name, filter=_of_root)
    container.put_archive(_CONTAINER_KEYS, packed.getvalue())
    container.start()


def _of_root(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    return member


async def _image() -> str:
    """Return the tag of an image with sshd, after building it if necessary."""
    engine = DockerEngine()
    base = await ensure_base_image(engine, print, None)
    context = {"Dockerfile": _DOCKERFILE.encode()}
    tag = f"splitbrain-sshd:{context_digest(context, str(await image_id(engine, base)))}"
    if not await image_id(engine, tag):

        def build(client: DockerClient) -> None:
            file = io.BytesIO(archive_context(context))
            client.images.build(fileobj=file, custom_context=True, buildargs={"BASE_IMAGE": base}, tag=tag, rm=True)

        await engine.call(f"build {tag}", build, _BUILD_DEADLINE_S)
    return tag


_RULES = """
PATH=$PATH:/usr/sbin:/sbin
iptables -N KEEP
iptables -A INPUT -s 192.0.2.7/32 -j KEEP
iptables -A KEEP -m comment --comment "not ours -j SB-00000000-partition" -j DROP
iptables -A INPUT -s 192.0.2.8/32 -j DROP
"""


def have_rules(machines: Mapping[Node, Machine]) -> None:
    """Add foreign packet filters to each machine, which the harness must not touch."""
    for machine in machines.values():
        machine.execute(_RULES)


# -- failures of a machine

_KILL_SERVERS = """
for file in /proc/[0-9]*/cmdline; do
    case $(tr '\\0' ' ' <"$file" 2>/dev/null) in
    PATTERN) pid=${file#/proc/} && kill -9 "${pid%/cmdline}" && echo killed || true ;;
    esac
done
"""
_LISTENER = "sshd*listener*"
_SESSIONS = "sshd*@* | sshd*\\[priv\\]*"
_DROP = "INPUT -p tcp --dport 22 -j DROP"


def from_outside(machine: Machine, script: str) -> str:
    """Run the shell script through the engine, which needs no SSH server, and return what it prints."""
    with engine_client() as client:
        code, output = client.containers.get(machine.container).exec_run(["sh", "-euc", script])
    assert code == 0, output.decode()
    return str(output.decode())


def cut_sessions(machine: Machine) -> None:
    """Kill the server processes of all sessions, but not the server itself."""
    assert from_outside(machine, _KILL_SERVERS.replace("PATTERN", _SESSIONS)), "there was no session"


def stop_server(machine: Machine) -> None:
    """Kill the server, then all its sessions."""
    for pattern in (_LISTENER, _SESSIONS):
        assert from_outside(machine, _KILL_SERVERS.replace("PATTERN", pattern)), f"there was no {pattern}"


def start_server(machine: Machine) -> None:
    """Start the server again."""
    from_outside(machine, f"{_SERVER_COMMAND} >/dev/null 2>&1 &")
    eventually("sshd listens", partial(answers, machine.address), DEADLINE_S)


@contextmanager
def unreachable(machine: Machine) -> Iterator[None]:
    """Silently drop all packets to the machine's server."""
    from_outside(machine, f"iptables -I {_DROP}")
    try:
        yield
    finally:
        from_outside(machine, f"iptables -D {_DROP}")


# -- waiting


def answers(address: str) -> bool:
    """Return whether an SSH server answers at the address."""
    with suppress(OSError), closing(socket.create_connection((address, 22), 1.0)) as connection:
        return connection.recv(4) == b"SSH-"
    return False
