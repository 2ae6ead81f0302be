"""The values that the nemesis writes to the history, and the faults that are read back from them.

The nemesis starts a fault with the operation `start-NAME` and ends it with `stop-NAME`; each completes with one of the
outcomes below. The JSON is a stored format, so old histories must stay readable.

Only `recorded_faults` pairs the nemesis' operations up again: verdicts, replays and campaigns all use it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec
from msgspec import UNSET, Struct, UnsetType, field
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.cluster.repetition import Calls
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.points import Point

Evidence = Mapping[str, object]
"""The measurements that prove a fault, usually by node. Nodes without evidence are listed under the key "unseen"."""

RESOLVED: Final = "resolved"
"""The key in an invocation's value for the injection to repeat, instead of resolving the fault again."""

HELPER_KILLED: Final = "helper_killed"
"""The key of the evidence that names a helper which was killed."""

IS_CLOSING: Final = "is_closing"
"""The key in a request that marks a fault which only serves to look at every copy at the end (`run.copies`)."""

IS_REPEAT: Final = "is_repeat"
"""The key that marks a closing fault which instead repeats a failed call (`run.recovery.failed_faults`)."""

ONLY_IF_PROVED: Final = "only if seen"
"""The value of an operation that ends a fault only if there is evidence of it."""

OVERTIME: Final = "overtime"
"""The operation whose value is the number of nanoseconds for which clients ran after the time limit."""

_UNSEEN: Final = "unseen"

INTERRUPTED: Final = "interrupted"
"""The key in evidence for the error of an action that failed while another fault was active."""

RETURNED: Final = "returned"
"""The key in the evidence of a custom fault for what `start` has returned at each node."""

CALLS: Final = "calls"
"""The key in the evidence of a custom fault for its `Calls` at each node, if the nodes may refuse them."""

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
    were observed just before the injection. `point` is set if a node was held there until the fault had been applied.
    `idle_since_ns` is set if a scenario had ended the workload at that time.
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
    point: Point | UnsetType = UNSET
    idle_since_ns: int | UnsetType = UNSET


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


def read_calls(evidence: Evidence | None) -> dict[Node, Calls] | None:
    """Return the calls at each node; None unless this is the evidence of a custom fault whose calls may be refused."""
    try:
        return msgspec.convert((evidence or {}).get(CALLS), dict[Node, Calls])
    except msgspec.ValidationError:
        return None


def list_successful_nodes(evidence: Evidence | None) -> list[Node]:
    """Return the nodes at which a custom fault has worked, by its evidence."""
    if (calls := read_calls(evidence)) is not None:
        return [node for node, own in calls.items() if own.worked]
    returned = (evidence or {}).get(RETURNED)
    return list(returned) if isinstance(returned, Mapping) else []


def is_proved(evidence: Evidence | None) -> bool:
    """Return whether the evidence proves the fault at each of its nodes."""
    return bool(evidence) and not unproved_nodes(evidence)


# -- faults ------------------------------------------------------------------------------------------------------------


class FaultOperation(Struct, frozen=True):
    """One operation of the nemesis: when it was invoked and when it completed, with its outcome or its error."""

    invoked_ns: int
    completed_ns: int
    outcome: FaultOutcome | None
    error: str | None


class RecordedFault(Struct, frozen=True):
    """A fault from beginning to end. `stop` is the last attempt to end it, None if there was none.

    `lifted_ns` is when it was lifted, if its effect took longer to vanish.
    """

    name: str
    asked: Mapping[str, object]
    start: FaultOperation
    stop: FaultOperation | None = None
    lifted_ns: int | None = None

    @property
    def is_closing(self) -> bool:
        return IS_CLOSING in self.asked

    @property
    def begun(self) -> Begun:
        """The outcome of the start operation; empty if the fault could not be applied."""
        return self.start.outcome if isinstance(self.start.outcome, Begun) else Begun()

    @property
    def ended(self) -> FaultOperation | None:
        """The operation that ended the fault, or None if it is still active."""
        stop = self.stop
        return None if stop is None or stop.error is not None or isinstance(stop.outcome, Continued) else stop

    @property
    def undo_error(self) -> str | None:
        """The error of the last attempt to end it; None if that succeeded, or if there was none."""
        return None if self.stop is None else self.stop.error


def recorded_faults(events: Iterable[Event]) -> list[RecordedFault]:
    """Return the faults in a history, in the order in which they began, without those that were skipped."""
    faults: list[RecordedFault] = []
    active: dict[str, int] = {}
    for invocation, completion in _pair_operations(events):
        name = invocation.f.partition("-")[2]
        operation = _build_operation(invocation, completion)
        if invocation.f == start_operation(name) and not isinstance(operation.outcome, Skipped):
            active[name] = len(faults)
            faults.append(RecordedFault(name, extract_request(invocation), operation))
        elif invocation.f == stop_operation(name) and name in active:
            fault = faults[active[name]]
            is_lifted = isinstance(operation.outcome, Continued) and operation.outcome.lifted
            lifted_ns = operation.invoked_ns if is_lifted and fault.lifted_ns is None else fault.lifted_ns
            fault = faults[active[name]] = replace(fault, stop=operation, lifted_ns=lifted_ns)
            if fault.ended is not None:
                del active[name]
    return faults


def find_failed_attempts(events: Iterable[Event]) -> list[tuple[str, Skipped]]:
    """Return the name and the outcome of each fault that was skipped only after an attempt."""
    attempts = []
    for invocation, completion in _pair_operations(events):
        outcome = parse_outcome(completion)
        if isinstance(outcome, Skipped) and outcome.resolved is not UNSET:
            name = invocation.f.partition("-")[2]
            attempts.append((name, outcome))
    return attempts


def list_closing_faults(events: Iterable[Event]) -> list[str]:
    """Return the names of the faults that were attempted in order to look at every copy, each once."""
    requests = ((invocation.f, extract_request(invocation)) for invocation, _ in _pair_operations(events))
    names = (f.partition("-")[2] for f, request in requests if IS_CLOSING in request and IS_REPEAT not in request)
    return list(dict.fromkeys(names))


def find_skip_reasons(events: Iterable[Event]) -> dict[str, str]:
    """Return why each fault was skipped when it last was."""
    reasons = {}
    for invocation, completion in _pair_operations(events):
        name = invocation.f.partition("-")[2]
        if invocation.f != start_operation(name):
            continue
        outcome = parse_outcome(completion)
        if isinstance(outcome, Skipped):
            reasons[name] = outcome.reason
    return reasons


def extract_request(invocation: Event) -> dict[str, object]:
    """Return the request in the invocation of a start operation, without any recorded injection."""
    value = invocation.value if isinstance(invocation.value, Mapping) else {}
    return {key: option for key, option in value.items() if key != RESOLVED}


def _pair_operations(events: Iterable[Event]) -> Iterable[tuple[Event, Event]]:
    """Pair each invocation of the nemesis with its completion. For each `f`, the two alternate."""
    pairs: list[list[Event]] = []
    invoked: dict[str, list[Event]] = {}
    for event in events:
        if event.process != NEMESIS:
            continue
        if event.f in invoked:
            invoked.pop(event.f).append(event)
        else:
            pairs.append(invoked.setdefault(event.f, [event]))
    return [(pair[0], pair[1]) for pair in pairs if pair[1:]]


def _build_operation(invocation: Event, completion: Event) -> FaultOperation:
    error = completion.error if isinstance(completion.error, str) else None
    return FaultOperation(invocation.time, completion.time, parse_outcome(completion), error)
