"""Read the faults of a run back from its history.

Only `recorded_faults` pairs the nemesis' operations up again: verdicts, replays and campaigns all use it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import UNSET, Struct
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.nemesis.history_operations import (
    RESOLVED,
    Begun,
    Continued,
    Ended,
    Evidence,
    FaultOutcome,
    Skipped,
    parse_outcome,
    start_operation,
    stop_operation,
)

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
        """The outcome of the start operation; empty if the fault could not be applied."""
        return self.start.outcome if isinstance(self.start.outcome, Begun) else Begun()

    @property
    def ended(self) -> FaultOperation | None:
        """The operation that ended the fault, or None if it is still active."""
        stop = self.stop
        return None if stop is None or stop.error is not None or isinstance(stop.outcome, Continued) else stop

    @property
    def final_evidence(self) -> Evidence | None:
        """The evidence with which the fault ended; None if it has not."""
        outcome = self.ended and self.ended.outcome
        return outcome.evidence if isinstance(outcome, Ended) else None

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
    return [
        (invocation.f.partition("-")[2], outcome)
        for invocation, completion in _pair_operations(events)
        if isinstance(outcome := parse_outcome(completion), Skipped) and outcome.resolved is not UNSET
    ]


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
