"""Find the violation of a check in stored results, and the time at which it happened."""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.history import Process
from splitbrain.checkers.models import name_promise
from splitbrain.checkers.result import Verdict
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import Integer
from splitbrain.harness.stored_runs.logs import find_cited_line
from splitbrain.harness.stored_runs.run import (
    SavedResults,
    convert_or_none,
)
from splitbrain.harness.timeline.entry import MAX_CAUSE_LENGTH, TimelineEntry
from splitbrain.harness.timeline.log_lines import date_line
from splitbrain.harness.timeline.traces import parse_trace_event

MAX_OPERATIONS = 24
"""How many of the last operations of a counterexample are shown."""


class Call(msgspec.Struct, frozen=True):
    """An operation, with its times in nanoseconds."""

    text: str
    process: Process
    call_time: float | None = None
    return_time: float | None = None


class _Invariant(msgspec.Struct, frozen=True):
    """A broken invariant. Each of the `records` has its place in `NODE/trace.jsonl`, a space, and the trace event."""

    sentence: str
    records: Sequence[str]


class Violation(msgspec.Struct, frozen=True):
    """The fields that a timeline needs, from any kind of violation."""

    rule: str = ""
    model: str = ""
    time_ns: Integer | None = None
    window: Sequence[Call] = ()
    invariants: Sequence[_Invariant] = ()

    @property
    def text(self) -> str:
        return short(self.invariants[0].sentence if self.invariants else self.rule, MAX_CAUSE_LENGTH)


def find_violation(results: SavedResults, check: str | None) -> Violation | None:
    """Return the violation of the first failed check, or of the check named `check`. None if it did not fail.

    A violation that is absent or cannot be decoded is returned empty.
    """
    for name, saved_check in results.checks.items():
        if saved_check.verdict is Verdict.INVALID and check in (None, name):
            return convert_or_none(saved_check.violation, Violation) or Violation()
    return None


def first_failed_check(results: SavedResults) -> str:
    return next(name for name, check in results.checks.items() if check.verdict is Verdict.INVALID)


def list_counterexample_calls(results: SavedResults, check: str | None) -> Sequence[Call]:
    """Return the last operations of that check's counterexample, if it has one."""
    violation = find_violation(results, check)
    return violation.window[-MAX_OPERATIONS:] if violation else ()


def list_cited_nodes(results: SavedResults, check: str) -> set[str]:
    """Return the nodes whose trace records contradict that check's first invariant, if it has invariants."""
    violation = find_violation(results, check)
    if violation is None or not violation.invariants:
        return set()
    return {record.partition("/")[0] for record in violation.invariants[0].records}


def violation_s(results: SavedResults, check: str) -> float | None:
    """Return the time of that check's violation, or None if it has no time, as with a failure to recover."""
    violation = find_violation(results, check)
    return _date_violation(violation, results.origin) if violation else None


def find_fatal_line_s(run: Path, results: SavedResults, check: str) -> float | None:
    """Return when a node printed the line that made the check fail. None for other failures, or an unknown time."""
    cited = find_cited_line(run, results, check)
    return date_line(run, cited, results.origin) if cited else None


def build_check_entry(run: Path, results: SavedResults, check: str, violation: Violation) -> TimelineEntry | None:
    """Return the entry for the check's violation, or None if the violation has no time."""
    time_s = find_fatal_line_s(run, results, check)
    if time_s is None:
        time_s = _date_violation(violation, results.origin)
    if time_s is None:
        return None
    return TimelineEntry(time_s, "violation", violation.text, is_evidence=True)


def build_undated_entry(results: SavedResults, check: str) -> TimelineEntry:
    """Return the entry for a violation that has no time. It sorts after all dated entries."""
    return TimelineEntry(math.inf, "violation", short(results.checks[check].reason, MAX_CAUSE_LENGTH), is_evidence=True)


def find_earlier_violations(results: SavedResults, check: str) -> dict[str, TimelineEntry]:
    """Return an entry for each check that was violated before this one. A violation without a time comes last."""
    entries = {}
    end_s = violation_s(results, check)
    for name in results.checks:
        violation = find_violation(results, name)
        if violation is None:
            continue
        time_s = _date_violation(violation, results.origin)
        if time_s is not None and (end_s is None or time_s < end_s):
            label = short(_label_check(results, name, violation))
            entries[name] = TimelineEntry(time_s, "violation", f"check {label}: {violation.text}")
    return entries


def _label_check(results: SavedResults, check: str, violation: Violation) -> str:
    """Return the name of a failed check for people. The check of the history is named after its promise."""
    if check != "linearizable":
        return check
    isolation = results.checks[check].isolation
    return name_promise(violation.model, isolation=isolation.level if isolation else None)


def _date_violation(violation: Violation, origin: Origin | None) -> float | None:
    """Return the time of the violation's latest evidence, in seconds. None if the evidence has no time."""
    if violation.invariants:
        return _date_invariant(violation.invariants[0], origin)
    times_ns = [violation.time_ns, *(op.return_time or op.call_time for op in violation.window)]
    return max((time_ns / 1e9 for time_ns in times_ns if time_ns is not None), default=None)


def _date_invariant(invariant: _Invariant, origin: Origin | None) -> float | None:
    if origin is not None and not origin.clock:  # the traces do not share the history's clock
        return None
    events = (parse_trace_event(record.partition(" ")[2]) for record in invariant.records)
    return max((event.time_s(origin) for event in events if event), default=None)
