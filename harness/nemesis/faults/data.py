"""Faults that destroy a node's data for good: `wipe` and `damage`. The node is killed, and at once started again.

Few systems promise to survive them, so `all` never selects them. `cluster.damage` follows the nodes afterwards.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from functools import partial
from random import Random
from typing import ClassVar, Final

from splitbrain.harness.agent.data_files import ALL_FILES, DELETE, FLIP, KINDS, ROLLBACK, TRUNCATE, is_glob
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.nemesis.fault import About, NodeFault
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations, build_process_evidence
from splitbrain.harness.nemesis.targets import (
    MINORITY_TARGETS,
    TARGET_WEIGHTS,
    ClusterView,
    NoTargetError,
    choose_nodes,
)

FILE: Final = "file"
REPLACED: Final = "replaced"
"""The key in the evidence for the nodes that did not recover, and got a new member."""

_describe_fault = partial(
    About, requires="data directories that the run has created", may_break="the node's data, for the rest of the run"
)

_BAD_GLOB = f"{FILE}= takes a pattern for files below node.data, such as wal/*.log or **/*.db"

_COPY_AGE_S = 1.0
"""How long a node writes between its first copy and a rollback. Later ones go back to the previous fault."""


class LostData(Injection, frozen=True):
    """An injection that destroys data.

    Undoing this repairs nothing. It waits until the nodes have been started, and replaces the nodes that refuse.
    """

    measure: ClassVar[str]

    async def apply(self, cluster: Cluster) -> Mapping[Node, str | None]:
        async def hit(node: Node) -> str | None:
            try:
                await cluster.kill(node)
                return await self._destroy(cluster, node)
            finally:
                self._restart(cluster, node)

        await self._require_files(cluster)
        return await cluster.on_all(self.nodes, hit)

    @abstractmethod
    async def _require_files(self, cluster: Cluster) -> None:
        """Raise `NoTargetError` if a node has nothing that the fault would change."""

    @abstractmethod
    async def _destroy(self, cluster: Cluster, node: Node) -> str | None:
        """Change the node's files. Return what has changed, if anything."""

    def _restart(self, cluster: Cluster, node: Node) -> None:
        cluster.damaged.restart(node, is_empty=False)

    async def undo(self, cluster: Cluster) -> None:
        cluster.damaged.repair(self.nodes)

    def find_unfinished_undo(self, cluster: Cluster) -> str | None:
        return cluster.damaged.find_unfinished_repair()

    def evidence(self, observed: Observations) -> Evidence | None:
        changes = {node: change for node, change in (observed.hit or {}).items() if change}
        return build_process_evidence(changes, self.measure, self.nodes, observed.older_listeners(self.nodes))

    def undo_evidence(self, observed: Observations) -> Evidence:
        old = observed.before.nodes
        new = observed.now.nodes
        replaced = {node: new[node].member for node in self.nodes if new[node].member != old[node].member}
        states = {node: _describe_state(node, observed) for node in self.nodes if node not in replaced}
        return {key: nodes for key, nodes in (("afterwards", states), (REPLACED, replaced)) if nodes}

    def remains(self, observed: Observations) -> str | None:
        return None


def _describe_state(node: Node, observed: Observations) -> str:
    if observed.now.nodes[node].pid is None:
        return "has exited"
    return "answers" if node in observed.now.statuses else "does not answer yet"


class Wiped(LostData, frozen=True):
    measure = "wiped"

    def describe(self) -> str:
        return ", ".join(self.nodes)

    async def _require_files(self, cluster: Cluster) -> None:
        if empty := await _list_nodes_without_files(cluster, self.nodes, DELETE, ALL_FILES):
            raise NoTargetError(f"{', '.join(empty)} has no file in node.data")

    async def _destroy(self, cluster: Cluster, node: Node) -> str | None:
        count = await cluster.programs.clear(node)
        if not count:
            return None
        return "1 file" if count == 1 else f"{count} files"

    def _restart(self, cluster: Cluster, node: Node) -> None:
        is_minority = 2 * len(cluster.damaged.unrecovered_nodes | {*self.nodes}) < len(cluster.environment.nodes)
        is_promised = is_minority and WipeFault.name in cluster.system.tolerated_faults
        cluster.damaged.restart(node, is_empty=True, must_recover=is_promised)


class Damaged(LostData, frozen=True):
    """An injection that damages one file.

    `seed` chooses the file and the place in it. The defaults let the record of a custom `damage` be read.
    """

    measure = "damaged"

    kind: str = FLIP
    file: str = ALL_FILES
    seed: int = 0

    def __post_init__(self) -> None:
        if self.kind not in KINDS or not is_glob(self.file):
            raise ValueError(f"kind must be one of {', '.join(KINDS)}, and {_BAD_GLOB}")

    def describe(self) -> str:
        return f"{self.kind} {self.file} on {', '.join(self.nodes)}"

    async def apply(self, cluster: Cluster) -> Mapping[Node, str | None]:
        changes = await LostData.apply(self, cluster)
        if self.kind == ROLLBACK:
            await self._copy_files(cluster)
        return changes

    async def _copy_files(self, cluster: Cluster) -> None:
        await cluster.on_all(cluster.environment.nodes, lambda node: cluster.programs.copy_files(node, self.file))

    async def _require_files(self, cluster: Cluster) -> None:
        lacking = await _list_nodes_without_files(cluster, self.nodes, self.kind, self.file)
        if lacking and self.kind == ROLLBACK:
            await self._copy_files(cluster)
            await cluster.environment.sleep(_COPY_AGE_S)
            lacking = await _list_nodes_without_files(cluster, self.nodes, self.kind, self.file)
        if lacking:
            raise NoTargetError(f"{', '.join(lacking)} has no file {self.file} in node.data to {self.kind}")

    async def _destroy(self, cluster: Cluster, node: Node) -> str | None:
        return await cluster.programs.damage_file(node, self.kind, self.file, self.seed + self.nodes.index(node))


async def _list_nodes_without_files(cluster: Cluster, nodes: Sequence[Node], kind: str, pattern: str) -> list[Node]:
    files = await cluster.on_all(nodes, lambda node: cluster.programs.find_files(node, kind, pattern))
    return [node for node in nodes if not files[node]]


class DataFault(NodeFault, frozen=True, kw_only=True):
    capability = Capability.DATA
    choices = {
        "target": {target: weight if target in MINORITY_TARGETS else 0 for target, weight in TARGET_WEIGHTS.items()}
    }
    is_in_all = False
    holds_nodes = seen_in_status = loses_data = is_undone_in_background = True
    pace = (0.5, 1.5)

    def _choose_nodes(self, view: ClusterView, random: Random) -> tuple[Node, ...]:
        """Return the targets. Unless the user wants more, they are a minority, even with the `unverified` nodes."""
        if view.named or self.target in ("majority", "all"):
            return choose_nodes(self.target, view, random)
        room = max(1, (len(view.nodes) - 1) // 2) - len(view.unverified)
        nodes = choose_nodes(self.target, view if room > 0 else view.without({*view.nodes} - view.unverified), random)
        intact = [node for node in nodes if node not in view.unverified]
        return tuple(node for node in nodes if node not in intact[max(room, 0) :])


class WipeFault(DataFault, frozen=True, kw_only=True):
    name = "wipe"
    about = _describe_fault(
        does="kills the node, and restarts it with an empty data directory, after its setup commands",
        proof="the number of deleted files, and no older process listens on the node's port",
    )
    injection = Wiped

    def resolve(self, view: ClusterView, random: Random) -> Wiped:
        return Wiped(self._choose_nodes(view, random))


_EFFECTS = {
    TRUNCATE: "kills the node, and restarts it with one of its files cut short",
    FLIP: "kills the node, and restarts it with one bit flipped in one of its files",
    DELETE: "kills the node, and restarts it with one of its files deleted",
    ROLLBACK: "kills the node, and restarts it with an older copy of one of its files",
}


class DamageFault(DataFault, frozen=True, kw_only=True):
    name = "damage"
    about = _describe_fault(
        does="kills the node, and restarts it with one file truncated, deleted or rolled back, or with a flipped bit",
        proof="the file and what was done to it, and no older process listens on the node's port",
        kinds=_EFFECTS,
    )
    choices = {"kind": {TRUNCATE: 3, FLIP: 3, DELETE: 1, ROLLBACK: 2}, **DataFault.choices}
    text_parameters = {FILE: "wal/*.log"}
    injection = Damaged

    kind: str = FLIP
    file: str = ALL_FILES

    @classmethod
    def find_problem(cls, request: Mapping[str, object]) -> str | None:
        """Accept a request without a kind too, since it may be for a custom fault of this name."""
        return cls.find_conflict(request) or super().find_problem({"kind": FLIP, **request})

    @classmethod
    def find_conflict(cls, request: Mapping[str, object]) -> str | None:
        return None if is_glob(request.get(FILE, ALL_FILES)) else _BAD_GLOB

    def resolve(self, view: ClusterView, random: Random) -> Damaged:
        return Damaged(self._choose_nodes(view, random), self.kind, self.file, random.getrandbits(32))
