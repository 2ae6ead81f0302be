"""Records of faults: what the nemesis writes to the history, and the faults that a history contains.

The nemesis begins a fault with an operation `start-NAME` and ends it with `stop-NAME`; each completes with one of the
outcomes below. `recorded_faults` is the only place that puts them together again: verdicts, replays and campaigns all
use it. The JSON is a file format: old histories must stay readable.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec
from msgspec import UNSET, Struct, UnsetType, field
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.environments.base import Node

Evidence = Mapping[str, object]
"""What proves a fault: its measures, usually by node. Nodes without evidence are listed under `unseen`."""

RESOLVED: Final = "resolved"
"""The key in an invocation's value for the injection to repeat, instead of resolving the fault again."""

ONLY_IF_PROVED: Final = "only if seen"
"""The value of an operation that ends a fault only if there is evidence of it."""

OVERTIME: Final = "overtime"
"""An operation whose value says for how many nanoseconds clients have worked beyond the time limit."""

_UNSEEN: Final = "unseen"

STILL_SERVED_BY: Final = "still_served_by"
"""The key in evidence for the processes that a fault missed, and that listen on the port of their node."""


def start_of(name: str) -> str:
    """Return the operation that begins a fault."""
    return f"start-{name}"


def stop_of(name: str) -> str:
    """Return the operation that ends a fault."""
    return f"stop-{name}"


# -- outcomes ----------------------------------------------------------------------------------------------------------


class Begun(Struct, frozen=True):
    """A fault was applied.

    `asked` is the request, `resolved` the injection that it became, `description` that in words. `evidence` is None if
    there was none within a second; `believed_ms` is how long it took. Leaders and term are those just before.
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
    """Nothing was done: the fault had no possible target, or was not in force when it was to end.

    Or it was tried in vain. Then `resolved` and `applied_ns` are as in `Begun`, since even that may have had an effect:
    a leader that does not answer in time may still hand over.
    """

    asked: Mapping[str, object] | UnsetType = UNSET
    reason: str = field(default="", name="skipped")
    resolved: Mapping[str, object] | UnsetType = UNSET
    applied_ns: int | UnsetType = UNSET


class Continued(Struct, frozen=True):
    """A fault was to end but stays in force, because there is no evidence of it yet.

    Or it was `lifted`, but until its effect is gone others have to end as well.
    """

    reason: str = field(default="not seen yet", name="goes_on")
    evidence: Evidence | None = None
    lifted: bool = False


class Ended(Struct, frozen=True):
    """A fault was undone. `lost` is what had stopped working before that; leaders and term are those just before."""

    undone: bool = True
    evidence: Evidence | None = None
    lost: str | None = None
    leaders: tuple[Node, ...] = ()
    term: int = 0


FaultOutcome = Begun | Skipped | Continued | Ended

_BY_KEY: Mapping[str, type[FaultOutcome]] = {
    "skipped": Skipped,
    "goes_on": Continued,
    "undone": Ended,
    "evidence": Begun,
}
"""The keys that identify the outcomes, in order of precedence."""


def outcome_of(completion: Event) -> FaultOutcome | None:
    """Return the outcome of an operation of the nemesis; None if it failed, or if its value is unknown."""
    value = completion.value
    if isinstance(value, FaultOutcome):
        return value
    if completion.error is not UNSET or not isinstance(value, Mapping):
        return None
    kind = next((kind for key, kind in _BY_KEY.items() if key in value), None)
    try:
        return None if kind is None else msgspec.convert(value, kind)
    except msgspec.ValidationError:  # a history may come from anywhere
        return None


# -- evidence ----------------------------------------------------------------------------------------------------------


def with_unseen(evidence: Evidence, nodes: Sequence[Node]) -> Evidence:
    """Return the evidence with a list of the nodes at which it is missing."""
    return {**evidence, _UNSEEN: nodes} if nodes else evidence


def unseen(evidence: Evidence | None) -> tuple[str, ...]:
    """Return the nodes at which evidence is missing."""
    nodes = (evidence or {}).get(_UNSEEN)
    return tuple(map(str, nodes)) if isinstance(nodes, list | tuple) else ()


def still_served(evidence: Evidence) -> str:
    """Return which processes a fault has missed, as the beginning of a sentence; empty if none is known."""
    missed = evidence.get(STILL_SERVED_BY)
    words = missed.items() if isinstance(missed, Mapping) else ()
    return "".join(f"the port of {node} is still served by {listeners}; " for node, listeners in words)


def is_proved(evidence: Evidence | None) -> bool:
    """Return whether the evidence proves the fault at each of its nodes."""
    return bool(evidence) and not unseen(evidence)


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
    def begun(self) -> Begun:
        """What is known of its beginning: nothing if it could not be applied."""
        return self.start.outcome if isinstance(self.start.outcome, Begun) else Begun()

    @property
    def ended(self) -> FaultOperation | None:
        """The step that ended it; None if it is still in force."""
        stop = self.stop
        return None if stop is None or stop.error is not None or isinstance(stop.outcome, Continued) else stop

    @property
    def not_undone(self) -> str | None:
        """The error of the last attempt to end it; None if that succeeded, or if there was none."""
        return None if self.stop is None else self.stop.error


def recorded_faults(events: Iterable[Event]) -> list[RecordedFault]:
    """Return the faults in a history, in the order in which they began, without those that were skipped."""
    faults: list[RecordedFault] = []
    in_force: dict[str, int] = {}
    for invocation, completion in _operations(events):
        name = invocation.f.partition("-")[2]
        step = _step(invocation, completion)
        if invocation.f == start_of(name) and not isinstance(step.outcome, Skipped):
            in_force[name] = len(faults)
            faults.append(RecordedFault(name, request_in(invocation), step))
        elif invocation.f == stop_of(name) and name in in_force:
            fault = faults[in_force[name]]
            is_lifted = isinstance(step.outcome, Continued) and step.outcome.lifted
            lifted_ns = step.invoked_ns if is_lifted and fault.lifted_ns is None else fault.lifted_ns
            fault = faults[in_force[name]] = replace(fault, stop=step, lifted_ns=lifted_ns)
            if fault.ended is not None:
                del in_force[name]
    return faults


def tried_in_vain(events: Iterable[Event]) -> list[tuple[str, Skipped]]:
    """Return the name and the outcome of each fault that was skipped only after an attempt."""
    return [
        (invocation.f.partition("-")[2], outcome)
        for invocation, completion in _operations(events)
        if isinstance(outcome := outcome_of(completion), Skipped) and outcome.resolved is not UNSET
    ]


def request_in(invocation: Event) -> dict[str, object]:
    """Return what the operation that begins a fault requests."""
    value = invocation.value if isinstance(invocation.value, Mapping) else {}
    return {question: answer for question, answer in value.items() if question != RESOLVED}


def _operations(events: Iterable[Event]) -> Iterable[tuple[Event, Event]]:
    """Return the invocations of the nemesis with their completions. Those of the same operation alternate."""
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


def _step(invocation: Event, completion: Event) -> FaultOperation:
    error = completion.error if isinstance(completion.error, str) else None
    return FaultOperation(invocation.time, completion.time, outcome_of(completion), error)
