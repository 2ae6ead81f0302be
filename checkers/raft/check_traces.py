"""Check Raft's invariants over the traces of a cluster: figure 3 of the paper, and the properties behind it.

This finds violations that no client observed. It reads only the traces, and each record once. A node without a trace is
assumed to have behaved correctly.
"""

from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.raft.cluster_state import ClusterState
from splitbrain.checkers.raft.event_checker import Rules
from splitbrain.checkers.raft.trace_gaps import TraceGaps
from splitbrain.checkers.raft.trace_reader import TraceError, Traces
from splitbrain.checkers.raft.violation_kinds import Finding, Property
from splitbrain.checkers.result import Verdict

TRACE = "trace.jsonl"
NO_SHARED_CLOCK_NOTE = (
    "not checked, since the traces share no clock: what was durable at a commit, and how fresh reads were"
)

_LISTED_LAST = (Property.HONEST_ACKS, Property.EXECUTED_ONCE)
"""Properties that only some traces can show. They are listed last because the first violation determines a failure's
signature, which must not depend on how detailed the traces are.
"""


class InvariantViolation(msgspec.Struct, frozen=True):
    """A violated property, and the records that show it, each as `<node>/trace.jsonl:<line> <record>`.

    `rule` identifies the violation in failure signatures.
    """

    property: Property
    rule: str
    sentence: str
    events: tuple[str, ...]

    def __str__(self) -> str:
        title, section = self.property.value
        places = ", ".join(event.split()[0] for event in self.events)
        return f"{title} (Raft {section}): {self.sentence} ({places})"


class InvariantResult(msgspec.Struct, frozen=True):
    """The result of a check, with the first violation of each property. `records` is the number of records read."""

    verdict: Verdict
    reason: str
    violations: tuple[InvariantViolation, ...]
    records: int
    note: str = ""

    def render(self) -> str:
        """Format the violations with their records, then the note. Omits the first heading, which is in `reason`."""
        rows = [
            row
            for violation in self.violations
            for row in (str(violation), *(f"  {event}" for event in violation.events))
        ][1:]
        return "\n".join([*rows, *([self.note] if self.note else [])])


def check_invariants(directory: Path, nodes: Sequence[str], has_drift: bool = False) -> InvariantResult:
    """Check Raft's invariants over the traces in `directory/<node>/`.

    The verdict is valid only if every node has a complete trace. Takes O(records) time; memory grows with the number of
    entries that are not covered by snapshots. A missing or damaged trace raises no error: the verdict is unknown,
    unless a violation is found that the gaps cannot explain. With `has_drift`, the nodes' times are not compared even
    if their traces name the same clock.
    """
    files = {node: directory / node / TRACE for node in nodes}
    absent = [node for node, file in files.items() if file.is_symlink() or not file.is_file()]
    traces = Traces({node: file for node, file in files.items() if node not in absent})
    findings: dict[Finding, tuple[Sequence[int], dict[str, object]]] = {}
    gaps = TraceGaps(nodes)

    def report(finding: Finding, places: Sequence[int], **facts: object) -> None:
        findings.setdefault(finding, (places, facts))

    problem = f"the trace of {' and of '.join(absent)} is missing" if absent else None
    records, note = 0, ""
    try:
        clock, batches = traces.open(has_drift)
        note = "" if clock else NO_SHARED_CLOCK_NOTE
        rules = Rules(ClusterState(traces.nodes, absent, traces.ends_at if clock else None, report))
        for batch in batches:
            records += len(batch)
            gaps.observe(batch)
            rules.observe(batch)
        rules.finish()
        problem = problem or "; ".join(gaps.describe(findings)) or None
    except TraceError as error:
        problem = str(error)
    except OverflowError:
        problem = "a trace holds a number that is too large: hashes must fit a signed integer of 64 bits"
    note = "\n".join(filter(None, [note, *gaps.notes()]))
    first_by_property: dict[Property, InvariantViolation] = {}
    for finding, (places, facts) in findings.items():
        if finding.property not in first_by_property and finding not in gaps.unreliable_findings():
            texts = finding.rule(facts), finding.sentence(facts)
            first_by_property[finding.property] = InvariantViolation(
                finding.property, *texts, _quote_records(traces, places)
            )
    violations = tuple(sorted(first_by_property.values(), key=lambda violation: violation.property in _LISTED_LAST))
    if violations:
        reason = f"Raft's invariants do not hold. {violations[0]}."
        return InvariantResult(Verdict.INVALID, reason, violations, records, note)
    if problem is not None:
        return InvariantResult(
            Verdict.UNKNOWN, f"Raft's invariants are not known to hold: {problem}", (), records, note
        )
    return InvariantResult(
        Verdict.VALID, f"Raft's invariants hold in {records} records of {len(nodes)} nodes", (), records, note
    )


def _quote_records(traces: Traces, places: Sequence[int]) -> tuple[str, ...]:
    """Return the file, line number and text of the record at each place, skipping place 0 (no record)."""
    located = [(*traces.where(place), traces.text(place)) for place in places if place]
    return tuple(f"{node}/{TRACE}:{line} {text}" for node, line, text in located)
