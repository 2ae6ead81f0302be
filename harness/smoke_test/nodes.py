"""The smoke test steps that start, kill and pause nodes, and inspect their ports and their data.

Local and simulated nodes share this machine's disk. If they write to the same files, a program that replicates nothing
looks like a working cluster, and each run reads the data of the previous run.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple, TypeVar

from splitbrain.checkers.history.display import pluralize
from splitbrain.harness.agent.measurements import Listener, PortUse
from splitbrain.harness.clients.base import Client, Definite, Indefinite
from splitbrain.harness.cluster.base import MUST_STAY_IN_FOREGROUND, FormError
from splitbrain.harness.cluster.exits import quote_exit
from splitbrain.harness.environments.base import Capability, Deployment, Node
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.environments.stray_data import StrayDataSearch
from splitbrain.harness.nodes.runtime import find_own_location, is_forwarded_in_vain
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.smoke_test.adapter import PROGRAMMING_ERRORS, query_status, short_repr
from splitbrain.harness.smoke_test.cluster import Fixture
from splitbrain.harness.smoke_test.errors import NotApplicable, StepFailed, StepSkipped
from splitbrain.harness.systems.base import NodeStatus, System
from splitbrain.harness.systems.commands import find_configured_paths
from splitbrain.harness.systems.helpers import find_helpers
from splitbrain.harness.systems.support import find_lacking

T = TypeVar("T")

_CONFIRM_MISTAKE_S = 3.0
"""How long a mistake must persist before it is reported, since a node that is still starting looks much the same."""
_NO_LEADER = "`has_leader` is set, but no node reports `NodeStatus(leads=True)`"
_CHILD_HINT = "start it as a child of `command`"
_MIN_UPTIME_S = 3.0
"""How long nodes must keep running after the cluster is ready, to show that their command stays in the foreground."""
_POLL_S = 0.2

_USUAL_PLACES = ("/tmp/", "/var/", "/srv/", "/opt/", "/home/", "/data/")
_MAX_FILES_PER_PATH = 1000
_SHARED = "shared with other nodes and later runs; use `node.data`"


async def check_start(fixture: Fixture) -> str:
    """Wait until the cluster is healthy, or until it is clear why it will not be.

    Joins the nodes into a cluster first, and stores `fixture.ready_ns`.
    """
    began_ns = fixture.environment.now_ns()
    if problem := await fixture.cluster.form(fixture.system.startup_timeout_s, _StartupWatcher(fixture).diagnose):
        raise StepFailed(problem)
    fixture.ready_ns = fixture.environment.now_ns()
    await fixture.mark_files()
    count = len(fixture.test.nodes)
    subject = "the node was" if count == 1 else f"{count} nodes were"
    outcome = f"{subject} ready after {(fixture.ready_ns - began_ns) / 1e9:.1f} s"
    helpers = find_helpers(fixture.system)
    return f"{outcome}, with the {pluralize('helper', len(helpers))} {', '.join(helpers)}" if helpers else outcome


class _Diagnosis(NamedTuple):
    """The reason why a cluster is not healthy. If it `is_bug` of the adapter's code, waiting cannot help."""

    message: str
    is_bug: bool = False


class _StartupWatcher:
    """A watcher that looks for mistakes in the adapter while a cluster starts.

    A node that listens on other ports, or knows no leader, may just be starting. That is reported
    only at the startup timeout.
    """

    def __init__(self, fixture: Fixture) -> None:
        self._fixture = fixture
        self._diagnosis: _Diagnosis | None = None
        self._since_ns = fixture.environment.now_ns()
        self._has_mentioned_wait = False

    async def diagnose(self, problem: str) -> str | None:
        """Return why the cluster is not healthy, if more is known than `problem`. Raises `StepFailed` for a bug."""
        environment = self._fixture.environment
        if isinstance(problem, FormError) and problem.error_type in PROGRAMMING_ERRORS:
            diagnosis: _Diagnosis | None = _Diagnosis(f"`form` raised {problem}", is_bug=True)
        elif not isinstance(problem, FormError) and (bug := self._fixture.cluster.start_hooks.find_bug()):
            diagnosis = _Diagnosis(bug, is_bug=True)  # until `form` has returned, the hook may lack what it stores
        else:
            diagnosis = await _diagnose_startup(self._fixture)
        if diagnosis != self._diagnosis:
            self._diagnosis = diagnosis
            self._since_ns = environment.now_ns()
        if diagnosis is None:
            return None
        if environment.now_ns() - self._since_ns > _CONFIRM_MISTAKE_S * 1e9:
            if diagnosis.is_bug:
                raise StepFailed(diagnosis.message)
            if not self._has_mentioned_wait:
                self._has_mentioned_wait = True
                environment.say(f"waiting up to {self._fixture.system.startup_timeout_s:g} s for the nodes to start")
        return f"{problem}; {diagnosis.message}"


async def _diagnose_startup(fixture: Fixture) -> _Diagnosis | None:
    """Return what keeps the cluster from becoming healthy, or None if nothing is found."""
    statuses = {}
    for node in fixture.test.nodes:
        answer = await _query_status(fixture, node)
        if isinstance(answer, str):
            return _Diagnosis(answer, is_bug=True)
        if answer is None:
            wrong_address = await fixture.cluster.describe_wrong_address(node)
            return None if wrong_address is None else _Diagnosis(wrong_address)
        statuses[node] = answer
    leaders = [node for node, status in statuses.items() if status.leads]
    if not fixture.system.has_leader:
        return None
    if not leaders:
        return _Diagnosis(_NO_LEADER)
    not_following = {node: status.leader for node, status in statuses.items() if status.leader != leaders[0]}
    if len(leaders) == 1 and not_following:
        node, reported = next(iter(not_following.items()))
        hint = f"`NodeStatus.leader` must name the node that leads, here {short_repr(leaders[0])}"
        return _Diagnosis(f"{node} reports the leader {short_repr(reported)}: {hint}")
    return None


async def _query_status(fixture: Fixture, node: Node) -> NodeStatus | str | None:
    """Return the node's status, a message if the `status` method is faulty, or None if the node is not ready."""
    environment = fixture.environment
    system = fixture.system
    is_up_to_client = system.client_process_pool is not None and type(system).status is System.status
    if is_up_to_client or type(system).ask_status is not System.ask_status:  # the `status` method is not used
        return (await fixture.cluster.statuses([node])).get(node)
    answer = await environment.call_adapter(query_status, system, environment, node)
    if isinstance(answer, NodeStatus) and await is_forwarded_in_vain(environment, node):
        return (await fixture.cluster.statuses([node])).get(node)  # which tells whether the forwarder has answered
    return answer


async def check_command(fixture: Fixture) -> str:
    """Check that the process started by `command` is still running a few seconds after startup."""
    environment = fixture.environment
    while True:
        running = await environment.on_all(environment.nodes, environment.is_running)
        if not all(running.values()):
            break
        if environment.now_ns() > fixture.ready_ns + _MIN_UPTIME_S * 1e9:
            return "the process stays in the foreground"
        await environment.sleep(_POLL_S)
    node = next(node for node in environment.nodes if not running[node])
    listeners = await _find_listeners(fixture, node)
    last_line = await quote_exit(environment, node)
    output = f"; it last printed: {last_line}" if last_line else ""
    if code := next((ending.code for ending in reversed(await environment.unexpected_exits(node))), 0):
        port = find_own_location(environment, node).port
        conflict = f", and port {port} is taken by {_format_listeners(listeners)}; stop that, or set another `port`"
        raise StepFailed(f"the process of {node} exited with code {code}{conflict if listeners else ''}{output}")
    leftover = f", but {_format_listeners(listeners)} still listens on its port" if listeners else ""
    raise StepFailed(f"the process of {node} exited{leftover}; {MUST_STAY_IN_FOREGROUND}{output}")


def _format_listeners(listeners: Sequence[Listener]) -> str:
    return _join_names([*dict.fromkeys(map(str, listeners))])


def _join_names(names: Sequence[str]) -> str:
    """Return `n1`, `n1 and n2`, or `n1, n2 and n3`."""
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else "".join(names)


async def check_kill(fixture: Fixture) -> str:
    """Kill the last node, check that its port closes, restart it, and check that it still returns the data.

    The data is checked only if `read back` has passed. The fixture's clients are closed.
    """
    environment = fixture.environment
    node = fixture.test.nodes[-1]
    require_capability(fixture, Capability.KILL)
    port_use = await environment.find_port_use(node)
    if port_use.elsewhere and not port_use.listeners:  # a node without any TCP port may serve its clients over UDP
        port = find_own_location(environment, node).port
        raise StepFailed(f"nothing listens on port {port}; set `port` to the service's port")
    await fixture.cluster.kill(node)
    if survivors := _format_listeners(await _find_listeners(fixture, node)):
        raise StepFailed(f"{node} was killed, but {survivors} still listens on its port; {_CHILD_HINT}")
    await fixture.cluster.start(node)
    await require_recovery(fixture, f"{node} was killed and restarted")
    fixture.close()  # the connections to the killed node are broken
    if fixture.last_written is None:
        return f"{node} was killed and restarted"
    key, value = fixture.last_written
    actual = await retry_until_served(fixture, lambda: fixture.read_value(node, key, value))
    if actual != value:
        loss = f"after {node} was killed and restarted, `read` returned {short_repr(actual)} instead of {value}"
        home = "a volume" if isinstance(environment, Deployment) else "`node.data`"
        raise StepFailed(f"{loss}; store data in {home}, and write it before replying")
    return f"{node} was killed and restarted, and still returns the last value"


async def require_recovery(fixture: Fixture, fault: str) -> None:
    """Wait until the cluster is healthy, or raise `StepFailed`. `fault` completes "did not recover after ..."."""
    limit_s = fixture.system.recovery_timeout_s
    if problem := await fixture.competition.wait_healthy(limit_s):
        hint = f"; if it needs more than {limit_s:g} s, raise {describe_setting('recovery_timeout')}"
        raise StepFailed(f"the cluster did not recover after {fault}: {problem}{'' if problem.endings else hint}")


async def retry_until_served(fixture: Fixture, attempt: Callable[[], Awaitable[T]]) -> T:
    """Retry a failing attempt for a while: after a fault, nodes that look healthy may still be electing a leader."""
    deadline_ns = fixture.environment.now_ns() + int(fixture.system.recovery_timeout_s * 1e9)
    while fixture.environment.now_ns() < deadline_ns:
        try:
            return await attempt()
        except StepFailed:
            await fixture.environment.sleep(_POLL_S)
    return await attempt()


async def _find_listeners(fixture: Fixture, node: Node) -> Sequence[Listener]:
    """Return the processes that listen on the node's port."""
    return (await fixture.environment.find_port_use(node)).listeners


async def check_pause(fixture: Fixture) -> str:
    """Pause the nodes, check that every process on their ports is stopped, and attempt a write meanwhile.

    In an existing cluster, only the last node is paused and nothing is written. The write is also left out unless the
    `read back` step has passed.
    """
    environment = fixture.environment
    require_capability(fixture, Capability.PAUSE)
    nodes = environment.nodes[-1:] if environment.is_formed else environment.nodes
    may_write = not environment.is_formed and fixture.last_written is not None
    writer = await retry_until_served(fixture, lambda: _open_writer(fixture)) if may_write else None
    await environment.on_all(nodes, fixture.cluster.pause)
    try:
        observations = await environment.on_all(nodes, environment.observe)
        for node, observation in observations.items():
            if not observation.paused:
                awake = _format_listeners(
                    [listener for listener in observation.get(PortUse).listeners if not listener.is_stopped]
                )
                raise StepFailed(f"{node} was paused, but {awake or 'a part of it'} kept running; {_CHILD_HINT}")
        if writer is not None:
            await _check_write_while_paused(fixture, writer)
    finally:
        for node in nodes:  # not `on_all`: a simulation that is being aborted cannot wait for other tasks
            await fixture.cluster.resume(node)
        if writer is not None:
            writer.close()
    await require_recovery(fixture, f"pausing {_join_names(nodes)}")
    return f"{_join_names(nodes)} stopped and resumed"


async def _open_writer(fixture: Fixture) -> Client:
    """Return a new client that has completed a read, and is therefore connected."""
    limit_s = fixture.test.operation_timeout_s
    key = fixture.scratch_key()
    writer = fixture.create_client(fixture.test.nodes[0], limit_s)
    try:
        await writer.open()
        await writer.call("read", key)
    except (Definite, Indefinite) as error:
        writer.close()
        raise StepFailed(f"a new client failed: `read` {fixture.describe_error(error, limit_s)}") from error
    return writer


async def _check_write_while_paused(fixture: Fixture, writer: Client) -> None:
    """Check that a write to paused nodes ends as indeterminate, not as a success or a definite failure."""
    try:
        answer = await writer.call("write", fixture.scratch_key(), 1)
    except Indefinite:
        return
    except Definite as error:
        hint = "remove that exception from `definite`, since the node may still apply the write"
        raise StepFailed(f"`write` failed with {error} while all nodes were paused; {hint}") from error
    raise StepFailed(f"`write` returned {short_repr(answer)} while all nodes were paused; do not catch errors")


def require_capability(fixture: Fixture, capability: Capability) -> None:
    """Raise `StepSkipped` unless both the environment and the system support the capability."""
    if capability not in fixture.environment.capabilities - find_lacking(fixture.system):
        raise StepSkipped(f"this fault is not supported on {fixture.environment.name}")


async def check_data(fixture: Fixture) -> str:
    """Fail if a node stores updates outside `node.data`."""
    environment = fixture.environment
    search = require_search(fixture)
    if environment.is_simulated:
        await check_data_directory(fixture)
    for node in environment.nodes:
        await expose_stray_files(fixture, node)
        if (files := await search.find()) is not None:
            is_shared = environment.name == LocalEnvironment.name and not files.paths[0].startswith(
                ("/tmp/", f"{environment.location(node).directory}/")
            )
            raise StepFailed(f"{node} writes to {files.paths[0]}, {_SHARED}" if is_shared else str(files))
    return f"nodes keep no data outside {search.home}"


def require_search(fixture: Fixture) -> StrayDataSearch:
    """Return the search for stray data. Raises `NotApplicable` if there is none."""
    search = fixture.environment.stray_data
    if search is None or fixture.environment.is_formed:
        raise NotApplicable("the nodes' files cannot be seen")
    return search


async def expose_stray_files(fixture: Fixture, node: Node) -> None:
    """If the node has changed files outside `node.data` while it served, restart it, to see which it reads back."""
    search = require_search(fixture)
    if await search.watch(node, is_up=True):
        require_capability(fixture, Capability.KILL)
        await _restart_and_read(fixture, search, node)


async def _restart_and_read(fixture: Fixture, search: StrayDataSearch, node: Node) -> None:
    """Restart a node while its changed files are watched. Then repeat a read, in case it loads data only on demand."""
    await fixture.cluster.kill(node)
    await search.watch(node)
    await fixture.cluster.start(node)
    await require_recovery(fixture, f"{node} was killed and restarted")
    fixture.close()
    workload = fixture.test.new_workload()
    for read in [example for f, example in fixture.examples.items() if f in workload.reads]:
        with suppress(Definite):
            await workload.carry_out(await fixture.client(node), read)


async def check_data_directory(fixture: Fixture) -> str:
    """Fail if a simulated node writes outside its directory, going by its opened files and its configuration."""
    environment = fixture.environment
    if path := environment.find_outside_state():
        raise StepFailed(f"a node writes to {path}, {_SHARED}")
    locations = [environment.location(node) for node in environment.nodes]
    for location in locations:
        configured = find_configured_paths(fixture.system, location, locations)
        usual = {path for path in configured if path.startswith(_USUAL_PLACES)}
        for path in _find_files_written_since(fixture.began_s, usual):
            if not path.startswith((f"{location.directory}/", "/var/log/")):
                raise StepFailed(f"{location.name} writes to {path}, {_SHARED}")
    return "nodes write only to their own directories"


def _find_files_written_since(began_s: float, paths: set[str]) -> Iterator[str]:
    """Yield the files at or below these paths that were modified after `began_s`."""
    for path in sorted(paths):
        below = (os.path.join(folder, name) for folder, _, names in os.walk(path) for name in names)
        files = [path] if os.path.isfile(path) else islice(below, _MAX_FILES_PER_PATH)
        for file in files:
            with suppress(OSError):  # it is gone
                if os.stat(file).st_mtime > began_s:
                    yield file
