"""The client processes of a run. Each serves one client at a time, and is kept while it follows the protocol."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.agent.processes.exec_supervisor import BoundedOutput
from splitbrain.harness.clients import cas_objects
from splitbrain.harness.clients.base import ClientCommand, Definite, Indefinite
from splitbrain.harness.clients.deletes import find_offered_deletes
from splitbrain.harness.clients.process import ClientGone, ClientProcess, Launch, build_variables
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.runtime import Connections, Node
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import CLIENT_LOG

_MIN_RESTART_S = 5.0
_RESTART_FACTOR = 4
"""A later process gets this many times as long to be ready as the first took. It may wait for a node that is down."""
_KILL_WAIT_S = 5.0


class ClientPool:
    """A pool that starts processes of the command as they are needed, until `close`."""

    def __init__(self, command: ClientCommand, get_startup_timeout_s: Callable[[], float]) -> None:
        self.command = command
        self.plan_launch: Callable[[Connections, Node, float], Launch] = self._plan_local_launch
        """An environment that runs the client in a service replaces this."""
        self.retraction: str | None = None
        """Describes a reply that the client has contradicted, so that the history may be wrong."""
        self.last_failure: str | None = None
        """How a process failed, if that is why the latest unsuccessful operation was so."""
        self.status_problems: dict[Node, str] = {}
        """What was wrong with the latest `status` of each node, if anything."""
        self.unasked: set[Node] = set()
        """The nodes whose latest `status` was not even asked for, because no process became ready."""
        self._get_startup_timeout_s = get_startup_timeout_s
        self._first_start_s: float | None = None
        self._processes: set[ClientProcess] = set()
        self._idle: defaultdict[object, list[ClientProcess]] = defaultdict(list)
        self._logs: defaultdict[Node, BoundedOutput] = defaultdict(BoundedOutput)

    def open_client(self, environment: Connections, node: Node, timeout_s: float) -> PooledClient:
        """See `System.open_client`."""
        # A process knows the addresses and the timeout with which it was started.
        idle = self._idle[node, timeout_s, *map(environment.location, environment.nodes)]
        return PooledClient(self, idle, lambda: self.plan_launch(environment, node, timeout_s), node, timeout_s)

    async def ask_status(self, environment: Connections, node: Node, timeout_s: float) -> object:
        """Return the client's reply to `status`; None if there is none."""
        client = self.open_client(environment, node, timeout_s)
        last_failure = self.last_failure
        was_asked = False
        try:
            await client.open(is_node_up=False)
            was_asked = True
            self.unasked.discard(node)
            status = await client.call("status")
        except (Definite, Indefinite) as error:
            self.status_problems[node] = f"failed: {error}"
            if not was_asked:
                self.unasked.add(node)
            return None
        else:
            self.status_problems.pop(node, None)
            if isinstance(status, dict) and status.get("leader") and status["leader"] not in environment.nodes:
                self.status_problems[node] = (
                    f"names the leader {short(repr(status['leader']))}, which is no node's name"
                )
            return status
        finally:
            client.close()
            self.last_failure = last_failure

    def _plan_local_launch(self, environment: Connections, node: Node, timeout_s: float) -> Launch:
        nodes = [environment.location(name) for name in environment.nodes]
        variables = build_variables(environment.location(node), nodes, timeout_s)
        return Launch(self.command.words, variables, self.command.directory)

    async def start_process(self, launch: Launch, node: Node, is_node_up: bool) -> ClientProcess:
        """Return a new process that is ready. Raises `Definite`, or `UsageError` if none has ever been ready."""
        process = ClientProcess(launch, self._logs[node].append, self._note_retraction)
        self._processes = {other for other in self._processes if other.problem is None or not other.exited.done()}
        self._processes.add(process)
        limit_s = self._get_startup_timeout_s()
        began_s = time.monotonic()
        if self._first_start_s is not None:
            limit_s = max(_MIN_RESTART_S, _RESTART_FACTOR * self._first_start_s)
        try:
            await process.start(limit_s)
        except ClientGone as error:
            printed = f"; it last printed: {process.last_line}" if process.last_line else ""
            is_late = time.monotonic() - began_s >= limit_s
            # A client that connects before it reports ready may exit because the node is still starting.
            if self._first_start_s is None and (is_node_up or is_late):
                hint = f"it must flush that line; if it needs longer, raise {describe_setting('startup_timeout')}"
                hint = hint if is_late else "it must first report ready, as docs/clients.md describes"
                raise UsageError(f"the client {self.command} {error}{printed}; {hint}") from None
            self.last_failure = str(error)
            raise Definite(f"the client {error}{printed}") from None
        self._first_start_s = self._first_start_s or time.monotonic() - began_s
        return process

    def list_pids(self) -> list[int]:
        return [process.pid for process in self._processes if process.pid is not None]

    def _note_retraction(self, sentence: str) -> None:
        self.retraction = self.retraction or f"{sentence}, so the history may be wrong; see {CLIENT_LOG}"

    async def close(self, timeout_s: float) -> None:
        """End the input of all processes, and kill those that have not exited after the timeout."""
        exits = [process.exited for process in self._processes]
        try:
            for process in self._processes:
                process.close_input()
            await _wait_for_all(exits, timeout_s)
        finally:
            for process in self._processes:
                process.kill("was closed")
        await _wait_for_all(exits, _KILL_WAIT_S)

    def save_logs(self, directory: Path) -> None:
        """Write what the clients of each node have printed to `directory/<node>/`."""
        for node, output in self._logs.items():
            if text := output.text():
                with suppress(OSError):  # no verdict depends on it
                    (directory / node).mkdir(exist_ok=True)
                    (directory / node / CLIENT_LOG).write_text(text, encoding="utf-8")


async def _wait_for_all(futures: Sequence[asyncio.Future[None]], timeout_s: float) -> None:
    if futures:
        await asyncio.wait(futures, timeout=timeout_s)


class PooledClient:
    """A `clients.base.Client` that uses a process, which it takes from `idle` if possible and returns there."""

    def __init__(
        self, pool: ClientPool, idle: list[ClientProcess], plan: Callable[[], Launch], node: Node, timeout_s: float
    ) -> None:
        self._pool = pool
        self._idle = idle
        self._plan = plan
        self._node = node
        self._timeout_s = timeout_s
        self._process: ClientProcess | None = None
        self._lock = asyncio.Lock()  # a custom workload may overlap the calls of one client

    @property
    def is_open(self) -> bool:
        return self._process is not None and self._process.problem is None

    async def open(self, is_node_up: bool = True) -> None:
        while not self.is_open and self._idle:
            self._process = self._idle.pop()
        if not self.is_open:
            self._process = await self._pool.start_process(self._plan(), self._node, is_node_up)

    async def has_method(self, name: str) -> bool:
        return self._process is not None and name in self._process.operations

    async def list_deletes(self) -> Collection[str]:
        return find_offered_deletes(self._process.operations if self._process else ())

    async def call(self, operation: str, *arguments: object) -> object:
        async with self._lock:
            if not self.is_open:
                await self.open()
            return await self._call(operation, *arguments)

    async def _call(self, operation: str, *arguments: object) -> object:
        """Send a request, or emulate a missing operation with `read` and `cas`, as for a Python client."""
        process = self._process
        pool = self._pool
        if process is None or not process.is_idle:
            raise Definite("the client is gone")
        if operation not in process.operations:
            if operation in cas_objects.TRANSITIONS and process.operations >= {"read", "cas"}:
                return await cas_objects.execute_with_cas(self._call, operation, *arguments)
            offered = short(", ".join(sorted(process.operations)) or "nothing")
            raise UsageError(f"the client {pool.command} offers {offered}, but the test needs `{operation}`")
        try:
            return await process.call(operation, arguments, self._timeout_s)
        except ClientGone as error:
            pool.last_failure = str(error)
            raise ClientGone(str(error) if str(error) == "timed out" else f"the client {error}") from None
        except (Definite, Indefinite):
            pool.last_failure = None
            raise

    def close(self) -> None:
        process = self._process
        self._process = None
        if process is not None and process.is_idle:
            self._idle.append(process)
        elif process is not None:
            process.kill("was abandoned")
