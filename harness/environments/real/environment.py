"""The base class of environments with real nodes, in which an agent beside each node carries out all actions.

The subclasses for `local`, `docker` and `ssh` provide the machines and the channels to their agents. This class
connects to the agents, and starts and stops the nodes. It passes most other jobs on to the modules beside it.
"""

from __future__ import annotations

import json
import secrets
import subprocess
import threading
from abc import abstractmethod
from collections import ChainMap
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import cached_property, partial
from pathlib import Path, PurePosixPath

import msgspec
from msgspec.structs import replace

from splitbrain.harness.agent.deadline import choose_bound_s
from splitbrain.harness.agent.log_search.stream import SearchedLog
from splitbrain.harness.agent.measurements import (
    HELD,
    NO_ROLE,
    Listener,
    ProcessCounts,
    ProcessExit,
    ProcessSample,
    SchedulerSample,
)
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.agent.processes.exec_supervisor import GAP_MARKER, CommandResult
from splitbrain.harness.agent.processes.supervisor import OTHER_LOGS_FILE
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
    Pair,
    Programs,
    Shutdown,
)
from splitbrain.harness.environments.crash_recorder import CrashRecorder, NodeState
from splitbrain.harness.environments.log_times import LogTimes, list_other_logs
from splitbrain.harness.environments.points import CrashPoints
from splitbrain.harness.environments.real.clocks import NodeClocks
from splitbrain.harness.environments.real.commands import MARGIN_S, execute, require_setup_success
from splitbrain.harness.environments.real.connectivity import Connectivity
from splitbrain.harness.environments.real.data import NodeDataFiles
from splitbrain.harness.environments.real.evidence import read_log_times, read_observation
from splitbrain.harness.environments.real.filters import NodeFilters
from splitbrain.harness.environments.real.helpers import AdapterHelpers, AgentProgram, HelperProgram
from splitbrain.harness.environments.real.layers import NodeLayers
from splitbrain.harness.environments.real.log_search import AgentLogSearch
from splitbrain.harness.environments.real.network import connect
from splitbrain.harness.environments.real.rpc import AgentLink, Channel
from splitbrain.harness.environments.real.runtime import AsyncioRuntime
from splitbrain.harness.environments.real.subscriptions import Subscriptions
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.environments.real.transfer import FileTransfer
from splitbrain.harness.environments.stray_data import StrayDataSearch
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.capabilities import LAYER_CAPABILITIES
from splitbrain.harness.nodes.location import (
    SHUTDOWN_TIMEOUT_S,
    NodeLocation,
    attach_helpers,
    attach_runner,
    next_member_name,
)
from splitbrain.harness.nodes.runtime import Connection
from splitbrain.harness.nodes.variables import add_passed_variables, read_passed_variables, read_patterns
from splitbrain.harness.nodes.warnings import EVIDENCE, EVIDENCE_ADVICE
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import LOG_TIMES, save
from splitbrain.harness.systems.base import System, list_searched_logs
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
from splitbrain.harness.systems.helpers import find_helpers, read_command
from splitbrain.harness.systems.run_state import create_random, get_run_state
from splitbrain.harness.systems.support import changes_singly, declares

CHAIN_PREFIX = "SB"
"""The prefix of all our iptables chains."""

_FIRST_QUEUE = 7000
"""Queues are numbered by node, because nodes may share a network namespace. Other software is unlikely to use these."""

_FIRST_REPLY_TIMEOUT_S = 60.0

_SHUTDOWN_POLL_S = 0.05


class AgentEnvironment(AsyncioRuntime, Environment, Programs):
    """An environment in which each node has an agent. A subclass fills `_locations` and opens the channels."""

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
        `layers` names the faults, `disk`, `clock` and `link`, that a layer beside each node has to inject.
        """
        AsyncioRuntime.__init__(self)
        Environment.__init__(self, nodes, say)
        self.passed_variables = sorted(read_passed_variables())
        self._system = system
        self._disk_megabytes = disk_megabytes
        # Each node has its own stream, because faults reach several nodes concurrently, in any order.
        disk_random = {node: create_random(system, f"disk/{node}") for node in self.nodes}
        self._layers = NodeLayers(self, self._call_agent, layers, clock, system.logs, disk_random)
        if (reason := self.why_no_layers(system.service)) is not None:
            for layer in layers:
                self._layers.rule_out(layer, reason)
        self._clocks = NodeClocks(self, self._call_agent, self._layers, self._write_node_file, clock)
        if self._clocks.uses_faketime:
            self.capabilities = self.capabilities - {Capability.CLOCK_RATE}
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
        self._helper_locations: dict[str, NodeLocation] = {}
        self._machines = ChainMap(self._locations, self._helper_locations)
        """The locations of the nodes and of the adapter's helpers, which all have an agent."""
        self._links: dict[Node, AgentLink] = {}
        self._filters = NodeFilters(self.nodes, self._locations, self._call_agent, system)
        self._transfer = FileTransfer(self._call_agent)
        self._listed_helpers = find_helpers(system)
        self._machine_names = (*self.nodes, *self._listed_helpers)
        machine_filters = NodeFilters(self._machine_names, self._machines, self._call_agent, system)
        self._adapter_helpers = AdapterHelpers(
            self, self._filters, machine_filters, self._get_helper_addresses, self._transfer
        )
        self.helpers = self._adapter_helpers if self._listed_helpers else None
        self._connectivity = Connectivity(self, self.nodes, self._locations, self._call_agent)
        self._data_files = NodeDataFiles(self._call_agent, self._layers.spared)
        self._subscriptions = Subscriptions(self, self.nodes, self._call_agent)
        self._grudge: Grudge = {}
        self._roles: set[str] = set()
        self._upgraded: set[Node] = set()
        if self._find_upgrade_obstacle() is not None:
            self.capabilities = self.capabilities - {Capability.UPGRADE}

    @abstractmethod
    async def _open_channel(self, node: Node, command: list[str]) -> Channel:
        """Start the agent on the node's machine with this command, and return a channel to it."""

    async def _connect_agents(self) -> None:
        """Connect to the agent of every node, and restrict `capabilities` to what is possible everywhere.

        Also queries the nodes' addresses and, if it is used, finds libfaketime. Raises `UsageError` if that is missing.
        """
        for node in self._machine_names:
            self._links[node] = AgentLink(
                node, partial(self._open_channel, node, self._agent_command(node)), self.attempts
            )
        for support in await gather_all(self._call_agent(node, "capabilities") for node in self.nodes):
            assert isinstance(support, dict)
            self.capabilities -= frozenset(Capability(name) for name, possible in support.items() if not possible)
        await self._connectivity.refresh_addresses()
        await self._clocks.prepare()

    async def find_obstacles(self) -> Mapping[str, str]:
        obstacles: dict[str, str] = {}
        await self._connectivity.refresh_addresses()
        if Capability.PARTITION in self.capabilities and (reason := await self._connectivity.find_ipv6_leak()):
            obstacles[Capability.PARTITION] = reason
        if reason := await self._clocks.find_obstacle():
            obstacles[Capability.CLOCK] = reason
        for layer, problem in self._layers.obstacles.items():
            obstacles |= dict.fromkeys(LAYER_CAPABILITIES[layer], problem)
        if reason := self._layers.proxies.obstacle:
            obstacles[Capability.LINK] = reason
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

    def _agent_command(self, node: Node) -> list[str]:
        location = self._machines[node]
        return [
            *(location.python, "-P", "-m", "splitbrain.harness.agent", "--directory", location.directory),
            *("--prefix", self._chain_prefix(node), "--control-port", str(self._control_port(node))),
            *("--address", location.address, "--port", str(location.port), "--probe-port", str(location.probe_port)),
            *("--queue-number", str(_FIRST_QUEUE + self._machine_names.index(node))),
            *(f"--inherit={pattern}" for pattern in self._list_inherited_patterns()),
        ]

    def _list_inherited_patterns(self) -> list[str]:
        """Return the patterns of the variables that nodes inherit from their machines, besides the basic ones."""
        return read_patterns()

    def _chain_prefix(self, node: Node) -> str:
        """Return the prefix of the node's iptables chains."""
        return f"{CHAIN_PREFIX}-{self._token}-{node}"

    def _control_port(self, node: Node) -> int:
        """Return the port through which the harness reaches the machine, which no rule may cut; 0 if there is none."""
        return 0

    def address(self, node: Node) -> tuple[str, int]:
        """Return the host and port at which the harness reaches the node."""
        return self._machines[node].address, self._machines[node].port

    def location(self, node: Node) -> NodeLocation:
        return self._locate(node, self._find_reachable_location)

    def _find_reachable_location(self, name: str) -> NodeLocation:
        host, port = self.address(name)
        return replace(self._machines[name], address=host, port=port)

    def _locate(self, name: str, find: Callable[[str], NodeLocation] | None = None) -> NodeLocation:
        """Return a location as an adapter gets it. By default, it has the addresses that the nodes use."""
        locate = find or self._machines.__getitem__

        def with_runner(machine: str) -> NodeLocation:
            return attach_runner(locate(machine), partial(self._run_command, machine))

        return attach_helpers(with_runner(name), {helper: with_runner(helper) for helper in self._helper_locations})

    def _adapter_arguments(self, node: Node) -> tuple[NodeLocation, list[NodeLocation]]:
        """Return `node` and `nodes` for the methods that describe a node, with the addresses that peers use."""
        # Not in the order of `_locations`, which is that in which the machines became ready.
        locations = {name: self._locate(name) for name in self.nodes}
        return locations[node], list(locations.values())

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        return await connect(node, self.address(node), timeout_s)

    async def _start_first_time(self, node: Node) -> None:
        """Write the node's files, reset its clock and disk settings, run its setup commands, and start it."""
        await self._write_files(node)
        if others := list_other_logs(self._system.logs):
            await self._write_node_file(node, OTHER_LOGS_FILE, json.dumps(others))
        await self.set_clock(node, ClockSetting())
        await self.set_disk(node, DiskSetting())
        await self._run_setup_commands(node)
        await self._layers.prepare_first_start(node, may_be_awaited=declares(type(self._system), "setup_commands"))
        await self.start(node)

    async def _run_setup_commands(self, node: Node) -> None:
        """Run the adapter's setup commands in order. Raises `EnvironmentFailure` for the first one that fails."""
        timeout_s = self._system.startup_timeout_s
        for command in read_setup_commands(self._system, *self._adapter_arguments(node)):
            result = await self._run_setup_command(node, command, timeout_s)
            require_setup_success(node, command, result, timeout_s)

    async def _run_setup_command(self, node: Node, command: list[str], timeout_s: float) -> CommandResult:
        """Run one setup command, and append its output to the node's log."""
        result = await self._execute(node, command, "", timeout_s)
        outputs = [output.removesuffix("\n") + "\n" for output in (result.stdout, result.stderr) if output]
        if any(GAP_MARKER.decode() in output for output in outputs):
            self._log_search.omit(node, "node.log", "a setup command printed more than can be kept")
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

    # -- helpers

    def _get_helper_addresses(self) -> dict[str, str]:
        return {name: location.address for name, location in self._helper_locations.items()}

    async def _start_helpers(self) -> None:
        """Start the adapter's helpers in order, each when the one before it is ready, and then the link layer."""
        if not self._listed_helpers:
            return
        if Capability.PARTITION in self.capabilities:
            await self._adapter_helpers.watch_contacts()
        answers = get_run_state(self._system).answers
        for name, helper in self._listed_helpers.items():
            command = read_command(self._system.name, helper, self._locate(name))
            answers.note("commands", [command, *helper.setup_commands])  # so that secrets among them are hidden
            answers.note("variables", helper.variables)
            answers.note("files", helper.files)
            program = await self._create_helper_program(name, command)
            await self._adapter_helpers.set_up(program, self._system.startup_timeout_s)
        await self._layers.install_proxies(self._get_helper_addresses())

    async def _create_helper_program(self, name: str, command: list[str]) -> HelperProgram:
        return AgentProgram(name, self._listed_helpers[name], command, self._call_agent, self)

    # -- processes

    async def start(self, node: Node) -> None:
        commands = self._read_commands(node)
        await self.crashes.record(node)
        await self._log_search.prepare_start(node)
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
        return {**add_passed_variables(system_variables), **self._clocks.get_variables(node)}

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
        helper = self._adapter_helpers.programs.get(node)
        execute = partial(helper.execute if helper else partial(self._execute, node), command, stdin, timeout_s)
        result = self._call_from_thread(execute, timeout_s + choose_bound_s(MARGIN_S))
        if result.status is None:
            raise subprocess.TimeoutExpired(command, timeout_s, result.stdout, result.stderr)
        return subprocess.CompletedProcess(command, result.status, result.stdout, result.stderr)

    async def call_fault(self, name: str, method: str, node: Node, control: FaultControl) -> object:
        def control_from_thread(*request: object) -> object:
            return self._call_from_thread(partial(control, *request), threading.TIMEOUT_MAX)  # each step has a timeout

        return await self._fault_methods.call(name, method, node, control_from_thread)

    async def _execute(self, node: Node, command: list[str], stdin: str, timeout_s: float) -> CommandResult:
        """Run a command on the node, with the adapter's variables. A subclass may run it in another place."""
        variables = ask_adapter(self._system, "variables", *self._adapter_arguments(node))
        return await execute(self, self._call_agent, node, command, variables, stdin, timeout_s)

    # -- network

    async def cut(self, grudge: Grudge) -> None:
        """Drop packets from every address of the grudge's sources. The addresses are queried again first."""
        self._grudge = grudge
        if grudge:
            await self._connectivity.refresh_addresses()
        await self._filters.cut(grudge, self._connectivity.addresses)

    async def isolate(self, node: Node | None) -> None:
        await self._filters.isolate(node, self._connectivity.addresses)

    async def cut_clients(self, nodes: Iterable[Node]) -> None:
        await self._filters.cut_clients(nodes)

    async def shape(self, traffic: Mapping[Node, Traffic]) -> None:
        await self._filters.shape(traffic)

    # -- clocks and disks

    async def set_clock(self, node: Node, setting: ClockSetting) -> None:
        await self._clocks.set_clock(node, setting, self._locations[node].clock)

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
        return await self._adapter_helpers.find_failure() or await self._layers.find_failure(needs_disk)

    async def describe_stray_data(self) -> str | None:
        return await self._layers.describe_stray_data()

    async def find_recovery_obstacle(self, served_ns: int) -> Obstacle | None:
        reason = await self._clocks.find_limitation()
        return Obstacle(reason) if reason else None

    async def find_unused(self) -> Mapping[str, str]:
        return await self._layers.find_unused()

    async def _write_node_file(self, node: Node, path: str, text: str) -> None:
        """Write a file into the node's directory. Only the last component of `path` is used."""
        await self._transfer.write_text(node, PurePosixPath(path).name, text)

    # -- data and members

    async def clear(self, node: Node) -> int:
        async with self._layers.maintenance(node):
            return await self._data_files.clear(node)

    async def prepare(self, node: Node) -> None:
        async with self._layers.maintenance(node):
            await self._write_files(node)
            await self._run_setup_commands(node)

    async def find_files(self, node: Node, kind: str, pattern: str) -> Sequence[str]:
        return await self._data_files.find(node, kind, pattern)

    async def copy_files(self, node: Node, pattern: str) -> None:
        await self._data_files.save_copies(node, pattern)

    async def damage_file(self, node: Node, kind: str, pattern: str, seed: int) -> str | None:
        async with self._layers.maintenance(node):
            return await self._data_files.damage(node, kind, pattern, seed)

    async def wipe(self, node: Node) -> None:
        await self.clear(node)
        self._locations[node] = replace(self._locations[node], member=next_member_name(self.member(node)[0]))

    def member(self, node: Node) -> tuple[str, str]:
        """Return the member's name and `host:port`; for a founding member, the node's name and an empty string."""
        location = self._locations[node]
        return (location.member, f"{location.address}:{location.port}") if location.member else (node, "")

    # -- evidence

    async def observe(self, node: Node) -> NodeObservation:
        observation = await read_observation(self._call_agent, node)
        return replace(observation, member=self.member(node)[0], is_upgraded=node in self._upgraded)

    def follow(self, kinds: Collection[str], notify: Callable[[Node, str, int], None]) -> None:
        self._subscriptions.follow_traces(kinds, notify)

    def follow_logs(self, patterns: Collection[str], notify: Callable[[Node, str, str], None]) -> None:
        self._subscriptions.follow_logs(patterns, notify)

    async def probe_links(self, pairs: Iterable[Pair]) -> frozenset[Pair]:
        return await self._connectivity.probe_links(pairs)

    async def find_active_links(self) -> frozenset[Pair]:
        return await self._connectivity.find_active_links()

    async def find_nodes_with_clients(self) -> frozenset[Node]:
        return await self._connectivity.find_nodes_with_clients(await self._list_non_clients())

    async def _list_non_clients(self) -> list[str]:
        """Return the addresses whose packets to a node's port are known not to come from a client."""
        return [location.address for location in self._locations.values()]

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

    async def sample_scheduler(self, node: Node) -> SchedulerSample | None:
        sample = await self._call_agent(node, "sample_scheduler")
        return None if sample is None else msgspec.convert(sample, SchedulerSample)

    async def read_file(self, node: Node, name: str) -> bytes | None:
        return await self._transfer.read(node, name)

    async def write_file(self, node: Node, name: str, data: bytes) -> None:
        access = nullcontext() if await self.is_running(node) else self._layers.maintenance(node)
        async with access:
            await self._transfer.write_bytes(node, name, data)

    async def fetch(self, directory: Path) -> None:
        await self._adapter_helpers.save_logs(directory)
        if self._adapter_helpers.has_failed_setup:
            return
        for node in self._list_connected_nodes():
            (directory / node).mkdir(parents=True, exist_ok=True)
            for name in self._system.logs:
                target = directory / node / PurePosixPath(name).name
                try:
                    await self._fetch_file(node, name, target)
                except (EnvironmentFailure, OSError) as error:
                    self.warnings.add(EVIDENCE, f"{node}: no {name}: {error}", EVIDENCE_ADVICE)
                    with suppress(OSError):  # a check would take a part of the file, or an earlier copy, for the whole
                        target.unlink()
            await self._fetch_times(node, directory)

    @cached_property
    def _log_search(self) -> AgentLogSearch:
        return AgentLogSearch(self._call_agent, self._system, self._list_log_files())

    def _list_log_files(self) -> Sequence[str]:
        """Return the logs to search that are files which the agents can read."""
        return list_searched_logs(self._system)

    async def search_logs(self, node: Node) -> Mapping[str, SearchedLog] | None:
        return await self._log_search.report(node) if node in self._links else None

    def _list_connected_nodes(self) -> list[Node]:
        """Return the nodes that have an agent. The others were never started."""
        return [node for node in self.nodes if node in self._links]

    async def _fetch_times(self, node: Node, directory: Path) -> None:
        with suppress(EnvironmentFailure):  # without them, reports fall back on the samples of the node's status
            save(directory / node / LOG_TIMES, await self._read_times(node))

    async def _read_times(self, node: Node) -> LogTimes:
        """Return when the lines of the node's logs were written. A subclass may have another source."""
        return await read_log_times(self, self._call_agent, node, self._system.logs)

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
