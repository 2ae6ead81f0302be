"""Build the timeline of a failing run: faults, node events, printed lines and the relevant operations, in one list.

It is read from the run's files, which are untrusted. Times are those of the history.
"""

from __future__ import annotations

import math
import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import islice
from pathlib import Path
from typing import Literal

import msgspec
from msgspec.structs import replace

from splitbrain.checkers import formats
from splitbrain.checkers.history import HistoryError, Process
from splitbrain.checkers.models import name_promise
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks import logs
from splitbrain.harness.cluster.ledger import LOGS
from splitbrain.harness.environments.sim.programs.output import PrintedLine, read_printed_lines
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.faults.events import EventFault, correct_delay
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.signature import Signature
from splitbrain.harness.store import HISTORY, PRINTED_LINES
from splitbrain.harness.stored_runs.run import SavedResults, SavedTest, convert_or_none, read_results, read_test
from splitbrain.harness.untrusted import MAX_INTEGER, BadRecord, Integer, node_files, require_file

_MAX_OPERATIONS = 24
_MAX_CONTEXT_ENTRIES = 20
"""How many of the latest fault and node events are shown."""
_MAX_PRINTED_LINES = 20
"""Printed lines have a separate limit, so that they never displace a fault."""

_SMALL_HISTORY_BYTES = 1 << 20
_MAX_TRACE_LINE_BYTES = 1 << 16

Kind = Literal["fault", "heal", "node", "output", "operation", "violation", "omitted"]


class TimelineEntry(msgspec.Struct, frozen=True):
    """A line of a timeline. An operation is placed at its invocation. `is_evidence` marks proof of the violation."""

    time_s: float
    kind: Kind
    text: str
    is_evidence: bool = False

    def __str__(self) -> str:
        return f"{'*' if self.is_evidence else ' '} {self.time_s:8.3f} s  {self.kind:<9}  {self.text}"


def timeline(run: Path, signature: Signature | None = None) -> list[TimelineEntry]:
    """Return the events that led to the violation with that signature, by default the first. Empty if there is none.

    Earlier violations of other checks are among the events.
    """
    results, check = read_results(run), signature.checker if signature else None
    results = results and results.with_failure_first(signature)
    if results is None or (violation := _find_violation(results, check)) is None:
        return []
    check = check or _first_failed_check(results)
    violation_entry = _build_violation_entry(violation, results.origin)
    if (printed_s := find_fatal_line_s(run, results, check)) is not None:
        violation_entry = TimelineEntry(printed_s, "violation", short(violation.rule, 300), True)
    end_s = math.inf if violation_entry is None else violation_entry.time_s
    operations = [entry for entry in _build_operation_entries(run, violation.window) if entry.time_s <= end_s]
    earlier = [entry for entry in find_earlier_violations(results, check).values() if entry.time_s <= end_s]
    printed = _build_output_entries(run, violation.window, end_s)
    entries = [*_build_context_entries(run, results, end_s), *operations, *printed, *earlier]
    entries.sort(key=lambda entry: entry.time_s)
    return [*entries, violation_entry] if violation_entry else entries


def shorten(entries: Sequence[TimelineEntry], max_entries: int) -> list[TimelineEntry]:
    """Return the latest entries, without operations. Printed lines get only the room that the others leave."""
    indexes = [index for index, entry in enumerate(entries) if entry.kind not in ("operation", "omitted")]
    indexes.sort(key=lambda index: entries[index].kind != "output")
    return [entries[index] for index in sorted(indexes[-max_entries:])]


def find_fatal_line_s(run: Path, results: SavedResults, check: str) -> float | None:
    """Return when a simulated program printed the line that made this check fail, if that is how it failed."""
    if check != LOGS:
        return None
    return logs.find_printed_s(logs.find_cited_line(run, results))


def find_earlier_violations(results: SavedResults, check: str) -> dict[str, TimelineEntry]:
    """Return an entry for each check that was violated before this one. A violation without a time comes last."""
    entries, end_s = {}, violation_s(results, check)
    for name in results.checks:
        violation = _find_violation(results, name)
        entry = violation and _build_violation_entry(violation, results.origin)
        if entry and (end_s is None or entry.time_s < end_s):
            entries[name] = TimelineEntry(entry.time_s, "violation", f"check {_label(results, name)}: {entry.text}")
    return entries


def _label(results: SavedResults, check: str) -> str:
    """Return the name of a failed check for people. That of the history is named after its promise."""
    isolation, violation = results.checks[check].isolation, _find_violation(results, check) or _Violation()
    level = isolation.level if isolation else None
    return short(name_promise(violation.model, isolation=level) if check == "linearizable" else check)


def violation_s(results: SavedResults, check: str) -> float | None:
    """Return the time of that check's violation, or None if it has no time, as with a failure to recover."""
    violation = _find_violation(results, check)
    entry = violation and _build_violation_entry(violation, results.origin)
    return entry.time_s if entry else None


def list_counterexample_calls(results: SavedResults, check: str) -> Sequence[Call]:
    """Return the last operations of that check's counterexample, if it has one."""
    return (_find_violation(results, check) or _Violation()).window[-_MAX_OPERATIONS:]


def list_cited_nodes(results: SavedResults, check: str) -> set[str]:
    """Return the nodes whose trace records contradict that check's first invariant, if it has invariants."""
    invariants = (_find_violation(results, check) or _Violation()).invariants[:1]
    return {cited.partition("/")[0] for invariant in invariants for cited in invariant.records}


def _first_failed_check(results: SavedResults) -> str:
    return next(name for name, check in results.checks.items() if check.verdict is Verdict.INVALID)


def _to_seconds(time_ns: float) -> float:
    """Convert nanoseconds to seconds, clamping untrusted values so that they cannot overflow."""
    return max(-MAX_INTEGER, min(time_ns, MAX_INTEGER)) / 1e9  # a file may have integers that no float holds


# -- the violation -----------------------------------------------------------------------------------------------------


class Call(msgspec.Struct, frozen=True):
    """An operation, with its times in nanoseconds."""

    text: str
    process: Process
    call_time: float | None = None
    return_time: float | None = None


class _Invariant(msgspec.Struct, frozen=True):
    sentence: str
    records: Sequence[str]


class _Violation(msgspec.Struct, frozen=True):
    """The fields that a timeline needs, from any kind of violation."""

    rule: str = ""
    model: str = ""
    time_ns: Integer | None = None
    window: Sequence[Call] = ()
    invariants: Sequence[_Invariant] = ()


def _find_violation(results: SavedResults, check: str | None) -> _Violation | None:
    """Return the violation of the first failed check, or of the check named `check`. None if it did not fail.

    A violation that is absent or cannot be decoded is returned empty.
    """
    for name, saved_check in results.checks.items():
        if saved_check.verdict is Verdict.INVALID and check in (None, name):
            return convert_or_none(saved_check.violation, _Violation) or _Violation()
    return None


def _build_violation_entry(violation: _Violation, origin: Origin | None) -> TimelineEntry | None:
    """Return the entry for the violation itself, at the time of its latest evidence. None if it has no time."""
    if violation.invariants:
        if origin is not None and not origin.clock:
            return None
        first = violation.invariants[0]
        records = (_parse_trace_event(cited.partition(" ")[2]) for cited in first.records)
        text, times_s = first.sentence, [record.time_s(origin) for record in records if record]
    else:
        times_ns = [violation.time_ns, *(op.return_time or op.call_time for op in violation.window)]
        text, times_s = violation.rule, [time_ns / 1e9 for time_ns in times_ns if time_ns is not None]
    return TimelineEntry(max(times_s), "violation", short(text, 300), True) if times_s else None


# -- operations --------------------------------------------------------------------------------------------------------


def _build_operation_entries(run: Path, window: Sequence[Call]) -> Iterator[TimelineEntry]:
    """Yield the operations of the counterexample, and all other operations if the test is a short script."""
    test = read_test(run)
    evidence = {(op.process, op.call_time): op for op in window[-_MAX_OPERATIONS:]}
    scripted = {(op.process, op.call_time): op for op in _read_scripted_operations(run, test)}
    for op_id, op in (scripted | evidence).items():
        if op.call_time is not None:
            latency = (
                "no answer" if op.return_time is None else f"{_to_seconds(op.return_time - op.call_time) * 1e3:.1f} ms"
            )
            text = f"{short(op.text)}  ({_describe_first_node(op.process, test)}{latency})"
            yield TimelineEntry(_to_seconds(op.call_time), "operation", text, op_id in evidence)


def _read_scripted_operations(run: Path, test: SavedTest) -> list[Call]:
    """Return all operations of a test that scripts only a few; otherwise an empty list."""
    if not isinstance(test.operations, list) or len(test.operations) > _MAX_OPERATIONS:
        return []
    with suppress(BadRecord, HistoryError, OSError):
        require_file(run / HISTORY)
        if (run / HISTORY).stat().st_size <= _SMALL_HISTORY_BYTES:
            ops = islice(formats.read(run, truncated_tail="drop", keyed="no"), len(test.operations))
            return [Call(str(op), op.process, op.call_time, op.return_time if op.returned else None) for op in ops]
    return []


def _describe_first_node(process: Process, test: SavedTest) -> str:
    """Return the text that names the node which this process contacts first, or an empty string if unknown."""
    if isinstance(process, int) and test.concurrency and isinstance(test.nodes, list) and test.nodes:
        return f"asks {short(str(test.nodes[process % test.concurrency % len(test.nodes)]))} first, "
    return ""


# -- printed lines -----------------------------------------------------------------------------------------------------


def _build_output_entries(run: Path, window: Sequence[Call], end_s: float) -> list[TimelineEntry]:
    """Return the lines that simulated programs printed nearest to the violation, or to a call or return in `window`.

    Nodes take turns, so that a chatty one does not displace the others. One more entry counts the omitted lines.
    """
    outputs = {
        path.parent.name: [line for line in read_printed_lines(path) if line.time / 1e9 <= end_s]
        for path in node_files(run, PRINTED_LINES)
    }
    if not (lasts_s := [lines[-1].time / 1e9 for lines in outputs.values() if lines]):
        return []
    times_ns = [time_ns for op in window[-_MAX_OPERATIONS:] for time_ns in (op.call_time, op.return_time) if time_ns]
    moments_s = sorted([*map(_to_seconds, times_ns), max(lasts_s) if end_s == math.inf else end_s])
    ranked = [
        (turn, node, index)
        for node, lines in outputs.items()
        for turn, index in enumerate(_rank_lines(lines, moments_s)[:_MAX_PRINTED_LINES])
    ]
    shown = sorted((outputs[node][index].time, node, index) for _, node, index in sorted(ranked)[:_MAX_PRINTED_LINES])
    entries = [
        TimelineEntry(time_ns / 1e9, "output", short(f"{node}: {outputs[node][index].text}"))
        for time_ns, node, index in shown
    ]
    if omitted := sum(map(len, outputs.values())) - len(entries):
        entries.insert(0, TimelineEntry(entries[0].time_s, "omitted", f"{omitted:,} other printed lines"))
    return entries


def _rank_lines(lines: Sequence[PrintedLine], moments_s: Sequence[float]) -> list[int]:
    """Return the indexes of the lines, the nearest to any of these sorted moments first. Repeated texts come last."""

    def measure_distance_s(index: int) -> float:
        time_s = lines[index].time / 1e9
        position = bisect_left(moments_s, time_s)
        return min(abs(time_s - moment_s) for moment_s in moments_s[max(0, position - 1) : position + 1])

    indexes = sorted(range(len(lines)), key=lambda index: (measure_distance_s(index), -index))
    nearest = {lines[index].text: index for index in reversed(indexes)}
    return sorted(indexes, key=lambda index: nearest[lines[index].text] != index)


# -- faults and nodes --------------------------------------------------------------------------------------------------


def _build_context_entries(run: Path, results: SavedResults, end_s: float) -> list[TimelineEntry]:
    """Return the latest fault and node events up to `end_s`, and earlier faults that were still active.

    One more entry counts the omitted events.
    """
    spans = [
        *build_fault_entries(run, results),
        *((entry, -math.inf) for entry in _build_node_entries(run, results.origin)),
    ]
    spans = sorted((span for span in spans if span[0].time_s <= end_s), key=lambda span: span[0].time_s)
    earlier, last = spans[:-_MAX_CONTEXT_ENTRIES], [entry for entry, _ in spans[-_MAX_CONTEXT_ENTRIES:]]
    still_active = [entry for entry, until_s in earlier if until_s >= last[0].time_s][-_MAX_CONTEXT_ENTRIES:]
    if omitted := len(earlier) - len(still_active):
        last.insert(0, TimelineEntry(last[0].time_s, "omitted", f"{omitted} earlier fault and node events"))
    return [*still_active, *last]


def build_fault_entries(run: Path, results: SavedResults) -> Iterator[tuple[TimelineEntry, float]]:
    """Yield an entry for the start and the end of each fault, with the time until which the entry is relevant.

    The start is when the harness began to inject the fault: a node can still acknowledge a write just before it dies.
    """
    for row in read_fault_rows(run, results):
        text = short(f"{row.fault}: {row.resolved}") + ("" if row.proved else " (no evidence)")
        yield TimelineEntry(row.begin, "fault", text), math.inf if row.end is None else row.end
        if row.end is not None:
            yield TimelineEntry(row.end, "heal", f"{short(row.fault)} ends"), -math.inf


def read_fault_rows(run: Path, results: SavedResults) -> list[FaultRow]:
    """Return the run's faults. The delay of each triggered fault is measured in its node's trace, if there is one."""
    traces = {path.parent.name: path for path in node_files(run, "trace.jsonl")}

    @cache
    def read_times_s(node: str, kind: str) -> list[float]:
        return sorted(event.time_s(results.origin) for event in _read_events(traces[node], [kind]))

    def measure_ms(row: FaultRow, kind: str) -> float | None:
        times_s = read_times_s(row.nodes[0], kind)
        count = bisect_right(times_s, row.begin)
        return (row.begin - times_s[count - 1]) * 1e3 if count else None

    @cache
    def can_measure(node: str) -> bool:
        boot = next(_read_events(traces[node], ["boot"]), None) if node in traces else None
        return boot is not None and (boot.has_clock_of(results.origin) if results.origin else boot.clock == "virtual")

    return [
        replace(row, resolved=correct_delay(row.resolved, partial(measure_ms, row)))
        if row.fault == EventFault.name and row.nodes and can_measure(row.nodes[0])
        else row
        for row in results.fault_rows
    ]


class _TraceEvent(msgspec.Struct, frozen=True):
    """The fields of a trace event that a timeline needs."""

    node: str
    kind: str
    time_ns: Integer
    term: int = 0
    role: str = ""
    last: int = 0
    index: int | None = None
    config: Sequence[str] = ()
    outgoing: Sequence[str] = ()
    learners: Sequence[str] = ()
    clock: str | None = None

    def time_s(self, origin: Origin | None) -> float:
        """Return the event's time in seconds since the run began."""
        return _to_seconds(self.time_ns - (origin.monotonic_ns if origin else 0))

    def has_clock_of(self, origin: Origin | None) -> bool:
        """Return False if the event names the clock of another machine, whose times say nothing about the order."""
        return origin is None or self.clock in (None, origin.clock)

    def text(self) -> str | None:
        """Describe the event as a phrase that follows the node's name, or return None if timelines omit it."""
        match self.kind:
            case "become_leader":
                return f"leads term {self.term}"
            case "truncate":
                return f"truncates its log from entry {self.index} on"
            case "boot":
                return f"restarts in term {self.term}, with a log up to entry {self.last}"
            case "snapshot_install":
                return f"installs a snapshot up to entry {self.index}"
            case "config" if self.role == "leader":
                parts = {"voters": self.config, "outgoing": self.outgoing, "learners": self.learners}
                return "configures " + "; ".join(f"{name} {', '.join(nodes)}" for name, nodes in parts.items() if nodes)
        return None


def _parse_trace_event(line: str | bytes) -> _TraceEvent | None:
    try:
        return msgspec.json.decode(line, type=_TraceEvent)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None


def _read_notable_events(trace: Path) -> Iterator[_TraceEvent]:
    """Yield the elections, truncations, boots, snapshot installations and configuration changes in a trace."""
    return _read_events(trace, ("become_leader", "truncate", "boot", "snapshot_install", "config"))


def _read_events(trace: Path, kinds: Sequence[str]) -> Iterator[_TraceEvent]:
    """Yield the events of these kinds in a trace."""
    is_wanted = re.compile(f'"kind": ?"(?:{"|".join(map(re.escape, kinds))})"'.encode()).search
    with suppress(OSError), trace.open("rb") as file:
        lines = iter(lambda: file.readline(_MAX_TRACE_LINE_BYTES), b"")
        yield from filter(None, map(_parse_trace_event, filter(is_wanted, lines)))


def _build_node_entries(run: Path, origin: Origin | None) -> Iterator[TimelineEntry]:
    """Yield an entry for each notable trace event, except first boots and events timed by another machine's clock."""
    for trace in node_files(run, "trace.jsonl"):
        for index, record in enumerate(_read_notable_events(trace)):
            if not record.has_clock_of(origin):
                break
            if (index or record.kind != "boot") and (text := record.text()):
                yield TimelineEntry(record.time_s(origin), "node", short(f"{record.node} {text}"))


def first_leader(run: Path) -> str | None:
    """Return the node that won the first election of a simulated run."""
    records = (record for trace in node_files(run, "trace.jsonl") for record in _read_notable_events(trace))
    return min(
        ((record.time_ns, record.node) for record in records if record.kind == "become_leader"), default=(0, None)
    )[1]
