"""Build the timeline of a run: the few entries that lead to a violation, or all of its events."""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path

from splitbrain.checkers.result import Verdict
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.stored_runs.run import (
    SavedResults,
    read_results,
)
from splitbrain.harness.stored_runs.secrets import read_secrets
from splitbrain.harness.timeline.entry import Span, TimelineEntry
from splitbrain.harness.timeline.faults import (
    build_fault_entries,
    build_point_entries,
    build_power_entries,
    recover_faults,
)
from splitbrain.harness.timeline.nodes import (
    build_election_entries,
    build_exit_entries,
    build_node_entries,
    build_process_entries,
)
from splitbrain.harness.timeline.operations import build_operation_entries
from splitbrain.harness.timeline.output import build_output_entries
from splitbrain.harness.timeline.violation import (
    build_check_entry,
    build_undated_entry,
    find_earlier_violations,
    find_violation,
    first_failed_check,
)

_MAX_CONTEXT_ENTRIES = 20
"""How many of the latest fault and node events are shown."""


def timeline(run: Path, signature: Signature | None = None) -> list[TimelineEntry]:
    """Return the events that led to the violation with that signature, by default the first. Empty if there is none.

    Earlier violations of other checks are among the events.
    """
    results = read_results(run)
    if results is None:
        return []
    results = results.with_failure_first(signature)
    check = signature.checker if signature else None
    violation = find_violation(results, check)
    if violation is None:
        return []

    check = check or first_failed_check(results)
    violation_entry = build_check_entry(run, results, check, violation)
    end_s = math.inf if violation_entry is None else violation_entry.time_s

    context = _build_context_entries(run, results, end_s)
    operations = [entry for entry in build_operation_entries(run, violation.window) if entry.time_s <= end_s]
    printed = build_output_entries(run, violation.window, end_s)
    earlier = [entry for entry in find_earlier_violations(results, check).values() if entry.time_s <= end_s]
    entries = sorted([*context, *operations, *printed, *earlier], key=lambda entry: entry.time_s)
    if violation_entry is not None:
        entries.append(violation_entry)
    return read_secrets(run).hide_in(entries)


def list_all_events(run: Path, results: SavedResults | None) -> list[TimelineEntry]:
    """Return all of a run's faults, node events and violations, with the operations of its counterexamples."""
    if results is None:
        results = SavedResults(Verdict.UNKNOWN, "", faults=recover_faults(run))
    entries = [span.entry for span in _build_spans(run, results)]
    entries += build_process_entries(run, results)
    entries += build_point_entries(results)
    for name in results.checks:
        if (violation := find_violation(results, name)) is not None:
            entries += build_operation_entries(run, violation.window, max_operations=len(violation.window))
            entries.append(build_check_entry(run, results, name, violation) or build_undated_entry(results, name))
    return read_secrets(run).hide_in(sorted(dict.fromkeys(entries), key=lambda entry: entry.time_s))


def shorten(entries: Sequence[TimelineEntry], max_entries: int) -> list[TimelineEntry]:
    """Return the latest entries, without operations. Printed lines get only the room that the others leave."""
    printed = [index for index, entry in enumerate(entries) if entry.kind == "output"]
    events = [index for index, entry in enumerate(entries) if entry.kind not in ("output", "operation", "omitted")]
    kept = [*printed, *events][-max_entries:]
    return [entries[index] for index in sorted(kept)]


def _build_context_entries(run: Path, results: SavedResults, end_s: float) -> list[TimelineEntry]:
    """Return the latest fault and node events up to `end_s`, and earlier faults that were still active.

    One more entry counts the omitted events.
    """
    spans = [span for span in _build_spans(run, results) if span.entry.time_s <= end_s]
    spans.sort(key=lambda span: span.entry.time_s)
    earlier = spans[:-_MAX_CONTEXT_ENTRIES]
    latest = [span.entry for span in spans[-_MAX_CONTEXT_ENTRIES:]]
    if not earlier:
        return latest

    begin_s = latest[0].time_s
    still_active = [span.entry for span in earlier if span.until_s >= begin_s][-_MAX_CONTEXT_ENTRIES:]
    if omitted := len(earlier) - len(still_active):
        latest.insert(0, TimelineEntry(begin_s, "omitted", f"{omitted} earlier fault and node events"))
    return [*still_active, *latest]


def _build_spans(run: Path, results: SavedResults) -> list[Span]:
    """Return the faults and node events. Without Raft traces, elections are inferred from the nodes' status."""
    events = list(build_node_entries(run, results.origin))
    if not events:
        events += build_election_entries(run, results)
    events += build_exit_entries(run, results)
    events += build_power_entries(run, results)
    return [*map(Span, events), *build_fault_entries(run, results)]
