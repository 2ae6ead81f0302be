"""The requests that an agent serves: control the node's process, inject faults, and report their effects.

Each verb is a public method of `Agent`, so the names of these methods and of their parameters are part of the protocol.
Every verb is idempotent.
"""

from __future__ import annotations

import argparse
import base64
import io
import json
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from . import disk_space, libfaketime, mounts
from .background import PERIOD_S, resident_kilobytes
from .crash_data import CrashData
from .data_files import DataFiles
from .layers import LINK, FaultLayers, find_obstacles
from .log_search.journal import search_journal
from .log_search.searcher import Searcher
from .logs import LogFollower, TraceFollower, add_logged_output, count_printed_bytes, read_last_lines
from .measurements import (
    NO_ROLE,
    CpuQuota,
    DiskCounts,
    Listener,
    Measurement,
    MemoryUse,
    PortUse,
    ProcessCounts,
    ProcessExit,
    ProcessSample,
    QueueCounts,
    SchedulerSample,
    Slowdown,
)
from .network.addresses import Addresses, find_local_addresses, is_ipv6, is_routable_ipv6
from .network.chains import NAT, FilterCounts, Filters
from .network.ports import Port
from .network.probes import Probe
from .network.rules import (
    client_rules,
    contact_rules,
    counting_rules,
    drop_rules,
    helper_rules,
    loss_rules,
    probe_match,
    proxy_rules,
    queue_rules,
)
from .network.shaping import Traffic
from .processes.commands import NodeCommands
from .processes.exec_supervisor import CommandResult
from .processes.pid_file import Process, ProcessError
from .processes.procfs import are_stopped, read_cpu_quota, read_process_state
from .processes.scheduler import sample_scheduler
from .processes.supervisor import TIMES_FILE, read_log, shorten_log
from .processes.systemd import SystemdService, open_node_process
from .processes.tree import NodeProcess, RoleTrees
from .stray_data import StrayData

_DEADLINE_S = 10.0
_CHUNK_BYTES = 1 << 20
_SAMPLES_PER_PERIOD = 25
_MAX_SAMPLED_PERIODS = 4
_QUEUE_COUNTS_FILE = "packets.json"
_BASELINE_MEMORY_FILE = "memory.json"
_LOG_FILE = "node.log"
_LAST_KILL_FILE = "killed.json"
_LAST_CHANGE_FILE = "changed.json"
_COUNTING_CHAIN = "count"
_EXIT_RECORD_S = 1.0
_PROXY_QUEUE = 6999
"""A node with helpers has a network namespace of its own, so all proxies can use the same number."""

Arguments = Mapping[str, Any]


class Agent:
    """The agent of one node. See `__main__.main` for its options."""

    def __init__(self, options: argparse.Namespace) -> None:
        """Create the node's data directory and bind the probe sockets. No process is started."""
        directory: Path = options.directory
        self._directory = directory
        self._address: str = options.address
        self._queue_number: int = options.queue_number
        self._data_directory = directory / "data"
        self._data_directory.mkdir(parents=True, exist_ok=True)
        self._layers = FaultLayers(directory, self._data_directory)
        self._data_files = DataFiles(directory)
        self._unit: str = options.service
        self._node = open_node_process(directory, self._unit)
        self._stray_data = StrayData(directory, lambda: [process.pid for process in self._node.tree()])
        self._log_snapshot = b""
        self._commands = NodeCommands(directory)
        self._slow_process = Process(directory / "slow.pid")
        self._memory_process = Process(directory / "memory.pid")
        self._queue_process = Process(directory / "packets.pid")
        self._trace = TraceFollower(directory / "trace.jsonl")
        self._log = LogFollower(directory / _LOG_FILE)
        self._searcher = Searcher(directory)
        self._probe_port: int = options.probe_port
        self._filters = Filters(options.prefix, options.control_port, options.probe_port)
        self._probe = Probe(self._address, options.probe_port)
        self._port = Port(options.port, self._address if self._probe.has_address else "", lambda: self._node.tree())

    def answer(self, request: Arguments) -> object:
        """Call the method that the request's verb names, and return its result."""
        verb = request["verb"]
        if verb not in _VERBS:
            raise ValueError(f"unknown verb {verb}")
        arguments = {name: value for name, value in request.items() if name not in ("id", "verb")}
        return getattr(self, verb)(**arguments)

    # -- the node's process

    def start(self, command: list[str], variables: dict[str, str], role: str = NO_ROLE) -> None:
        """Start the command of the node, or of one of its roles, unless it is running. Output goes to the log."""
        process = self._node
        if role != NO_ROLE:
            self._node = self._node if isinstance(self._node, RoleTrees) else RoleTrees(self._directory)
            process = self._node.add_role(role)
        process.start(self._layers.wrap(command), self._directory, self._directory / _LOG_FILE, variables)

    @property
    def _roles(self) -> Mapping[str, NodeProcess]:
        return self._node.roles if isinstance(self._node, RoleTrees) else {}

    def _find_process(self, role: str) -> NodeProcess | None:
        """Return the processes of the role, or of the whole node for `NO_ROLE`; None if the node has no such role."""
        return self._node if role == NO_ROLE else self._roles.get(role)

    def terminate(self) -> None:
        """Begin to stop the node gracefully, without waiting for it."""
        self._node.terminate()

    def shutdown_state(self) -> tuple[bool, bool]:
        """After `terminate`, return whether any process is left, and whether something else has used SIGKILL."""
        return bool(self._node.tree()), self._node.was_killed_in_shutdown()

    def kill(self, request: str, role: str = NO_ROLE) -> int | None:
        """SIGKILL the node, or one of its roles. Return its pid, or None if it was not running.

        `request` is a unique id, by which a retry gets the same reply as the request that killed the node.
        """
        process = self._find_process(role)
        pid = process.kill(_DEADLINE_S) if process else None
        if pid is None:
            return _read_counts(self._directory / _LAST_KILL_FILE).get(request)
        self.write(_LAST_KILL_FILE, json.dumps({request: pid}))
        return pid

    def pause(self, role: str = NO_ROLE) -> int | None:
        """SIGSTOP the processes of the node, or of one of its roles. Return its pid, or None if it was not running."""
        process = self._find_process(role)
        return process.pause(_DEADLINE_S) if process else None

    def resume(self) -> int | None:
        """SIGCONT the node's processes. Return its pid, or None if it was not running."""
        return self._node.resume(_DEADLINE_S)

    def end(self) -> None:
        """Remove the node's chains, kill all processes that agents have started, and shorten the log. Files stay."""
        for kind in self._filters.caught():
            self._filters.remove(kind)
        self._commands.kill_all(_DEADLINE_S)
        for process in (self._queue_process, self._slow_process, self._memory_process, self._node):
            process.kill(_DEADLINE_S)
        self._searcher.remove(_DEADLINE_S)
        self._stray_data.close()
        self._data_files.remove_copies()
        if self._layers.has_proxy:
            self._filters.redirect(LINK, [])
        self._layers.remove()
        self._node.wait_for_exit_records(_DEADLINE_S)  # a new file would keep the directory from being removed
        shorten_log(self._directory / _LOG_FILE)
        (self._directory / TIMES_FILE).unlink(missing_ok=True)

    # -- commands

    def start_command(
        self, name: str, command: list[str], variables: dict[str, str], stdin: str, timeout_s: float
    ) -> None:
        """Start a command beside the node, without waiting for it. `name` is unique, so a retry starts nothing."""
        self._commands.start(name, self._layers.wrap(command), variables, stdin, timeout_s)

    def command_result(self, name: str) -> CommandResult | None:
        """Return the result of the command, or None while it runs."""
        return self._commands.read_result(name)

    def discard_command(self, name: str) -> None:
        """Delete the result of the command, which the harness has received."""
        self._commands.discard_result(name)

    # -- disk, clock and link layers; see `FaultLayers`

    def layer_obstacles(self, layers: list[str]) -> dict[str, str]:
        """Return why each of these layers cannot work here, for those that cannot."""
        return find_obstacles(layers, self._directory)

    def install_layers(
        self,
        has_disk: bool,
        clock: str | None,
        is_machine_shared: bool,
        is_for_image: bool,
        targets: Mapping[str, str] | None = None,
        as_init: bool = False,
    ) -> None:
        """Start the daemons of the layers. All later commands run under them."""
        self._layers.install(has_disk, clock, is_machine_shared, is_for_image, targets, as_init)

    def install_views(self, views: Mapping[str, Sequence[tuple[str, str, bool]]]) -> None:
        """Let other containers mount the disk layer."""
        self._layers.install_views(views)

    def can_redirect(self) -> bool:
        """Return whether the kernel has what the link layer needs."""
        rules = proxy_rules(self._filters.chain("try"), ["192.0.2.1"], _PROXY_QUEUE, 1)
        return self._filters.supports_rules(rules, table=NAT)

    def install_proxy(self, helpers: Mapping[str, str]) -> None:
        """Lead the node's later connections to these addresses through a proxy. `helpers` has their names."""
        port = self._layers.install_proxy(_PROXY_QUEUE, helpers)
        self._filters.redirect(LINK, proxy_rules(self._filters.chain(LINK), list(helpers), _PROXY_QUEUE, port))

    def share_disk(self, pid: int) -> None:
        """Make the disk layer visible in the mount namespace of that process too."""
        with open(f"/proc/{pid}/ns/mnt", "rb") as namespace:
            mounts.share_mount(self._data_directory, namespace.fileno())

    def call_layer(self, layer: str, method: str, arguments: Arguments) -> object:
        """Pass an idempotent request on to the daemon of a layer."""
        return self._layers.call(layer, method, arguments)

    def sync_baseline(self) -> None:
        """Make everything on the disk layer durable."""
        self._layers.sync_baseline()

    def damage_disk(self, request: str, method: str, arguments: Arguments) -> None:
        """Have the disk layer lose or corrupt data. `request` is a unique id, so that a retry does nothing."""
        self._layers.damage_disk(request, method, arguments)

    def layer_problems(self) -> list[str]:
        """Return the ways in which the layers themselves have failed."""
        return self._layers.find_problems()

    def search_stray_data(self, method: str, arguments: Arguments) -> object:
        """Take a step of the search for data outside the data directory; see `StrayData`."""
        return getattr(self._stray_data, method)(**arguments)

    # -- load

    def slow(self, share: float) -> None:
        """Keep the node stopped for this fraction of the time; 0 removes the fault."""
        self._slow_process.stop(_DEADLINE_S)
        if share:
            self._start_background(self._slow_process, "slow", str(self._directory), str(share), self._unit)
        else:
            self._node.resume(_DEADLINE_S)

    def memory(self, megabytes: int) -> None:
        """Allocate this much of the machine's memory; 0 releases it."""
        self._memory_process.kill(_DEADLINE_S)
        baseline_file = self._directory / _BASELINE_MEMORY_FILE
        baseline_file.unlink(missing_ok=True)
        if megabytes:
            self._start_background(self._memory_process, "memory", str(megabytes), str(baseline_file))

    def _start_background(self, process: Process, *arguments: str) -> None:
        """Run the `background` module with these arguments as `process`, logging to agent.log."""
        command = [sys.executable, "-P", "-m", "splitbrain.harness.agent.background", *arguments]
        process.start(command, self._directory, self._directory / "agent.log", {})

    # -- packets

    def drop(self, kind: str, sources: list[str], at_ns: int | None = None) -> None:
        """Drop packets from `sources`, starting at the Unix time `at_ns`."""
        self._install_source_rules(kind, drop_rules, sources, at_ns)

    def drop_helpers(self, kind: str, sources: list[str], destinations: list[str], at_ns: int | None = None) -> None:
        """Drop packets from `sources` and to `destinations`, which have no agent that could drop them."""
        chain = self._filters.chain(kind)
        self._filters.install(kind, helper_rules(chain, sources, destinations), at_ns, is_outgoing=True)

    def watch_contacts(self, kind: str, destinations: list[str]) -> None:
        """From now on, notice when the node connects to one of `destinations`."""
        self._filters.install(kind, contact_rules(self._filters.chain(kind), destinations), is_outgoing=True)

    def count_by_address(self) -> tuple[Mapping[str, Mapping[str, int]], ...]:
        """Return the `observed` and the `dropped` packets of `FilterCounts`."""
        counts = self._filters.counts()
        return counts.observed, counts.dropped

    def senders(self, sources: list[str], seconds: float) -> list[str]:
        """Wait for `seconds`, and return the `sources` that sent a packet in that time."""
        try:
            self._install_source_rules(_COUNTING_CHAIN, counting_rules, sources)
            time.sleep(seconds)
            return list(self._filters.counts().observed[_COUNTING_CHAIN])
        finally:
            self._filters.remove(_COUNTING_CHAIN)

    def _install_source_rules(
        self, kind: str, rules: Callable[[str, list[str], int], list[str]], sources: list[str], at_ns: int | None = None
    ) -> None:
        """Install `rules` for IPv4 and IPv6 sources.

        Without ip6tables, link-local sources are skipped, and any other IPv6 source raises `FilterError`.
        """
        chain = self._filters.chain(kind)
        port = self._probe_port
        ipv4 = [source for source in sources if not is_ipv6(source)]
        ipv6 = [*filter(is_ipv6 if self._filters.has_ipv6 else is_routable_ipv6, sources)]
        self._filters.install(kind, rules(chain, ipv4, port), at_ns, rules(chain, ipv6, port) if ipv6 else ())

    def addresses(self) -> Addresses:
        """Return the IP addresses in the node's network namespace."""
        return find_local_addresses(self._address)

    def is_port_open(self) -> bool:
        """Return whether anything listens on the node's port."""
        return self._port.is_open()

    def list_other_endpoints(self) -> list[str]:
        """See `Port.list_other_endpoints`."""
        return self._port.list_other_endpoints(self._probe_port)

    def filters_ipv6(self) -> bool:
        """Return whether ip6tables works on this machine."""
        return self._filters.has_ipv6

    def drop_clients(
        self, kind: str, peers: list[str], helpers: list[str], port: int, at_ns: int | None = None
    ) -> None:
        """Drop packets to the service's port unless they come from `peers`, starting at the Unix time `at_ns`."""
        rules = client_rules(self._filters.chain(kind), peers, self._address, port, helpers=helpers)
        self._filters.install(kind, rules, at_ns)

    def has_clients(self, ignored: list[str], port: int, seconds: float) -> bool:
        """Wait for `seconds`, and return whether the port got a packet from an address that is not `ignored`."""
        rules = client_rules(self._filters.chain(_COUNTING_CHAIN), ignored, self._address, port, drops=False)
        try:
            self._filters.install(_COUNTING_CHAIN, rules)
            time.sleep(seconds)
            return bool(self._filters.counts().observed[_COUNTING_CHAIN])
        finally:
            self._filters.remove(_COUNTING_CHAIN)

    def shape(self, kind: str, sources: list[str], traffic: dict[str, float], seed: int) -> None:
        """Shape packets from `sources`. Loss needs only a filter; other faults need a queue, which is started first.

        Probes bypass shaping, because they only test for partitions and would distort the counters.
        """
        shaping = Traffic(**traffic)
        chain = self._filters.chain(kind)
        probe_rule = f"-A {chain} {probe_match(self._probe_port)} -j RETURN"
        if shaping == Traffic(loss=shaping.loss):
            self._filters.install(kind, [probe_rule, *loss_rules(chain, sources, self._address, shaping.loss)])
            return
        self._queue_process.stop(_DEADLINE_S)
        counts_file = self._directory / _QUEUE_COUNTS_FILE
        counts_file.unlink(missing_ok=True)
        options = (str(self._queue_number), json.dumps(traffic), str(seed), str(counts_file))
        self._start_background(self._queue_process, "packets", *options)
        rules = queue_rules(chain, sources, self._address, self._queue_number, duplicates=shaping.duplicate > 0)
        self._filters.install(kind, [probe_rule, *rules])

    def unfilter(self, kind: str) -> bool:
        """Remove the chain and return whether it existed. The queue behind it then releases its packets and ends."""
        existed = self._filters.remove(kind)
        if kind == "packets":
            self._queue_process.stop(_DEADLINE_S)
        return existed

    def send(self, token: str, targets: list[tuple[str, int]]) -> None:
        """Send a probe with this token to each (address, port)."""
        self._probe.send(token, [(address, port) for address, port in targets])

    def heard(self, token: str) -> list[str]:
        """Return the addresses from which a probe with this token has arrived."""
        return self._probe.senders(token)

    # -- files

    def share(self) -> None:
        """Make the node's directory world-writable, because the node's container may not run as root."""
        for directory in (self._directory, self._data_directory):
            directory.chmod(0o777)

    def write(self, name: str, text: str) -> None:
        """Replace a file in the node's directory atomically."""
        path = self._directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        temporary = path.with_name(path.name + ".new")
        temporary.write_text(text, encoding="utf-8")
        temporary.replace(path)

    def exists(self, name: str) -> bool:
        """Return whether the node's directory has this file."""
        return (self._directory / name).exists()

    def write_bytes(self, name: str, data: str) -> None:
        """Overwrite a file in the node's directory with data in base64. The file keeps its owner."""
        (self._directory / name).write_bytes(base64.b64decode(data))

    def access_data(self, request: str, method: str, arguments: Arguments) -> object:
        """Call a method of `DataFiles`. `request` is a unique id, by which a retry gets the first reply."""
        with suppress(FileNotFoundError, KeyError):
            return json.loads((self._directory / _LAST_CHANGE_FILE).read_bytes())[request]
        reply = getattr(self._data_files, method)(**arguments)
        self.write(_LAST_CHANGE_FILE, json.dumps({request: reply}))
        return reply

    def save_crash(self, number: int, with_data: bool) -> dict[str, object]:
        """See `FaultLayers.save_crash`."""
        return self._layers.save_crash(CrashData(self._directory), number, with_data)

    def compress_crash(self, number: int) -> str:
        """See `CrashData.compress`."""
        return CrashData(self._directory).compress(number)

    def read_times(self) -> tuple[int, str]:
        """Return the time of the monotonic clock, and the content of `TIMES_FILE`."""
        path = self._directory / TIMES_FILE
        return time.monotonic_ns(), path.read_text(encoding="ascii") if path.exists() else ""

    def append_log(self, text: str) -> None:
        """Append text to the node's log."""
        with (self._directory / _LOG_FILE).open("a", encoding="utf-8") as log:
            log.write(text)

    def fill(self, full: bool) -> None:
        """Fill the node's dedicated data disk, or release the space again."""
        if full:
            disk_space.fill(self._data_directory)
        else:
            disk_space.free(self._data_directory)

    def read(self, name: str, offset: int) -> dict[str, object]:
        """Return a chunk of a file in the node's directory, in base64, and the offset of the next one, if any.

        The log is served from a snapshot, which is taken at offset 0.
        """
        if name == _LOG_FILE and not (offset and self._log_snapshot):
            # read it whole, since its middle may be freed between chunks
            self._log_snapshot = read_log(self._directory / name)
        with io.BytesIO(self._log_snapshot) if name == _LOG_FILE else (self._directory / name).open("rb") as file:
            file.seek(offset)
            chunk = file.read(_CHUNK_BYTES)
            more = bool(file.read(1))
        return {"data": base64.b64encode(chunk).decode(), "next": offset + len(chunk) if more else None}

    # -- observation

    def capabilities(self) -> dict[str, bool]:
        """Return which of the faults that need support from the kernel are possible here."""
        chain = self._filters.chain("try")
        peer = ["192.0.2.1"]
        number = self._queue_number
        return {
            "partition": self._filters.supports_rules(drop_rules(chain, peer, self._probe_port)),
            "clients": self._filters.supports_rules(client_rules(chain, peer, self._address, 1)),
            "packet-loss": self._filters.supports_rules(loss_rules(chain, peer, self._address, 0.5)),
            "packet-queue": self._filters.supports_rules(
                queue_rules(chain, peer, self._address, number, duplicates=False)
            ),
            "packet-duplicate": self._filters.supports_rules(queue_rules(chain, peer, self._address, number)),
            "cpu-quota": read_cpu_quota() is not None,
        }

    def faketime(self) -> dict[str, str] | None:
        """Return the environment variables by which libfaketime shifts a node's clock; None if it is not installed."""
        return libfaketime.environment_variables(self._directory)

    def clock_obstacle(self) -> str | None:
        """Return why libfaketime cannot shift the clock of the running node; None if it seems possible."""
        node = self._node.state()
        return libfaketime.find_obstacle(node.pid, self._directory) if node else None

    def has_wall_deadline(self) -> bool:
        """Return whether a process of the node waits for a time of the wall clock."""
        return any(libfaketime.has_wall_deadline(process.pid) for process in self._node.tree())

    def observe(self) -> dict[str, object]:
        """Return the externally visible state of the node; see `NodeObservation`."""
        self._stray_data.find()  # soon after a restart, before updates have replaced the old content
        filters = self._filters.counts()
        node = self._node.state()
        listeners = self._port.listeners()
        ports = PortUse(listeners, () if listeners else self._port.candidate_endpoints())
        measured = {type(measurement).__name__: measurement for measurement in (ports, *self._measure(filters))}
        return {
            "pid": node.pid if node else None,
            "paused": self._is_paused(self._node, listeners),
            "caught": filters.caught,
            "probes": filters.probes,
            "measured": measured,
            "roles": {role: self._observe_role(role, listeners) for role in self._roles},
        }

    def _observe_role(self, role: str, listeners: Sequence[Listener]) -> dict[str, object]:
        """Return the state of a role as `observe` does, with the listeners that do not belong to another role."""
        process = self._roles[role]
        others = [tree for name, tree in self._roles.items() if name != role]
        state = process.state()
        own = _exclude_listeners(listeners, others)
        return {
            "pid": state.pid if state else None,
            "paused": self._is_paused(process, own),
            "measured": {PortUse.__name__: PortUse(own)},
        }

    def _is_paused(self, process: NodeProcess, listeners: Sequence[Listener]) -> bool:
        """Return whether the whole tree and the listeners are stopped, and not by the fault `slow`."""
        state = process.state()
        is_stopped = state is not None and state.code == "T" and process.is_stopped()
        return is_stopped and all(listener.is_stopped for listener in listeners) and not self._slow_process.state()

    def _measure(self, filters: FilterCounts) -> Iterator[Measurement]:
        """Return the measurements that apply now. A later one replaces an earlier one of its kind."""
        if self._slow_process.state():
            # On a busy machine, the process that stops the node may itself miss a period.
            yield Slowdown(next(filter(None, (self._sample_stopped_share() for _ in range(_MAX_SAMPLED_PERIODS))), 0.0))
        if memory := self._memory_process.state():
            yield MemoryUse(self._measure_consumed_megabytes(memory.pid))
        if self._queue_process.state():
            # The kernel makes the copies of duplicated packets, so its rules count them, not the queue.
            counts = {
                **_read_counts(self._directory / _QUEUE_COUNTS_FILE),
                "duplicated": filters.copied.get("packets", 0),
            }
            yield QueueCounts(running=True, **_select_fields(QueueCounts, counts))
        yield read_cpu_quota() or CpuQuota()
        # Written by the node's own file layer.
        faults = _select_fields(DiskCounts, _read_counts(self._directory / "disk.json.seen"))
        yield DiskCounts(**faults, free_bytes=disk_space.free_bytes(self._data_directory))
        yield from self._layers.measure()
        if (self._directory / libfaketime.FILE).exists() and (
            variables := libfaketime.environment_variables(self._directory)
        ):
            yield libfaketime.measure_shift(self._directory, variables)

    def follow(self, kinds: list[str], limit_s: float) -> list[tuple[str, int]]:
        """Wait up to `limit_s` for trace events of these kinds; see `TraceFollower.wait`."""
        return self._trace.wait(kinds, limit_s)

    def follow_log(self, patterns: list[str], limit_s: float) -> dict[str, str]:
        """Wait up to `limit_s` for log lines that match these patterns; see `LogFollower.wait`."""
        return self._log.wait(patterns, limit_s)

    def search_logs(self, settings: Arguments, limit_s: float, is_before_start: bool) -> object:
        """Return what the search for fatal lines has found; see `Searcher`. The first call starts the search."""
        self._searcher.start(**settings)
        if is_before_start:
            return self._searcher.ask(limit_s, is_before_start=self._node.state() is None)
        logs = self._searcher.ask(limit_s, is_before_start=False)
        if isinstance(self._node, SystemdService) and _LOG_FILE in logs:
            logs[_LOG_FILE] = search_journal(self._unit, self._node.began_s, settings["patterns"])
        return logs

    def sample(self) -> ProcessSample:
        """Return the state of the node's process, and the length of its log."""
        node = self._node.state()
        is_paused = self._is_paused(self._node, ())
        return ProcessSample(node is not None, is_paused, count_printed_bytes(self._directory / _LOG_FILE))

    def sample_scheduler(self) -> SchedulerSample | None:
        """See `Machines.sample_scheduler`."""
        return sample_scheduler([process.pid for process in self._node.tree()])

    def find_orphaned_listeners(self) -> tuple[Listener, ...]:
        """Return the processes that still listen on the node's port after the node's main process has exited.

        Every call also records the current listeners in `NodeProcess.listener_pids`.
        """
        has_exited = self._node.has_exited_unexpectedly()
        listeners = self._port.listeners()
        self._node.record_listeners(listener.pid for listener in listeners)
        running_roles = [tree for tree in self._roles.values() if tree.state()]
        return _exclude_listeners(listeners, running_roles) if has_exited else ()

    def count_processes(self) -> dict[str, ProcessCounts]:
        """See `Machines.count_processes`."""
        processes = self._roles or {NO_ROLE: self._node}
        return {role: process.count() for role, process in processes.items()}

    def endings(self) -> list[ProcessExit]:
        """Return the exits of the node's process that no agent caused, each with the last lines before it.

        A node runs its own code to shut down, so a crash in that is among them.
        """
        if not self._node.tree():  # or an exit could be reported only after the fault that excuses it has ended
            with suppress(ProcessError):
                self._node.wait_for_exit_records(_EXIT_RECORD_S)
        log = self._directory / _LOG_FILE
        requested = add_logged_output(self._node.requested_exits(), log)
        crashes = [ending for ending in requested if ending.is_crash_in_shutdown]
        return [*add_logged_output(self._node.unexpected_exits(), log), *crashes]

    def last_words(self) -> str | None:
        """Return the last line of the node's log; None if the log is empty or missing.

        If the main process has exited while its daemons keep logging, prefer the last line that mentions an error.
        """
        lines = read_last_lines(self._directory / _LOG_FILE)
        errors = [line for line in lines if "error" in line.lower()] if self.find_orphaned_listeners() else []
        return next(reversed(errors or lines), None)

    def _measure_consumed_megabytes(self, pid: int) -> float:
        """Return the resident memory of the process minus its baseline; 0 until the baseline has been written."""
        baseline_kilobytes = _read_counts(self._directory / _BASELINE_MEMORY_FILE).get("kilobytes")
        return 0 if baseline_kilobytes is None else max(0, resident_kilobytes(pid) - baseline_kilobytes) / 1024

    def _sample_stopped_share(self) -> float:
        """Sample the node's processes for one period, and return the fraction of samples in which they were stopped."""
        stopped = 0
        pids = [state.pid for state in self._node.tree()]
        for _ in range(_SAMPLES_PER_PERIOD):
            stopped += are_stopped(filter(None, map(read_process_state, pids)))
            time.sleep(PERIOD_S / _SAMPLES_PER_PERIOD)
        return stopped / _SAMPLES_PER_PERIOD


_VERBS = frozenset(name for name in vars(Agent) if not name.startswith("_")) - {"answer"}


def _exclude_listeners(listeners: Sequence[Listener], owners: Sequence[NodeProcess]) -> tuple[Listener, ...]:
    """Return the listeners that belong to none of these trees."""
    pids = {process.pid for owner in owners for process in owner.tree()}
    return tuple(listener for listener in listeners if listener.pid not in pids)


def _read_counts(path: Path) -> dict[str, int]:
    """Return the integer fields of a JSON file; an empty dict if the file is missing or malformed."""
    try:
        document = json.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return {}
    return {name: count for name, count in document.items() if isinstance(count, int)}


def _select_fields(kind: type[QueueCounts | DiskCounts], counts: Mapping[str, int]) -> dict[str, int]:
    """Return the counts for which the measurement class has a field."""
    return {name: count for name, count in counts.items() if name in kind._fields}
