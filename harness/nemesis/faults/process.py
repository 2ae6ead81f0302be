"""Faults of processes: `kill`, `pause` and `restart`, which can also hit one role of a node, and `shutdown`.

`kill` and `pause` can hit a helper instead (`faults.helpers`).

A killed process gets SIGKILL, and is later restarted with its existing data. `restart` does so immediately, so that the
process returns within the same election. A paused process keeps its memory and sockets, and later continues as if
nothing had happened. `shutdown` is like `kill`, but begins with SIGTERM.

The evidence of a kill includes that no older process still listens on the node's port, because a remaining listener
suggests that the fault missed the real server.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from random import Random
from typing import Annotated, ClassVar

from msgspec import Meta, convert
from msgspec.structs import replace

from splitbrain.harness.agent.measurements import NO_ROLE, PortUse
from splitbrain.harness.cluster.base import Cluster, ClusterObservation
from splitbrain.harness.environments.base import Capability, Node, NodeObservation, Shutdown
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.fault import EVERY_NODE, HELPER, HELPER_PARAMETER, NODES, About, NodeFault, OutageFault
from splitbrain.harness.nemesis.faults.helpers import HelperKilled, HelperPaused, require_free
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations, build_process_evidence
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, ClusterView, NoTargetError, choose_nodes
from splitbrain.harness.nemesis.units import time_ms
from splitbrain.harness.nodes.location import SHUTDOWN_TIMEOUT_S
from splitbrain.harness.safety.escape import short

ROLE_PARAMETER: Mapping[str, str] = {"role": "router"}

KILLED_AFTER_S = "killed_after_s"
"""The key in the evidence of a shutdown for the nodes that did not exit in time."""


class ProcessInjection(Injection, frozen=True, omit_defaults=True):
    """An injection into all processes of its nodes, or into the processes of one role."""

    role: str | None = None

    def describe(self) -> str:
        return ", ".join(self.nodes) if self.role is None else f"{self.role} on {', '.join(self.nodes)}"

    async def kill(self, cluster: Cluster, node: Node) -> bool:
        """Kill the targeted processes of the node, and return whether they were running."""
        return await cluster.kill(node, role=self.role or NO_ROLE)

    def narrow(self, observed: Observations) -> Observations:
        """Return the observations of only the targeted processes. Other roles must neither prove nor spoil a fault."""
        if self.role is None:
            return observed
        return replace(observed, before=_narrow(observed.before, self.role), now=_narrow(observed.now, self.role))


def require_known_role(fault: str, request: Mapping[str, object], roles: Collection[str]) -> None:
    """Raise `UsageError` if the request names a role that no node has."""
    if (role := request.get("role")) is not None and role not in roles:
        hint = f"choose from {', '.join(roles)}" if roles else "the adapter has no `role_commands`"
        raise UsageError(f"--nemesis {fault}:role={short(str(role))}: no node has this role; {hint}")


def _choose_role_nodes(target: str, role: str | None, view: ClusterView, random: Random) -> tuple[Node, ...]:
    """Return the nodes that a target selects. With a role, the cluster consists of the nodes that have it."""
    if role is None:
        return choose_nodes(target, view, random)
    nodes = tuple(node for node in view.nodes if node in view.now.nodes and role in view.now.nodes[node].roles)
    if not nodes:
        raise NoTargetError(f"no node has the role {short(role)}")
    return choose_nodes(target, replace(view, nodes=nodes, now=_narrow(view.now, role)), random)


def _narrow(observation: ClusterObservation, role: str) -> ClusterObservation:
    """Return the observation with each node replaced by its role."""
    nodes = {name: node.roles.get(role, NodeObservation()) for name, node in observation.nodes.items()}
    return replace(observation, nodes=nodes)


class _ProcessFault(OutageFault, frozen=True, kw_only=True):
    """A fault that hits the processes of nodes, of one role, or of a helper."""

    text_parameters = {**ROLE_PARAMETER, **HELPER_PARAMETER}
    injection: ClassVar[type[ProcessInjection]]
    helper_injection: ClassVar[type[HelperKilled | HelperPaused]]

    target: str = EVERY_NODE
    role: str | None = None

    @classmethod
    def is_tolerable(cls, request: Mapping[str, object]) -> bool:
        return "role" not in request and super().is_tolerable(request)  # a role may have a single instance

    @classmethod
    def find_conflict(cls, request: Mapping[str, object]) -> str | None:
        if HELPER in request and request.keys() & {"target", "role", NODES}:
            return f"with {HELPER}=, it hits no node; leave out the nodes, or list {cls.name} twice to take turns"
        return None

    @classmethod
    def decode_injection(cls, resolved: Mapping[str, object]) -> Injection:
        return convert(resolved, cls.helper_injection) if HELPER in resolved else super().decode_injection(resolved)

    def resolve(self, view: ClusterView, random: Random) -> Injection:
        if self.helper is not None:
            require_free(self.helper, view)
            return self.helper_injection((), self.helper)
        return self.injection(_choose_role_nodes(self.target, self.role, view, random), self.role)


class Killed(ProcessInjection, frozen=True):
    async def apply(self, cluster: Cluster) -> Mapping[Node, bool]:
        return await cluster.on_all(self.nodes, partial(self.kill, cluster))

    async def undo(self, cluster: Cluster) -> None:
        await cluster.on_all(self.nodes, cluster.start_after_crash)

    def evidence(self, observed: Observations) -> Evidence | None:
        observed = self.narrow(observed)
        hit = observed.hit or {}  # a process that had died just before was not killed by us
        pids = {node: observed.before.nodes[node].pid for node in self.nodes if hit.get(node)}
        gone = {node: pid for node, pid in pids.items() if pid and observed.now.nodes[node].pid is None}
        return build_process_evidence(gone, "killed", self.nodes, observed.older_listeners(self.nodes))

    def lost(self, observed: Observations) -> str | None:
        alive = [node for node in self.nodes if self.narrow(observed).now.nodes[node].pid is not None]
        return f"restarted from outside the harness: {', '.join(alive)}" if alive else None

    def undo_evidence(self, observed: Observations) -> Evidence:
        return {"started": {node: self.narrow(observed).now.nodes[node].pid for node in self.nodes}}

    def remains(self, observed: Observations) -> str | None:
        return None  # if a node exits after its restart, the system is at fault, and the recovery check reports it


class KillFault(_ProcessFault, frozen=True, kw_only=True):
    name = "kill"
    about = About(
        does="kills all processes of the node (SIGKILL) and later restarts it with its existing data",
        proof="the process is gone, no older process listens on its port, and a new process runs afterwards",
    )
    capability = Capability.KILL
    # Target the leader less often: a dead node reveals no bugs, and killing it cuts short other faults on it.
    choices = {"target": {**TARGET_WEIGHTS, "leader": 5, "one": 6}}
    injection = Killed
    helper_injection = HelperKilled
    # Infrequent, since other faults reveal little while several nodes are dead.
    pace = (0.5, 1.5)

    @classmethod
    def is_crash(cls, request: Mapping[str, object]) -> bool:
        return HELPER not in request


class Stopped(Injection, frozen=True):
    timeout_s: Annotated[float, Meta(gt=0, le=600)] = SHUTDOWN_TIMEOUT_S

    def describe(self) -> str:
        return ", ".join(self.nodes)

    async def apply(self, cluster: Cluster) -> Mapping[Node, Shutdown]:
        return await cluster.on_all(self.nodes, partial(cluster.stop, timeout_s=self.timeout_s))

    async def undo(self, cluster: Cluster) -> None:
        await cluster.on_all(self.nodes, cluster.start)

    def evidence(self, observed: Observations) -> Evidence | None:
        outcomes = {node: hit for node, hit in (observed.hit or {}).items() if isinstance(hit, Shutdown)}
        were_running = {node: outcome.was_running for node, outcome in outcomes.items()}
        if (gone := Killed(self.nodes).evidence(replace(observed, hit=were_running))) is None:
            return None
        evidence = {"stopped" if key == "killed" else key: value for key, value in gone.items()}
        late = {node: self.timeout_s for node, outcome in outcomes.items() if outcome.was_killed}
        return {**evidence, KILLED_AFTER_S: late} if late else evidence

    def lost(self, observed: Observations) -> str | None:
        return Killed(self.nodes).lost(observed)

    def undo_evidence(self, observed: Observations) -> Evidence:
        return Killed(self.nodes).undo_evidence(observed)

    def remains(self, observed: Observations) -> str | None:
        return None


class ShutdownFault(OutageFault, frozen=True, kw_only=True):
    name = "shutdown"
    about = About(
        does="stops the node gracefully (SIGTERM), kills it after the timeout, and later restarts it",
        proof=KillFault.about.proof,
    )
    capability = Capability.KILL
    choices = KillFault.choices
    parameters = {"timeout": time_ms(f"{SHUTDOWN_TIMEOUT_S:g}s", minimum=100, maximum=600_000)}
    injection = Stopped
    is_in_all = False
    is_action = True
    pace = KillFault.pace

    timeout: Annotated[float, Meta(ge=100, le=600_000)] = SHUTDOWN_TIMEOUT_S * 1000

    def resolve(self, view: ClusterView, random: Random) -> Stopped:
        return Stopped(choose_nodes(self.target, view, random), self.timeout / 1000)


class Paused(ProcessInjection, frozen=True):
    async def apply(self, cluster: Cluster) -> None:
        await cluster.on_all(self.nodes, partial(cluster.pause, role=self.role or NO_ROLE))

    async def undo(self, cluster: Cluster) -> None:
        await cluster.on_all(self.nodes, cluster.resume)

    def evidence(self, observed: Observations) -> Evidence | None:
        observed = self.narrow(observed)
        now = observed.now.nodes
        stopped = {node: now[node].pid for node in self.nodes if now[node].paused}
        unstopped = {
            node: [listener for listener in now[node].get(PortUse).listeners if not listener.is_stopped]
            for node in self.nodes
        }
        return build_process_evidence(stopped, "stopped", self.nodes, unstopped)

    def lost(self, observed: Observations) -> str | None:
        running = [node for node in self.nodes if not self.narrow(observed).now.nodes[node].paused]
        return f"no longer paused: {', '.join(running)}" if running else None

    def remains(self, observed: Observations) -> str | None:
        paused = [node for node in self.nodes if self.narrow(observed).now.nodes[node].paused]
        return f"still paused: {', '.join(paused)}" if paused else None


class PauseFault(_ProcessFault, frozen=True, kw_only=True):
    name = "pause"
    about = About(
        does="pauses all processes of the node (SIGSTOP) and resumes them later",
        proof="the kernel reports the node's process, and every process that listens on its port, as stopped",
    )
    capability = Capability.PAUSE
    choices = {"target": TARGET_WEIGHTS}
    injection = Paused
    helper_injection = HelperPaused


class Restarted(ProcessInjection, frozen=True):
    async def apply(self, cluster: Cluster) -> Mapping[Node, bool]:
        async def restart(node: Node) -> bool:
            was_running = await self.kill(cluster, node)
            await cluster.start(node)
            return was_running

        return await cluster.on_all(self.nodes, restart)

    async def undo(self, cluster: Cluster) -> None:
        """Do nothing: the nodes have been started, and another fault may have killed them since."""

    def evidence(self, observed: Observations) -> Evidence | None:
        observed = self.narrow(observed)
        pids = {node: (observed.before.nodes[node].pid, observed.now.nodes[node].pid) for node in self.nodes}
        new = {node: pid for node, (old, pid) in pids.items() if (observed.hit or {}).get(node) and old != pid}
        return build_process_evidence(new, "started", self.nodes, observed.older_listeners(self.nodes))

    def remains(self, observed: Observations) -> str | None:
        return None


class RestartFault(NodeFault, frozen=True, kw_only=True):
    name = "restart"
    about = About(
        does="kills the node (SIGKILL) and restarts it immediately; also restarts all nodes after the final reads",
        proof="there is a new process, and no older process listens on the node's port",
    )
    capability = Capability.KILL
    choices = {"target": {**TARGET_WEIGHTS, "all": 3}}
    text_parameters = ROLE_PARAMETER
    injection = Restarted
    holds_nodes = is_momentary = True
    pace = (0.1, 1.4)
    closing = {"target": "all"}

    role: str | None = None

    def resolve(self, view: ClusterView, random: Random) -> Restarted:
        return Restarted(_choose_role_nodes(self.target, self.role, view, random), self.role)
