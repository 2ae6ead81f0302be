"""The steps of a trial that start, kill and pause nodes, and look at their ports from outside."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TypeVar

from splitbrain.harness.agent.measurements import Listener, PortUse
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.environments.concurrency import in_thread
from splitbrain.harness.smoke_test.fixture import Bench, Change, Untried, bare, shown
from splitbrain.harness.systems.base import NodeStatus, System
from splitbrain.harness.systems.client import Client, Definite, Indefinite
from splitbrain.harness.systems.cluster import FOREGROUND

T = TypeVar("T")

_START_S = 60.0
_QUIET_S = 30.0
"""How long the nodes may print nothing new and still be taken for starting."""
_SURE_S = 3.0
"""How long a mistake must have been seen before it is told: a node that is starting looks much the same."""
_ELECTION_S = 10.0
_NO_LEADER = "`has_leader` is set, but no node reports `NodeStatus(leads=True)`"
_SETTLED_S = 3.0
"""How long after it began to serve a node may still end because of how it was started."""
_LOOK_S = 0.2
_STATUS_S = 0.5
_PAUSED_S = 1.0
_RECOVERY_S = 15.0

MISTAKES = (TypeError, AttributeError, NameError, ImportError, KeyError, IndexError)
_NAMES = tuple(f"{mistake.__name__}:" for mistake in MISTAKES)


async def start(bench: Bench) -> str:
    """Wait until the cluster serves, or until it is clear that it will not, and why."""
    began_ns = bench.environment.now_ns()
    if problem := await bench.cluster.form(_START_S, _Patience(bench).is_over):
        raise Change(problem)
    bench.served_ns = bench.environment.now_ns()
    return f"{len(bench.test.nodes)} nodes serve after {(bench.served_ns - began_ns) / 1e9:.1f} s"


class _Patience:
    """Watches a cluster that does not serve yet."""

    def __init__(self, bench: Bench) -> None:
        self._bench = bench
        self._words: Mapping[Node, str | None] = {}
        self._words_ns = self._mistake_ns = bench.environment.now_ns()
        self._mistake: str | None = None

    async def is_over(self, problem: str) -> bool:
        """Return whether nothing happens any more. Raises `Change` if a mistake in the adapter is to blame."""
        environment = self._bench.environment
        words = await environment.on_all(environment.nodes, environment.last_words)
        mistake = f"`form` raised {problem}" if problem.startswith(_NAMES) else await _mistake(self._bench)
        now_ns = environment.now_ns()
        if words != self._words:
            self._words, self._words_ns = words, now_ns
        if mistake != self._mistake:
            self._mistake, self._mistake_ns = mistake, now_ns
        sure_s = _ELECTION_S if mistake == _NO_LEADER else _SURE_S
        if mistake is not None and now_ns - self._mistake_ns > sure_s * 1e9:
            raise Change(mistake)
        return now_ns - self._words_ns > _QUIET_S * 1e9


async def _mistake(bench: Bench) -> str | None:
    """Return what keeps the cluster from serving, if that is a mistake in the adapter."""
    statuses = {}
    for node in bench.test.nodes:
        answer = await _status(bench, node)
        if isinstance(answer, str):
            return answer
        if answer is None:
            return await _elsewhere(bench, node)
        statuses[node] = answer
    leaders = [node for node, status in statuses.items() if status.leads]
    if not bench.system.has_leader:
        return None
    if not leaders:
        return _NO_LEADER
    strays = {node: status.leader for node, status in statuses.items() if status.leader != leaders[0]}
    if len(leaders) == 1 and strays:
        node, named = next(iter(strays.items()))
        right = f"`NodeStatus.leader` must name the node that leads, here {shown(leaders[0])}"
        return f"{node} reports the leader {shown(named)}: {right}"
    return None


async def _status(bench: Bench, node: Node) -> NodeStatus | str | None:
    """Return what the node reports, what is wrong with the method that asks it, or None if there is no answer yet."""
    environment, system = bench.environment, bench.system
    if type(system).ask_status is not System.ask_status:  # its nodes are not asked by a method of the user's
        return (await bench.cluster.statuses([node])).get(node)
    nodes = [environment.location(one) for one in environment.nodes]
    try:
        answer = await in_thread("status", lambda: system.status(environment.location(node), nodes), _STATUS_S)
    except MISTAKES as error:
        return f"`status` raised {type(error).__name__}: {error}{bench.place(error)}"
    except Exception:  # noqa: BLE001 - the node is not ready
        return None
    if answer is not None and not isinstance(answer, NodeStatus):
        return f"`status` returned {shown(answer)}: return a NodeStatus, or None while the node is not ready"
    return answer


async def _elsewhere(bench: Bench, node: Node) -> str | None:
    """Return where the node listens, if it does, but not where it should."""
    seen = (await bench.environment.observe(node)).get(PortUse)
    if seen.listeners or not seen.elsewhere:
        return None
    place = bench.environment.location(node)
    return f"{node} listens on {', '.join(seen.elsewhere)}, but clients need it on {place.address}:{place.port}"


async def command(bench: Bench) -> str:
    """See whether what `command` started is still there after a while."""
    environment = bench.environment
    while all((running := await environment.on_all(environment.nodes, environment.running)).values()):
        if environment.now_ns() > bench.served_ns + _SETTLED_S * 1e9:
            return "it stays in the foreground"
        await environment.sleep(_LOOK_S)
    ended = next(node for node in environment.nodes if not running[node])
    listeners, words = await _listeners(bench, ended), await environment.last_words(ended)
    left = f" while {_names(listeners)} still listens on its port" if listeners else ""
    last = f"; it last printed: {words}" if words else ""
    if code := next((one.code for one in await environment.endings(ended)), 0):
        port = environment.location(ended).port
        taken = f", and port {port} is taken by {_names(listeners)}: stop that, or set another `port`"
        raise Change(f"on {ended}, the program has ended with exit code {code}{taken if listeners else ''}{last}")
    raise Change(f"on {ended}, the program has ended{left}: {FOREGROUND}{last}")


def _names(listeners: Sequence[Listener]) -> str:
    return " and ".join(dict.fromkeys(map(str, listeners)))


async def kill(bench: Bench) -> str:
    """Kill the last node, look at its port, and see whether it comes back with what it had."""
    environment, node = bench.environment, bench.test.nodes[-1]
    _require(bench, Capability.KILL)
    if not (before := await _listeners(bench, node)):
        raise Change(f"nobody listens on {environment.location(node).port}: set `port` to that of the service")
    await environment.kill(node)
    if left := await _listeners(bench, node):
        raise Change(
            f"{node} was killed, and {_names(left)} still listens on its port: start it as a child of `command`"
        )
    await environment.start(node)
    if problem := await bench.cluster.wait_healthy(_RECOVERY_S):
        raise Change(f"{node} was killed and started again on its data, but then: {problem}")
    bench.close()  # its connections are gone
    gone = f"nobody listened on the port of {node} any more, where {_names(before)} had been"
    if bench.last_written is None:
        return f"{gone}, and it came back"
    key, value = bench.last_written
    if (found := bare(await _once_served(bench, lambda: bench.call(node, "read", key)))) != value:
        lost = f"{node} was killed and started again, and then `read` returned {shown(found)} for {shown(value)}"
        raise Change(f"{lost}: keep data in `node.data`, and write it before you answer")
    return f"{gone}, and it came back with its data"


async def _once_served(bench: Bench, attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat the attempt for a while: after a fault, nodes that look healthy may still be electing a leader."""
    deadline_ns = bench.environment.now_ns() + int(_RECOVERY_S * 1e9)
    while bench.environment.now_ns() < deadline_ns:
        try:
            return await attempt()
        except Change:
            await bench.environment.sleep(_LOOK_S)
    return await attempt()


async def _listeners(bench: Bench, node: Node) -> Sequence[Listener]:
    return (await bench.environment.observe(node)).get(PortUse).listeners


async def pause(bench: Bench) -> str:
    """Pause every node, see whether all who listen on their ports are stopped, and write meanwhile."""
    environment = bench.environment
    _require(bench, Capability.PAUSE)
    nodes = environment.nodes[-1:] if environment.is_formed else environment.nodes
    may_write = not environment.is_formed and bench.last_written is not None
    writer = await _once_served(bench, lambda: _writer(bench)) if may_write else None
    await environment.on_all(nodes, environment.pause)
    try:
        seen = await environment.on_all(nodes, environment.observe)
        for node, one in seen.items():
            if not one.paused:
                awake = _names([listener for listener in one.get(PortUse).listeners if not listener.is_stopped])
                raise Change(
                    f"{node} was paused, but {awake or 'a part of it'} went on: start it as a child of `command`"
                )
        if writer is not None:
            await _write_in_vain(bench, writer)
    finally:
        await environment.on_all(nodes, environment.resume)
        if writer is not None:
            writer.close()
    if problem := await bench.cluster.wait_healthy(_RECOVERY_S):
        raise Change(f"{' and '.join(nodes)} paused for a moment, but then: {problem}")
    return f"everybody who listens on the port of {' and '.join(nodes)} stopped, and went on"


async def _writer(bench: Bench) -> Client:
    """Return a client that is connected."""
    writer = bench.system.open_client(bench.environment, bench.test.nodes[0], _PAUSED_S)
    try:
        await writer.open()
        await writer.call("read", bench.new_key())
    except (Definite, Indefinite) as error:
        writer.close()
        raise Change(f"a new client failed: `read` {bench.told(error, _PAUSED_S)}") from error
    return writer


async def _write_in_vain(bench: Bench, writer: Client) -> None:
    """Write to nodes that cannot answer: whether that took place is unknown, and nothing else."""
    try:
        answer = await writer.call("write", bench.new_key(), 1)
    except Indefinite:
        return
    except Definite as error:
        may = "for proof that nothing happened, but the node may carry it out later"
        raise Change(f"while every node was paused, `write` ended in {error}: `definite` takes that {may}") from error
    raise Change(f"`write` returned {shown(answer)} while every node was paused: let exceptions through")


def _require(bench: Bench, capability: Capability) -> None:
    if capability not in bench.environment.capabilities - bench.system.lacks:
        raise Untried(f"not possible on {bench.environment.name}")
