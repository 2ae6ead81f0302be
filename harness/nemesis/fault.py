"""The contract of a fault: how it is requested, resolved to nodes, injected, observed and undone.

A fault has two halves. A `Fault` is what a test requests, in symbols: `kill:leader`. On the cluster as it is, it
resolves to an `Injection`, which names its nodes and holds all that is needed to apply it, to undo it, and to apply it
again in another run. Only `apply` and `undo` touch the cluster; everything else is pure.

Not responsible for the order of these steps: that is `nemesis.controller`.
"""

from __future__ import annotations

from abc import ABCMeta, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import ClassVar, Self

import msgspec

from splitbrain.harness.agent.measurements import Listener, PortUse
from splitbrain.harness.environments.base import Capability, FaultActions, Node, NodeObservation, PacketFilter, Pair
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.parameters import Parameter
from splitbrain.harness.nemesis.record import STILL_SERVED_BY, Evidence, with_unseen
from splitbrain.harness.nemesis.targets import LEADER, MINORITIES, View
from splitbrain.harness.systems.cluster import ClusterObservation


class _AbstractStruct(msgspec.StructMeta, ABCMeta):
    """The type of structs with abstract methods."""


class Fault(msgspec.Struct, frozen=True, kw_only=True, metaclass=_AbstractStruct):
    """One kind of fault (a Jepsen nemesis package); an instance is a request for one fault of that kind.

    The fields of a subclass are the keys of its `choices` and `parameters`.
    """

    name: ClassVar[str]
    about: ClassVar[str]
    """What it does, in a few words for a table."""
    requires: ClassVar[str] = "nothing"
    """What the machine must provide, in a few words."""
    proof: ClassVar[str]
    """The evidence that proves it, in a few words."""
    may_break: ClassVar[str] = "nothing outside the node"
    """What else on the machine it may harm."""
    capability: ClassVar[Capability]
    """What an environment must be able to do for it."""
    needs: ClassVar[Mapping[str, Capability]] = {}
    """The capabilities that some of its kinds need instead."""
    choices: ClassVar[Mapping[str, Mapping[str, int]]] = {}
    """The options of each choice, with the weights by which they are drawn if the user makes none."""
    at_followers: ClassVar[Mapping[str, str]] = {}
    """The choices that leave followers behind while they still answer clients."""
    parameters: ClassVar[Mapping[str, Parameter]] = {}
    """The numbers that a user may give. Those not given are drawn, or have a default."""
    kind_of: ClassVar[Mapping[str, str]] = {}
    """The kind to which a parameter belongs: giving the parameter selects the kind."""
    injection: ClassVar[type[Injection]]
    """What it resolves to."""
    seen_in_status: ClassVar[bool] = False
    """Whether its evidence comes from the status that nodes report, which is slower to get than observations."""
    holds_nodes: ClassVar[bool] = False
    """Whether it controls the processes of its nodes, so that no other such fault may hit them."""
    is_momentary: ClassVar[bool] = False
    """Whether it is over as soon as it was applied, so that other faults may hit its nodes."""
    is_triggered: ClassVar[bool] = False
    """Whether it comes when a trace has a certain record, which may be never, instead of at its own pace."""
    needs_majority: ClassVar[bool] = False
    """Whether it takes effect, and can be undone, only while a majority of the nodes works. All of them report it."""
    needs_peers: ClassVar[bool] = False
    """Whether it takes place between nodes, so that a single node cannot have it."""
    follows_traffic: ClassVar[bool] = False
    """Whether it must know which nodes talk to each other while no leader is known."""
    closing: ClassVar[Mapping[str, str | float] | None] = None
    """What it does once more at the end of a run with restarts, when the cluster has recovered."""
    silences_nodes: ClassVar[bool] = False
    """Whether its nodes cannot answer the harness while it is in force."""
    pace: ClassVar[tuple[float, float]] = (0.5, 0.5)
    """The average times in force and not in force, in intervals."""

    draw: int | None = None
    """Fixes all random choices, so that it resolves the same way on the same cluster whatever faults came before."""

    @classmethod
    def requested(cls, answers: Mapping[str, object]) -> Self:
        """Return the fault that these answers request, as a history or a schedule has them."""
        return msgspec.convert(answers, cls)

    @classmethod
    def problem(cls, answers: Mapping[str, object]) -> str | None:
        """Return what is wrong with a complete request; None if nothing is."""
        for question, words in cls.choices.items():
            if answers.get(question) not in list(words):
                return f"{question} must be one of {', '.join(words)}"
        if unknown := [name for name in answers if name not in {"draw", *cls.choices, *cls.parameters}]:
            return f"unknown parameter {short(unknown[0])}"
        try:
            cls.requested(answers)
        except msgspec.ValidationError as error:
            return short(str(error))
        return None

    @classmethod
    def recorded(cls, resolved: Mapping[str, object]) -> Injection:
        """Return the injection that a history, a schedule or a ledger describes."""
        return msgspec.convert(resolved, cls.injection)

    @classmethod
    def capabilities(cls) -> Mapping[str, Capability]:
        """Return the capability that each of its kinds needs; of a fault without kinds, under an empty name."""
        return {kind: cls.needs.get(kind, cls.capability) for kind in cls.choices.get("kind", ("",))}

    @classmethod
    def conflict(cls, answers: Mapping[str, object]) -> str | None:
        """Return why these answers contradict each other; None if they do not."""
        kind = answers.get("kind")
        other = next((name for name in answers if cls.kind_of.get(name, kind) != kind), None)
        return None if other is None else f"{other} is a parameter of {cls.name}:{cls.kind_of[other]}, not of {kind}"

    takes_minority: ClassVar[bool] = True
    """Whether nodes are lost to the cluster while it is in force."""

    @classmethod
    def is_bearable(cls, answers: Mapping[str, object]) -> bool:
        """Return whether a correct cluster can work under a fault with these answers, however long it lasts."""
        return False

    @classmethod
    def needs_own_disk(cls, answers: Mapping[str, object]) -> bool:
        """Return whether a fault with these answers may fill a disk, so that each node needs one of its own."""
        return False

    @property
    @abstractmethod
    def wants_leader(self) -> bool:
        """Whether it is aimed at the leader: then it waits for a running election to end."""

    @abstractmethod
    def resolve(self, view: View, random: Random) -> Injection:
        """Return what to do on the cluster as it is. Pure. Raises `NothingToHit`."""


class NodeFault(Fault, frozen=True, kw_only=True):
    """A fault of some nodes, chosen by a name that `nemesis.targets` knows."""

    target: str

    @property
    def wants_leader(self) -> bool:
        return self.target == LEADER


class OutageFault(NodeFault, frozen=True, kw_only=True):
    """A fault that takes its nodes out of service and leaves the others alone."""

    holds_nodes = True

    @classmethod
    def is_bearable(cls, answers: Mapping[str, object]) -> bool:
        return answers.get("target") in MINORITIES


class Observations(msgspec.Struct, frozen=True):
    """The cluster before a fault, when it had just been applied (None until then), and now.

    `hit` is what `Injection.apply` returned.
    """

    before: ClusterObservation
    now: ClusterObservation
    applied: ClusterObservation | None = None
    hit: Mapping[Node, bool] | None = None

    def increase(self, node: Node, counter: Callable[[NodeObservation], int]) -> int:
        """Return by how much a node's counter has increased since before the fault; 0 if it was reset meanwhile."""
        before, now = self.before.nodes.get(node), self.now.nodes.get(node)
        return max(0, counter(now) - (counter(before) if before else 0)) if now else 0

    def listeners(self, node: Node) -> Sequence[Listener]:
        """Return which processes listen on the node's port."""
        return _listeners(self.now, node)

    def older_listeners(self, nodes: Iterable[Node]) -> dict[Node, list[Listener]]:
        """Return which processes listen on the ports of these nodes that were there before the fault."""
        return {node: [one for one in _listeners(self.now, node) if self._is_older(node, one)] for node in nodes}

    def _is_older(self, node: Node, listener: Listener) -> bool:
        if not listener.pid:  # nobody knows, so it proves nothing
            return True
        if listener.age_ms is None:
            return any(listener.pid == one.pid for one in _listeners(self.before, node))
        return listener.age_ms > (self.now.time_ns - self.before.time_ns) / 1e6

    def caught(self, nodes: Iterable[Node], kind: PacketFilter) -> dict[Node, int]:
        """Return how many packets the filter of that kind has caught at each node, without nodes where it is 0."""
        return positive((node, self.increase(node, lambda seen: seen.caught.get(kind, 0))) for node in nodes)


def _listeners(seen: ClusterObservation, node: Node) -> Sequence[Listener]:
    return seen.nodes[node].get(PortUse).listeners if node in seen.nodes else ()


class Injection(msgspec.Struct, frozen=True, metaclass=_AbstractStruct):
    """A fault on named nodes. Encoded as JSON it is the `resolved` of histories, schedules and ledgers."""

    nodes: tuple[Node, ...]

    @property
    def cut_links(self) -> frozenset[Pair]:
        """The links that it cuts. Probes are sent on them to see whether it works."""
        return frozenset()

    @abstractmethod
    def describe(self) -> str:
        """Return what it does in a few words: `n3 from n1, n2`."""

    @abstractmethod
    async def apply(self, environment: FaultActions) -> Mapping[Node, bool] | None:
        """Inject the fault. Return at which nodes there was something to hit, if the environment can tell.

        Raises `EnvironmentFailure`, or `NothingToHit` if it turned out that there is nothing to do, or to undo.
        """

    @abstractmethod
    async def undo(self, environment: FaultActions) -> None:
        """Undo the fault, even if it was applied only in part or not at all. Raises `EnvironmentFailure`."""

    @abstractmethod
    def evidence(self, observed: Observations) -> Evidence | None:
        """Return what proves that the fault is in force; None if nothing does. Pure."""

    @abstractmethod
    def remains(self, observed: Observations) -> str | None:
        """Return what is still in force after it was undone; None if nothing is. Pure."""

    def lost(self, observed: Observations) -> str | None:
        """Return what has stopped working by itself; None if nothing has, or if that is unknown. Pure."""
        return None

    def undo_evidence(self, observed: Observations) -> Evidence:
        """Return additional evidence from after it was undone. Pure."""
        return {}


def positive(counts: Iterable[tuple[Node, int]]) -> dict[Node, int]:
    """Return the counts by node, without those that are 0."""
    return {node: count for node, count in counts if count}


def evidence_at(nodes: Iterable[Node], measures: Mapping[str, Mapping[Node, object]]) -> Evidence | None:
    """Return the measures as evidence, with the nodes that lack any of them; None if all are empty."""
    unseen = [node for node in nodes if not all(measure.get(node) for measure in measures.values())]
    return with_unseen(measures, unseen) if any(measures.values()) else None


def evidence_of_processes(
    measure: Mapping[Node, object], name: str, nodes: Sequence[Node], missed: Mapping[Node, Sequence[Listener]]
) -> Evidence | None:
    """Return the measure as evidence if it has all nodes; `missed` are processes that still serve their ports."""
    serving = {node: ", ".join(map(str, listeners)) for node, listeners in missed.items() if listeners}
    if serving:
        return with_unseen({name: measure, STILL_SERVED_BY: serving}, list(serving))
    return {name: measure} if len(measure) == len(nodes) else None


def filters_lost(nodes: Sequence[Node], now: ClusterObservation, kind: PacketFilter) -> str | None:
    """Return which of the nodes have no packet filter of that kind any more; None if all have one."""
    open_nodes = [node for node in nodes if kind not in now.nodes[node].caught]
    return f"the packet filter of {', '.join(open_nodes)} is gone" if open_nodes else None


def filters_left(now: ClusterObservation, kind: PacketFilter) -> str | None:
    """Return which nodes still have a packet filter of that kind; None if none has."""
    nodes = [node for node, seen in now.nodes.items() if kind in seen.caught]
    return f"packet filters are still in place at {', '.join(nodes)}" if nodes else None
