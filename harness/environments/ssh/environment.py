"""The `ssh` environment: nodes on existing machines.

See `connection` for SSH itself, and `installation` for what is installed on a machine and how it is removed.

On each machine, a run uses one directory, iptables chains named after the run, and processes marked with the
directory's name, so all of it can be found and removed even if the harness dies. Nodes run in their own process groups
and survive a lost connection, after which the agent is restarted. No filter rule matches the port of sshd.

While a machine is lost, no new fault is injected. A fault that stays unhealed makes the verdict unknown, but an invalid
history is still reported as invalid. `splitbrain heal` needs the files of `--identity` and `--known-hosts` at the same
paths as the run.

The system's `port` must be reachable from the other nodes and from the harness. Only the other nodes need to reach UDP
port 7001, which receives the probes, and the ports `port` + 2 and `port` + 3, which some built-in systems use. The
harness also connects to `port` + 2 for Redis Sentinel, and to `port` + 3 for NATS.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar

import msgspec
from msgspec.structs import asdict

from splitbrain.harness.agent.deadline import Deadline
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.environments.real.environment import CHAIN_PREFIX, AgentEnvironment
from splitbrain.harness.environments.real.rpc import Channel
from splitbrain.harness.environments.real.tasks import gather_all, run_in_thread
from splitbrain.harness.environments.ssh import installation
from splitbrain.harness.environments.ssh.connection import SshConnection
from splitbrain.harness.environments.ssh.hosts import SshHost, validate_host
from splitbrain.harness.environments.ssh.login import SshAccess, resolve_node_address
from splitbrain.harness.errors import EnvironmentFailure, UsageError, missing_package
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.warnings import TEARDOWN
from splitbrain.harness.systems.base import System

_RESOLVE_DEADLINE_S = 10.0
_TOKEN_DIGITS = 8


class SshEnvironment(AgentEnvironment):
    """An environment of real processes on the user's machines, which need python3, and root or passwordless sudo."""

    name: ClassVar[str] = "ssh"
    capabilities = AgentEnvironment.capabilities - {Capability.CPU_QUOTA}

    def __init__(
        self,
        hosts: Sequence[SshHost],
        say: Callable[[str], None],
        system: System,
        access: SshAccess | None = None,
        clock: str = "node",
        layers: Collection[str] = (),
    ) -> None:
        """Raises `UsageError` if ~/.ssh/config cannot be read."""
        super().__init__(tuple(host.node for host in hosts), say, system, clock=clock, layers=layers)
        self._hosts = {host.node: host for host in hosts}
        self._access = access or SshAccess()
        self._connections = {host.node: SshConnection(host, self._access, say) for host in hosts}
        self.is_formed = system.service is not None
        self._directories: dict[Node, str] = {}
        self._server_ports: dict[Node, int] = {}

    @classmethod
    def why_unavailable(cls) -> str | None:
        try:
            import paramiko  # noqa: F401
        except ImportError as error:
            return missing_package(error) or str(error)
        return None

    @classmethod
    def why_no_layers(cls, service: str | None) -> str | None:
        if not service:
            return service
        return f"it needs a program that splitbrain starts, but systemd starts {service}: define `command`"

    @classmethod
    def why_no_data(cls, service: str | None) -> str | None:
        if not service:
            return service
        return f"this run did not create the data of the service {service}: define `command`"

    # -- setup and teardown

    async def setup(self) -> None:
        """Prepare the machines and start every node. Raises `UsageError` if two hosts are the same machine."""
        await self._require_distinct_machines()
        await gather_all(self._prepare_machine(node) for node in self.nodes)
        await self._connect_agents()
        await self._layers.install(is_machine_shared=True)
        await gather_all(self._start_first_time(node) for node in self.nodes)

    async def _require_distinct_machines(self) -> None:
        """Raise `UsageError` if two hosts have one address. Names that cannot be resolved fail later, on connecting."""
        nodes: dict[str, list[Node]] = {}

        async def resolve(node: Node) -> None:
            with suppress(UsageError, TimeoutError):
                nodes.setdefault(await self._resolve_address(node), []).append(node)

        await gather_all(map(resolve, self.nodes))
        for address, sharing in nodes.items():
            if len(sharing) > 1:
                *first, last = sorted(sharing, key=self.nodes.index)
                names = f"{', '.join(first)} and {last}"
                raise UsageError(f"--hosts: {names} are the same machine, {address}: every node needs its own")

    async def _resolve_address(self, node: Node) -> str:
        """Return the address at which the other nodes reach it. Raises `UsageError`, TimeoutError."""
        resolve = partial(resolve_node_address, self._hosts[node], self._connections[node].endpoint)
        return await run_in_thread("resolve", resolve, Deadline(_RESOLVE_DEADLINE_S))

    async def _prepare_machine(self, node: Node) -> None:
        """Connect to the node's machine, gain root, record the node's location, and install the agent's packages."""
        connection = self._connections[node]
        await connection.connect()
        await connection.gain_root()
        self._server_ports[node] = await connection.server_port()
        address = await self._resolve_address(node)
        directory = await installation.run_directory(connection, self._node_token(node))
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
        self._disconnect_agents()
        outcomes = await gather_all(self._clean_machine(node) for node in self._directories)
        await gather_all(connection.close() for connection in self._connections.values())
        return all(outcomes)

    async def _clean_machine(self, node: Node) -> bool:
        """Remove the run's processes, files and packet filters from the node's machine. Return whether it worked."""
        connection = self._connections[node]
        try:
            await connection.connect()
            await installation.clean(connection, self._directories[node], f"{CHAIN_PREFIX}-{self._node_token(node)}-")
        except (EnvironmentFailure, UsageError) as error:
            self.warnings.add(
                TEARDOWN, f"teardown: {error}", f"`splitbrain heal` removes what is left on {self._hosts[node].host}"
            )
            return False
        return True

    def cleanup_record(self) -> Mapping[str, object]:
        access = {
            # `heal` may be called from another directory.
            name: str(value.resolve()) if isinstance(value, Path) else value
            for name, value in asdict(self._access).items()
        }
        hosts = [{"token": self._node_token(node), "host": asdict(host)} for node, host in self._hosts.items()]
        return {"hosts": hosts, "access": access}

    @classmethod
    async def reclaim(cls, record: Mapping[str, object], say: Callable[[str], None]) -> None:
        """See `Machines.reclaim`. Raises after cleaning every machine that can be reached."""
        run = msgspec.convert(record, _CleanupRecord)
        failures: list[str] = []

        async def clean(machine: _MachineRecord) -> None:
            try:
                await _reclaim_machine(machine, run.access, say)
            except EnvironmentFailure as failure:
                failures.append(str(failure))

        await gather_all(clean(machine) for machine in run.hosts)
        if failures:
            raise EnvironmentFailure("; ".join(dict.fromkeys(failures)))

    # -- nodes

    def _node_token(self, node: Node) -> str:
        """Return the token that names the node's resources. It differs between nodes, which may share a machine."""
        number = f"{self.nodes.index(node):02x}"
        return self._token[: _TOKEN_DIGITS - len(number)] + number

    def _chain_prefix(self, node: Node) -> str:
        # Without the node's name, because the token is unique to it and names of chains are short.
        return f"{CHAIN_PREFIX}-{self._node_token(node)}"

    def _control_port(self, node: Node) -> int:
        return self._server_ports[node]

    async def find_obstacles(self) -> Mapping[str, str]:
        reason = "the output of a systemd service goes to the journal, which is not followed"
        return {**await super().find_obstacles(), **({Capability.LOGS: reason} if self._system.service else {})}

    def _agent_command(self, node: Node) -> list[str]:
        unit = self._system.service
        command = super()._agent_command(node)
        if unit:
            command += ["--service", unit]
        return command

    def _find_upgrade_obstacle(self) -> str | None:
        if self._system.service is not None:
            return f"systemd decides how {self._system.service} is started: upgrade it with a custom fault"
        return super()._find_upgrade_obstacle()

    async def _run_setup_commands(self, node: Node) -> None:
        if self._system.service is None:  # a service has been set up already
            await super()._run_setup_commands(node)

    async def start(self, node: Node) -> None:
        """See `FaultActions.start`. A systemd unit has a command of its own."""
        if self._system.service is None:
            await super().start(node)
        else:
            await self._log_search.prepare_start(node)
            await self._call_agent(node, "start", command=[], variables={})

    async def _open_channel(self, node: Node, command: list[str]) -> Channel:
        """Reconnect if necessary, and start the agent as root, marked so that cleanup finds it."""
        connection = self._connections[node]
        try:
            await connection.connect()
        except UsageError as error:  # the login worked before, so the machine has changed
            raise EnvironmentFailure(str(error)) from error
        full_command = installation.mark_command(self._directories[node], *command)
        return await connection.open_channel(*full_command, as_root=True)


async def _reclaim_machine(machine: _MachineRecord, access: _AccessRecord, say: Callable[[str], None]) -> None:
    """Connect to a machine of a dead run, remove what the run left, and report it. Raises `EnvironmentFailure`."""
    try:
        connection = SshConnection(machine.host, access.access(), say)
        try:
            await connection.connect()
            await connection.gain_root()
            directory = await installation.run_directory(connection, machine.token)
            removed = await installation.clean(connection, directory, f"{CHAIN_PREFIX}-{machine.token}-")
        finally:
            await connection.close()
    except UsageError as error:  # not a mistake of the user now, but something has changed since the run
        raise EnvironmentFailure(str(error)) from error
    for line in removed:
        say(f"{machine.host.node}: {line}")


class _AccessRecord(msgspec.Struct):
    identity: str | None
    known_hosts: str | None
    accept_unknown_hosts: bool

    def access(self) -> SshAccess:
        """Return the recorded SSH login options as an `SshAccess`."""
        return SshAccess.from_names(self.identity, self.known_hosts, self.accept_unknown_hosts)


class _MachineRecord(msgspec.Struct):
    token: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{8}\Z")]
    host: SshHost

    def __post_init__(self) -> None:
        validate_host(self.host)


class _CleanupRecord(msgspec.Struct):
    hosts: list[_MachineRecord]
    access: _AccessRecord
