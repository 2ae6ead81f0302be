"""Disk faults: slow or failing fsync, a full disk, corrupted reads, and power failures that lose unsynced writes.

With the disk layer, the power fails when `lose` or `torn` ends. If the fault has a `delay`, syncs are slow during the
whole fault, instead of hanging only at its end. A power failure of `all` also hits the nodes that another fault has
killed or paused: they lose their unsynced writes, and then remain killed or paused.

`slow`, `fail` and `fail-lose` act on syncs. If a program never syncs, they leave no evidence, and the run is
inconclusive.

The built-in Raft simulates disk faults itself, except for `full` in `docker` and `local`, which really fills the node's
file system. If a run may inject that fault, each node keeps its data on a tmpfs, where syncs take no time.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from random import Random
from typing import Annotated, Final, Literal

from msgspec import Meta
from msgspec.structs import replace

from splitbrain.harness.agent.measurements import DiskCounts, DiskLayerState
from splitbrain.harness.cluster.base import Cluster, ClusterObservation
from splitbrain.harness.cluster.ledger import DATA_REPLACED, DISK_ERROR, EXITS, LOGS, RECOVERY
from splitbrain.harness.environments.base import Capability, DiskSetting, Node
from splitbrain.harness.nemesis.fault import AT, About, NodeFault
from splitbrain.harness.nemesis.faults.process import Killed
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations, build_node_evidence, nonzero_counts
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, ClusterView, choose_nodes
from splitbrain.harness.nemesis.units import time_ms

_KINDS: Mapping[str, DiskSetting] = {
    "slow": DiskSetting(sync_delay_ms=200.0),
    "fail": DiskSetting(sync_error=True),
    "full": DiskSetting(full=True),
    "lose": DiskSetting(sync_delay_ms=20.0, volatile=True),
    "torn": DiskSetting(sync_delay_ms=20.0, volatile=True, torn=True),
    "corrupt": DiskSetting(corrupt=True),
    "fail-lose": DiskSetting(sync_error=True, volatile=True, torn=True),
}
_COUNTERS = {
    "slow": "delayed",
    "fail": "failed",
    "full": "refused",
    "lose": "held",
    "torn": "held",
    "corrupt": "misread",
    "fail-lose": "failed",
}
"""The counter of the node's file layer that proves each kind of fault."""

_STOPS_NODES = ("fail", "full", "corrupt", "fail-lose")
"""A node exits at the first write that fails or is refused, and does not start on a damaged log."""

POWER_FAILURES: Final = ("lose", "torn")
"""With a node's own file layer, syncs are slow until the power fails, or there would be little to lose."""

MODEL: Final = "model"
"""The option that says what a power failure may lose with the disk layer."""
_MODELS = ("ext4", "posix")

_CALL, _TIMES = ERROR_OPTIONS = "call", "times"
"""The options that say which calls get an error, and how many. They need the disk layer."""
_CALLS = ("sync", "write")
_TIMES_PATTERN = r"\A[1-9][0-9]{0,5}\Z"

_UNREPAIRED: Final = "writes_after_misread"
"""The key in evidence for the nodes that may have copied corrupted data, which restoring the bit does not repair."""

_REFUSED_WRITE_TIMEOUT_NS = 800_000_000
"""How long to wait for a refused write. It is shorter than the evidence timeout of `nemesis.controller`, so that a full
disk counts as proved even if every write still fitted.
"""

_STALL_S = 0.2
_STALLED_SYNC_MS = 3000.0
"""With the disk layer, syncs hang for a moment before the power fails, instead of being slow all along. Slow syncs make
all operations overlap, and a lost write could then be linearized before the one that preceded it.
"""
_RETRIED_SYNC_MS = 200.0

_OUTAGE_S = 0.2
"""How long all nodes stay without power at least. An update that succeeds meanwhile has not gone to them."""

_REPAIRED = "its disk is repaired"
_EXIT_DELAY_S = 1.0
"""A real process takes a while from the failed write to its exit."""

_CORRUPT_START_TIMEOUT_NS = 3_000_000_000
"""After this time, a node that has read the flipped bit and neither answers nor exits counts as refusing to start."""


class FaultyDisks(Injection, frozen=True, omit_defaults=True):
    kind: str
    setting: DiskSetting
    is_sudden: bool = False
    """Whether the power fails as the fault begins, and not as it ends. The nodes then stay down until it ends."""
    others: tuple[Node, ...] = ()
    """Those of the nodes that only lose power. They may be down or belong to another fault, and are left that way."""

    def __post_init__(self) -> None:
        if not {*self.others} <= {*self.nodes}:
            raise ValueError("`others` must be among `nodes`")

    @property
    def own_nodes(self) -> tuple[Node, ...]:
        return tuple(node for node in self.nodes if node not in self.others)

    def describe(self) -> str:
        kind = f"{self.kind} (writes)" if self.setting.write_error else self.kind
        return f"{kind} disk of {', '.join(self.nodes)}"

    @property
    def waits_for_calls(self) -> bool:
        return self.setting.causes_errors and not self.setting.corrupt

    async def apply(self, cluster: Cluster) -> Mapping[Node, bool] | None:
        """Give each node's disk the setting. For `corrupt`, also kill and restart the node."""

        async def break_disk(node: Node) -> None:
            if self.setting.causes_errors:
                await cluster.ledger.excuse(node, (EXITS, LOGS), f"its disk was faulty ({self.kind})", until=_REPAIRED)
            if self.kind == "corrupt":  # a node reads its disk only when it starts
                await cluster.kill(node)
            await cluster.environment.set_disk(node, self.setting)
            if self.kind == "corrupt":
                await cluster.start(node)
            elif self.is_sudden:
                await cluster.environment.set_disk(node, DiskSetting())

        were_running = await self._cut_power(cluster, self._list_intact_others(cluster)) if self.is_sudden else None
        await cluster.on_all(self.own_nodes, break_disk)
        return were_running

    async def undo(self, cluster: Cluster) -> None:
        """Repair each disk, and start its node unless it is running.

        A node with a volatile disk is killed first, so this is when a power failure takes place.
        """

        async def repair(node: Node) -> None:
            if self.setting.volatile:
                await cluster.kill(node)  # unsynced writes are lost with the process
            elif self.kind == "corrupt":
                await cluster.kill(node)  # it may be starting just now, and would exit after this
            elif self.setting.causes_errors and (await cluster.observe_node(node)).get(DiskLayerState).is_installed:
                # Many correct programs stop serving after a disk error, until an operator restarts them.
                await cluster.kill(node, DISK_ERROR)
            await cluster.environment.set_disk(node, DiskSetting())
            if self.setting.causes_errors:
                await self._end_excuse(cluster, node)
            await cluster.start_after_crash(node)

        if self.setting.volatile and cluster.environment.has_processes and not self.is_sudden:
            others = self._list_intact_others(cluster)
            await self._prepare_power_failure(cluster, others)
            await self._cut_power(cluster, others)
            if len(self.nodes) == len(cluster.environment.nodes):
                await cluster.environment.sleep(_OUTAGE_S)
        await cluster.on_all(self.own_nodes, repair)

    def _list_intact_others(self, cluster: Cluster) -> list[Node]:
        """Leave out the `others` that are leaving or damaged. Their files are being replaced, so none are needed."""
        damaged = cluster.damaged.unrecovered_nodes
        return [node for node in self.others if not cluster.members.is_leaving(node) and node not in damaged]

    async def _cut_power(self, cluster: Cluster, others: Sequence[Node]) -> Mapping[Node, bool]:
        """Kill the nodes and return whether each was running. The `others` also lose their unsynced writes now."""

        async def lose_writes(node: Node) -> None:
            await cluster.environment.set_disk(node, replace(self.setting, sync_error=False))
            await cluster.environment.set_disk(node, DiskSetting())

        # Real nodes take time to kill, and one that was back early would recover its data from the others.
        were_running = await cluster.on_all(self.own_nodes, cluster.kill)
        if others:
            async with cluster.interrupt(others):
                await cluster.on_all(others, lose_writes)
        return were_running

    async def _end_excuse(self, cluster: Cluster, node: Node) -> None:
        """Expect the node to work again, unless it may have copied corrupted data."""
        observation = await cluster.observe_node(node)
        may_be_exiting = observation.pid is not None and not cluster.environment.is_simulated
        await cluster.ledger.withdraw(node, _REPAIRED, _EXIT_DELAY_S if may_be_exiting else 0)
        if self.kind == "corrupt" and observation.get(DiskLayerState).writes_after_misread:
            reason = f"{node} wrote to the disk after reading corrupted data, and may be right to refuse to work"
            await cluster.ledger.excuse(node, (EXITS, LOGS, RECOVERY), reason, DATA_REPLACED, is_certain=False)

    async def _prepare_power_failure(self, cluster: Cluster, others: Sequence[Node]) -> None:
        """Make the last moments before the power fails likely to expose a bug."""

        async def delay_syncs(delay_ms: float, duration_s: float) -> None:
            setting = replace(self.setting, sync_error=False, sync_delay_ms=delay_ms)
            await cluster.on_all(self.own_nodes, lambda node: cluster.environment.set_disk(node, setting))
            await cluster.environment.sleep(duration_s)

        for node in others:
            await cluster.environment.set_disk(node, DiskSetting(sync_delay_ms=_STALLED_SYNC_MS))
        if self.setting.sync_error and self.setting.posix is True:
            # Time for one sync, which a node that retries the failed one treats as a success.
            await delay_syncs(_RETRIED_SYNC_MS, 1.5 * _RETRIED_SYNC_MS / 1000)
        elif self.setting.sync_error or self.setting.sync_delay_ms:
            if others:
                await cluster.environment.sleep(_STALL_S)
            return
        await delay_syncs(_STALLED_SYNC_MS, _STALL_S)

    def evidence(self, observed: Observations) -> Evidence | None:
        """Return how much the kind's counter has grown on each node.

        Dedicated disks prove `full` by having no free space, once a write was refused or a short wait has passed.
        """
        if self.is_sudden:
            killed = Killed(self.own_nodes).evidence(observed)
            losses = self._collect_damage(observed)
            return {**killed, "lost": losses} if killed and losses.keys() >= {*self.own_nodes} else None
        counter = _COUNTERS[self.kind]
        counts = nonzero_counts(
            (node, observed.increase(node, lambda observation: getattr(observation.get(DiskCounts), counter)))
            for node in self.own_nodes
        )
        if _has_layer(observed.before) and self.kind == "corrupt":
            return self._build_corruption_evidence(observed, counts)
        if _has_layer(observed.before) and self.kind in POWER_FAILURES:
            # A node that is down writes nothing now, but what it wrote before is at stake.
            counts |= nonzero_counts((node, observed.now.nodes[node].get(DiskCounts).held) for node in self.others)
            return {"writes": counts} if counts else None  # a node that writes nothing loses power all the same
        if self.kind == "full" and not (counts and self.setting.times) and (free := self._free_bytes(observed)):
            # A few more writes may fit into the last page of their file, so do not wait for a refusal for ever.
            waited = observed.now.time_ns - observed.before.time_ns >= _REFUSED_WRITE_TIMEOUT_NS
            is_full = not any(free.values()) and (counts or waited)
            return {"free_bytes": free, counter: counts} if is_full else None
        return build_node_evidence(self.own_nodes, {counter: counts})

    def undo_evidence(self, observed: Observations) -> Evidence:
        """Return what the disk layer has lost in a power failure, or which nodes may have spread a corruption."""
        if not _has_layer(observed.before):
            return {}
        if self.setting.volatile:
            return {"lost": self._collect_damage(observed)}
        unrepaired = nonzero_counts(
            (node, observed.increase(node, lambda observation: observation.get(DiskLayerState).writes_after_misread))
            for node in self.own_nodes
        )
        return {_UNREPAIRED: unrepaired} if self.kind == "corrupt" and unrepaired else {}

    def _build_corruption_evidence(self, observed: Observations, misread: Mapping[Node, int]) -> Evidence | None:
        """Return the flipped bit of each node that has tried to start since.

        A node need not read the bit, but then it must at least have used its disk while it served clients.
        """
        now = observed.now
        before = observed.before
        has_waited = now.time_ns - before.time_ns >= _CORRUPT_START_TIMEOUT_NS
        corrupted = {
            node: report
            for node, report in self._collect_damage(observed).items()
            if node in now.statuses or now.nodes[node].pid is None or (node in misread and has_waited)
            if node in misread or before.nodes[node].get(DiskCounts).held
        }
        evidence = build_node_evidence(self.own_nodes, {"corrupted": corrupted})
        return evidence and {**evidence, "misread": misread}

    def _collect_damage(self, observed: Observations) -> dict[Node, Mapping[str, object]]:
        """Return the reports that the nodes' disk layers have made since the fault began."""
        reports = {}
        for node in self.nodes:
            before, now = (state.nodes[node].get(DiskLayerState) for state in (observed.before, observed.now))
            if now.damage is not None and now.damage_id != before.damage_id:
                reports[node] = now.damage
        return reports

    def remains(self, observed: Observations) -> str | None:
        full = [node for node, free in self._free_bytes(observed).items() if free == 0]
        return f"the disk of {', '.join(full)} is still full" if full else None

    def _free_bytes(self, observed: Observations) -> dict[Node, int]:
        """Return the free space of those nodes that have a separate disk."""
        free = {node: observed.now.nodes[node].get(DiskCounts).free_bytes for node in self.own_nodes}
        return {node: size for node, size in free.items() if size is not None}


_EFFECTS = {
    "slow": "makes each fsync take longer",
    "fail": "makes fsync or writes fail with an I/O error (EIO)",
    "full": "makes writes that need new space fail, as on a full disk (ENOSPC)",
    "lose": "is a power failure: the node is killed, loses what it has not synced to disk, and starts again",
    "torn": "is a power failure in which a random part of what the node has not synced to disk survives",
    "corrupt": "restarts the node with one bit of its data flipped, and later with that bit restored",
    "fail-lose": "makes fsync fail (EIO), and then cuts the power, so that unsynced writes may be lost",
}


class DiskFault(NodeFault, frozen=True, kw_only=True):
    name = "disk"
    about = About(
        does="slows fsync, fails I/O, fills the disk, corrupts reads, or cuts the power to lose unsynced writes",
        requires="FUSE and seccomp, unless the service has its own file layer",
        proof="counts of delayed, failed, refused and unsynced operations; what was lost or corrupted; no free space",
        unproved_hint="the program may not have written or synced anything under node.data meanwhile",
        kinds=_EFFECTS,
    )
    capability = Capability.DISK
    choices = {"kind": dict.fromkeys(_KINDS, 1), "target": {**TARGET_WEIGHTS, "leader": 5, "one": 6}}
    parameters = {"delay": time_ms("200ms")}
    text_parameters = {MODEL: "posix", _CALL: "write", _TIMES: "1"}
    kind_by_parameter = {"delay": "slow", _CALL: "fail", _TIMES: "fail"}
    injection = FaultyDisks
    # A node whose disk fails exits, and losing writes means killing it.
    holds_nodes = True
    pace = (0.5, 1.5)

    kind: str
    delay: float | None = None
    model: Literal["ext4", "posix"] = "ext4"
    call: Literal["sync", "write"] = "sync"
    times: Annotated[str, Meta(pattern=_TIMES_PATTERN)] | None = None

    @classmethod
    def find_conflict(cls, request: Mapping[str, object]) -> str | None:
        """Return an error message if the options conflict. Power failures accept `delay`, as they also slow fsync."""
        if request.get(MODEL, _MODELS[0]) not in _MODELS:
            return f"{MODEL} must be {' or '.join(_MODELS)}"
        if MODEL in request and not _KINDS[str(request.get("kind", "lose"))].volatile:
            return f"{MODEL} is a parameter of power failures, not of {request['kind']}"
        if request.get(_CALL, _CALLS[0]) not in _CALLS:
            return f"{_CALL} must be {' or '.join(_CALLS)}"
        if _CALL in request and request.get("kind") != "fail":
            return f"{_CALL} is a parameter of disk:fail"
        if _TIMES in request and request.get("kind") not in ("fail", "fail-lose", "full"):
            return f"{_TIMES} is a parameter of disk:fail, disk:fail-lose and disk:full"
        if not re.fullmatch(_TIMES_PATTERN, str(request.get(_TIMES, 1))):
            return f"{_TIMES} must be an integer from 1 to 999999"
        others = {name: value for name, value in request.items() if name != _TIMES}
        return None if request.get("kind") in (*POWER_FAILURES, "fail-lose") else super().find_conflict(others)

    @classmethod
    def is_crash(cls, request: Mapping[str, object]) -> bool:
        return AT in request and request.get("kind") in POWER_FAILURES

    @classmethod
    def needs_own_disk(cls, request: Mapping[str, object]) -> bool:
        return request.get("kind", "full") == "full"

    def resolve(self, view: ClusterView, random: Random) -> FaultyDisks:
        """Choose among the nodes that have writes to do.

        A kind that stops nodes hits no more of them than it takes to lose the majority.
        """
        setting = DiskSetting(write_error=True) if self.call == "write" else _KINDS[self.kind]
        if self.times is not None:
            setting = replace(setting, times=int(self.times))
        if self.delay is not None:
            setting = replace(setting, sync_delay_ms=self.delay)
        elif self.kind in POWER_FAILURES and _has_layer(view.now):
            setting = replace(setting, sync_delay_ms=0.0)
        if self.model == "posix" and setting.volatile:
            setting = replace(setting, posix=True)
        if self.at and self.kind == "torn":
            setting = replace(setting, midway=True)
        if self.at and self.kind == "fail-lose":  # what the failed sync has dropped must not survive by chance
            setting = replace(setting, torn=False)
        # A fault on a disk that receives no writes could not be proved. A node at a point writes, but may not answer.
        candidates = view if self.at else self._exclude_idle_disks(view.only_with_leader)
        hits_all = self._cuts_all_power(view)
        # An error needs a node that can sync, but a mere power failure does not wait for those that are down.
        if hits_all and view.up != view.nodes and (candidates.up or self.kind in POWER_FAILURES):
            nodes = candidates.up
        else:
            nodes = choose_nodes(self.target, candidates, random)
        if self.kind in _STOPS_NODES and not view.named:
            # Writes also stop without a majority, so the last of these nodes to fail must still be part of one.
            nodes = _sample_at_most(max(1, len(view.running) - len(view.nodes) // 2), nodes, random)
        is_sudden = self.at is not None and self.kind in POWER_FAILURES
        others = tuple(node for node in view.nodes if hits_all and node not in nodes)
        return FaultyDisks(view.nodes if hits_all else nodes, self.kind, setting, is_sudden, others)

    def _cuts_all_power(self, view: ClusterView) -> bool:
        """Return whether all nodes are to lose power, even those that cannot be targeted.

        A node's own file layer loses only what it writes during the fault, so such a node would have nothing to lose.
        """
        is_for_all = {*view.named} == {*view.nodes} if view.named else self.target == "all"
        return is_for_all and _KINDS[self.kind].volatile and _has_layer(view.now)

    def _exclude_idle_disks(self, view: ClusterView) -> ClusterView:
        """Return the view without the nodes whose disk layer has seen none of the operations that the fault acts on.

        A proxy or an arbiter may never write. The view is unchanged if all nodes are like that, or if all lose power.
        """
        nodes = view.now.nodes
        if self.kind in POWER_FAILURES and self.target == "all":
            return view
        states = {node: nodes[node].get(DiskLayerState) for node in nodes}
        layered = {node: state for node, state in states.items() if state.is_installed}
        needs_syncs = _COUNTERS[self.kind] in ("delayed", "failed") and self.call == "sync"
        idle = [
            node for node in layered if not (layered[node].syncs if needs_syncs else nodes[node].get(DiskCounts).held)
        ]
        return view if len(idle) == len(nodes) else view.without(idle)


def _has_layer(cluster: ClusterObservation) -> bool:
    return any(observation.get(DiskLayerState).is_installed for observation in cluster.nodes.values())


def _sample_at_most(count: int, nodes: Sequence[Node], random: Random) -> tuple[Node, ...]:
    """Return the nodes, or `count` of them drawn at random if there are more."""
    selected = random.sample(nodes, count) if len(nodes) > count else nodes
    return tuple(node for node in nodes if node in selected)
