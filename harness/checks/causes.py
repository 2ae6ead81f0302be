"""Look in the logs for the reason why a cluster whose nodes all run does not recover.

If the current process of a node has reported a panic, or the end of a thread, then the title of that report identifies
the failure. Otherwise the failure keeps its symptom, and only quotes an error, since nodes log errors by chance.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.checks.fetched_logs import FetchedLogs, LoggedError
from splitbrain.harness.checks.liveness import add_sentence, drop_advice_to_wait
from splitbrain.harness.checks.outcome import LivenessViolation
from splitbrain.harness.checks.sightings import (
    Sighting,
    drop_echoes,
    find_process_start_ns,
    list_sightings,
    quote_sighting,
)
from splitbrain.harness.cluster.ledger import Downtime
from splitbrain.harness.environments.base import Node
from splitbrain.harness.failures.titles import begin_with_title, classify_report
from splitbrain.harness.safety.escape import short


class Causes:
    """What the processes that ran at `time_ns`, after the faults had been healed, logged until the next fault."""

    def __init__(self, logs: FetchedLogs, downtime: Sequence[Downtime], events: Sequence[Event], time_ns: int) -> None:
        self._logs = logs
        self._downtime = downtime
        self._time_ns = time_ns
        calls = [event.time for event in events if event.process == NEMESIS and event.type == "invoke"]
        self._next_fault_ns = min((call_ns for call_ns in calls if call_ns > time_ns), default=math.inf)
        self._last_heal_ns = max((call_ns for call_ns in calls if call_ns <= time_ns), default=0)

    def list_reports(self) -> list[Sighting]:
        """Return the first occurrence of each distinct report."""
        first_by_title: dict[str, Sighting] = {}
        for sighting in drop_echoes(list_sightings(self._logs), self._downtime):
            if self._is_current(sighting.node, sighting.time_ns):
                first_by_title.setdefault(sighting.title, sighting)
        return [*first_by_title.values()]

    def explain(self, violation: LivenessViolation) -> list[LivenessViolation]:
        """Return a violation for each distinct report, or else the violation with the likeliest error, if any."""
        if sightings := self.list_reports():
            return [self._name_by_report(violation, sighting) for sighting in sightings]
        error = self._find_last_error(violation)
        return [violation if error is None else self._quote_error(violation, error)]

    def _is_current(self, node: Node, logged_ns: int | None) -> bool:
        start_ns = find_process_start_ns(node, self._time_ns, self._downtime)
        return logged_ns is None or start_ns <= logged_ns <= self._next_fault_ns

    def _name_by_report(self, violation: LivenessViolation, sighting: Sighting) -> LivenessViolation:
        title = sighting.title
        symptom = drop_advice_to_wait(violation)
        cause = begin_with_title(title, quote_sighting(self._logs, sighting).sentence)
        sentence = begin_with_title(cause, symptom.sentence)
        return replace(symptom, rule=title, sentence=sentence, title=classify_report(sighting.report))

    def _find_last_error(self, violation: LivenessViolation) -> LoggedError | None:
        """The nodes that the violation names come first, since their peers log errors about them."""
        nodes = [*self._logs.searched]
        named = [node for node in nodes if re.search(rf"(?<![\w-]){re.escape(node)}(?![\w-])", violation.sentence)]
        errors = [error for node in named or nodes for error in self._logs.list_last_errors(node, self._next_fault_ns)]
        current = [error for error in errors if self._is_current(error.line.node, error.time_ns)]
        return max(current, key=lambda error: error.time_ns or 0, default=None)

    def _quote_error(self, violation: LivenessViolation, error: LoggedError) -> LivenessViolation:
        # More time may still help if the error belongs to a fault that was healed later.
        if error.time_ns is not None and error.time_ns >= self._last_heal_ns:
            violation = drop_advice_to_wait(violation)
        quotation = f"The last error of {error.line.node} was: {short(error.text, 500)} ({error.line})."
        return add_sentence(violation, quotation)
