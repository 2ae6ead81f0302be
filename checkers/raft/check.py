"""Check Raft's invariants over the traces of a cluster: figure 3 of the paper, and the properties behind it.

This finds violations that no client observed. It reads only the traces, and each record once. A node without a trace is
assumed to have behaved correctly.

Information that is missing from the traces causes neither a valid verdict nor a false violation.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.raft.cluster import ClusterState
from splitbrain.checkers.raft.invariants import Rules
from splitbrain.checkers.raft.traces import Batch, TraceError, Traces
from splitbrain.checkers.raft.violations import Finding, Property
from splitbrain.checkers.result import Verdict

TRACE = "trace.jsonl"
NO_SHARED_CLOCK_NOTE = (
    "not checked, since the traces share no clock: what was durable at a commit, and how fresh reads were"
)

_LISTED_LAST = (Property.HONEST_ACKS, Property.EXECUTED_ONCE)
"""Properties that only some traces can show. They are listed last because the first violation determines a failure's
signature, which must not depend on how detailed the traces are.
"""

_EXPECTED_KINDS: Mapping[str, tuple[Finding, ...]] = {
    "vote": (Finding.ELECTED_BY_FEW,),
    "become_leader": (),
    "append": (Finding.ELECTED_WITHOUT_ENTRY, Finding.CONFLICT_WITH_SNAPSHOT, Finding.REPLIED_FOR_OTHER_ENTRY),
    "save": (Finding.COMMITTED_BY_FEW, Finding.ACKED_UNSAVED),
    "commit": (Finding.READ_TOO_EARLY, Finding.TWO_CHANGES),
    "apply": (Finding.REPLIED_BEFORE_APPLYING, Finding.READ_BEFORE_APPLYING),
}
"""The kinds of records that every working cluster writes, and the false findings that their absence would cause."""

_NODE_NAME_FIELDS: Mapping[str, Finding] = {
    "candidate": Finding.ELECTED_BY_FEW,
    "acked_to": Finding.FOLLOWED_ANOTHER,
    "answered_by": Finding.READ_CONFIRMED_BY_FEW,
}
"""The fields that name other nodes, and the false finding that an address or ID instead of a name would cause."""

_NEED_EXACT_STATES = (
    Finding.TERM_WENT_BACK,
    Finding.VOTE_FORGOTTEN,
    Finding.COMMIT_WENT_BACK,
    Finding.COMMITTED_BEYOND_LOG,
)
"""Unreliable in the first version's traces, which have `persist` instead of `save`: a record may show a later state."""


class InvariantViolation(msgspec.Struct, frozen=True):
    """A violated property, and the records that show it, each as `<node>/trace.jsonl:<line> <record>`."""

    property: Property
    sentence: str
    events: tuple[str, ...]

    def __str__(self) -> str:
        title, section = self.property.value
        places = ", ".join(event.split()[0] for event in self.events)
        return f"{title} (Raft {section}): {self.sentence} ({places})"


class InvariantResult(msgspec.Struct, frozen=True):
    """The result of a check, with the first violation of each property. `records` is the number of records read.

    If there are violations, `clock` names the clock that all traces share, if they do. Otherwise, `is_unreadable` says
    whether the check had to stop before the end of the traces.
    """

    verdict: Verdict
    reason: str
    violations: tuple[InvariantViolation, ...]
    records: int
    note: str = ""
    clock: str | None = None
    is_unreadable: bool = False

    def render(self) -> str:
        """Format the violations with their records, then the note. Omits the first heading, which is in `reason`."""
        rows: list[str] = []
        for index, violation in enumerate(self.violations):
            if index > 0:
                rows.append(str(violation))
            rows.extend(f"  {event}" for event in violation.events)
        if self.note:
            rows.append(self.note)
        return "\n".join(rows)


def check_invariants(directory: Path, nodes: Sequence[str], has_drift: bool = False) -> InvariantResult:
    """Check Raft's invariants over the traces in `directory/<node>/`.

    The verdict is valid only if every node has a complete trace. Takes O(records) time; memory grows with the number of
    entries that are not covered by snapshots. A missing or damaged trace raises no error: the verdict is unknown,
    unless a violation is found that the gaps cannot explain. With `has_drift`, the nodes' times are not compared even
    if their traces name the same clock.
    """
    files = {node: directory / node / TRACE for node in nodes}
    absent = [
        node for node, file in files.items() if file.is_symlink() or not file.is_file() or not file.stat().st_size
    ]
    traces = Traces({node: file for node, file in files.items() if node not in absent})
    findings: dict[Finding, tuple[Sequence[int], dict[str, object]]] = {}
    gaps = TraceGaps(nodes)

    def report(finding: Finding, places: Sequence[int], **facts: object) -> None:
        findings.setdefault(finding, (places, facts))

    problem = f"the trace of {' and of '.join(absent)} is missing or empty" if absent else None
    records = 0
    note = ""
    clock = None
    is_unreadable = True
    try:
        clock, batches = traces.open(has_drift)
        note = "" if clock else NO_SHARED_CLOCK_NOTE
        rules = Rules(ClusterState(traces.nodes, absent, traces.ends_at if clock else None, report))
        for batch in batches:
            records += len(batch)
            gaps.observe(batch)
            rules.observe(batch)
        rules.finish()
        is_unreadable = False
        problem = problem or "; ".join(gaps.describe(findings)) or None
    except TraceError as error:
        problem = str(error)
    except OverflowError:
        problem = "a trace holds a number that is too large: hashes must fit a signed integer of 64 bits"
    note = "\n".join(filter(None, [note, *gaps.notes()]))
    first_by_property: dict[Property, InvariantViolation] = {}
    for finding, (places, facts) in findings.items():
        if finding.property not in first_by_property and finding not in gaps.unreliable_findings():
            nodes = [traces.where(place)[0] for place in places or [0]]
            sentence = finding.sentence({**facts, "first_node": nodes[0], "last_node": nodes[-1]})
            first_by_property[finding.property] = InvariantViolation(
                finding.property, sentence, _quote_records(traces, places)
            )
    violations = tuple(sorted(first_by_property.values(), key=lambda violation: violation.property in _LISTED_LAST))
    if violations:
        reason = f"Raft's invariants do not hold. {violations[0]}."
        return InvariantResult(Verdict.INVALID, reason, violations, records, note, clock)
    if problem is not None:
        reason = f"Raft's invariants are not known to hold: {problem}"
        return InvariantResult(Verdict.UNKNOWN, reason, (), records, note, is_unreadable=is_unreadable)
    return InvariantResult(
        Verdict.VALID, f"Raft's invariants hold in {records} records of {len(nodes)} nodes", (), records, note
    )


def _quote_records(traces: Traces, places: Sequence[int]) -> tuple[str, ...]:
    """Return the file, line number and text of the record at each place, skipping place 0 (no record)."""
    located = [(*traces.where(place), traces.text(place)) for place in places if place]
    return tuple(f"{node}/{TRACE}:{line} {text}" for node, line, text in located)


class TraceGaps:
    """A record of which kinds of records and which optional fields the traces contain."""

    def __init__(self, nodes: Collection[str]) -> None:
        self._kinds: set[str] = set()
        self._traced = set(nodes)
        self._voters: set[str] = set()
        self._named: dict[str, set[str]] = {field: set() for field in _NODE_NAME_FIELDS}
        self._shows_votes = self._lacks_hash = self._lacks_state_hash = False

    def observe(self, batch: Batch) -> None:
        """Note which record kinds, optional fields and node names occur in the batch, to detect gaps later."""
        self._kinds |= {record.kind for record in batch}
        self._shows_votes = self._shows_votes or any(record.vote is not None for record in batch)
        for record in batch:
            if record.hash is None and record.kind in ("append", "apply"):
                self._lacks_hash = True
            if record.state_hash is None and record.kind == "apply":
                self._lacks_state_hash = True
            if record.config:
                self._voters.update(record.config, record.outgoing or ())
            if record.acked_to is not None:
                self._named["acked_to"].add(record.acked_to)
            if record.candidate is not None:
                self._named["candidate"].add(record.candidate)
            if record.answered_by:
                self._named["answered_by"].update(record.answered_by)

    def describe(self, findings: Collection[Finding]) -> Iterator[str]:
        """Yield a message for each gap that prevents a valid verdict, given the findings of the rules."""
        if missing := self._missing_kinds():
            yield f"no trace has a record of the kind {' or '.join(missing)}"
        if not self._voters:
            yield "no record names the voters in `config`"
        if untraced := self._names_without_trace(self._voters):
            yield f"the voter {untraced[0]} has no trace; directories must have the names that `config` has"
        for field, finding in _NODE_NAME_FIELDS.items():
            if finding in findings and self._is_misnamed(field):
                yield f"`{field}` names {min(self._named[field])}, which has no trace; use the names of the directories"
        if self._lacks_hash:
            yield "append or apply records lack `hash`, so Log Matching and State Machine Safety are undecided"
        if self._lacks_state_hash:
            yield "apply records lack `state_hash`, so Deterministic State Machines is undecided"

    def unreliable_findings(self) -> Iterator[Finding]:
        """Yield the findings that may be caused by a gap in the traces rather than by a real violation."""
        for kind in self._missing_kinds():
            yield from _EXPECTED_KINDS[kind]
        if not self._voters:
            yield from (Finding.ELECTED_BY_FEW, Finding.COMMITTED_BY_FEW)
        yield from (finding for field, finding in _NODE_NAME_FIELDS.items() if self._is_misnamed(field))
        if not self._shows_votes:
            yield Finding.VOTE_LOST
        if self._lacks_hash:
            yield Finding.REPLIED_FOR_OTHER_ENTRY
        if "persist" in self._kinds:
            yield from _NEED_EXACT_STATES

    def notes(self) -> Iterator[str]:
        """Yield a note for each check that was skipped but does not prevent a valid verdict."""
        if "vote" in self._kinds and not self._shows_votes:
            yield "not checked, since no record has the field `vote`: whether a restarted node remembers its vote"

    def _is_misnamed(self, field: str) -> bool:
        """Return whether the field has names, but never that of a traced node.

        A field that is wrong in only some records is not noticed, and may cause a false violation.
        """
        return 0 < len(self._named[field]) == len(self._names_without_trace(self._named[field]))

    def _names_without_trace(self, names: Collection[str]) -> list[str]:
        """Return, sorted, the names of nodes that have no trace. A suffix after "/" is ignored."""
        return sorted(name for name in names if name.partition("/")[0] not in self._traced)

    def _missing_kinds(self) -> list[str]:
        """Return the expected record kinds that no trace contains. `persist` counts as `save`."""
        seen = self._kinds | {"save"} if "persist" in self._kinds else self._kinds
        return [kind for kind in _EXPECTED_KINDS if kind not in seen]
