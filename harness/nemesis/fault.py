"""The base classes of faults.

A `Fault` is a fault as a test names it, such as `kill:leader`. The code calls that description a *request*. Given the
current state of the cluster, a `Fault` resolves to an `Injection` (`nemesis.injection`), which names concrete nodes.
"""

from __future__ import annotations

import re
from abc import abstractmethod
from collections.abc import Collection, Mapping
from random import Random
from typing import ClassVar, Final, Self

import msgspec

from splitbrain.harness.environments.base import Capability
from splitbrain.harness.nemesis.injection import AbstractStruct, Injection
from splitbrain.harness.nemesis.targets import LEADER, MINORITY_TARGETS, SOURCE, ClusterView
from splitbrain.harness.nemesis.units import Parameter
from splitbrain.harness.safety.escape import short

ON: Final = "on"
"""The option of any fault that gives a regular expression: the fault is injected when a node logs a matching line."""

AT: Final = "at"
"""The same for crash points: the fault is injected while a node is held at a matching one."""

TRIGGERS: Final = (ON, AT)

NODES: Final = "nodes"
"""The key of a request that names the nodes to hit, instead of leaving that to its target."""

HELPER: Final = "helper"
"""The option that aims a fault at a helper. Such a request needs no target."""
HELPER_PARAMETER: Mapping[str, str] = {HELPER: "db"}
EVERY_NODE: Final = "all"
"""The target of a request for a helper that has none."""

_MAX_PATTERN_LENGTH = {ON: 200, AT: 700}
"""A pattern must be able to spell out the longest point."""


class About(msgspec.Struct, frozen=True, kw_only=True):
    """What `splitbrain nemesis` and messages say about a type of fault, each in a few words."""

    does: str
    proof: str
    requires: str = "nothing"
    """What the machine or the adapter must provide."""
    unproved_hint: str = ""
    """A likely reason why there is no evidence at all."""
    may_break: str = "nothing outside the node"
    kinds: Mapping[str, str] = {}
    """What each kind does, for the reader of a bug report, who does not know splitbrain."""


class Fault(msgspec.Struct, frozen=True, kw_only=True, metaclass=AbstractStruct):
    """A fault as a test names it, before its nodes are chosen. `resolve` chooses the nodes, and returns an `Injection`.

    A subclass is a type of fault, like a nemesis package in Jepsen. An instance describes a single fault of that type.

    The fields of a subclass are the keys of its `choices` and `parameters`. A fault may have several variants, which
    its `kind` choice selects: `disk:slow`, `disk:full`.
    """

    name: ClassVar[str]
    about: ClassVar[About]
    capability: ClassVar[Capability]
    """The capability that the environment must have."""
    capability_by_kind: ClassVar[Mapping[str, Capability]] = {}
    """The kinds that need another capability instead of `capability`."""
    choices: ClassVar[Mapping[str, Mapping[str, int]]] = {}
    """The options of each choice, with the weights for picking one at random if the user specifies none."""
    flags: ClassVar[Mapping[str, str]] = {}
    """The words that the user may add, such as `repeat`, by the key that each sets. They are never drawn at random."""
    follower_choices: ClassVar[Mapping[str, str]] = {}
    """The options that make followers fall behind while they can still answer clients."""
    parameters: ClassVar[Mapping[str, Parameter]] = {}
    """The numeric parameters. One that the user omits is chosen at random or has a default."""
    shapes_for_nodes: ClassVar[Collection[str]] = ()
    """The shapes that can be combined with named `nodes`."""
    text_parameters: ClassVar[Mapping[str, str]] = {}
    """The optional parameters whose value is a name, such as `role=router`, each with an example."""
    is_in_all: ClassVar[bool] = True
    """Whether `--nemesis all` selects the fault for every system, and not only for those that define it."""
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
    is_action: ClassVar[bool] = False
    """Whether an operator does this on purpose. A scenario can start such a fault in the background."""
    is_request: ClassVar[bool] = False
    """Whether applying the fault only asks the system for something, and so fails if the system crashes meanwhile."""
    is_triggered: ClassVar[bool] = False
    """Whether the fault is injected after a certain trace event, which may never occur, instead of periodically."""
    needs_majority: ClassVar[bool] = False
    """Whether applying and undoing the fault need a working majority. Evidence then uses the status of all nodes."""
    loses_data: ClassVar[bool] = False
    """Whether its nodes lose data for good. Such a fault waits until the nodes of the previous one have recovered."""
    is_undone_in_background: ClassVar[bool] = False
    """Whether other faults may delay the undo, so that the nemesis must not wait for it."""
    needs_ready_nodes: ClassVar[bool] = False
    """Whether the fault can be injected only at nodes that report their status."""
    needs_peers: ClassVar[bool] = False
    """Whether the fault acts between nodes, and so is impossible in a single-node cluster."""
    follows_traffic: ClassVar[bool] = False
    """Whether choosing targets needs to know which nodes exchange packets when no leader is known."""
    follows_clients: ClassVar[bool] = False
    """Whether choosing targets needs to know which nodes clients use."""
    closing: ClassVar[Mapping[str, str | float] | None] = None
    """The request that is injected once more at the end of a run with restarts, after the cluster has recovered."""
    silences_nodes: ClassVar[bool] = False
    """Whether the target nodes cannot answer the harness while the fault is active."""
    pace: ClassVar[tuple[float, float]] = (0.5, 0.5)
    """The mean active and inactive times, as multiples of the fault's interval."""

    draw: int | None = None
    """A seed for the fault's random choices, so that they do not depend on the faults that came before."""
    nodes: tuple[str, ...] | None = None
    """The nodes to hit, if a scenario has chosen them. They replace the target."""
    at: str | None = None
    """The pattern of the crash points at which the fault is injected."""
    helper: str | None = None
    """The helper at which the fault aims, if the fault has that option."""
    is_closing: bool = False
    """See `history.IS_CLOSING`. Only the harness sets it."""

    @classmethod
    def from_request(cls, request: Mapping[str, object]) -> Self:
        """Build a fault from a request as it is stored in a history or a schedule."""
        return msgspec.convert(request, cls)

    @classmethod
    def find_problem(cls, request: Mapping[str, object]) -> str | None:
        """Validate a complete request. Return an error message, or None if it is valid."""
        triggers = [key for key in TRIGGERS if key in request]
        if problem := next(filter(None, (find_trigger_problem(cls, request[key], key) for key in triggers)), None):
            return problem
        for choice, options in cls.choices.items():
            allowed = [*options]
            if triggers and choice == cls.aim():
                allowed.append(SOURCE)
            if HELPER in request and choice == cls.aim() and choice not in request:
                continue
            if request.get(choice) not in allowed:
                return f"{choice} must be one of {', '.join(options)}"
        known = {"draw", *TRIGGERS, NODES, *cls.choices, *cls.flags, *cls.parameters, *cls.text_parameters}
        if unknown := [name for name in request if name not in known]:
            return f"unknown parameter {short(unknown[0])}"
        try:
            cls.from_request(request)
        except msgspec.ValidationError as error:
            return short(str(error))
        return None

    @classmethod
    def aim(cls) -> str | None:
        """Return the name of the choice that selects the nodes, or None if the fault has none."""
        return next((choice for choice in ("target", "shape") if choice in cls.choices), None)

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
        """Return an error message if the request has a parameter of another kind than its own, else None."""
        kind = request.get("kind")
        other = next((name for name in request if cls.kind_by_parameter.get(name, kind) != kind), None)
        return (
            None
            if other is None
            else f"{other} is a parameter of {cls.name}:{cls.kind_by_parameter[other]}, not of {kind}"
        )

    @classmethod
    def restrict_points(cls, request: Mapping[str, object]) -> str | None:
        """Return a pattern for the only points at which the requested fault is possible; None if it is at any."""
        return None

    takes_minority: ClassVar[bool] = True
    """Whether the fault may take nodes out of service while it is active."""

    @classmethod
    def is_tolerable(cls, request: Mapping[str, object]) -> bool:
        """Return whether a correct cluster stays available under the requested fault, however long it lasts."""
        return False

    @classmethod
    def is_crash(cls, request: Mapping[str, object]) -> bool:
        """Return whether the requested fault kills its nodes as it begins, and starts them as it ends.

        Its `apply` returns whether each node was running.
        """
        return False

    @classmethod
    def needs_own_disk(cls, request: Mapping[str, object]) -> bool:
        """Return whether the requested fault may fill a disk, so that each node needs a separate one."""
        return False

    @property
    def skips_readiness(self) -> bool:
        """Whether this request hits its nodes as soon as they run, although the fault `needs_ready_nodes` otherwise."""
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
    """A fault that takes its nodes out of service and leaves the other nodes alone."""

    holds_nodes = True

    @classmethod
    def is_tolerable(cls, request: Mapping[str, object]) -> bool:
        return request.get("target") in MINORITY_TARGETS


def find_target(fault: type[Fault], request: Mapping[str, object]) -> object:
    """Return the target or the shape in a request, or None if it has none."""
    return request.get(fault.aim() or "")


def find_trigger_problem(fault: type[Fault] | None, pattern: object, key: str = ON) -> str | None:
    """Return why this pattern cannot be the value of `key`, one of `TRIGGERS`, in a fault or a step; None if it can."""
    if fault is not None and fault.is_triggered:
        return f"{fault.name} is triggered by traces, so it cannot have {key}="
    if not isinstance(pattern, str) or not 0 < len(pattern) <= _MAX_PATTERN_LENGTH[key] or not pattern.isprintable():
        return f"{key}= takes a regular expression of 1 to {_MAX_PATTERN_LENGTH[key]} printable characters"
    try:
        re.compile(pattern)
    except (re.error, OverflowError) as error:
        return f"{key}= is not a regular expression: {error}"
    return None


def has_trigger(fault: type[Fault], request: Mapping[str, object]) -> bool:
    """Return whether the requested fault waits for a trace event, a log line or a point, instead of recurring."""
    return fault.is_triggered or ON in request or AT in request
