"""Watch a run for a violation while it is still going on, so that `--fail-fast` can end its main phase.

What this module sees is never a verdict. The run still heals and reads, and `harness.checks.judge` checks everything.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event, Key
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.exit_policy import ExitPolicy, excuse_exit, find_unexplained_exits
from splitbrain.harness.checks.history import build_history, check_history, copy_for_early_check
from splitbrain.harness.checks.invariants import check_raft_invariants
from splitbrain.harness.checks.wanted import has_wanted, is_wanted_exit
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.definition.test import Test
from splitbrain.harness.run.files.history import HistoryFile
from splitbrain.harness.workloads.base import Workload

_INTERVAL_NS = 250_000_000

_REST_FACTOR = 10
"""Clients wait during a check, so the pause between two checks is at least this many times as long."""

_SHORT_EVENTS = 2000
_MIN_GROWTH = 1.1
"""A longer history is checked again only when it has grown by this factor, to keep the total cost linear."""

_TRACE_GROWTH = 1.5
"""The same for the length of a run whose traces are checked, which is always done from their beginning."""


def is_due_for_check(length: int, checked_length: int, short_length: int) -> bool:
    """Return whether a growing history is short, or has grown enough since it was last checked."""
    return length <= short_length or length >= _MIN_GROWTH * checked_length


class ViolationWatch:
    """A check of the history so far, key by key, and of nodes' exits. With `--look-for`, only that failure counts."""

    def __init__(self, test: Test, cluster: Cluster, workload: Workload, recorder: HistoryFile) -> None:
        self.seen_ns: int | None = None
        """When a violation was first seen."""
        self._test = test
        self._wanted = test.look_for
        self._cluster = cluster
        self._environment = cluster.environment
        self._workload = workload
        self._recorder = recorder
        self._policy = ExitPolicy.from_system(cluster.system)
        self._next_check_ns = 0
        self._event_count = 0
        self._events_by_key: dict[Key, list[Event]] = {}
        self._fault_times: list[int] = []
        self._checked_lengths: dict[Key, int] = {}

    def poll(self) -> bool:
        """Return whether a violation has been seen. Calls are cheap, since most of them check nothing."""
        now = self._environment.now_ns
        began_ns = now()
        if self.seen_ns is None and began_ns >= self._next_check_ns:
            changed_keys = self._read_new_events()
            if self._has_crash() or self._has_violation(changed_keys):
                self.seen_ns = now()
            self._next_check_ns = now() + max(_INTERVAL_NS, _REST_FACTOR * (now() - began_ns))
        return self.seen_ns is not None

    async def watch_traces(self, directory: Path) -> None:
        """Check Raft's invariants at growing intervals, until one is violated. See `Policy.watches_traces`."""
        environment = self._environment
        while self.seen_ns is None:
            await environment.sleep(max(_INTERVAL_NS, environment.now_ns() * (_TRACE_GROWTH - 1)) / 1e9)
            await environment.fetch(directory)
            check = check_raft_invariants(directory, environment.nodes)
            is_wanted = not self._wanted or has_wanted(self._wanted, {"invariants": check})
            if check.verdict is Verdict.INVALID and is_wanted:
                self.seen_ns = self.seen_ns or environment.now_ns()

    def skip_new_events(self) -> None:
        """Check the keys of the latest events only once they are used again."""
        self._read_new_events()

    def _read_new_events(self) -> list[Key]:
        """File the events since the last call under their keys, and return those keys."""
        events = self._recorder.peek(self._event_count)
        self._event_count += len(events)
        for event in events:
            if event.process == NEMESIS:
                self._fault_times.append(event.time)
            else:
                self._events_by_key.setdefault(event.key, []).append(event)
        return list(dict.fromkeys(event.key for event in events if event.process != NEMESIS))

    def _has_crash(self) -> bool:
        """Return whether a node has exited in a way that fails the run."""
        excuses = self._cluster.ledger.excuses
        crashes = find_unexplained_exits([*filter(self._policy.is_failure, self._cluster.exits.seen)], excuses)
        if self._wanted:
            crashes = [crash for crash in crashes if is_wanted_exit(self._wanted, crash, self._policy)]
        return any(not excuse_exit(crash, excuses, is_certain=False) for crash in crashes)

    def _has_violation(self, changed_keys: Sequence[Key]) -> bool:
        """Return whether the history of one of these keys is invalid, however it continues."""
        if not self._workload.is_prefix_closed:
            return False
        for key in changed_keys:
            events = self._events_by_key[key]
            if is_due_for_check(len(events), self._checked_lengths.get(key, 0), _SHORT_EVENTS):
                self._checked_lengths[key] = len(events)
                if self._is_invalid(events) and self._has_wanted_violation(events):
                    return True
        return False

    def _has_wanted_violation(self, events: Sequence[Event]) -> bool:
        """Return whether the invalid history of one key has the failure that the test looks for, if there is one."""
        if not self._wanted:
            return True
        limit_s = self._environment.policy.prefix_budget.seconds or self._test.check_limit_s
        hasty = replace(self._test, check_limit_s=limit_s)
        excuses = copy_for_early_check(self._test, self._cluster.ledger.excuses)
        check = check_history(hasty, events, self._fault_times, excuses=excuses)
        return has_wanted(self._wanted, {"linearizable": check})

    def _is_invalid(self, events: Sequence[Event]) -> bool:
        """Check the events of one key. Operations that are still pending count as indeterminate."""
        budget = self._environment.policy.prefix_budget
        excuses = copy_for_early_check(self._test, self._cluster.ledger.excuses)
        try:
            return self._workload.check_prefix(build_history(events, excuses), budget).verdict is Verdict.INVALID
        except Exception:  # noqa: BLE001 - the final check meets the same error, and reports it
            return False
