"""Check Raft's invariants over the traces of a cluster: figure 3 of the paper, and the properties behind it.

This finds violations that no client saw. Only traces are read, each record once. A node without a trace is assumed to
have behaved correctly.
"""

from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.raft.cluster_state import ClusterState
from splitbrain.checkers.raft.rules import Rules
from splitbrain.checkers.raft.trace import TraceError, Traces
from splitbrain.checkers.raft.trace_gaps import Coverage
from splitbrain.checkers.raft.violations import Finding, Property
from splitbrain.checkers.result import Verdict

TRACE = "trace.jsonl"
NEED_A_CLOCK = "not checked, since the traces share no clock: what was durable at a commit, and how fresh reads were"

_LISTED_LAST = (Property.HONEST_ACKS, Property.EXECUTED_ONCE)
"""The first violation is a failure's signature. It must be the same whether or not traces can show these."""


class InvariantViolation(msgspec.Struct, frozen=True):
    """A violated property, and the records that show it, each as `<node>/trace.jsonl:<line> <record>`.

    `rule` is how signatures name it.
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
        """Return the records of all violations, and what was not checked. The reason has the first violation itself."""
        rows = [row for one in self.violations for row in (str(one), *(f"  {event}" for event in one.events))][1:]
        return "\n".join([*rows, *([self.note] if self.note else [])])


def check_invariants(directory: Path, nodes: Sequence[str]) -> InvariantResult:
    """Return whether Raft's invariants hold in the traces in `directory/<node>/`.

    Valid only if every node has a whole trace. O(records) time; memory grows with the entries that are in no snapshot.
    """
    files = {node: directory / node / TRACE for node in nodes}
    absent = [node for node, file in files.items() if file.is_symlink() or not file.is_file()]
    traces = Traces({node: file for node, file in files.items() if node not in absent})
    found: dict[Finding, tuple[Sequence[int], dict[str, object]]] = {}
    coverage = Coverage(nodes)

    def report(finding: Finding, places: Sequence[int], **facts: object) -> None:
        found.setdefault(finding, (places, facts))

    problem = f"the trace of {' and of '.join(absent)} is missing" if absent else None
    records, note = 0, ""
    try:
        clock, batches = traces.open()
        note = "" if clock else NEED_A_CLOCK
        rules = Rules(ClusterState(traces.nodes, absent, traces.ends_at if clock else None, report))
        for batch in batches:
            records += len(batch)
            coverage.observe(batch)
            rules.observe(batch)
        rules.finish()
        problem = problem or "; ".join(coverage.gaps(found)) or None
    except TraceError as error:
        problem = str(error)
    except OverflowError:
        problem = "a trace holds a number that is too large: hashes must fit a signed integer of 64 bits"
    note = "\n".join(filter(None, [note, *coverage.notes()]))
    firsts: dict[Property, InvariantViolation] = {}
    for finding, (places, facts) in found.items():
        if finding.property not in firsts and finding not in coverage.unfounded():
            words = finding.rule(facts), finding.sentence(facts)
            firsts[finding.property] = InvariantViolation(finding.property, *words, _events(traces, places))
    violations = tuple(sorted(firsts.values(), key=lambda one: one.property in _LISTED_LAST))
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


def _events(traces: Traces, places: Sequence[int]) -> tuple[str, ...]:
    """Return the records at these places; place 0 is none."""
    wheres = [(*traces.where(place), traces.text(place)) for place in places if place]
    return tuple(f"{node}/{TRACE}:{line} {text}" for node, line, text in wheres)
