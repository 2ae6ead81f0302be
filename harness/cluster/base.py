"""Form a cluster, observe its nodes, and wait until it is healthy."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence

import msgspec

from splitbrain.harness.agent.measurements import ProcessSample
from splitbrain.harness.cluster.custom_faults import CustomFaults
from splitbrain.harness.cluster.damage import PATIENCE_S, DamagedNodes
from splitbrain.harness.cluster.exits import quote_exit
from splitbrain.harness.cluster.helpers import HelperLinks
from splitbrain.harness.cluster.leadership import Leadership
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.cluster.membership import Members, SingleMembers
from splitbrain.harness.cluster.nodes import LiveNodes
from splitbrain.harness.environments.base import Deployment, Environment, Node, NodeObservation, Pair
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.runtime import find_own_location
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import NodeStatus, Problem, System
from splitbrain.harness.systems.support import changes_singly

_POLL_S = 0.1
_EXIT_POLL_NS = 2_000_000_000
"""How often an unhealthy cluster is searched for a node that is gone."""

MUST_STAY_IN_FOREGROUND = "`command` must stay in the foreground"
"""The hint for an adapter whose command starts a daemon and exits."""


class FormError(str):
    """The message of an exception that `System.form` raised, together with the type of the exception."""

    error_type: type[Exception]

    def __new__(cls, error: Exception) -> FormError:
        message = super().__new__(cls, short(f"{type(error).__name__}: {error}"))
        message.error_type = type(error)
        return message


class ClusterObservation(msgspec.Struct, frozen=True):
    """A snapshot of a cluster.

    `nodes` has the environment's observation of each node. `statuses` has the reports of the nodes that were asked and
    answered. `heard` has the links on which a probe arrived. `members` is `Members.joined_nodes`, and
    `pending_members` is `Members.pending`. `helpers` has the helpers whose processes a fault has hit.
    """

    time_ns: int
    nodes: Mapping[Node, NodeObservation]
    statuses: Mapping[Node, NodeStatus]
    heard: frozenset[Pair] = frozenset()
    members: frozenset[Node] | None = None
    pending_members: Mapping[Node, str] = {}
    helpers: Mapping[str, ProcessSample] = {}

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


class Cluster(LiveNodes):
    """A running cluster: an adapter's system on the nodes of an environment.

    Faults and the phases of a run act on the nodes through this class. It forms the cluster, observes the nodes, and
    waits until they are healthy. Its attributes track the members, the damaged nodes, the helpers and the custom
    faults.
    """

    def __init__(self, environment: Environment, system: System) -> None:
        super().__init__(environment, system)
        self.members = (SingleMembers if changes_singly(system) else Members)(self)
        self.damaged = DamagedNodes(self, self.members)
        self.helpers = HelperLinks(self, self.members)
        self.custom_faults = CustomFaults(self)
        self._doubt_at_deadline: str | None = None
        """Why `after_start` may be the reason that the latest `wait_healthy` has failed. It may succeed later."""

    async def observe(self, asked: Sequence[Node] | None = None) -> ClusterObservation:
        """Return an observation of all nodes, with the status of those in `asked` (all by default) that are running.

        Asking is slow where a node does not answer, so ask only those whose status matters. Raises
        `EnvironmentFailure` if a node cannot be observed.
        """
        environment = self.environment
        nodes = await self.on_all(environment.nodes, self.observe_node)
        members = self.members.joined_nodes  # now, because it must not be older than the names of the members
        pending = self.members.pending
        running = [
            node for node, observation in nodes.items() if observation.pid is not None and not observation.paused
        ]
        statuses = await self.statuses([node for node in running if asked is None or node in asked])
        helpers = await self.helpers.sample_processes()
        return ClusterObservation(environment.now_ns(), nodes, statuses, frozenset(), members, pending, helpers)

    async def form(self, limit_s: float, diagnose: Callable[[str], Awaitable[str | None]] | None = None) -> str | None:
        """Join the started nodes into a cluster, and wait until it is healthy. Return the problem, or None on success.

        Gives up at once if a node has exited for good: no fault has been injected yet, so it would again. `diagnose`
        is called with each problem on the way. It may raise an exception, or return a more exact description.
        """
        environment = self.environment
        began_ns = environment.now_ns()
        stages = [self._check_health] if environment.is_formed else [self._join, self._check_health]
        for attempt in stages:
            while (problem := await attempt()) is not None:
                exits = await self._describe_exits()
                if exits and not await environment.restart_exited(environment.nodes, self.start, is_startup=True):
                    hints = await self._find_daemon_hints()
                    return f"the cluster did not form: {'; '.join([*exits, *hints])}"
                diagnosis = await diagnose(problem) if diagnose is not None else None
                if environment.now_ns() >= self.lost_time.find_deadline_ns(limit_s, began_ns):
                    if isinstance(environment, Deployment) and environment.abandon_jobs():
                        continue
                    details = [diagnosis or problem]
                    details += [hook for hook in await self._describe_unfinished_hook() if hook != diagnosis]
                    if diagnose is None:
                        details += await self._describe_first_wrong_address()
                    details += await self.describe_last_output(environment.nodes, "last printed")
                    details += await self._describe_status_timeouts()
                    details += self._describe_load(limit_s, began_ns)
                    details.append(f"if it needs longer, raise {describe_setting('startup_timeout')}")
                    return f"the cluster did not form within {limit_s:g} s: {'; '.join(details)}"
                await environment.sleep(_POLL_S)
        return None

    def _describe_load(self, limit_s: float, began_ns: int) -> list[str]:
        overload = self.lost_time.describe_overload(limit_s, began_ns)
        return [overload] if overload else []

    async def _join(self) -> str | None:
        """Make one attempt to form the cluster. Return the error, or None on success.

        `UsageError` and `EnvironmentFailure` propagate.
        """
        await self.environment.continue_startup(self.start)  # `form` may need a service that waits for the nodes
        try:
            await self.environment.call_adapter(self.system.join, self.environment)
        except (UsageError, EnvironmentFailure):
            raise
        except Exception as error:  # noqa: BLE001 - the system's own code, which may need nodes that are not ready
            return FormError(error)
        return None

    async def _check_health(self) -> str | None:
        """Query all nodes once, and return why the cluster is not healthy, or None if it is."""
        self.leadership = Leadership()  # while a cluster forms, every node may lead for a moment
        unready = await self.environment.continue_startup(self.start)
        problem = unready or self.system.problem(self.environment.nodes, await self.statuses())
        if problem is None and await self._describe_unfinished_hook():  # the adapter's own `problem` may allow that
            return "a node is not ready"
        return problem

    async def wait_healthy(
        self,
        limit_s: float,
        on_poll: Callable[[Mapping[Node, NodeStatus]], Awaitable[None]] | None = None,
        awaits_logs: bool = True,
        since_ns: int | None = None,
    ) -> Problem | None:
        """Wait until the cluster is healthy and every node has caught up with the leader's log.

        Returns None on success, or the problem after `limit_s`, or as soon as a node is gone for good. Raises
        `EnvironmentFailure` if the machine of a silent node is lost, which is not the cluster's fault. Damaged nodes
        that refuse to work are left out, and noted in `DamagedNodes.absent`.

        `on_poll` gets the statuses whenever the wait continues. Without `awaits_logs`, no node needs to catch up.
        The limit counts from `since_ns`, or else from now, and allows for a busy machine (`cluster.load`).
        """
        nodes = self.environment.nodes
        target_by_term = dict[int, int]()
        began_ns = self.environment.now_ns() if since_ns is None else since_ns
        next_look_ns = self.environment.now_ns() + _EXIT_POLL_NS
        damaged = self.damaged
        patient_until_ns = self.environment.now_ns() + int(PATIENCE_S * 1e9)
        self._doubt_at_deadline = None

        def find_problem(absent: Collection[Node]) -> str | None:
            damaged.absent = absent
            others = {node: status for node, status in statuses.items() if node not in absent}
            required = [node for node in nodes if node not in absent]
            problem = self.system.problem(required, others)
            return problem or (_find_lagging_nodes(others, target_by_term) if awaits_logs else None)

        while True:
            statuses = await self.statuses()
            deadline_ns = self.lost_time.find_deadline_ns(limit_s, began_ns)
            if (problem := find_problem(())) is None:
                return None
            if (behind := damaged.find_behind(statuses)) and (
                self.environment.now_ns() >= min(patient_until_ns, deadline_ns) or not await self.is_any_running(behind)
            ):
                if (remaining := find_problem(behind) if len(behind) < len(nodes) else problem) is None:
                    return None
                damaged.absent = behind
                problem = remaining
                if damaged.find_obstacle() and not await self.is_any_running(behind):
                    deadline_ns = 0
            if self.environment.now_ns() >= next_look_ns:
                next_look_ns = self.environment.now_ns() + _EXIT_POLL_NS
                required = self.list_required()
                lost = await self.list_lost([node for node in required if node not in statuses])
                is_restarting = await self.environment.restart_exited(required, self.start)
                if not is_restarting and lost and self._needs(lost, statuses):
                    deadline_ns = 0
            if self.environment.now_ns() >= deadline_ns:
                self._doubt_at_deadline = await self._find_hook_doubt()
                details = [*await self._describe_exits(), *await self._describe_status_timeouts()]
                return Problem.combine([problem, *details, *await self._describe_unfinished_hook()])
            if on_poll is not None:
                await on_poll(statuses)
            await self.environment.sleep(_POLL_S)

    async def note_hook_doubt(self, since_ns: int) -> None:
        """After an examination has failed, note in the ledger if the adapter's `after_start` may be the reason."""
        self.ledger.doubt_recovery(await self._find_hook_doubt() or self._doubt_at_deadline, since_ns)

    async def _find_hook_doubt(self) -> str | None:
        required = [node for node in self.list_required() if node not in self.damaged.absent]
        return await self.start_hooks.find_doubt(required)

    async def _describe_unfinished_hook(self) -> list[Problem]:
        """Return a hint if `after_start` has not succeeded on some node. It has no rule, so it changes no signature."""
        description = await self.start_hooks.describe_unfinished()
        return [Problem(description, rule="")] if description else []

    def list_required(self) -> list[Node]:
        """Return the nodes that should run: no fault keeps them down, or excuses them from recovering."""
        excused = self.ledger.list_excused(RECOVERY)
        return [node for node in self.environment.nodes if node not in excused and not self.ledger.is_down(node)]

    async def list_lost(self, nodes: Sequence[Node]) -> list[Node]:
        """Return those of the nodes that have exited, and that only the harness would start again.

        Systemd or a container engine may restart a node that the harness did not create.
        """
        environment = self.environment
        if not environment.policy.watches_exits or environment.is_formed or self.system.service is not None:
            return []
        # While any role of the node runs, it may be the one that `status` asks, and may still be starting.
        stopped = [node for node in nodes if (await environment.observe(node)).pid is None]
        return [node for node in stopped if await environment.unexpected_exits(node)]

    def _needs(self, lost: Sequence[Node], statuses: Mapping[Node, NodeStatus]) -> bool:
        """Return whether the cluster cannot be healthy without these nodes. An adapter's own `problem` may allow it."""
        others = [node for node in self.environment.nodes if node not in lost]
        is_all_that_lacks = statuses.keys() == {*others} and (
            not others or self.system.problem(others, statuses) is None
        )
        return type(self.system).problem is System.problem or is_all_that_lacks

    async def _describe_status_timeouts(self) -> list[Problem]:
        """Return a hint if `status` timed out or failed on any node. It has no rule, so it changes no signature."""
        nodes = ", ".join(await self.environment.call_adapter(_list_status_timeouts, self.system))
        if nodes:
            limit = f"the limit is {self.system.status_timeout_s:g} s, set by {describe_setting('status_timeout')}"
            return [Problem(f"`status` timed out on {nodes} ({limit})", rule="")]
        pool = self.system.client_process_pool
        if pool and pool.status_problems:
            node, problem = next(iter(pool.status_problems.items()))
            return [Problem(f"the client's `status` of {node} {problem}", rule="")]
        return []

    async def _describe_exits(self) -> list[Problem]:
        """Return which nodes' processes have ended, with the last lines of their logs."""
        running = await self.environment.on_all(self.environment.nodes, self.environment.is_running)
        return await self.describe_last_output(
            [node for node in running if not running[node]], "ended, and last printed"
        )

    async def describe_wrong_address(self, node: Node) -> str | None:
        """Return where the node listens, if that is only on other addresses or ports than the expected one."""
        port_use = await self.environment.find_port_use(node)
        if port_use.listeners or not port_use.elsewhere:
            return None
        location = find_own_location(self.environment, node)
        elsewhere = ", ".join(port_use.elsewhere)
        return f"{node} listens on {elsewhere}, but clients need it on {location.address}:{location.port}"

    async def _describe_first_wrong_address(self) -> list[str]:
        descriptions = await self.environment.on_all(self.environment.nodes, self.describe_wrong_address)
        return list(filter(None, descriptions.values()))[:1]

    async def _find_daemon_hints(self) -> list[str]:
        """Return a hint if a node's command exited with status 0, which suggests that it started a daemon."""
        endings = await self.environment.on_all(self.environment.nodes, self.environment.unexpected_exits)
        return (
            [MUST_STAY_IN_FOREGROUND]
            if any(ending.code == 0 for node_endings in endings.values() for ending in node_endings)
            else []
        )

    async def describe_last_output(self, nodes: Sequence[Node], label: str) -> list[Problem]:
        """Return a problem for each group of nodes with the same last line of output, including how they exited.

        Of a node that has exited, it quotes the cause instead.
        """
        quotes = await self.environment.on_all(nodes, lambda node: quote_exit(self.environment, node))
        endings = await self.environment.on_all(nodes, self.environment.unexpected_exits)
        return [
            Problem(
                f"{', '.join(group)} {label}: {quote}",
                rule="a node exited",
                endings=[self.exits.hide_secrets(endings[node][-1]) for node in group if endings[node]],
            )
            for quote, group in _group_by_line(nodes, quotes).items()
        ]


def _group_by_line(nodes: Sequence[Node], lines: Mapping[Node, str | None]) -> dict[str, list[Node]]:
    groups: dict[str, list[Node]] = {}
    for node in nodes:
        groups.setdefault(short(lines[node] or "nothing", 500), []).append(node)
    return groups


async def _list_status_timeouts(system: System) -> list[Node]:
    return system.list_status_timeouts()


def _find_lagging_nodes(statuses: Mapping[Node, NodeStatus], target_by_term: dict[int, int]) -> Problem | None:
    """Return a problem that names the nodes whose logs are shorter than the leader's, or None.

    Clients may keep appending, so `target_by_term` records the leader's log length at the first call in each term.
    """
    leader = next((status for status in statuses.values() if status.leads), None)
    if leader is None:
        return None
    last = target_by_term.setdefault(leader.term, leader.last)
    behind = [f"{node} ends at {status.last}" for node, status in statuses.items() if status.last < last]
    if not behind:
        return None
    return Problem(
        f"the leader's log had {last} entries, but the log of {', '.join(behind)}",
        rule="a follower did not catch up",
    )
