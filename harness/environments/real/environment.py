"""The base class of environments with real nodes, in which an agent beside each node carries out all actions.

The subclasses for `local`, `docker` and `ssh` provide the machines and the channels to their agents.
"""

from __future__ import annotations

import json
import secrets
import subprocess
import threading
from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from itertools import compress
from pathlib import Path, PurePosixPath

import msgspec
from msgspec.structs import asdict, replace

from splitbrain.harness.agent.deadline import choose_bound_s, scale_to_load
from splitbrain.harness.agent.libfaketime import FILE as FAKETIME_FILE
from splitbrain.harness.agent.measurements import (
    HELD,
    KINDS,
    NO_ROLE,
    Listener,
    ProcessCounts,
    ProcessExit,
    ProcessSample,
)
from splitbrain.harness.agent.network.addresses import Addresses, is_routable_ipv6
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.agent.processes.exec_supervisor import CommandResult
from splitbrain.harness.agent.processes.supervisor import KEPT_PATTERNS_FILE, OTHER_LOGS_FILE
from splitbrain.harness.environments import clock_modes
from splitbrain.harness.environments.base import (
    Capability,
    ClockSetting,
    DiskSetting,
    Environment,
    FaultControl,
    Grudge,
    Node,
    NodeObservation,
    Obstacle,
    PacketFilter,
    Pair,
    Programs,
    Shutdown,
)
from splitbrain.harness.environments.crash_recorder import CrashRecorder, NodeState
from splitbrain.harness.environments.log_times import LogTimes, list_other_logs, parse_times
from splitbrain.harness.environments.points import CrashPoints
from splitbrain.harness.environments.real.filters import NodeFilters
from splitbrain.harness.environments.real.layers import NodeLayers
from splitbrain.harness.environments.real.network import AddressBook, connect
from splitbrain.harness.environments.real.rpc import AgentLink, Channel
from splitbrain.harness.environments.real.runtime import AsyncioRuntime
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.environments.real.transfer import FileTransfer
from splitbrain.harness.environments.stray_data import StrayDataSearch
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.capabilities import LAYER_CAPABILITIES
from splitbrain.harness.nodes.location import (
    SHUTDOWN_TIMEOUT_S,
    NodeLocation,
    attach_runner,
    describe_failure,
    describe_status,
    next_member_name,
)
from splitbrain.harness.nodes.runtime import Connection
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.nodes.warnings import EVIDENCE
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import LOG_TIMES, save
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.commands import (
    Commands,
    ask_adapter,
    defines_upgrade_command,
    find_configured_paths,
    format_commands,
    read_setup_commands,
    read_start_commands,
    read_upgraded_commands,
)
from splitbrain.harness.systems.fault_methods import FaultMethods
from splitbrain.harness.systems.run_state import create_random
from splitbrain.harness.systems.support import changes_singly

CHAIN_PREFIX = "SB"
"""The prefix of all our iptables chains."""

_FIRST_QUEUE = 7000
"""Queues are numbered by node, because nodes may share a network namespace. Other software is unlikely to use these."""

_FIRST_REPLY_TIMEOUT_S = 60.0

_TRAFFIC_SAMPLE_S = 0.25
"""How long to watch traffic to find out which nodes communicate."""

_LAST_PACKET_S = 0.1
"""How long the harness's own requests for a status may keep sending packets, such as a delayed ACK."""

_TRACE_WAIT_S = 0.02
"""How long an agent waits for a trace event or a log line. Other requests are blocked meanwhile."""

_SHUTDOWN_POLL_S = 0.05

_COMMAND_POLL_S = (0.005, 0.1)
"""The shortest and the longest time between two requests for the result of a command."""

_COMMAND_MARGIN_S = 90.0
"""How much longer than its timeout a command may take to report, which includes reconnecting to the agent."""

_PROBE_TIMEOUT_S = 0.05
_PROBE_POLL_S = 0.005


class AgentEnvironment(AsyncioRuntime, Environment, Programs):
    """Nodes with agents. A subclass fills `_locations` and opens the channels."""

    attempts = 5
    """How many attempts a request makes to reach an agent before the node's machine counts as lost (as in Jepsen)."""
    _private_directory: str | None = None
    """Where, apart from its own directory, no other program than the node writes."""

    def __init__(
        self,
        nodes: tuple[Node, ...],
        say: Callable[[str], None],
        system: System,
        disk_megabytes: int | None = None,
        clock: str = "node",
        layers: Collection[str] = (),
    ) -> None:
        """`disk_megabytes` is the size of a tmpfs for each node's data, which a fault may fill.

        Without it, the node's file layer simulates a full disk. `clock` is one of `clock_modes.CLOCKS`.
        `layers` names the faults, `disk` and `clock`, that a layer beside each node has to inject.
        """
        AsyncioRuntime.__init__(self)
        Environment.__init__(self, nodes, say)
        self._system = system
        self._disk_megabytes = disk_megabytes
        if clock not in clock_modes.CLOCKS:
            raise UsageError(f"--clock {clock}: unknown; choose from {', '.join(clock_modes.CLOCKS)}")
        self._uses_faketime = clock == clock_modes.LIBFAKETIME
        if self._uses_faketime:
            self.capabilities = self.capabilities - {Capability.CLOCK_RATE}
        self._faketime_variables: dict[Node, dict[str, str]] = {}
        self._shifted_by_faketime: set[Node] = set()
        # Each node has its own stream, because faults reach several nodes concurrently, in any order.
        disk_random = {node: create_random(system, f"disk/{node}") for node in self.nodes}
        self._layers = NodeLayers(self, self._call_agent, layers, clock, system.logs, disk_random)
        if (reason := self.why_no_layers(system.service)) is not None:
            for layer in layers:
                self._layers.rule_out(layer, reason)
        self.stray_data = StrayDataSearch(
            lambda node, step, arguments: self._call_agent(node, "search_stray_data", method=step, arguments=arguments),
            lambda node: find_configured_paths(system, *self._adapter_arguments(node)),
            system.logs,
            self._private_directory,
        )
        self.crashes = CrashRecorder(self.now_ns, self._inspect_node, self._save_crash, self._fetch_crash)
        self.crashes.no_data = self.why_no_data(system.service)
        self._fault_methods = FaultMethods(self, system)
        self._token = secrets.token_hex(4)
        self._locations: dict[Node, NodeLocation] = {}
        self._links: dict[Node, AgentLink] = {}
        self._filters = NodeFilters(self.nodes, self._locations, self._call_agent, system)
        self._transfer = FileTransfer(self._call_agent)
        self._address_book = AddressBook({}, {})
        self._grudge: Grudge = {}
        self._followed_kinds: list[str] = []
        self._roles: set[str] = set()
        self._upgraded: set[Node] = set()
        if self._find_upgrade_obstacle() is not None:
            self.capabilities = self.capabilities - {Capability.UPGRADE}
        self._followed_patterns: list[str] = []

    @abstractmethod
    async def _open_channel(self, node: Node, command: list[str]) -> Channel:
        """Start the agent on the node's machine with this command, and return a channel to it."""

    async def _connect_agents(self) -> None:
        """Connect to the agent of every node, and restrict `capabilities` to what is possible everywhere.

        Also queries the nodes' addresses and, if it is used, finds libfaketime. Raises `UsageError` if that is missing.
        """
        for node in self.nodes:
            self._links[node] = AgentLink(
                node, partial(self._open_channel, node, self._agent_command(node)), self.attempts
            )
        for support in await gather_all(self._call_agent(node, "capabilities") for node in self.nodes):
            assert isinstance(support, dict)
            self.capabilities -= frozenset(Capability(name) for name, possible in support.items() if not possible)
        await self._refresh_addresses()
        if self._uses_faketime:
            await gather_all(self._find_faketime(node) for node in self.nodes)

    async def _refresh_addresses(self) -> None:
        """Query the current addresses of all nodes. IPv6 addresses can change during a run."""
        discovered = msgspec.convert(
            await gather_all(self._call_agent(node, "addresses") for node in self.nodes), list[Addresses]
        )
        primary = {node: location.address for node, location in self._locations.items()}
        self._address_book = AddressBook(primary, dict(zip(self.nodes, discovered, strict=True)))

    async def _find_faketime(self, node: Node) -> None:
        """Store the variables that enable libfaketime on the node. Raises `UsageError` if it is not installed there."""
        variables = await self._call_agent(node, "faketime")
        if variables is None:
            raise UsageError(f"--clock libfaketime: not found on {node}: install the package libfaketime there")
        self._faketime_variables[node] = msgspec.convert(variables, dict[str, str])

    async def find_obstacles(self) -> Mapping[str, str]:
        obstacles = {**await self._find_partition_obstacle(), **await self._find_clock_obstacle()}
        for layer, problem in self._layers.obstacles.items():
            obstacles |= dict.fromkeys(LAYER_CAPABILITIES[layer], problem)
        if (reason := self._find_upgrade_obstacle() or await self._check_upgraded_commands()) is not None:
            obstacles[Capability.UPGRADE] = reason
        if changes_singly(self._system) and any(self.location(node) != self._locations[node] for node in self.nodes):
            obstacles[Capability.MEMBERSHIP] = "`add_member` needs the nodes' own addresses, which cannot be reached"
        if (reason := self.why_no_data(self._system.service)) is not None:
            obstacles[Capability.DATA] = reason
            if changes_singly(self._system):
                obstacles[Capability.MEMBERSHIP] = reason
        return obstacles

    def _find_upgrade_obstacle(self) -> str | None:
        """Return why the system has no second version that can run here; None if it has one."""
        if defines_upgrade_command(self._system):
            return None
        hint = "define `upgrade_command`, or set `image` and `upgrade_image` and use --env docker"
        return f"{self._system.name} has no second version: {hint}"

    async def _check_upgraded_commands(self) -> str | None:
        """Return what is wrong with the commands of the new version, so that no node is stopped in vain."""
        for node in self.nodes:
            try:
                commands = read_upgraded_commands(self._system, *self._adapter_arguments(node))
            except UsageError as error:
                return str(error)
            for program, *_ in filter(None, commands.values()):
                if await self._lacks_program(node, program):
                    return f"`upgrade_command` needs {short(program)}, which is not installed on {node}"
        return None

    async def _lacks_program(self, node: Node, program: str) -> bool:
        """Return whether the node is known to lack the program."""
        result = await self._execute(node, ["sh", "-c", 'command -v "$0"', program], "", _FIRST_REPLY_TIMEOUT_S)
        return bool(result.status)

    async def _find_partition_obstacle(self) -> Mapping[str, str]:
        """Return why partitions would leak, keyed by capability: a node cannot filter its peers' IPv6. Else empty."""
        await self._refresh_addresses()
        if Capability.PARTITION not in self.capabilities:
            return {}
        for node in self.nodes:
            peer_addresses = self._address_book.source_addresses(set(self.nodes) - {node})
            ipv6_address = next(filter(is_routable_ipv6, peer_addresses), None)
            if ipv6_address is not None and not await self._call_agent(node, "filters_ipv6"):
                problem = f"a peer of {node} has the IPv6 address {ipv6_address}, but ip6tables does not work on {node}"
                return {Capability.PARTITION: f"{problem}: install it there, or turn IPv6 off"}
        return {}

    async def _find_clock_obstacle(self) -> Mapping[str, str]:
        """Return why libfaketime cannot set some node's clock, keyed by capability. Empty if it can, or is not used."""
        if not self._uses_faketime:
            return {}
        reasons = await self.on_all(self.nodes, lambda node: self._call_agent(node, "clock_obstacle"))
        problems = [f"{node}: {reason}" for node, reason in reasons.items() if reason]
        return {Capability.CLOCK: problems[0]} if problems else {}

    def _agent_command(self, node: Node) -> list[str]:
        location = self._locations[node]
        return [
            *(location.python, "-P", "-m", "splitbrain.harness.agent", "--directory", location.directory),
            *("--prefix", self._chain_prefix(node), "--control-port", str(self._control_port(node))),
            *("--address", location.address, "--port", str(location.port), "--probe-port", str(location.probe_port)),
            *("--queue-number", str(_FIRST_QUEUE + self.nodes.index(node))),
        ]

    def _chain_prefix(self, node: Node) -> str:
        """Return the prefix of the node's iptables chains."""
        return f"{CHAIN_PREFIX}-{self._token}-{node}"

    def _control_port(self, node: Node) -> int:
        """Return the port through which the harness reaches the machine, which no rule may cut; 0 if there is none."""
        return 0

    def address(self, node: Node) -> tuple[str, int]:
        """Return the host and port at which the harness reaches the node."""
        return self._locations[node].address, self._locations[node].port

    def location(self, node: Node) -> NodeLocation:
        host, port = self.address(node)
        return self._with_runner(replace(self._locations[node], address=host, port=port))

    def _with_runner(self, location: NodeLocation) -> NodeLocation:
        return attach_runner(location, partial(self._run_command, location.name))

    def _adapter_arguments(self, node: Node) -> tuple[NodeLocation, list[NodeLocation]]:
        """Return `node` and `nodes` for the methods that describe a node, with the addresses that peers use."""
        # Not in the order of `_locations`, which is that in which the machines became ready.
        locations = {name: self._with_runner(self._locations[name]) for name in self.nodes}
        return locations[node], list(locations.values())

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        return await connect(node, self.address(node), timeout_s)

    async def _start_first_time(self, node: Node) -> None:
        """Write the node's files, reset its clock and disk settings, run its setup commands, and start it."""
        await self._write_files(node)
        if patterns := self._system.fatal_log_patterns:
            await self._write_node_file(node, KEPT_PATTERNS_FILE, json.dumps(list(patterns)))
        if others := list_other_logs(self._system.logs):
            await self._write_node_file(node, OTHER_LOGS_FILE, json.dumps(others))
        await self.set_clock(node, ClockSetting())
        await self.set_disk(node, DiskSetting())
        await self._run_setup_commands(node)
        await self._layers.prepare_first_start(node)
        await self.start(node)

    async def _run_setup_commands(self, node: Node) -> None:
        """Run the adapter's setup commands in order. Raises `EnvironmentFailure` for the first one that fails."""
        timeout_s = self._system.startup_timeout_s
        for command in read_setup_commands(self._system, *self._adapter_arguments(node)):
            status, stdout, stderr = await self._run_setup_command(node, command, timeout_s)
            if status != 0:
                too_slow = f"did not finish within {timeout_s:g} s ({describe_setting('startup_timeout')})"
                outcome = too_slow if status is None else describe_status(status)
                failure = describe_failure(command, outcome, stdout, stderr)
                raise EnvironmentFailure(f"{node}: the setup command {failure}")

    async def _run_setup_command(self, node: Node, command: list[str], timeout_s: float) -> CommandResult:
        """Run one setup command, and append its output to the node's log."""
        result = await self._execute(node, command, "", timeout_s)
        outputs = [output.removesuffix("\n") + "\n" for output in (result.stdout, result.stderr) if output]
        await self._call_agent(node, "append_log", text="".join(outputs))
        return result

    async def _write_files(self, node: Node) -> None:
        """Write the files that the system's adapter defines for the node, through its agent."""
        for name, text in ask_adapter(self._system, "files", *self._adapter_arguments(node)).items():
            await self._transfer.write_text(node, name, text)

    async def _clean_up_nodes(self) -> None:
        """Have the agents kill all their processes and remove all their packet filters."""
        await gather_all(self._call_agent(node, "end") for node in self._links)

    def _disconnect_agents(self) -> None:
        for link in self._links.values():
            link.close()
        self._links.clear()

    async def _call_agent(self, node: Node, verb: str, **arguments: object) -> object:
        """Send a request to the node's agent and return the reply. Raises `EnvironmentFailure`."""
        link = self._links.get(node)
        if link is None:
            raise EnvironmentFailure(f"{node}: {verb}: no agent is running there")
        if verb == "capabilities":  # the first reply, which is slow when many containers start at the same time
            return await link.call(verb, arguments, _FIRST_REPLY_TIMEOUT_S)
        return await link.call(verb, arguments)

    # -- processes

    async def start(self, node: Node) -> None:
        commands = self._read_commands(node)
        await self.crashes.record(node)
        for role, command in commands.items():
            await self._call_agent(node, "start", command=command, variables=self._node_variables(node), role=role)

    def _read_commands(self, node: Node) -> Commands:
        """Ask the adapter for the commands of the node's current version, and note their roles."""
        is_upgraded = node in self._upgraded
        read = read_upgraded_commands if is_upgraded else read_start_commands
        commands = read(self._system, *self._adapter_arguments(node))
        self._roles |= commands.keys() - {NO_ROLE}
        return commands

    def roles(self) -> Collection[str]:
        return sorted(self._roles)

    async def upgrade(self, node: Node) -> None:
        self._upgraded.add(node)

    def describe_version(self, node: Node) -> str:
        return format_commands(self._read_commands(node))

    def _node_variables(self, node: Node) -> dict[str, str]:
        """Return the environment variables that the node's process gets in addition to those of its agent."""
        system_variables = ask_adapter(self._system, "variables", *self._adapter_arguments(node))
        return {**system_variables, **self._faketime_variables.get(node, {})}

    async def stop(self, node: Node, timeout_s: float = SHUTDOWN_TIMEOUT_S) -> Shutdown:
        """See `FaultActions.stop`. The shutdown is polled, because it may take longer than an agent may block."""
        was_running = (await self.sample_process(node)).is_running
        deadline_ns = self.now_ns() + int(timeout_s * 1e9)
        # A node that is held at a crash point could not shut down. A hold at a point of the shutdown itself must last.
        was_held = self.points is not None and await self.points.find_state(node) == HELD
        await self._call_agent(node, "terminate")
        if was_held:
            await self._layers.note_kill(node)
        while True:
            is_left, was_killed = msgspec.convert(await self._call_agent(node, "shutdown_state"), tuple[bool, bool])
            if not is_left or self.now_ns() >= deadline_ns:
                await self.kill(node)
                return Shutdown(was_running, was_running and (is_left or was_killed))
            await self.sleep(_SHUTDOWN_POLL_S)

    async def kill(self, node: Node) -> bool:
        return await self.kill_role(node, NO_ROLE)

    async def kill_role(self, node: Node, role: str) -> bool:
        # The id lets the agent tell a retry after a lost reply from a second kill, which finds no process.
        pid = await self._call_agent(node, "kill", request=secrets.token_hex(8), role=role)
        await self._layers.note_kill(node)
        return pid is not None

    async def pause(self, node: Node) -> bool:
        return await self.pause_role(node, NO_ROLE)

    async def pause_role(self, node: Node, role: str) -> bool:
        return await self._call_agent(node, "pause", role=role) is not None

    async def resume(self, node: Node) -> None:
        await self._call_agent(node, "resume")

    async def slow(self, node: Node, share: float) -> None:
        await self._call_agent(node, "slow", share=share)

    async def consume_memory(self, node: Node, megabytes: int) -> None:
        await self._call_agent(node, "memory", megabytes=megabytes)

    # -- commands

    def _run_command(
        self, node: Node, command: list[str], stdin: str, timeout_s: float
    ) -> subprocess.CompletedProcess[str]:
        """Carry out `NodeLocation.run`, which adapters call from their own threads."""
        if threading.current_thread() is self._loop_thread:
            raise UsageError(
                f"--system {self._system.name}: `node.run` cannot be called from a method that describes a node, such "
                "as `command` or `files`: use `setup_commands` or `form`"
            )
        execute = partial(self._execute, node, command, stdin, timeout_s)
        result = self._call_from_thread(execute, timeout_s + choose_bound_s(_COMMAND_MARGIN_S))
        if result.status is None:
            raise subprocess.TimeoutExpired(command, timeout_s, result.stdout, result.stderr)
        return subprocess.CompletedProcess(command, result.status, result.stdout, result.stderr)

    async def call_fault(self, name: str, method: str, node: Node, control: FaultControl) -> object:
        def control_from_thread(*request: object) -> object:
            return self._call_from_thread(partial(control, *request), threading.TIMEOUT_MAX)  # each step has a timeout

        return await self._fault_methods.call(name, method, node, control_from_thread)

    async def _execute(self, node: Node, command: list[str], stdin: str, timeout_s: float) -> CommandResult:
        """Run a command on the node, at most once. Polls for the result, so that the agent can serve other requests."""
        name = secrets.token_hex(8)
        variables = ask_adapter(self._system, "variables", *self._adapter_arguments(node))
        await self._call_agent(
            node, "start_command", name=name, command=command, variables=variables, stdin=stdin, timeout_s=timeout_s
        )
        shortest_s, longest_s = _COMMAND_POLL_S
        began_ns = self.now_ns()
        while (reply := await self._call_agent(node, "command_result", name=name)) is None:
            waited_s = (self.now_ns() - began_ns) / 1e9
            if waited_s > timeout_s + scale_to_load(_COMMAND_MARGIN_S / 2):
                raise EnvironmentFailure(f"{node}: {command[0]} could not be killed after its timeout")
            await self.sleep(min(longest_s, shortest_s + waited_s / 10))
        await self._call_agent(node, "discard_command", name=name)
        return msgspec.convert(reply, CommandResult)

    # -- network

    async def cut(self, grudge: Grudge) -> None:
        """Drop packets from every address of the grudge's sources. The addresses are queried again first."""
        self._grudge = grudge
        if grudge:
            await self._refresh_addresses()
        await self._filters.cut(grudge, self._address_book)

    async def isolate(self, node: Node | None) -> None:
        await self._filters.isolate(node, self._address_book)

    async def cut_clients(self, nodes: Iterable[Node]) -> None:
        await self._filters.cut_clients(nodes)

    async def shape(self, traffic: Mapping[Node, Traffic]) -> None:
        await self._filters.shape(traffic)

    # -- clocks and disks

    async def set_clock(self, node: Node, setting: ClockSetting) -> None:
        """Pass the setting to the clock layer, or write it to libfaketime's file or the node's own clock file."""
        if self._layers.has_clock:
            await self._layers.set_clock(node, setting)
        elif self._uses_faketime:
            if setting.offset_ms:
                self._shifted_by_faketime.add(node)
            await self._write_node_file(node, FAKETIME_FILE, clock_modes.format_offset(setting))
        else:
            await self._write_node_file(node, self._locations[node].clock, json.dumps(asdict(setting)))

    async def set_disk(self, node: Node, setting: DiskSetting) -> None:
        """Pass the setting to the disk layer, or write it to the node's disk file. `full` fills a dedicated disk."""
        if self._layers.has_disk:
            await self._layers.set_disk(node, setting)
            return
        if self._disk_megabytes is not None:
            await self._call_agent(node, "fill", full=setting.full)
            setting = replace(setting, full=False)
        await self._write_node_file(node, self._locations[node].disk, json.dumps(msgspec.to_builtins(setting)))

    @property
    def points(self) -> CrashPoints | None:
        return self._layers.points

    async def sync_baseline(self) -> None:
        await self._layers.sync_baseline()

    async def find_layer_failure(self, needs_disk: bool = False) -> str | None:
        return await self._layers.find_failure(needs_disk)

    async def describe_stray_data(self) -> str | None:
        return await self._layers.describe_stray_data()

    async def find_recovery_obstacle(self, served_ns: int) -> Obstacle | None:
        for node in sorted(self._shifted_by_faketime):
            if await self._call_agent(node, "has_wall_deadline"):
                cause = "libfaketime does not correct its pending timers"
                return Obstacle(f"a clock fault may have stalled {node}, because {cause}")
        reason = await self._layers.find_clock_limitation()
        return Obstacle(reason) if reason else None

    async def find_unused(self) -> Mapping[str, str]:
        return await self._layers.find_unused()

    async def _write_node_file(self, node: Node, path: str, text: str) -> None:
        """Write a file into the node's directory. Only the last component of `path` is used."""
        await self._transfer.write_text(node, PurePosixPath(path).name, text)

    # -- data and members

    async def _access_data(self, node: Node, method: str, **arguments: object) -> object:
        request = {"request": secrets.token_hex(8), "method": method, "arguments": arguments}
        return await self._call_agent(node, "access_data", **request)

    async def clear(self, node: Node) -> int:
        async with self._layers.maintenance(node):
            return msgspec.convert(await self._access_data(node, "clear"), int)

    async def prepare(self, node: Node) -> None:
        async with self._layers.maintenance(node):
            await self._write_files(node)
            await self._run_setup_commands(node)

    async def find_files(self, node: Node, kind: str, pattern: str) -> Sequence[str]:
        names = await self._access_data(node, "find", kind=kind, pattern=pattern, spared=self._layers.spared)
        return msgspec.convert(names, list[str])

    async def copy_files(self, node: Node, pattern: str) -> None:
        await self._access_data(node, "save_copies", pattern=pattern)

    async def damage_file(self, node: Node, kind: str, pattern: str, seed: int) -> str | None:
        async with self._layers.maintenance(node):
            arguments = {"kind": kind, "pattern": pattern, "seed": seed, "spared": self._layers.spared}
            return msgspec.convert(await self._access_data(node, "damage", **arguments), str | None)

    async def wipe(self, node: Node) -> None:
        await self.clear(node)
        self._locations[node] = replace(self._locations[node], member=next_member_name(self.member(node)[0]))

    def member(self, node: Node) -> tuple[str, str]:
        """Return the member's name and `host:port`; for a founding member, the node's name and an empty string."""
        location = self._locations[node]
        return (location.member, f"{location.address}:{location.port}") if location.member else (node, "")

    # -- evidence

    async def observe(self, node: Node) -> NodeObservation:
        reply = msgspec.convert(await self._call_agent(node, "observe"), _ObserveReply)
        return replace(reply.to_observation(), member=self.member(node)[0], is_upgraded=node in self._upgraded)

    def follow(self, kinds: Collection[str], notify: Callable[[Node, str, int], None]) -> None:
        """Spawn a task for each node that polls its agent, until the subscription is replaced or a request fails."""
        self._followed_kinds = followed = sorted(kinds)

        async def follow_trace(node: Node) -> None:
            with suppress(EnvironmentFailure):  # the next observation of the node reports it
                while followed and self._followed_kinds is followed:
                    records = await self._call_agent(node, "follow", kinds=followed, limit_s=_TRACE_WAIT_S)
                    for kind, age_ns in msgspec.convert(records, list[tuple[str, int]]):
                        notify(node, kind, self.now_ns() - age_ns)
                    await self.sleep(_TRACE_WAIT_S if records else 0)  # leave the agent free for a triggered fault

        for node in self.nodes:
            self.spawn(follow_trace(node))

    def follow_logs(self, patterns: Collection[str], notify: Callable[[Node, str, str], None]) -> None:
        """Spawn a task for each node that polls its agent, until the subscription is replaced or a request fails."""
        self._followed_patterns = followed = sorted(patterns)

        async def follow_log(node: Node) -> None:
            with suppress(EnvironmentFailure):  # the next observation of the node reports it
                while followed and self._followed_patterns is followed:
                    matches = await self._call_agent(node, "follow_log", patterns=followed, limit_s=_TRACE_WAIT_S)
                    for pattern, line in msgspec.convert(matches, dict[str, str]).items():
                        notify(node, pattern, line)
                    await self.sleep(_TRACE_WAIT_S if matches else 0)  # leave the agent free for a triggered fault

        for node in self.nodes:
            self.spawn(follow_log(node))

    async def probe_links(self, pairs: Iterable[Pair]) -> frozenset[Pair]:
        """Send probes, and return the pairs for which one arrives within `_PROBE_TIMEOUT_S`."""
        expected = frozenset(pairs)
        token = secrets.token_hex(8)
        targets: dict[Node, list[tuple[str, int]]] = {}
        for source, destination in sorted(expected):
            port = self._locations[destination].probe_port
            targets.setdefault(source, []).extend(
                (address, port) for address in self._address_book.probe_addresses(destination)
            )
        await gather_all(
            self._call_agent(node, "send", token=token, targets=endpoints) for node, endpoints in targets.items()
        )
        deadline_ns = self.now_ns() + int(_PROBE_TIMEOUT_S * 1e9)
        while True:
            arrived = await self._collect_probes(token, expected)
            if arrived == expected or self.now_ns() >= deadline_ns:
                return arrived
            await self.sleep(_PROBE_POLL_S)

    async def find_active_links(self) -> frozenset[Pair]:
        await self._refresh_addresses()
        return await self._query_incoming_links(
            self.nodes, "senders", sources=self._address_book.source_addresses(self.nodes), seconds=_TRAFFIC_SAMPLE_S
        )

    async def find_nodes_with_clients(self) -> frozenset[Node]:
        ignored = await self._list_non_clients()
        await self.sleep(_LAST_PACKET_S)
        replies = await gather_all(
            self._call_agent(node, "has_clients", ignored=ignored, port=location.port, seconds=_TRAFFIC_SAMPLE_S)
            for node, location in self._locations.items()
        )
        return frozenset(compress(self._locations, replies))

    async def _list_non_clients(self) -> list[str]:
        """Return the addresses whose packets to a node's port are known not to come from a client."""
        return [location.address for location in self._locations.values()]

    async def _collect_probes(self, token: str, expected: frozenset[Pair]) -> frozenset[Pair]:
        """Return the expected pairs whose probe with this token has arrived."""
        return expected & await self._query_incoming_links(sorted({node for _, node in expected}), "heard", token=token)

    async def _query_incoming_links(self, nodes: Sequence[Node], verb: str, **arguments: object) -> frozenset[Pair]:
        """Send each node's agent a request that returns source addresses, and return them as (peer, node) pairs."""
        replies = await gather_all(self._call_agent(node, verb, **arguments) for node in nodes)
        return frozenset(
            (peer, node)
            for node, addresses in zip(nodes, replies, strict=True)
            for peer in self._address_book.owners(msgspec.convert(addresses, list[str])) - {node}
        )

    # -- exits, logs and other files

    async def orphaned_listeners(self, node: Node) -> Sequence[Listener]:
        return msgspec.convert(await self._call_agent(node, "find_orphaned_listeners"), tuple[Listener, ...])

    async def unexpected_exits(self, node: Node) -> Sequence[ProcessExit]:
        return msgspec.convert(await self._call_agent(node, "endings"), list[ProcessExit])

    async def count_processes(self, node: Node) -> Mapping[str, ProcessCounts]:
        return msgspec.convert(await self._call_agent(node, "count_processes"), dict[str, ProcessCounts])

    async def last_log_line(self, node: Node) -> str | None:
        line = await self._call_agent(node, "last_words")
        return None if line is None else str(line)

    async def sample_process(self, node: Node) -> ProcessSample:
        return msgspec.convert(await self._call_agent(node, "sample"), ProcessSample)

    async def read_file(self, node: Node, name: str) -> bytes | None:
        return await self._transfer.read(node, name)

    async def write_file(self, node: Node, name: str, data: bytes) -> None:
        access = nullcontext() if await self.is_running(node) else self._layers.maintenance(node)
        async with access:
            await self._transfer.write_bytes(node, name, data)

    async def fetch(self, directory: Path) -> None:
        for node in self._links:  # a node without an agent was never started
            (directory / node).mkdir(parents=True, exist_ok=True)
            for name in self._system.logs:
                try:
                    await self._fetch_file(node, name, directory / node / PurePosixPath(name).name)
                except (EnvironmentFailure, OSError) as error:
                    self.warnings.add(EVIDENCE, f"{node}: no {name}: {error}")
            await self._fetch_times(node, directory)

    async def _fetch_times(self, node: Node, directory: Path) -> None:
        with suppress(EnvironmentFailure):  # without them, reports fall back on the samples of the node's status
            save(directory / node / LOG_TIMES, await self._read_times(node))

    async def _read_times(self, node: Node) -> LogTimes:
        asked_ns = self.now_ns()
        clock_ns, text = msgspec.convert(await self._call_agent(node, "read_times"), tuple[int, str])
        origin_ns = self._align_clock(clock_ns, asked_ns, self.origin.monotonic_ns)
        return parse_times(text, list_other_logs(self._system.logs), origin_ns)

    def _align_clock(self, clock_ns: int, asked_ns: int, own_origin_ns: int) -> int:
        """Return what a clock that was just read showed at the run's time 0. The result is exact for our own clock."""
        may_be_own = asked_ns <= clock_ns - own_origin_ns <= self.now_ns()
        return own_origin_ns if may_be_own else clock_ns - asked_ns

    async def _inspect_node(self, node: Node) -> NodeState:
        is_running = (await self.sample_process(node)).is_running
        exit_count = 0 if is_running else len(await self.unexpected_exits(node))
        return NodeState(is_running, exit_count, node in self._upgraded)

    async def _save_crash(self, node: Node, number: int, with_data: bool) -> object:
        return await self._call_agent(node, "save_crash", number=number, with_data=with_data)

    async def _fetch_crash(self, node: Node, number: int, target: Path) -> None:
        archive = await self._call_agent(node, "compress_crash", number=number)
        await self._fetch_file(node, str(archive), target)

    async def _fetch_file(self, node: Node, name: str, target: Path) -> None:
        """Copy one file. A subclass overrides this for a file that the agent does not have."""
        await self._transfer.download(node, name, target)


class _ObserveReply(msgspec.Struct):
    pid: int | None
    paused: bool
    measured: dict[str, list[object]]
    caught: dict[PacketFilter, int] = {}
    probes: int = 0
    roles: dict[str, _ObserveReply] = {}

    def to_observation(self) -> NodeObservation:
        measured = tuple(msgspec.convert(values, KINDS[name]) for name, values in self.measured.items())
        roles = {role: reply.to_observation() for role, reply in self.roles.items()}
        return NodeObservation(self.pid, self.paused, self.caught, self.probes, measured, roles=roles)
