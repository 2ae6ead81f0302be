"""The `sim` environment for a system whose nodes are Python programs."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, TypeVar, TypeVarTuple

from msgspec.structs import replace

from splitbrain.harness.agent.crash_data import CrashData
from splitbrain.harness.agent.data_files import list_data_paths
from splitbrain.harness.agent.log_search.files import NodeLogs
from splitbrain.harness.agent.log_search.stream import SearchedLog
from splitbrain.harness.agent.measurements import Listener, PortUse, ProcessCounts, ProcessExit
from splitbrain.harness.agent.stray_data import StrayData
from splitbrain.harness.environments.base import (
    Capability,
    ClockSetting,
    DiskSetting,
    FaultControl,
    Node,
    NodeObservation,
    Pair,
    Programs,
    Shutdown,
)
from splitbrain.harness.environments.clock_modes import NO_CLOCK_READ
from splitbrain.harness.environments.crash_recorder import CrashRecorder, NodeState
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.environments.real.runtime import boot_id
from splitbrain.harness.environments.sim.base import SimulatedEnvironment
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.environments.sim.programs.adapter import AdapterProcess
from splitbrain.harness.environments.sim.programs.adapter_main import AdapterSettings, AdapterSide
from splitbrain.harness.environments.sim.programs.escapes import EscapeError, OpenedFiles, build_refusal
from splitbrain.harness.environments.sim.programs.host import Host, Simulation
from splitbrain.harness.environments.sim.programs.launch import Launcher, format_directory
from splitbrain.harness.environments.sim.programs.node import ProgramNode
from splitbrain.harness.environments.sim.programs.output import PrintedLine, write_printed_lines
from splitbrain.harness.environments.sim.programs.recorder import Recorder
from splitbrain.harness.environments.sim.programs.virtual_kernel.protocol import BOOT_NS, EPOCH_NS
from splitbrain.harness.environments.sim.recording import CLIENTS, Recording
from splitbrain.harness.environments.stray_data import StrayDataSearch
from splitbrain.harness.environments.temporary import MEMORY_DIRECTORY, ScratchDirectory, remove_abandoned
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.location import SHUTDOWN_TIMEOUT_S, NodeLocation, next_member_name
from splitbrain.harness.nodes.runtime import Connection, Connections, Origin
from splitbrain.harness.nodes.timeouts import read_timeouts
from splitbrain.harness.nodes.variables import add_passed_variables, list_local_names
from splitbrain.harness.nodes.warnings import EVIDENCE, EVIDENCE_ADVICE
from splitbrain.harness.store import PRINTED_LINES
from splitbrain.harness.systems.base import System, list_searched_logs
from splitbrain.harness.systems.commands import defines_upgrade_command, format_commands
from splitbrain.harness.systems.run_state import get_run_state

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")

_SUBNET: Final = "192.0.2"
"""It is reserved for documentation (RFC 5737)."""
_CLIENTS_ADDRESS: Final = f"{_SUBNET}.254"
_SCRATCH_PREFIX = "splitbrain-sim-"
_TRAFFIC_SAMPLE_S: Final = 0.25
_SHUTDOWN_POLL_S = 0.01
_NOT_SIMULATED: Final = "it is not simulated for programs; use --env local"

_PACKAGE: Final = r"(.*/(?:site|dist)-packages)/(?:__pycache__/)?(\w+)"
"""The directory of packages and the top-level name in a path such as `/venv/site-packages/redis/client.py`."""


class ProgramEnvironment(SimulatedEnvironment, Programs):
    """An environment of simulated nodes that run the adapter's commands.

    Only with `has_disk_faults` are unsynced writes tracked.

    The adapter's process creates its own `system`: it finds the class by `system_name`, and passes it `keywords`.
    """

    capabilities = support.CAPABILITIES

    def __init__(
        self,
        nodes: tuple[Node, ...],
        say: Callable[[str], None],
        system: System,
        system_name: str,
        keywords: Mapping[str, object],
        seed: int,
        has_disk_faults: bool,
    ) -> None:
        super().__init__(nodes, say, seed)
        self.passed_variables = list_local_names()
        self._system = system
        self._system_name = system_name
        self._keywords = keywords
        self._has_disk_faults = has_disk_faults
        self._nodes: dict[Node, ProgramNode] = {}
        self._opened_files = OpenedFiles()
        self._recorder = Recorder(self._loop)
        self._python_versions: dict[str, None] = {}
        self._resources = ExitStack()
        self._log_patterns: Collection[str] = ()
        self._notify_log: Callable[[Node, str, str], None] = lambda node, pattern, line: None
        self.crashes = CrashRecorder(self.now_ns, self._inspect_node, self._save_crash, self._fetch_crash)
        self._searches: dict[Node, StrayData] = {}
        self.stray_data: StrayDataSearch = StrayDataSearch(self._search, self._opened_files.list_written, system.logs)
        if not defines_upgrade_command(system):
            self.capabilities -= {Capability.UPGRADE}

    @classmethod
    def why_unavailable(cls) -> str | None:
        return support.why_unavailable()

    @property
    def origin(self) -> Origin:
        has_drifted = any(node.host.clock.has_drifted for node in self._nodes.values())
        return Origin("" if has_drifted else boot_id(), BOOT_NS, EPOCH_NS)

    def record(self, times_ns: Iterable[int]) -> Recording:
        self._recorder = Recorder(self._loop, times_ns)
        return self._recorder.recording

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        with self._resources:  # also after an error or a signal, which leave no time for `teardown`
            return super().run(main)

    # -- setup and teardown

    async def setup(self) -> None:
        """Start the adapter's process, and then the nodes. Raises `UsageError` if one cannot be simulated."""
        clients = self._create_hosts()
        try:
            disks = [node.host.disk for node in self._nodes.values()]
            self._adapter = AdapterProcess(clients, disks, self._system, self)
        except EscapeError as escape:
            raise build_refusal("the adapter", escape) from None
        self._resources.callback(self._kill_all)
        self._adapter.on_request = lambda *request: self.spawn(self._control_node(*request))
        locations = [node.location for node in self._nodes.values()]
        calls = tuple(self._system.workload_calls)
        settings = AdapterSettings(self._system_name, self._keywords, read_timeouts(self._system), locations, calls)
        await self._describe(AdapterSide.load, settings)
        for name in self.nodes:
            await self.prepare(name)
        for name in self.nodes:
            await self.start(name)

    def _create_hosts(self) -> Host:
        """Create the nodes with their hosts, and return the host of the clients."""
        parent = MEMORY_DIRECTORY if os.access(MEMORY_DIRECTORY, os.W_OK) else None
        remove_abandoned(_SCRATCH_PREFIX, parent=parent)
        scratch = ScratchDirectory(_SCRATCH_PREFIX, parent)
        self._resources.callback(scratch.remove)
        addresses = {node: f"{_SUBNET}.{number}" for number, node in enumerate(self.nodes, 1)}
        addresses[CLIENTS] = _CLIENTS_ADDRESS
        directories = [scratch.path.resolve() / name for name in addresses]
        for directory in directories:
            directory.mkdir()
        launcher = Launcher(directories, addresses)
        self._resources.callback(self._close_launcher, launcher)
        nodes_by_address = {address: name for name, address in addresses.items()}
        self._transport = self._recorder.create_transport(self.network, self._seed, nodes_by_address)
        simulation = Simulation(
            self._seed, self._loop, self._transport, launcher, self.digest, self._opened_files, self._recorder
        )
        hosts = [Host(directory.name, directory, simulation, self._handle_line) for directory in directories]
        for index, host in enumerate(hosts):
            self._resources.callback(host.close)
            if host.name != CLIENTS:
                address = addresses[host.name]
                port = self._system.port
                location = NodeLocation(host.name, address, port, format_directory(index), sys.executable)
                logs = list_searched_logs(self._system)
                host.log_search = NodeLogs(host.directory, logs, self._system.fatal_log_patterns)
                self._nodes[host.name] = ProgramNode(host, index, location)
                self._searches[host.name] = search = StrayData(host.directory, list)
                self._resources.callback(search.close)
        return hosts[-1]

    def _kill_all(self) -> None:
        for node in self._nodes.values():
            node.kill()
        if self._adapter.program.is_running:
            self._adapter.program.kill()

    def _close_launcher(self, launcher: Launcher) -> None:
        for server in launcher.lease.servers.values():
            self._opened_files.paths |= server.opened_paths
            self._python_versions[server.version] = None
        launcher.close()

    async def teardown(self) -> bool:
        self._recorder.close()
        self._resources.close()
        return True

    async def fetch(self, directory: Path) -> None:
        """Copy the logs, and save the lines of `node.log` with their virtual times."""
        for name, node in self._nodes.items():
            try:
                (directory / name).mkdir(parents=True, exist_ok=True)
                for log in self._system.logs:
                    path = node.host.directory / log
                    if path.is_file():
                        shutil.copyfile(path, directory / name / path.name)
                write_printed_lines(directory / name / PRINTED_LINES, node.host.output.lines)
            except OSError as error:
                self.warnings.add(EVIDENCE, f"{name}: its logs could not be saved: {error}", EVIDENCE_ADVICE)

    async def search_logs(self, node: Node) -> Mapping[str, SearchedLog] | None:
        if node not in self._nodes:
            return None
        search = self._nodes[node].host.log_search
        search.catch_up()
        return search.report()

    def get_log_times(self) -> Mapping[Node, LogTimes]:
        return {name: LogTimes({"node.log": [*node.host.output.marks]}) for name, node in self._nodes.items()}

    def list_versions(self) -> Mapping[str, str]:
        return {"python": ", ".join(self._python_versions), **_find_library_versions(self._opened_files.paths)}

    def find_outside_state(self) -> str | None:
        return self._opened_files.find_outside_state(node.host.directory for node in self._nodes.values())

    # -- the adapter

    def location(self, node: Node) -> NodeLocation:
        return self._nodes[node].location

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        raise EnvironmentFailure(f"{node}: only the adapter's process can connect to a simulated program")

    async def call_adapter(self, function: Callable[[*Arguments], Awaitable[T]], *arguments: *Arguments) -> T:
        result: T = await self._adapter.begin_call(function, *arguments)
        return result

    def create_client(self, open_client: Callable[[Connections, Node, float], T], node: Node, timeout_s: float) -> Any:  # noqa: ANN401
        return self._adapter.create_client(open_client, node, timeout_s)

    async def _call_own(self, method: Callable[..., Awaitable[T]], *arguments: object) -> T:
        return await self._adapter.call_own(method, *arguments)

    async def call_fault(self, name: str, method: str, node: Node, control: FaultControl) -> object:
        self._control = control
        return await self._call_own(AdapterSide.call_fault, name, method, node)

    async def _control_node(self, number: int, *request: Any) -> None:  # noqa: ANN401
        """Carry out `NodeLocation.stop` or the like for a custom fault, and send it the outcome."""
        try:
            result = await self._control(*request)
            error = None
        except EnvironmentFailure as failure:
            result = None
            error = str(failure)
        await self._call_own(AdapterSide.complete_request, number, result, error)

    async def _describe(self, method: Callable[..., Awaitable[T]], *arguments: object) -> T:
        """Return the result of a method that has no timeout of its own, since it is not meant to wait."""
        future = self._adapter.begin_call(method, self, *arguments)
        timeout_s = self._system.startup_timeout_s

        def require_answer() -> None:
            if not future.done():
                raise EnvironmentFailure(f"the adapter did not describe its nodes within {timeout_s:g} s")

        self.call_at(self.now_ns() + int(timeout_s * 1e9), require_answer)
        result: T = await future
        return result

    # -- processes

    async def start(self, node: Node) -> None:
        target = self._nodes[node]
        commands, variables = await self._describe(AdapterSide.read_commands, target.location, target.is_upgraded)
        self._note_answers(commands=commands, variables=variables)
        await self.crashes.record(node)
        if not target.programs:
            target.host.log_search.catch_up()
            target.host.log_search.settle()
        target.start(commands, add_passed_variables(variables))

    def _note_answers(self, **answers: object) -> None:
        """The adapter answers in another process, but this process must hide the secrets in its answers."""
        for method, answer in answers.items():
            get_run_state(self._system).answers.note(method, answer)

    async def _inspect_node(self, name: Node) -> NodeState:
        node = self._nodes[name]
        return NodeState(bool(node.programs), len(node.exits), node.is_upgraded)

    async def _save_crash(self, node: Node, number: int, with_data: bool) -> object:
        """No file operations are listed: the mirror of the disk only infers writes, and not their order."""
        if with_data:
            CrashData(self._nodes[node].host.directory).save(number)
        return {}

    async def _fetch_crash(self, node: Node, number: int, target: Path) -> None:
        directory = self._nodes[node].host.directory
        shutil.copyfile(directory / CrashData(directory).compress(number), target)

    async def stop(self, node: Node, timeout_s: float = SHUTDOWN_TIMEOUT_S) -> Shutdown:
        was_running = bool(self._nodes[node].programs)
        deadline_ns = self.now_ns() + int(timeout_s * 1e9)
        self._nodes[node].terminate()
        while self._nodes[node].programs and self.now_ns() < deadline_ns:
            await self.sleep(_SHUTDOWN_POLL_S)
        return Shutdown(was_running, self._nodes[node].kill())

    async def upgrade(self, node: Node) -> None:
        self._nodes[node].is_upgraded = True

    def describe_version(self, node: Node) -> str:
        return format_commands(self._nodes[node].commands)

    def roles(self) -> Collection[str]:
        return list(dict.fromkeys(role for node in self._nodes.values() for role in node.roles))

    async def kill(self, node: Node) -> bool:
        return self._nodes[node].kill()

    async def kill_role(self, node: Node, role: str) -> bool:
        return self._nodes[node].kill(role)

    async def pause(self, node: Node) -> bool:
        return self._nodes[node].pause()

    async def pause_role(self, node: Node, role: str) -> bool:
        return self._nodes[node].pause(role)

    async def resume(self, node: Node) -> None:
        self._nodes[node].resume()

    async def slow(self, node: Node, share: float) -> None:
        self._nodes[node].host.stopped_share = share

    # -- data and members

    async def clear(self, node: Node) -> int:
        target = self._nodes[node]
        with _as_failure(node), target.host.disk.maintenance():
            return target.data_files.clear()

    async def prepare(self, node: Node) -> None:
        target = self._nodes[node]
        files, variables, commands = await self._describe(AdapterSide.read_setup, target.location)
        self._note_answers(files=files, variables=variables, commands=commands)
        with target.host.disk.maintenance():
            target.write_files(files)
            for command in commands:
                await target.run_setup_command(command, add_passed_variables(variables), self._system.startup_timeout_s)

    async def find_files(self, node: Node, kind: str, pattern: str) -> Sequence[str]:
        with _as_failure(node):
            return self._nodes[node].data_files.find(kind, pattern, list_data_paths(self._system.logs))

    async def copy_files(self, node: Node, pattern: str) -> None:
        with _as_failure(node):
            self._nodes[node].data_files.save_copies(pattern)

    async def damage_file(self, node: Node, kind: str, pattern: str, seed: int) -> str | None:
        target = self._nodes[node]
        with _as_failure(node), target.host.disk.maintenance():
            return target.data_files.damage(kind, pattern, seed, list_data_paths(self._system.logs))

    async def read_file(self, node: Node, name: str) -> bytes | None:
        path = self._nodes[node].host.directory / name
        with _as_failure(node):
            return path.read_bytes() if path.exists() else None

    async def write_file(self, node: Node, name: str, data: bytes) -> None:
        host = self._nodes[node].host
        with _as_failure(node), nullcontext() if self._nodes[node].programs else host.disk.maintenance():
            (host.directory / name).write_bytes(data)

    async def wipe(self, node: Node) -> None:
        target = self._nodes[node]
        await self.clear(node)
        target.location = replace(target.location, member=next_member_name(target.location.member or node))

    def member(self, node: Node) -> tuple[str, str]:
        location = self.location(node)
        return (location.member, f"{location.address}:{location.port}") if location.member else (node, "")

    # -- clocks and disks

    async def find_obstacles(self) -> Mapping[str, str]:
        return dict.fromkeys(("disk:full", "disk:corrupt"), _NOT_SIMULATED)

    async def set_clock(self, node: Node, setting: ClockSetting) -> None:
        self._nodes[node].host.clock.set(setting)
        for program in self._nodes[node].programs.values():
            program.reschedule_timers()

    async def sync_baseline(self) -> None:
        for node in self._nodes.values():
            node.host.clock.set(ClockSetting())
            if self._has_disk_faults:
                node.host.disk.begin_tracking()

    async def set_disk(self, node: Node, setting: DiskSetting) -> None:
        if setting.full or setting.corrupt:
            raise EnvironmentFailure(f"{node}: a full or corrupt disk cannot be injected: {_NOT_SIMULATED}")
        was_volatile = self._nodes[node].host.disk.setting.volatile
        self._nodes[node].set_disk(setting, self._system.logs)
        if setting.volatile != was_volatile:
            await (self.stray_data.mark if setting.volatile else self.stray_data.watch)(node)

    async def _search(self, node: Node, step: str, arguments: Mapping[str, object]) -> object:
        return getattr(self._searches[node], step)(**arguments)

    async def find_unused(self) -> Mapping[str, str]:
        return {} if any(node.host.clock.was_read for node in self._nodes.values()) else {"clock": NO_CLOCK_READ}

    # -- evidence

    async def observe(self, node: Node) -> NodeObservation:
        return self._add_network_evidence(node, self._nodes[node].observe())

    async def find_port_use(self, node: Node) -> PortUse:
        location = self.location(node)
        addresses = self._transport.list_listening_addresses(node)
        if {(location.address, location.port), ("0.0.0.0", location.port)} & {*addresses}:
            return PortUse((Listener(name="a simulated program"),))
        return PortUse(elsewhere=tuple(f"{host}:{port}" for host, port in addresses))

    async def unexpected_exits(self, node: Node) -> Sequence[ProcessExit]:
        return self._nodes[node].exits

    async def count_processes(self, node: Node) -> Mapping[str, ProcessCounts]:
        return dict(self._nodes[node].counts)

    async def count_printed_bytes(self, node: Node) -> int:
        return self._nodes[node].host.output.size

    async def last_log_line(self, node: Node) -> str | None:
        return next(reversed(self._nodes[node].host.output.list_last_lines()), None)

    async def find_active_links(self) -> frozenset[Pair]:
        return frozenset(link for link in await self._watch_traffic() if CLIENTS not in link and link[0] != link[1])

    async def find_nodes_with_clients(self) -> frozenset[Node]:
        await self.sleep(_TRAFFIC_SAMPLE_S)  # until the connections of earlier requests for a status are closed
        return frozenset(self.nodes) & {node for source, node in await self._watch_traffic() if source == CLIENTS}

    async def _watch_traffic(self) -> list[Pair]:
        since_ns = self.now_ns()
        await self.sleep(_TRAFFIC_SAMPLE_S)
        return [link for link, time_ns in self._transport.last_sent_ns.items() if time_ns >= since_ns]

    def follow_logs(self, patterns: Collection[str], notify: Callable[[Node, str, str], None]) -> None:
        self._log_patterns = patterns
        self._notify_log = notify

    def _handle_line(self, host: Node, line: PrintedLine) -> None:
        self._recorder.note_line(host, line.text)
        if host == CLIENTS:
            self.say(f"the adapter printed: {line.text}")
            return
        for pattern in self._log_patterns:
            if re.search(pattern, line.text):
                self._notify_log(host, pattern, line.text)


@contextmanager
def _as_failure(node: Node) -> Iterator[None]:
    """Report an error of a node's files as an agent would."""
    try:
        yield
    except OSError as error:
        raise EnvironmentFailure(f"{node}: {error.strerror or error}") from error


def _find_library_versions(paths: Iterable[str]) -> dict[str, str]:
    """Return the versions of the installed distributions that these files belong to, by name."""
    packages = {match.groups() for path in paths if (match := re.match(_PACKAGE, path))}
    versions = [_map_distributions(directory, os.stat(directory).st_mtime_ns).get(name) for directory, name in packages]
    return dict(sorted(filter(None, versions)))


@lru_cache(maxsize=8)
def _map_distributions(directory: str, modified_ns: int) -> Mapping[str, tuple[str, str]]:
    """Return the name and version of the distribution that provides each top-level module of a directory."""
    distributions = {}
    for record in sorted(Path(directory).glob("*.dist-info/RECORD")):
        name, _, version = record.parent.name.removesuffix(".dist-info").partition("-")
        # The module `kv` has lines that begin with `kv/`, `kv.py,` or `kv.cpython-311-x86_64-linux-gnu.so,`.
        for module in set(re.findall(r"(?m)^(\w+)(?:/|\.py,|\.[\w.-]*so,)", record.read_text(errors="replace"))):
            distributions[module] = name.lower().replace("_", "-"), version
    return distributions
