"""When each violation of a run had happened at the latest. Nothing that came later can be its cause."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.outcome import Check, CheckFailure
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS, RECOVERY
from splitbrain.harness.definition.test import Test
from splitbrain.harness.failures.titles import name_exit


class Onsets:
    """The times of the violations on one cluster, in seconds. `exits` are those that no fault explains."""

    def __init__(
        self, test: Test, observations: RunObservations, events: Sequence[Event], exits: Sequence[Exit]
    ) -> None:
        self._test = test
        self._observations = observations
        self._events = events
        self._exits = exits

    def date(self, check: str, failure: CheckFailure) -> float:
        """Return the time by which the check's failure had happened. It is infinite if nothing tells."""
        period = failure.period
        bounds_s = [math.inf if period is None else period.end_s]
        if check == EXITS:
            bounds_s += map(self._date_exit, self._list_crashes(failure))
        elif check == RECOVERY:
            bounds_s += map(self._date_exit, self._list_lasting_exits(failure))
            if period is None:
                bounds_s.append(self._date_failed_examination())
        return min(bounds_s)

    def date_first(self, name: str, check: Check) -> float:
        """Return the time of the failure that the check's reason describes. It is infinite if there is none."""
        return self.date(name, check.failures[0]) if check.failures else math.inf

    def _list_crashes(self, failure: CheckFailure) -> list[Exit]:
        """Return the exit that the failure describes. Both have the time at which the harness noticed it."""
        period = failure.period
        return [each for each in self._exits if period is not None and each.latest_ns / 1e9 == period.end_s]

    def _list_lasting_exits(self, failure: CheckFailure) -> list[Exit]:
        """Return the exits that this failure to recover is about: crashes, and others after which the node was gone."""
        alike = [each for each in self._exits if name_exit(each.ending) == failure.violation.rule]
        if not alike:
            return []
        served_ns = self._date_last_answers()
        is_crash = self._observations.exit_policy.is_failure
        return [each for each in alike if is_crash(each) or served_ns.get(each.node, math.inf) <= each.latest_ns]

    def _date_last_answers(self) -> Mapping[str, int]:
        return {self._test.find_node(event.process): event.time for event in self._events if is_answer(event)}

    def _date_exit(self, node_exit: Exit) -> float:
        """The harness notices an exit up to a second late, but the node's supervisor may have noted its time."""
        logs = self._observations.logs
        noted = () if logs is None else logs.read_times(node_exit.node).exits
        statuses = node_exit.ending.code, 128 - node_exit.ending.code  # a shell reports the signal N as 128 + N
        times_ns = [time_ns for time_ns, status in noted if status in statuses]
        possible_ns = [time_ns for time_ns in times_ns if node_exit.earliest_ns <= time_ns <= node_exit.latest_ns]
        return max(possible_ns, default=node_exit.latest_ns) / 1e9

    def _date_failed_examination(self) -> float:
        """Return when the first examination that failed had ended."""
        failed = (each.findings for each in self._observations.recoveries if each.findings.failures)
        return next((findings.end_ns / 1e9 for findings in failed if findings.end_ns), math.inf)
