"""The cluster as a whole: what can be observed of its nodes, what they report, and whether it is healthy."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence

import msgspec

from splitbrain.harness.environments.base import Environment, Node, NodeObservation, Pair
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.signature import without_details
from splitbrain.harness.systems.base import NodeStatus, Problem, System

_STATUS_TIMEOUT_S = 0.5
_POLL_S = 0.1

FOREGROUND = "`command` must stay in the foreground"
"""What to tell whoever starts a daemon."""


class ClusterObservation(msgspec.Struct, frozen=True):
    """A cluster at one moment.

    `nodes` is what the environment observes of each node, `statuses` what the nodes themselves report (only those that
    were asked and answered), `heard` the links on which a probe arrived.
    """

    time_ns: int
    nodes: Mapping[Node, NodeObservation]
    statuses: Mapping[Node, NodeStatus]
    heard: frozenset[Pair] = frozenset()

    @property
    def leaders(self) -> tuple[Node, ...]:
        """The nodes that claim to lead. There may be two after a partition, until the old leader learns of the new one.

        If none does, the node that others follow in the highest term, if it did not answer.
        """
        leading = tuple(node for node, status in self.statuses.items() if status.leads)
        followed = {status.leader for status in self.statuses.values() if status.term == self.term}
        return leading or tuple(node for node in sorted(self.nodes) if node in followed - self.statuses.keys())

    @property
    def term(self) -> int:
        """The highest term that any node reports; 0 if none answers."""
        return max((status.term for status in self.statuses.values()), default=0)


class Cluster(msgspec.Struct, frozen=True):
    """The nodes of an environment, and the system that runs on them."""

    environment: Environment
    system: System

    async def statuses(self, nodes: Sequence[Node] | None = None) -> dict[Node, NodeStatus]:
        """Return the status of each node that answers, out of `nodes` or of all. They are asked concurrently."""

        async def ask(node: Node) -> NodeStatus | None:
            return await self.system.ask_status(self.environment.operator, node, _STATUS_TIMEOUT_S)

        answers = await self.environment.on_all(self.environment.nodes if nodes is None else nodes, ask)
        return {node: status for node, status in answers.items() if isinstance(status, NodeStatus)}

    async def observe(self, asked: Sequence[Node] | None = None) -> ClusterObservation:
        """Return an observation of all nodes, with the status of those in `asked` (all by default) that are running.

        Asking is slow where a node does not answer, so ask only those whose status matters. Raises
        `EnvironmentFailure` if a node cannot be observed.
        """
        environment = self.environment
        nodes = await environment.on_all(environment.nodes, environment.observe)
        running = [node for node, seen in nodes.items() if seen.pid is not None and not seen.paused]
        statuses = await self.statuses([node for node in running if asked is None or node in asked])
        return ClusterObservation(environment.now_ns(), nodes, statuses)

    async def form(self, limit_s: float, is_hopeless: Callable[[str], Awaitable[bool]] | None = None) -> str | None:
        """Join the started nodes into a cluster, and wait until it is healthy. Return None, or why it is not.

        Nobody waits for a node that has exited: no fault was injected yet, so it would exit again. Nor does anybody
        wait once `is_hopeless`, which is given the problem, says so.
        """
        began_ns = self.environment.now_ns()
        for attempt in (self._problem,) if self.environment.is_formed else (self._join, self._problem):
            while (problem := await attempt()) is not None:
                if exits := await self._exits():
                    return f"the cluster did not form: {'; '.join([*exits, *await self._daemons()])}"
                waited_s = (self.environment.now_ns() - began_ns) / 1e9
                if waited_s >= limit_s or (is_hopeless is not None and await is_hopeless(problem)):
                    details = [problem, *await self._last_words(self.environment.nodes, "last printed")]
                    return f"the cluster did not form within {min(waited_s, limit_s):.3g} s: {'; '.join(details)}"
                await self.environment.sleep(_POLL_S)
        return None

    async def _join(self) -> str | None:
        try:
            await self.system.join(self.environment)
        except (UsageError, EnvironmentFailure):
            raise
        except Exception as error:  # noqa: BLE001 - the system's own code, which may need nodes that are not ready
            return short(f"{type(error).__name__}: {error}")
        return None

    async def _problem(self) -> str | None:
        return self.system.problem(self.environment.nodes, await self.statuses())

    async def wait_healthy(self, limit_s: float) -> Problem | None:
        """Return None as soon as the cluster is healthy, and all nodes hold what the leader held at first.

        After `limit_s`, return the reason why they do not. Raises `EnvironmentFailure` if the machine of a silent node
        is lost, for which the cluster is not to blame.
        """
        nodes, goals = self.environment.nodes, dict[int, int]()
        deadline_ns = self.environment.now_ns() + int(limit_s * 1e9)
        while True:
            statuses = await self.statuses()
            problem = self.system.problem(nodes, statuses) or _behind(statuses, goals)
            if problem is None:
                return None
            if self.environment.now_ns() >= deadline_ns:
                return Problem.joined([problem, *await self._exits()])
            await self.environment.sleep(_POLL_S)

    async def _exits(self) -> list[Problem]:
        """Return which nodes' processes have ended, with the last lines of their logs."""
        running = await self.environment.on_all(self.environment.nodes, self.environment.running)
        return await self._last_words([node for node in running if not running[node]], "ended, and last printed")

    async def _daemons(self) -> list[str]:
        """Return what to change if a node's command has ended without an error: what it has started may go on."""
        endings = await self.environment.on_all(self.environment.nodes, self.environment.endings)
        return [FOREGROUND] if any(one.code == 0 for ended in endings.values() for one in ended) else []

    async def _last_words(self, nodes: Sequence[Node], what: str) -> list[Problem]:
        """Return a line for each group of nodes that printed the same, with how each of them last ended."""
        words = await self.environment.on_all(nodes, self.environment.last_words)
        endings = await self.environment.on_all(nodes, self.environment.endings)
        groups: dict[str, list[Node]] = {}
        for node in nodes:
            groups.setdefault(short(words[node] or "nothing", 500), []).append(node)
        return [
            Problem(
                f"{', '.join(group)} {what}: {text}",
                rule="and a node exited",
                legacy_rule=f"ended and last printed {without_details(text)}".strip(),
                endings=[endings[node][-1]._replace(words=words[node]) for node in group if endings[node]],
            )
            for text, group in groups.items()
        ]


def _behind(statuses: Mapping[Node, NodeStatus], goals: dict[int, int]) -> Problem | None:
    """Return which nodes lack entries of their leader; None if none does.

    `goals` keeps how long the leader's log was when this was first asked in its term, since clients may add to it.
    """
    leader = next((status for status in statuses.values() if status.leads), None)
    if leader is None:
        return None
    last = goals.setdefault(leader.term, leader.last)
    behind = [f"{node} ends at {status.last}" for node, status in statuses.items() if status.last < last]
    if not behind:
        return None
    return Problem(
        f"the leader's log had {last} entries, but that of {', '.join(behind)}",
        rule="a follower did not catch up",
        legacy_rule=f"the leader's log had entries but that of{' ends at' * len(behind)}",
    )
