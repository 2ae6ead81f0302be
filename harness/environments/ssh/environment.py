"""The `ssh` environment: machines that exist already.

Not responsible for connections (`connection`), or for what is installed on a machine and removed again (`machine`).

On each machine everything of ours is in one directory, in iptables chains named after the run, and in processes marked
with the directory's name, so it can be found and removed whatever became of the harness. Nodes run in their own process
groups and survive a lost connection, after which the agent is started again. No rule of ours matches the port of sshd.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar

import msgspec
from msgspec.structs import asdict

from splitbrain.harness.environments.agent_environment import PREFIX, AgentEnvironment
from splitbrain.harness.environments.agent_link import Channel
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.environments.concurrency import all_of, in_thread
from splitbrain.harness.environments.location import NodeLocation
from splitbrain.harness.environments.ssh import installation
from splitbrain.harness.environments.ssh.authentication import SshAccess, node_address
from splitbrain.harness.environments.ssh.connection import SshConnection
from splitbrain.harness.environments.ssh.hosts import SshHost, require_host
from splitbrain.harness.errors import EnvironmentFailure, UsageError, missing_package
from splitbrain.harness.systems.base import System

_RESOLVE_DEADLINE_S = 10.0
_TOKEN_DIGITS = 8


class SshEnvironment(AgentEnvironment):
    """Real processes on other people's machines, which need python3, and root or a sudo without a password."""

    name: ClassVar[str] = "ssh"
    capabilities = AgentEnvironment.capabilities - {Capability.CPU_QUOTA}

    def __init__(
        self,
        hosts: Sequence[SshHost],
        say: Callable[[str], None],
        system: System,
        access: SshAccess | None = None,
        clock: str = "node",
    ) -> None:
        """Raises `UsageError` if ~/.ssh/config cannot be read."""
        super().__init__(tuple(host.node for host in hosts), say, system, clock=clock)
        self._hosts = {host.node: host for host in hosts}
        self._access = access or SshAccess()
        self._connections = {host.node: SshConnection(host, self._access, say) for host in hosts}
        self.is_formed = system.service is not None
        self._directories: dict[Node, str] = {}
        self._server_ports: dict[Node, int] = {}

    @classmethod
    def unavailable(cls) -> str | None:
        try:
            import paramiko  # noqa: F401
        except ImportError as error:
            return missing_package(error) or str(error)
        return None

    # -- setup and teardown

    async def setup(self) -> None:
        await self._require_distinct_machines()
        await all_of(self._prepare_machine(node) for node in self.nodes)
        await self._attach()
        await all_of(self._prepare(node) for node in self.nodes)

    async def _require_distinct_machines(self) -> None:
        """Raise `UsageError` if two hosts have one address. Names that cannot be resolved fail later, on connecting."""
        nodes: dict[str, list[Node]] = {}

        async def resolve(node: Node) -> None:
            with suppress(UsageError, TimeoutError):
                nodes.setdefault(await self._resolve(node), []).append(node)

        await all_of(map(resolve, self.nodes))
        for address, twins in nodes.items():
            if len(twins) > 1:
                *first, last = sorted(twins, key=self.nodes.index)
                names = f"{', '.join(first)} and {last}"
                raise UsageError(f"--hosts: {names} are the same machine, {address}: every node needs its own")

    async def _resolve(self, node: Node) -> str:
        """Return the address at which the other nodes reach it. Raises `UsageError`, TimeoutError."""
        resolve = partial(node_address, self._hosts[node], self._connections[node].endpoint)
        return await in_thread("resolve", resolve, _RESOLVE_DEADLINE_S)

    async def _prepare_machine(self, node: Node) -> None:
        connection = self._connections[node]
        await connection.connect()
        await connection.gain_root()
        self._server_ports[node] = await connection.server_port()
        address = await self._resolve(node)
        directory = await installation.run_directory(connection, self._token_of(node))
        self._directories[node] = directory
        self._locations[node] = NodeLocation(
            node,
            address,
            self._system.port,
            installation.node_directory(directory, node),
            installation.interpreter(directory),
        )
        await installation.install(connection, directory)

    async def teardown(self) -> bool:
        await self._begin_teardown()
        self._detach()
        outcomes = await all_of(self._clean(node) for node in self._directories)
        await all_of(connection.close() for connection in self._connections.values())
        return all(outcomes)

    async def _clean(self, node: Node) -> bool:
        connection = self._connections[node]
        try:
            await connection.connect()
            await installation.clean(connection, self._directories[node], f"{PREFIX}-{self._token_of(node)}-")
        except (EnvironmentFailure, UsageError) as error:
            self.say(f"teardown: {error}; `splitbrain heal` removes what is left on {self._hosts[node].host}")
            return False
        return True

    def remains(self) -> Mapping[str, object]:
        access = {
            # `heal` may be called from another directory.
            name: str(value.resolve()) if isinstance(value, Path) else value
            for name, value in asdict(self._access).items()
        }
        hosts = [{"token": self._token_of(node), "host": asdict(host)} for node, host in self._hosts.items()]
        return {"hosts": hosts, "access": access}

    @classmethod
    async def reclaim(cls, remains: Mapping[str, object], say: Callable[[str], None]) -> None:
        """See `Machines.reclaim`. Raises after cleaning every machine that can be reached."""
        left = msgspec.convert(remains, _Remains)
        failures: list[str] = []

        async def clean(abandoned: _Machine) -> None:
            try:
                await _reclaim_machine(abandoned, left.access, say)
            except EnvironmentFailure as failure:
                failures.append(str(failure))

        await all_of(clean(abandoned) for abandoned in left.hosts)
        if failures:
            raise EnvironmentFailure("; ".join(dict.fromkeys(failures)))

    # -- nodes

    def _token_of(self, node: Node) -> str:
        """Return the name of the node's resources on its machine, which another node may share."""
        number = f"{self.nodes.index(node):02x}"
        return self._token[: _TOKEN_DIGITS - len(number)] + number

    def _prefix(self, node: Node) -> str:
        # Without the node's name, because the token is unique to it and names of chains are short.
        return f"{PREFIX}-{self._token_of(node)}"

    def _control_port(self, node: Node) -> int:
        return self._server_ports[node]

    def _agent_command(self, node: Node) -> list[str]:
        unit = self._system.service
        return [*super()._agent_command(node), *(["--service", unit] if unit else [])]

    async def start(self, node: Node) -> None:
        """See `FaultActions.start`. A systemd unit has a command of its own."""
        if self._system.service is None:
            await super().start(node)
        else:
            await self._ask(node, "start", command=[], variables={})

    async def _open_channel(self, node: Node, command: list[str]) -> Channel:
        connection = self._connections[node]
        try:
            await connection.connect()
        except UsageError as error:  # it let us in before, so the machine has changed
            raise EnvironmentFailure(str(error)) from error
        whole = installation.with_variables(self._directories[node], *command)
        return await connection.open_channel(*whole, as_root=True)


async def _reclaim_machine(abandoned: _Machine, access: _Access, say: Callable[[str], None]) -> None:
    try:
        connection = SshConnection(abandoned.host, access.access(), say)
        try:
            await connection.connect()
            await connection.gain_root()
            directory = await installation.run_directory(connection, abandoned.token)
            removed = await installation.clean(connection, directory, f"{PREFIX}-{abandoned.token}-")
        finally:
            await connection.close()
    except UsageError as error:  # not a mistake of the user now, but something has changed since the run
        raise EnvironmentFailure(str(error)) from error
    for line in removed:
        say(f"{abandoned.host.node}: {line}")


class _Access(msgspec.Struct):
    identity: str | None
    known_hosts: str | None
    accept_unknown_hosts: bool

    def access(self) -> SshAccess:
        return SshAccess.of(self.identity, self.known_hosts, self.accept_unknown_hosts)


class _Machine(msgspec.Struct):
    token: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{8}\Z")]
    host: SshHost

    def __post_init__(self) -> None:
        require_host(self.host)


class _Remains(msgspec.Struct):
    hosts: list[_Machine]
    access: _Access
