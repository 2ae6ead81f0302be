"""The values that the nemesis writes to the history.

The nemesis starts a fault with the operation `start-NAME` and ends it with `stop-NAME`; each completes with one of the
outcomes below. The JSON is a stored format, so old histories must stay readable.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
from msgspec import UNSET, Struct, UnsetType, field

from splitbrain.checkers.history import Event
from splitbrain.harness.environments.base import Node

Evidence = Mapping[str, object]
"""The measurements that prove a fault, usually by node. Nodes without evidence are listed under the key "unseen"."""

RESOLVED: Final = "resolved"
"""The key in an invocation's value for the injection to repeat, instead of resolving the fault again."""

ONLY_IF_PROVED: Final = "only if seen"
"""The value of an operation that ends a fault only if there is evidence of it."""

OVERTIME: Final = "overtime"
"""The operation whose value is the number of nanoseconds for which clients ran after the time limit."""

_UNSEEN: Final = "unseen"

STILL_SERVED_BY: Final = "still_served_by"
"""The key in evidence for the processes that a fault missed, and that listen on the port of their node."""


def start_operation(name: str) -> str:
    """Return the `f` of the operation that starts a fault."""
    return f"start-{name}"


def stop_operation(name: str) -> str:
    """Return the `f` of the operation that stops a fault."""
    return f"stop-{name}"


# -- outcomes ----------------------------------------------------------------------------------------------------------


class Begun(Struct, frozen=True):
    """The fault was applied.

    `asked` is the request, `resolved` is the injection, and `description` describes the injection. `evidence` is None
    if there was none within a second; `believed_ms` is the time that it took to prove the fault. `leaders` and `term`
    were observed just before the injection.
    """

    asked: Mapping[str, object] = {}
    nodes: tuple[Node, ...] = ()
    description: str = field(default="", name="told")
    resolved: Mapping[str, object] | None = None
    applied_ns: int | None = None
    evidence: Evidence | None = None
    believed_ms: float | None = None
    leaders: tuple[Node, ...] = ()
    term: int = 0


class Skipped(Struct, frozen=True):
    """The fault had no possible target, or was not active when it was to be stopped, or was attempted and failed.

    After a failed attempt, `resolved` and `applied_ns` are set as in `Begun`, because the attempt may have had an
    effect: a leader that does not answer in time may still transfer its leadership. A fault
    `is_deferred` if it only waits for the cluster to recover.
    """

    asked: Mapping[str, object] | UnsetType = UNSET
    reason: str = field(default="", name="skipped")
    resolved: Mapping[str, object] | UnsetType = UNSET
    applied_ns: int | UnsetType = UNSET
    is_deferred: bool | UnsetType = UNSET


class Continued(Struct, frozen=True):
    """The fault was to be stopped but stays active, because there is no evidence of it yet.

    If `lifted` is set, it was undone, but its effect may persist until other faults have ended too.
    """

    reason: str = field(default="not seen yet", name="goes_on")
    evidence: Evidence | None = None
    lifted: bool = False


class Ended(Struct, frozen=True):
    """The fault was undone. `lost` describes any part that ended prematurely; `leaders` and `term` precede the undo."""

    undone: bool = True
    evidence: Evidence | None = None
    lost: str | None = None
    leaders: tuple[Node, ...] = ()
    term: int = 0


FaultOutcome = Begun | Skipped | Continued | Ended

_OUTCOME_BY_KEY: Mapping[str, type[FaultOutcome]] = {
    "skipped": Skipped,
    "goes_on": Continued,
    "undone": Ended,
    "evidence": Begun,
}
"""The keys that identify the outcomes, in order of precedence."""


def parse_outcome(completion: Event) -> FaultOutcome | None:
    """Return the outcome of an operation of the nemesis; None if it failed, or if its value is unknown."""
    value = completion.value
    if isinstance(value, FaultOutcome):
        return value
    if completion.error is not UNSET or not isinstance(value, Mapping):
        return None
    kind = next((kind for key, kind in _OUTCOME_BY_KEY.items() if key in value), None)
    try:
        return None if kind is None else msgspec.convert(value, kind)
    except msgspec.ValidationError:  # histories are untrusted input
        return None


# -- evidence ----------------------------------------------------------------------------------------------------------


def with_unproved_nodes(evidence: Evidence, nodes: Sequence[Node]) -> Evidence:
    """Return the evidence with a list of the nodes at which it is missing."""
    return {**evidence, _UNSEEN: nodes} if nodes else evidence


def unproved_nodes(evidence: Evidence | None) -> tuple[str, ...]:
    """Return the nodes at which evidence is missing."""
    nodes = (evidence or {}).get(_UNSEEN)
    return tuple(map(str, nodes)) if isinstance(nodes, list | tuple) else ()


def describe_missed_processes(evidence: Evidence) -> str:
    """Describe the processes that a fault missed, as a prefix for a message. Empty if none is known."""
    missed = evidence.get(STILL_SERVED_BY)
    entries = missed.items() if isinstance(missed, Mapping) else ()
    return "".join(f"the port of {node} is still served by {listeners}; " for node, listeners in entries)


def is_proved(evidence: Evidence | None) -> bool:
    """Return whether the evidence proves the fault at each of its nodes."""
    return bool(evidence) and not unproved_nodes(evidence)
