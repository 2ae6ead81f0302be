"""Find the violation of a check in stored results, and the time at which it happened."""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import islice
from pathlib import Path

import msgspec

from splitbrain.checkers.history import Process
from splitbrain.checkers.models import name_promise
from splitbrain.checkers.result import Verdict
from splitbrain.harness.cluster.ledger import LOGS
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import Integer
from splitbrain.harness.store import PRINTED_LINES
from splitbrain.harness.stored_runs.logs import find_cited_line
from splitbrain.harness.stored_runs.run import (
    SavedResults,
    convert_or_none,
)
from splitbrain.harness.timeline.entry import TimelineEntry, to_seconds
from splitbrain.harness.timeline.log_lines import find_printed_s, read_logs
from splitbrain.harness.timeline.traces import parse_trace_event

MAX_OPERATIONS = 24


class Call(msgspec.Struct, frozen=True):
    """An operation, with its times in nanoseconds."""

    text: str
    process: Process
    call_time: float | None = None
    return_time: float | None = None


class _Invariant(msgspec.Struct, frozen=True):
    sentence: str
    records: Sequence[str]


class Violation(msgspec.Struct, frozen=True):
    """The fields that a timeline needs, from any kind of violation."""

    rule: str = ""
    model: str = ""
    time_ns: Integer | None = None
    window: Sequence[Call] = ()
    invariants: Sequence[_Invariant] = ()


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
    return (find_violation(results, check) or Violation()).window[-MAX_OPERATIONS:]


def list_cited_nodes(results: SavedResults, check: str) -> set[str]:
    """Return the nodes whose trace records contradict that check's first invariant, if it has invariants."""
    invariants = (find_violation(results, check) or Violation()).invariants[:1]
    return {cited.partition("/")[0] for invariant in invariants for cited in invariant.records}


def violation_s(results: SavedResults, check: str) -> float | None:
    """Return the time of that check's violation, or None if it has no time, as with a failure to recover."""
    violation = find_violation(results, check)
    entry = violation and _build_violation_entry(violation, results.origin)
    return entry.time_s if entry else None


def find_violation_period(results: SavedResults, check: str) -> tuple[float, float]:
    """Return the times of the first call of that check's counterexample, and of its violation; infinite if unknown."""
    calls = (op.call_time for op in (find_violation(results, check) or Violation()).window)
    begin_s = min((to_seconds(time_ns) for time_ns in calls if time_ns is not None), default=math.inf)
    return begin_s, math.inf if (end_s := violation_s(results, check)) is None else end_s


def find_fatal_line_s(run: Path, results: SavedResults, check: str) -> float | None:
    """Return when a node printed the line that made this check fail, if that is how it failed, and that is known."""
    if check != LOGS or (cited := find_cited_line(run, results)) is None:
        return None
    if cited.path.with_name(PRINTED_LINES).exists():
        return find_printed_s(cited)
    line = next(islice(read_logs(run, results.origin).get(cited.path, ()), cited.number - 1, None), None)
    return line.time_s if line and math.isfinite(line.time_s) else None


def build_check_entry(run: Path, results: SavedResults, check: str, violation: Violation) -> TimelineEntry | None:
    if (printed_s := find_fatal_line_s(run, results, check)) is not None:
        return TimelineEntry(printed_s, "violation", short(violation.rule, 300), True)
    return _build_violation_entry(violation, results.origin)


def build_undated_entry(results: SavedResults, check: str) -> TimelineEntry:
    return TimelineEntry(math.inf, "violation", short(results.checks[check].reason, 300), True)


def find_earlier_violations(results: SavedResults, check: str) -> dict[str, TimelineEntry]:
    """Return an entry for each check that was violated before this one. A violation without a time comes last."""
    entries = {}
    end_s = violation_s(results, check)
    for name in results.checks:
        violation = find_violation(results, name)
        entry = violation and _build_violation_entry(violation, results.origin)
        if entry and (end_s is None or entry.time_s < end_s):
            entries[name] = TimelineEntry(entry.time_s, "violation", f"check {_label(results, name)}: {entry.text}")
    return entries


def _label(results: SavedResults, check: str) -> str:
    """Return the name of a failed check for people. That of the history is named after its promise."""
    isolation = results.checks[check].isolation
    violation = find_violation(results, check) or Violation()
    level = isolation.level if isolation else None
    return short(name_promise(violation.model, isolation=level) if check == "linearizable" else check)


def _build_violation_entry(violation: Violation, origin: Origin | None) -> TimelineEntry | None:
    """Return the entry for the violation itself, at the time of its latest evidence. None if it has no time."""
    if violation.invariants:
        if origin is not None and not origin.clock:
            return None
        first = violation.invariants[0]
        records = (parse_trace_event(cited.partition(" ")[2]) for cited in first.records)
        text = first.sentence
        times_s = [record.time_s(origin) for record in records if record]
    else:
        times_ns = [violation.time_ns, *(op.return_time or op.call_time for op in violation.window)]
        text = violation.rule
        times_s = [time_ns / 1e9 for time_ns in times_ns if time_ns is not None]
    return TimelineEntry(max(times_s), "violation", short(text, 300), True) if times_s else None
