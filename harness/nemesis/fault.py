"""The interface of a fault: how it is requested, resolved to nodes, injected, observed and undone.

A `Fault` is the symbolic request of a test, such as `kill:leader`. Given the current state of the cluster, it resolves
to an `Injection`, which names concrete nodes and holds everything needed to apply the fault, undo it, and repeat it in
another run. Only `apply` and `undo` change the cluster; all other methods are pure.

`nemesis.controller` decides the order of these steps.
"""

from __future__ import annotations

from abc import ABCMeta, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import ClassVar, Self

import msgspec

from splitbrain.harness.agent.fault_measurements import Listener, PortUse
from splitbrain.harness.environments.base import Capability, FaultActions, Node, NodeObservation, PacketFilter, Pair
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.parameter_units import Parameter
from splitbrain.harness.nemesis.record import STILL_SERVED_BY, Evidence, with_unproved_nodes
from splitbrain.harness.nemesis.targets import LEADER, MINORITY_TARGETS, ClusterView
from splitbrain.harness.systems.cluster import ClusterObservation


class _AbstractStruct(msgspec.StructMeta, ABCMeta):
    """The metaclass of structs with abstract methods."""


class Fault(msgspec.Struct, frozen=True, kw_only=True, metaclass=_AbstractStruct):
    """A subclass is a type of fault (a Jepsen nemesis package); an instance is a request for one such fault.

    The fields of a subclass are the keys of its `choices` and `parameters`. A fault may have several variants, which
    its `kind` choice selects: `disk:slow`, `disk:full`.
    """

    name: ClassVar[str]
    about: ClassVar[str]
    """A short description, for `splitbrain nemesis`."""
    requires: ClassVar[str] = "nothing"
    """What the machine must provide, in a few words."""
    proof: ClassVar[str]
    """The evidence that proves it, in a few words."""
    may_break: ClassVar[str] = "nothing outside the node"
    """What else on the machine the fault may harm."""
    capability: ClassVar[Capability]
    """The capability that the environment must have."""
    capability_by_kind: ClassVar[Mapping[str, Capability]] = {}
    """The kinds that need another capability instead of `capability`."""
    choices: ClassVar[Mapping[str, Mapping[str, int]]] = {}
    """The options of each choice, with the weights for picking one at random if the user specifies none."""
    follower_choices: ClassVar[Mapping[str, str]] = {}
    """The options that make followers fall behind while they can still answer clients."""
    parameters: ClassVar[Mapping[str, Parameter]] = {}
    """The numeric parameters. One that the user omits is chosen at random or has a default."""
    kind_by_parameter: ClassVar[Mapping[str, str]] = {}
    """The kind to which a parameter belongs: giving the parameter selects the kind."""
    injection: ClassVar[type[Injection]]
    """The class of injection that the fault resolves to."""
    seen_in_status: ClassVar[bool] = False
    """Whether evidence comes from the status that nodes report, which is slower to collect than other observations."""
    holds_nodes: ClassVar[bool] = False
    """Whether the fault controls the processes of its nodes, so that no other such fault may target them."""
    is_momentary: ClassVar[bool] = False
    """Whether the fault is over as soon as it is applied, so that other faults may target its nodes."""
    is_triggered: ClassVar[bool] = False
    """Whether the fault is injected after a certain trace event, which may never occur, instead of periodically."""
    needs_majority: ClassVar[bool] = False
    """Whether applying and undoing the fault need a working majority. Evidence then uses the status of all nodes."""
    needs_peers: ClassVar[bool] = False
    """Whether the fault acts between nodes, and so is impossible in a single-node cluster."""
    follows_traffic: ClassVar[bool] = False
    """Whether choosing targets needs to know which nodes exchange packets when no leader is known."""
    closing: ClassVar[Mapping[str, str | float] | None] = None
    """The request that is injected once more at the end of a run with restarts, after the cluster has recovered."""
    silences_nodes: ClassVar[bool] = False
    """Whether the target nodes cannot answer the harness while the fault is active."""
    pace: ClassVar[tuple[float, float]] = (0.5, 0.5)
    """The mean active and inactive times, as multiples of the fault's interval."""

    draw: int | None = None
    """A seed for the fault's random choices, so that they do not depend on the faults that came before."""

    @classmethod
    def from_request(cls, request: Mapping[str, object]) -> Self:
        """Build a fault from a request as it is stored in a history or a schedule."""
        return msgspec.convert(request, cls)

    @classmethod
    def find_problem(cls, request: Mapping[str, object]) -> str | None:
        """Validate a complete request. Return an error message, or None if it is valid."""
        for choice, options in cls.choices.items():
            if request.get(choice) not in list(options):
                return f"{choice} must be one of {', '.join(options)}"
        if unknown := [name for name in request if name not in {"draw", *cls.choices, *cls.parameters}]:
            return f"unknown parameter {short(unknown[0])}"
        try:
            cls.from_request(request)
        except msgspec.ValidationError as error:
            return short(str(error))
        return None

    @classmethod
    def decode_injection(cls, resolved: Mapping[str, object]) -> Injection:
        """Build an injection from the `resolved` value of a history, a schedule or the undo log."""
        return msgspec.convert(resolved, cls.injection)

    @classmethod
    def capabilities(cls) -> Mapping[str, Capability]:
        """Return the capability that each kind needs. A fault without kinds has one entry, with an empty key."""
        return {kind: cls.capability_by_kind.get(kind, cls.capability) for kind in cls.choices.get("kind", ("",))}

    @classmethod
    def find_conflict(cls, request: Mapping[str, object]) -> str | None:
        """Return an error message if the options of a request contradict each other, else None."""
        kind = request.get("kind")
        other = next((name for name in request if cls.kind_by_parameter.get(name, kind) != kind), None)
        return (
            None
            if other is None
            else f"{other} is a parameter of {cls.name}:{cls.kind_by_parameter[other]}, not of {kind}"
        )

    takes_minority: ClassVar[bool] = True
    """Whether the fault may take nodes out of service while it is active."""

    @classmethod
    def is_tolerable(cls, request: Mapping[str, object]) -> bool:
        """Return whether a correct cluster stays available under the requested fault, however long it lasts."""
        return False

    @classmethod
    def needs_own_disk(cls, request: Mapping[str, object]) -> bool:
        """Return whether the requested fault may fill a disk, so that each node needs a separate one."""
        return False

    @property
    @abstractmethod
    def wants_leader(self) -> bool:
        """Whether the fault targets the leader, and so waits for an election in progress to finish."""

    @abstractmethod
    def resolve(self, view: ClusterView, random: Random) -> Injection:
        """Choose the targets and parameters for the current state of the cluster. Pure. Raises `NoTargetError`."""


class NodeFault(Fault, frozen=True, kw_only=True):
    """A fault on the nodes that `target` selects; see `nemesis.targets`."""

    target: str

    @property
    def wants_leader(self) -> bool:
        return self.target == LEADER


class OutageFault(NodeFault, frozen=True, kw_only=True):
    """A fault that takes its nodes out of service and leaves the others alone."""

    holds_nodes = True

    @classmethod
    def is_tolerable(cls, request: Mapping[str, object]) -> bool:
        return request.get("target") in MINORITY_TARGETS


class Observations(msgspec.Struct, frozen=True):
    """Observations of the cluster: before a fault, just after it was applied (None until then), and now.

    `hit` is the result of `Injection.apply`.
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
        """Return, for each node, the processes that listen on its port and were started before the fault."""
        return {
            node: [listener for listener in _listeners(self.now, node) if self._is_older(node, listener)]
            for node in nodes
        }

    def _is_older(self, node: Node, listener: Listener) -> bool:
        """Return whether the listening process may have been started before the fault."""
        if not listener.pid:  # an unidentified process may be old, so it must not count as evidence
            return True
        if listener.age_ms is None:
            return any(listener.pid == earlier.pid for earlier in _listeners(self.before, node))
        return listener.age_ms > (self.now.time_ns - self.before.time_ns) / 1e6

    def caught(self, nodes: Iterable[Node], kind: PacketFilter) -> dict[Node, int]:
        """Return how many packets the filter of that kind has caught at each node, without nodes where it is 0."""
        return nonzero_counts(
            (node, self.increase(node, lambda observation: observation.caught.get(kind, 0))) for node in nodes
        )


def _listeners(observation: ClusterObservation, node: Node) -> Sequence[Listener]:
    """Return the processes that listen on the node's port; none if the node was not observed."""
    return observation.nodes[node].get(PortUse).listeners if node in observation.nodes else ()


class Injection(msgspec.Struct, frozen=True, metaclass=_AbstractStruct):
    """A fault resolved to concrete nodes. Its JSON form is `resolved` in histories, schedules and the undo log."""

    nodes: tuple[Node, ...]

    @property
    def cut_links(self) -> frozenset[Pair]:
        """The links that the fault cuts. The controller probes them to verify the cut."""
        return frozenset()

    @abstractmethod
    def describe(self) -> str:
        """Return a short description, such as `n3 from n1, n2`."""

    @abstractmethod
    async def apply(self, environment: FaultActions) -> Mapping[Node, bool] | None:
        """Inject the fault. Return whether it took effect on each node, if the environment can tell.

        Raises `EnvironmentFailure`, or `NoTargetError` if there turned out to be nothing to do and so nothing to undo.
        """

    @abstractmethod
    async def undo(self, environment: FaultActions) -> None:
        """Undo the fault, even if it was applied only in part or not at all. Raises `EnvironmentFailure`."""

    @abstractmethod
    def evidence(self, observed: Observations) -> Evidence | None:
        """Return the evidence that the fault is active, or None if there is none. Pure."""

    @abstractmethod
    def remains(self, observed: Observations) -> str | None:
        """Describe what is still in effect after `undo`, or return None if nothing is. Pure."""

    def lost(self, observed: Observations) -> str | None:
        """Describe any part of the fault that ended before `undo`, or return None if none is known to have. Pure."""
        return None

    def undo_evidence(self, observed: Observations) -> Evidence:
        """Return additional evidence from after it was undone. Pure."""
        return {}


def nonzero_counts(counts: Iterable[tuple[Node, int]]) -> dict[Node, int]:
    """Return the counts by node, without those that are 0."""
    return {node: count for node, count in counts if count}


def build_node_evidence(nodes: Iterable[Node], measures: Mapping[str, Mapping[Node, object]]) -> Evidence | None:
    """Return the measures as evidence, listing the nodes that lack any of them. Return None if all are empty."""
    unseen = [node for node in nodes if not all(measure.get(node) for measure in measures.values())]
    return with_unproved_nodes(measures, unseen) if any(measures.values()) else None


def build_process_evidence(
    measure: Mapping[Node, object], name: str, nodes: Sequence[Node], missed: Mapping[Node, Sequence[Listener]]
) -> Evidence | None:
    """Return the evidence for a fault on processes: `measure` under the key `name`, if it covers all nodes.

    `missed` lists the processes that the fault missed and that still serve a node's port. If there are any, the
    evidence names them and marks their nodes as unproved.
    """
    serving = {node: ", ".join(map(str, listeners)) for node, listeners in missed.items() if listeners}
    if serving:
        return with_unproved_nodes({name: measure, STILL_SERVED_BY: serving}, list(serving))
    return {name: measure} if len(measure) == len(nodes) else None


def describe_missing_filters(nodes: Sequence[Node], now: ClusterObservation, kind: PacketFilter) -> str | None:
    """Return a message naming the nodes whose packet filter of that kind has disappeared, or None."""
    unfiltered = [node for node in nodes if kind not in now.nodes[node].caught]
    return f"the packet filter of {', '.join(unfiltered)} is gone" if unfiltered else None


def describe_remaining_filters(now: ClusterObservation, kind: PacketFilter) -> str | None:
    """Return a message naming the nodes that still have a packet filter of that kind, or None."""
    nodes = [node for node, observation in now.nodes.items() if kind in observation.caught]
    return f"packet filters are still in place at {', '.join(nodes)}" if nodes else None
