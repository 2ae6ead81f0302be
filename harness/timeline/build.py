"""Build the timeline of a failing run: faults, node events, printed lines and the relevant operations, in one list.

It is read from the run's files, which are untrusted. Times are those of the history.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path

from splitbrain.checkers.result import Verdict
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.safety.escape import short
from splitbrain.harness.stored_runs.run import (
    SavedResults,
    read_results,
)
from splitbrain.harness.timeline.entry import TimelineEntry, to_seconds
from splitbrain.harness.timeline.faults import build_fault_entries, build_power_entries, recover_faults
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
    check = signature.checker if signature else None
    results = results and results.with_failure_first(signature)
    if results is None or (violation := find_violation(results, check)) is None:
        return []
    check = check or first_failed_check(results)
    violation_entry = build_check_entry(run, results, check, violation)
    end_s = math.inf if violation_entry is None else violation_entry.time_s
    operations = [entry for entry in build_operation_entries(run, violation.window) if entry.time_s <= end_s]
    earlier = [entry for entry in find_earlier_violations(results, check).values() if entry.time_s <= end_s]
    printed = build_output_entries(run, violation.window, end_s)
    entries = [*_build_context_entries(run, results, end_s), *operations, *printed, *earlier]
    entries.sort(key=lambda entry: entry.time_s)
    return [*entries, violation_entry] if violation_entry else entries


def list_all_events(run: Path, results: SavedResults | None) -> list[TimelineEntry]:
    """Return all of a run's faults, node events and violations, with the operations of its counterexamples."""
    results = results or SavedResults(Verdict.UNKNOWN, "", faults=recover_faults(run))
    entries = [*(entry for entry, _ in _build_spans(run, results)), *build_process_entries(run, results)]
    for point in (row.point for row in results.fault_rows if row.point):
        text = short(f"{point.node} is held at `{point.name}`, on {point.path}")
        entries.append(TimelineEntry(to_seconds(point.time_ns), "point", text, node=point.node))
    for name in results.checks:
        if (violation := find_violation(results, name)) is not None:
            entries += build_operation_entries(run, violation.window, max_operations=len(violation.window))
            entries.append(build_check_entry(run, results, name, violation) or build_undated_entry(results, name))
    return sorted(dict.fromkeys(entries), key=lambda entry: entry.time_s)


def shorten(entries: Sequence[TimelineEntry], max_entries: int) -> list[TimelineEntry]:
    """Return the latest entries, without operations. Printed lines get only the room that the others leave."""
    indexes = [index for index, entry in enumerate(entries) if entry.kind not in ("operation", "omitted")]
    indexes.sort(key=lambda index: entries[index].kind != "output")
    return [entries[index] for index in sorted(indexes[-max_entries:])]


def _build_context_entries(run: Path, results: SavedResults, end_s: float) -> list[TimelineEntry]:
    """Return the latest fault and node events up to `end_s`, and earlier faults that were still active.

    One more entry counts the omitted events.
    """
    spans = sorted(
        (span for span in _build_spans(run, results) if span[0].time_s <= end_s), key=lambda span: span[0].time_s
    )
    earlier = spans[:-_MAX_CONTEXT_ENTRIES]
    last = [entry for entry, _ in spans[-_MAX_CONTEXT_ENTRIES:]]
    still_active = [entry for entry, until_s in earlier if until_s >= last[0].time_s][-_MAX_CONTEXT_ENTRIES:]
    if omitted := len(earlier) - len(still_active):
        last.insert(0, TimelineEntry(last[0].time_s, "omitted", f"{omitted} earlier fault and node events"))
    return [*still_active, *last]


def _build_spans(run: Path, results: SavedResults) -> list[tuple[TimelineEntry, float]]:
    """Return the faults and node events, each with the time until which it is relevant."""
    traced = list(build_node_entries(run, results.origin))
    events = [*(traced or build_election_entries(run, results)), *build_exit_entries(run, results)]
    events += build_power_entries(run, results)
    return [*((entry, -math.inf) for entry in events), *build_fault_entries(run, results)]
