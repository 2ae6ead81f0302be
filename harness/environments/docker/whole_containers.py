"""Nodes that are whole containers of any image, which needs neither Python, nor iptables, nor a shell.

    container of the agent ── one network namespace ── container of the node

The agent runs in a container that shares the node's network, and injects network and memory faults as usual. All
other faults go through the engine, which can signal every process of a container, even process 1.
"""

from __future__ import annotations

import asyncio
import secrets
import threading
from abc import abstractmethod
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing, suppress
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from splitbrain.harness.agent.log_search.stream import SearchedLog
from splitbrain.harness.agent.logs import MAX_LINE_BYTES, find_matches
from splitbrain.harness.agent.measurements import (
    NO_ROLE,
    CpuQuota,
    Listener,
    PortUse,
    ProcessCounts,
    ProcessExit,
    ProcessSample,
    SchedulerSample,
)
from splitbrain.harness.agent.processes.exec_supervisor import CommandResult
from splitbrain.harness.agent.processes.tree import decode_exit_status
from splitbrain.harness.environments.base import Capability, Node, NodeObservation, Shutdown
from splitbrain.harness.environments.docker import containers
from splitbrain.harness.environments.docker.base import EngineEnvironment
from splitbrain.harness.environments.docker.execution import MARK_VARIABLE, ContainerCommand, kill_commands
from splitbrain.harness.environments.docker.logs import READ_LIMIT_S, read_first_message, save_log
from splitbrain.harness.environments.log_times import LogTimes, list_other_logs, parse_times
from splitbrain.harness.environments.real.evidence import align_clock
from splitbrain.harness.environments.real.tasks import gather_all, run_in_thread
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.location import SHUTDOWN_TIMEOUT_S
from splitbrain.harness.systems.commands import ask_adapter

if TYPE_CHECKING:
    from docker import DockerClient
    from docker.types import CancellableStream

_POLL_S = 0.1
_COMMAND_POLL_S = 1.0

T = TypeVar("T")

_LOG_FILE = "node.log"
ENGINE_DEADLINE_S = 30.0


class LogStream:
    """The output of a container from the Unix time `since` on.

    This class counts its bytes, and passes its lines to `on_lines`.
    """

    def __init__(self, client: DockerClient, container: str, since: float) -> None:
        """Take ownership of the client, and start following."""
        self.printed_bytes = 0
        self.first_message = b""
        """What `read_first_message` returned as soon as the container had printed anything."""
        self.on_lines: Callable[[list[bytes]], None] = lambda lines: None
        self._stream: CancellableStream[bytes] | None = None
        self._closed = threading.Event()
        threading.Thread(target=self._follow, args=(client, container, since), name="log", daemon=True).start()

    def close(self) -> None:
        """End the thread, without waiting for it."""
        from docker.errors import DockerException

        self._closed.set()
        if self._stream is not None:
            with suppress(DockerException, OSError, AttributeError):  # the stream has ended already
                self._stream.close()

    def _follow(self, client: DockerClient, container: str, since: float) -> None:
        """Read one stream for each start of the container, since a stream ends when the container does."""
        from docker.errors import DockerException

        followed_start = 0.0
        # If the engine fails, the next observation of the node reports it.
        with closing(client), suppress(DockerException, OSError):
            while not self._closed.is_set():
                started = datetime.fromisoformat(client.api.inspect_container(container)["State"]["StartedAt"])
                if started.timestamp() > followed_start:
                    followed_start = started.timestamp()
                    self._stream = client.api.logs(
                        container, stream=True, follow=True, since=max(since, followed_start)
                    )
                    self._read(self._stream, partial(read_first_message, client, container, since))
                self._closed.wait(_POLL_S)

    def _read(self, stream: CancellableStream[bytes], read_first: Callable[[], bytes]) -> None:
        incomplete = b""
        for chunk in stream:
            if self._closed.is_set():
                return
            self.first_message = self.first_message or read_first()
            self.printed_bytes += len(chunk)
            *lines, incomplete = (incomplete[:MAX_LINE_BYTES] + chunk).split(b"\n")
            self.on_lines([line.removesuffix(b"\r") for line in lines])  # a terminal adds that


class UnmodifiedImageEnvironment(EngineEnvironment):
    """An environment that injects faults into whole containers.

    A subclass provides the containers of the nodes and of their agents.
    """

    capabilities = frozenset(
        {
            *(Capability.PARTITION, Capability.CLIENTS),
            *(Capability.PACKET_LOSS, Capability.PACKET_QUEUE, Capability.PACKET_DUPLICATE),
            *(Capability.KILL, Capability.PAUSE, Capability.MEMORY),
            *(Capability.CUSTOM, Capability.LOGS, Capability.TRANSFER),
        }
    )
    _has_whole_containers = True

    def __init__(self, *arguments: Any, **options: Any) -> None:  # noqa: ANN401  # passed to the other base class
        super().__init__(*arguments, **options)
        self._known_stopped: set[str] = set()
        """The containers that the harness has stopped or killed."""
        self._last_exit_times: dict[str, float] = {}
        """The engine's Unix time of each container's last exit that has been dealt with."""
        self._exit_locks: defaultdict[Node, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._exits: dict[Node, list[ProcessExit]] = {}
        self._counts: defaultdict[Node, dict[str, ProcessCounts]] = defaultdict(dict)
        self._log_streams: dict[str, LogStream] = {}
        self._line_handlers: dict[Node, Callable[[list[bytes]], None]] = {}
        self._searched_output: dict[Node, SearchedLog] = {}
        self._logs_since = 1.0
        """The engine's Unix time when the run began. A container that was already running has older lines."""
        self._nodes_with_commands: set[Node] = set()
        """The nodes in whose containers `node.run` may have left processes."""

    @abstractmethod
    def _role_containers(self, node: Node) -> Mapping[str, str]:
        """Return the name of the node's container for each role, or of its only one under `NO_ROLE`."""

    def _log_containers(self, node: Node) -> Sequence[str]:
        """Return the containers whose output makes up the node's log."""
        return list(self._role_containers(node).values())

    async def _call_container(self, action: str, name: str, work: Callable[[DockerClient, str], T]) -> T:
        """Call `work(client, name)`. `action` describes the call in errors."""
        return await self._engine.call(action, lambda client: work(client, name), ENGINE_DEADLINE_S)

    def _select_containers(self, node: Node, role: str = NO_ROLE) -> Mapping[str, str]:
        """Return the node's container of that role, if it has one, or all its containers for `NO_ROLE`."""
        return {own: name for own, name in self._role_containers(node).items() if role in (NO_ROLE, own)}

    async def _call_roles(
        self, action: str, node: Node, work: Callable[[DockerClient, str], T], role: str = NO_ROLE
    ) -> dict[str, T]:
        """Call `work(client, container)` for each of `_select_containers`, and return the results by role."""
        selected = self._select_containers(node, role)
        results = await gather_all(self._call_container(f"{action} {node}", name, work) for name in selected.values())
        return dict(zip(selected, results, strict=True))

    async def _connect_agents(self) -> None:
        self._logs_since = await self._engine.call("ask for the time", containers.read_engine_time)
        await super()._connect_agents()

    def _disconnect_agents(self) -> None:
        super()._disconnect_agents()
        while self._log_streams:
            self._log_streams.popitem()[1].close()

    async def _stream_logs(self, node: Node) -> list[LogStream]:
        """Return a stream for each container of the node's log. Each is opened on first use."""
        names = list(self._log_containers(node))
        for name in names:
            if name not in self._log_streams:
                follow = partial(LogStream, container=name, since=self._logs_since)
                stream = await self._engine.open(f"follow the log of {node}", follow)
                if self._log_streams.setdefault(name, stream) is not stream:  # another task was faster
                    stream.close()
            if node in self._line_handlers:
                self._log_streams[name].on_lines = self._line_handlers[node]
        return [self._log_streams[name] for name in names]

    async def start(self, node: Node) -> None:
        await self.unexpected_exits(node)  # record the last exit, since starting the container erases it
        await self.crashes.record(node)
        await self._log_search.prepare_start(node)
        for role, name in self._role_containers(node).items():
            if await self._call_container(f"start {node}", name, containers.start):
                self._count(node, role, starts=1)
            self._known_stopped.discard(name)

    async def stop(self, node: Node, timeout_s: float = SHUTDOWN_TIMEOUT_S) -> Shutdown:
        async def stop_container(role: str, name: str) -> int | None:
            work = partial(containers.stop, name=name, timeout_s=timeout_s)
            code = await self._engine.call(f"stop {node}", work, timeout_s + ENGINE_DEADLINE_S)
            if code is not None:
                self._count(node, role, stops=1)
            if code:  # the node runs its own code to shut down, and may crash in it
                async with self._exit_locks[node]:
                    self._last_exit_times[name] = began
                    state = await self._call_container(f"look at {node}", name, containers.inspect_state)
                    await self._record_new_exits(node, role, state, was_stopped=True)
            return code

        await self.unexpected_exits(node)
        self._known_stopped.update(self._role_containers(node).values())
        began = await self._engine.call("ask for the time", containers.read_engine_time)
        await self._layers.note_kill(node)  # a node that is held at a crash point could not shut down
        codes = await gather_all(stop_container(role, name) for role, name in self._role_containers(node).items())
        return Shutdown(any(code is not None for code in codes), containers.SIGKILL_EXIT_CODE in codes)

    async def kill_role(self, node: Node, role: str) -> bool:
        await self.unexpected_exits(node)  # or one since the last poll would count as this kill
        self._known_stopped.update(self._select_containers(node, role).values())
        were_running = await self._call_roles("kill", node, containers.kill, role)
        for own_role, was_running in were_running.items():
            if was_running:
                self._count(node, own_role, stops=1)
        await self._layers.note_kill(node)
        return any(were_running.values())

    def _count(self, node: Node, role: str, starts: int = 0, stops: int = 0) -> None:
        """Count what the engine has confirmed. Its own events do not say who has asked for a start or a stop."""
        counts = self._counts[node]
        counts[role] = counts.get(role, ProcessCounts()).add(starts, stops)

    async def count_processes(self, node: Node) -> Mapping[str, ProcessCounts]:
        return dict(self._counts[node])

    async def pause_role(self, node: Node, role: str) -> bool:
        return any((await self._call_roles("pause", node, containers.pause, role)).values())

    async def resume(self, node: Node) -> None:
        await self._call_roles("resume", node, containers.resume)

    async def _inspect_running(self, node: Node) -> dict[str, containers.ContainerState]:
        """Return the state of each of the node's containers that is running or paused, by its name."""
        names = self._role_containers(node)
        states = await self._call_roles("look at", node, containers.inspect_state)
        return {names[role]: state for role, state in states.items() if state.pid is not None}

    async def _execute(self, node: Node, command: list[str], stdin: str, timeout_s: float) -> CommandResult:
        """Run a command in the first of the node's own containers that is running. Else raises ProcessLookupError."""
        states = await self._inspect_running(node)
        container = next((name for name, state in states.items() if not state.paused), None)
        if container is None:
            raise ProcessLookupError(f"{node}: its container is {'paused' if states else 'not running'}")
        before = states[container]
        self._nodes_with_commands.add(node)
        mark = f"{self._token}-{secrets.token_hex(8)}"
        variables = {**self._override_command_variables(node), MARK_VARIABLE: mark}
        start = partial(ContainerCommand, container=container, command=command, variables=variables, stdin=stdin)
        try:
            running = await self._engine.open(f"run a command on {node}", start)
        except EnvironmentFailure as failure:
            if not isinstance(failure.__cause__, TimeoutError):  # or the command may have started
                await self._require_undisturbed(node, container, before)
            raise

        watch = asyncio.create_task(self._close_after_exit(container, before, running))
        with closing(running):
            try:
                # Shielded, or a cancellation would wait for the thread, which ends only when the command is closed.
                await asyncio.shield(run_in_thread("docker", running.wait, timeout_s))
            except TimeoutError:
                result = running.result()
                kill = partial(kill_commands, agent=self._agent_container(node), mark=mark)
                with suppress(EnvironmentFailure):  # a fault may kill the container meanwhile; else the teardown will
                    await self._call_container(f"kill a command on {node}", container, kill)
                return result._replace(status=None)
            except OSError as error:
                raise EnvironmentFailure(f"docker: run a command on {node}: {error}") from error
            finally:
                watch.cancel()

        if running.was_refused:
            await self._require_undisturbed(node, container, before)
        result = running.result()
        if result.status is None:  # `watch` has closed it
            return result._replace(status=containers.SIGKILL_EXIT_CODE)
        return result

    def _override_command_variables(self, node: Node) -> Mapping[str, str | None]:
        """Return how the variables of a command differ from those of the container that the run has created."""
        return dict(ask_adapter(self._system, "variables", *self._adapter_arguments(node)))

    async def _require_undisturbed(self, node: Node, container: str, before: containers.ContainerState) -> None:
        """Raise ProcessLookupError if a fault or an exit explains why a command did not start in the container."""
        is_stopping = container in self._known_stopped
        state = await self._call_container(f"look at {node}", container, containers.inspect_state)
        if is_stopping or state != before:
            raise ProcessLookupError(f"{node}: its container is {'paused' if state.paused else 'not running'}")

    async def _close_after_exit(self, name: str, before: containers.ContainerState, command: ContainerCommand) -> None:
        """Close a command whose container has ended. If it started just then, the engine may never report its end."""
        state = before
        with suppress(EnvironmentFailure):  # the command still has its timeout
            while state.pid == before.pid:
                await asyncio.sleep(_COMMAND_POLL_S)
                state = await self._call_container("look at a container", name, containers.inspect_state)
            await asyncio.sleep(_COMMAND_POLL_S)  # for the last output, and for a status that is on its way
            command.close()

    async def observe(self, node: Node) -> NodeObservation:
        """Return the agent's observation, with the container's pid and pause state, and without a CPU quota.

        The container itself stands for whatever listens on the node's port.
        """
        observation = await super().observe(node)
        names = self._role_containers(node)
        running = await self._inspect_running(node)
        pid = next((state.pid for state in running.values()), None)
        paused = pid is not None and all(state.paused for state in running.values())
        # The quota is that of the agent's own container.
        measured = tuple(
            measurement for measurement in observation.measured if not isinstance(measurement, CpuQuota | PortUse)
        )
        # The agent shares only the network, so it sees the listening socket but not the process that owns it.
        listeners = observation.get(PortUse).listeners
        if listeners and pid:
            listeners = (Listener(pid, next(iter(running)), is_stopped=paused),)
        roles = {
            role: NodeObservation(running[name].pid, running[name].paused) if name in running else NodeObservation()
            for role, name in names.items()
            if role != NO_ROLE
        }
        return replace(observation, pid=pid, paused=paused, measured=(PortUse(listeners), *measured), roles=roles)

    async def orphaned_listeners(self, node: Node) -> Sequence[Listener]:
        return ()  # all processes of a container exit with its main process

    async def unexpected_exits(self, node: Node) -> Sequence[ProcessExit]:
        """Record the containers' new exits that the harness did not cause. Return all such exits so far."""
        async with self._exit_locks[node]:
            for role, name in self._role_containers(node).items():
                state = await self._call_container(f"look at {node}", name, containers.inspect_state)
                since = self._last_exit_times.get(name, self._logs_since)
                if state.finished <= since:
                    continue
                if name not in self._known_stopped:
                    await self._record_new_exits(node, role, state)
                self._last_exit_times[name] = max(state.finished, self._last_exit_times.get(name, since))
        return self._exits.get(node, ())

    async def _record_new_exits(
        self, node: Node, role: str, state: containers.ContainerState, was_stopped: bool = False
    ) -> None:
        """Record the exits of the role's container, also those after which something else has restarted it."""
        name = self._role_containers(node)[role]
        since = self._last_exit_times.get(name, self._logs_since)
        exits = await self._call_container(
            f"look at {node}", name, partial(containers.list_exits, since=since, state=state)
        )
        for until, status in exits:
            ending = decode_exit_status(0, status)._replace(role=role or None)
            # A kill that a restart followed may have been the harness's own, or a custom fault.
            if not ending.is_foreign or (state.exit_code is not None and until >= state.finished):
                read = partial(containers.add_printed, ending=ending, since=since, until=until)
                ending = await self._call_container(f"read the log of {node}", name, read)
                if not was_stopped or ending.is_crash_in_shutdown:
                    self._exits.setdefault(node, []).append(ending)
            since = self._last_exit_times[name] = until

    async def last_log_line(self, node: Node) -> str | None:
        read = partial(containers.last_log_lines, names=self._log_containers(node), count=1)
        return next(iter(await self._engine.call(f"read the log of {node}", read, ENGINE_DEADLINE_S)), None)

    async def sample_process(self, node: Node) -> ProcessSample:
        streams = await self._stream_logs(node)
        running = await self._inspect_running(node)
        is_paused = bool(running) and all(state.paused for state in running.values())
        return ProcessSample(bool(running), is_paused, sum(stream.printed_bytes for stream in streams))

    async def sample_scheduler(self, node: Node) -> SchedulerSample | None:
        """Read this machine's /proc, since the agent cannot see the processes of another container."""
        sample = partial(containers.sample_containers, names=list(self._role_containers(node).values()))
        return await self._engine.call(f"look at {node}", sample, ENGINE_DEADLINE_S)

    async def count_printed_bytes(self, node: Node) -> int:
        """Read the whole log, because the streams lag behind and may miss a short life of a container."""
        count = partial(containers.count_log_bytes, names=self._log_containers(node), since=self._logs_since)
        return await self._engine.call(f"read the log of {node}", count, ENGINE_DEADLINE_S)

    def follow_logs(self, patterns: Collection[str], notify: Callable[[Node, str, str], None]) -> None:
        loop = asyncio.get_running_loop()

        async def subscribe(node: Node) -> None:
            def match(lines: list[bytes]) -> None:  # in the stream's thread
                for pattern, line in find_matches(lines, patterns).items():
                    with suppress(RuntimeError):  # the loop is closed
                        loop.call_soon_threadsafe(notify, node, pattern, line)

            self._line_handlers[node] = match
            await self._stream_logs(node)

        for node in self.nodes:
            self.spawn(subscribe(node))

    async def _read_times(self, node: Node) -> LogTimes:
        """Ask the engine, which dates each line. The containers have no supervisor."""
        asked_ns = self.now_ns()
        engine_s = await self._engine.call("ask for the time", containers.read_engine_time)
        origin_ns = align_clock(self, int(engine_s * 1e9), asked_ns, self.origin.wall_ns)
        read = partial(containers.list_log_times, names=self._log_containers(node), since=self._logs_since)
        marks = await self._engine.call(f"read the log of {node}", read, ENGINE_DEADLINE_S)
        logs = parse_times("", list_other_logs(self._system.logs), 0).logs
        return LogTimes({**logs, _LOG_FILE: [(int(time_s * 1e9) - origin_ns, size) for time_s, size in marks]})

    async def _fetch_file(self, node: Node, name: str, target: Path) -> None:
        """Copy the file through the agent, except for `node.log`, which is the engine's log of the containers."""
        if name != _LOG_FILE:
            await super()._fetch_file(node, name, target)
            return
        self._searched_output.pop(node, None)
        names = self._log_containers(node)
        patterns = self._system.fatal_log_patterns
        save = partial(save_log, names=names, target=target, since=self._logs_since, patterns=patterns)
        searched = await self._engine.call(f"read the log of {node}", save, READ_LIMIT_S + ENGINE_DEADLINE_S)
        if await self._has_lost_output(node):
            searched = searched.add_omissions(["the engine has discarded its beginning; raise the log's `max-size`"])
        self._searched_output[node] = searched

    async def _has_lost_output(self, node: Node) -> bool:
        read = partial(read_first_message, since=self._logs_since)
        for name in self._log_containers(node):
            first = self._log_streams[name].first_message if name in self._log_streams else b""
            if first and first != await self._call_container(f"read the log of {node}", name, read):
                return True
        return False

    def _list_log_files(self) -> Sequence[str]:
        return [name for name in super()._list_log_files() if name != _LOG_FILE]

    async def search_logs(self, node: Node) -> Mapping[str, SearchedLog] | None:
        files = await super().search_logs(node)
        return {**(files or {}), _LOG_FILE: self._searched_output[node]} if node in self._searched_output else files
