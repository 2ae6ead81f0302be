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
from splitbrain.harness.checks.node_exits import ExitRow
from splitbrain.harness.cluster.ledger import LOGS
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.environments.sim.programs.output import PrintedLine, read_printed_lines
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nemesis.faults.events import EventFault, correct_delay
from splitbrain.harness.nemesis.impact import FaultRow, fault_rows
from splitbrain.harness.nodes.location import describe_status
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import MAX_INTEGER, BadRecord, Integer, node_files, require_file
from splitbrain.harness.store import HISTORY, PRINTED_LINES
from splitbrain.harness.stored_runs.logs import read_log_times, read_logs
from splitbrain.harness.stored_runs.run import (
    SavedResults,
    SavedTest,
    convert_or_none,
    read_events,
    read_results,
    read_test,
)
from splitbrain.harness.stored_runs.samples import read_samples

_MAX_OPERATIONS = 24
_MAX_CONTEXT_ENTRIES = 20
"""How many of the latest fault and node events are shown."""
_MAX_PRINTED_LINES = 20
"""Printed lines have a separate limit, so that they never displace a fault."""

_SMALL_HISTORY_BYTES = 1 << 20
_MAX_TRACE_LINE_BYTES = 1 << 16

Kind = Literal["fault", "heal", "point", "node", "exit", "output", "operation", "violation", "omitted"]


class TimelineEntry(msgspec.Struct, frozen=True):
    """A line of a timeline. An operation is placed at its invocation. `is_evidence` marks proof of the violation.

    `node` is set if the entry is about only that node. The time is infinite if it is not known.
    """

    time_s: float
    kind: Kind
    text: str
    is_evidence: bool = False
    node: str = ""

    def __str__(self) -> str:
        time = f"{self.time_s:8.3f} s" if math.isfinite(self.time_s) else f"{'?':>8} s"
        return f"{'*' if self.is_evidence else ' '} {time}  {self.kind:<9}  {self.text}"


def timeline(run: Path, signature: Signature | None = None) -> list[TimelineEntry]:
    """Return the events that led to the violation with that signature, by default the first. Empty if there is none.

    Earlier violations of other checks are among the events.
    """
    results = read_results(run)
    check = signature.checker if signature else None
    results = results and results.with_failure_first(signature)
    if results is None or (violation := _find_violation(results, check)) is None:
        return []
    check = check or _first_failed_check(results)
    violation_entry = _build_check_entry(run, results, check, violation)
    end_s = math.inf if violation_entry is None else violation_entry.time_s
    operations = [entry for entry in _build_operation_entries(run, violation.window) if entry.time_s <= end_s]
    earlier = [entry for entry in find_earlier_violations(results, check).values() if entry.time_s <= end_s]
    printed = _build_output_entries(run, violation.window, end_s)
    entries = [*_build_context_entries(run, results, end_s), *operations, *printed, *earlier]
    entries.sort(key=lambda entry: entry.time_s)
    return [*entries, violation_entry] if violation_entry else entries


def list_all_events(run: Path, results: SavedResults | None) -> list[TimelineEntry]:
    """Return all of a run's faults, node events and violations, with the operations of its counterexamples."""
    results = results or SavedResults(Verdict.UNKNOWN, "", faults=_recover_faults(run))
    entries = [*(entry for entry, _ in _build_spans(run, results)), *_build_process_entries(run, results)]
    for point in (row.point for row in results.fault_rows if row.point):
        text = short(f"{point.node} is held at `{point.name}`, on {point.path}")
        entries.append(TimelineEntry(_to_seconds(point.time_ns), "point", text, node=point.node))
    for name in results.checks:
        if (violation := _find_violation(results, name)) is not None:
            entries += _build_operation_entries(run, violation.window, max_operations=len(violation.window))
            entries.append(_build_check_entry(run, results, name, violation) or _build_undated_entry(results, name))
    return sorted(dict.fromkeys(entries), key=lambda entry: entry.time_s)


def _recover_faults(run: Path) -> object:
    """Return the faults of a run that has no results, as those would have them."""
    return msgspec.json.decode(msgspec.json.encode(fault_rows(read_events(run / HISTORY) or ())))


def _build_undated_entry(results: SavedResults, check: str) -> TimelineEntry:
    return TimelineEntry(math.inf, "violation", short(results.checks[check].reason, 300), True)


def shorten(entries: Sequence[TimelineEntry], max_entries: int) -> list[TimelineEntry]:
    """Return the latest entries, without operations. Printed lines get only the room that the others leave."""
    indexes = [index for index, entry in enumerate(entries) if entry.kind not in ("operation", "omitted")]
    indexes.sort(key=lambda index: entries[index].kind != "output")
    return [entries[index] for index in sorted(indexes[-max_entries:])]


def find_fatal_line_s(run: Path, results: SavedResults, check: str) -> float | None:
    """Return when a node printed the line that made this check fail, if that is how it failed, and that is known."""
    if check != LOGS or (cited := logs.find_cited_line(run, results)) is None:
        return None
    if cited.path.with_name(PRINTED_LINES).exists():
        return logs.find_printed_s(cited)
    line = next(islice(read_logs(run, results.origin).get(cited.path, ()), cited.number - 1, None), None)
    return line.time_s if line and math.isfinite(line.time_s) else None


def _build_check_entry(run: Path, results: SavedResults, check: str, violation: _Violation) -> TimelineEntry | None:
    if (printed_s := find_fatal_line_s(run, results, check)) is not None:
        return TimelineEntry(printed_s, "violation", short(violation.rule, 300), True)
    return _build_violation_entry(violation, results.origin)


def find_earlier_violations(results: SavedResults, check: str) -> dict[str, TimelineEntry]:
    """Return an entry for each check that was violated before this one. A violation without a time comes last."""
    entries = {}
    end_s = violation_s(results, check)
    for name in results.checks:
        violation = _find_violation(results, name)
        entry = violation and _build_violation_entry(violation, results.origin)
        if entry and (end_s is None or entry.time_s < end_s):
            entries[name] = TimelineEntry(entry.time_s, "violation", f"check {_label(results, name)}: {entry.text}")
    return entries


def _label(results: SavedResults, check: str) -> str:
    """Return the name of a failed check for people. That of the history is named after its promise."""
    isolation = results.checks[check].isolation
    violation = _find_violation(results, check) or _Violation()
    level = isolation.level if isolation else None
    return short(name_promise(violation.model, isolation=level) if check == "linearizable" else check)


def violation_s(results: SavedResults, check: str) -> float | None:
    """Return the time of that check's violation, or None if it has no time, as with a failure to recover."""
    violation = _find_violation(results, check)
    entry = violation and _build_violation_entry(violation, results.origin)
    return entry.time_s if entry else None


def find_violation_period(results: SavedResults, check: str) -> tuple[float, float]:
    """Return the times of the first call of that check's counterexample, and of its violation; infinite if unknown."""
    calls = (op.call_time for op in (_find_violation(results, check) or _Violation()).window)
    begin_s = min((_to_seconds(time_ns) for time_ns in calls if time_ns is not None), default=math.inf)
    return begin_s, math.inf if (end_s := violation_s(results, check)) is None else end_s


def list_counterexample_calls(results: SavedResults, check: str | None) -> Sequence[Call]:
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
        text = first.sentence
        times_s = [record.time_s(origin) for record in records if record]
    else:
        times_ns = [violation.time_ns, *(op.return_time or op.call_time for op in violation.window)]
        text = violation.rule
        times_s = [time_ns / 1e9 for time_ns in times_ns if time_ns is not None]
    return TimelineEntry(max(times_s), "violation", short(text, 300), True) if times_s else None


# -- operations --------------------------------------------------------------------------------------------------------


def _build_operation_entries(
    run: Path, window: Sequence[Call], max_operations: int = _MAX_OPERATIONS
) -> Iterator[TimelineEntry]:
    """Yield the operations of the counterexample, and all other operations if the test is a short script."""
    test = read_test(run)
    evidence = {(op.process, op.call_time): op for op in window[-max_operations:]}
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
        TimelineEntry(time_ns / 1e9, "output", short(f"{node}: {outputs[node][index].text}"), node=node)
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
    traced = list(_build_node_entries(run, results.origin))
    events = [*(traced or _build_election_entries(run, results)), *_build_exit_entries(run, results)]
    events += _build_power_entries(run, results)
    return [*((entry, -math.inf) for entry in events), *build_fault_entries(run, results)]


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
                yield TimelineEntry(record.time_s(origin), "node", short(f"{record.node} {text}"), node=record.node)


def _build_election_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield an entry when a node was first seen to lead: by the samples of its status, or else around the faults."""
    claims = [(sample.time / 1e9, sample.node, sample.term if sample.leads else None) for sample in read_samples(run)]
    nodes = {node for row in results.fault_rows for leaders in row.effect.leaders for node in leaders}
    for row in () if claims else results.fault_rows:
        for time_s, leaders, term in zip((row.begin, row.end), row.effect.leaders, row.effect.terms, strict=False):
            claims += [(time_s or 0, node, term if node in leaders else None) for node in sorted(nodes)]
    terms: dict[str, int | None] = {}
    for time_s, node, led_term in sorted(claims, key=lambda claim: claim[0]):
        if led_term is not None and led_term != terms.get(node):
            yield TimelineEntry(
                time_s, "node", short(f"{node} leads" + (f" term {led_term}" if led_term else "")), node=node
            )
        # A leader that gave no answer in between has not been elected again, if its term is the same.
        terms[node] = led_term if led_term is not None else terms.get(node) or None


def _build_exit_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield the exits that no fault explains. The results have the time at which each was noticed."""
    rows = convert_or_none(results.exits, list[ExitRow]) or ()
    times = read_log_times(run) if rows else {}
    for row in rows:
        exits = times.get(row.node, LogTimes()).exits
        times_s = (time_ns / 1e9 for time_ns, status in exits if row.status in (status, 128 - status))
        time_s = max((time_s for time_s in times_s if time_s <= row.time), default=row.time)
        text = f"{row.node} exits with {row.signal or f'status {row.status}'}" + (f": {row.cause}" if row.cause else "")
        yield TimelineEntry(time_s, "exit", short(text, 300), node=row.node)


def _build_power_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield the moment of each power failure. That is near the end of its fault, until which writes stay volatile."""
    rows = [row for row in results.fault_rows if "lost" in (row.evidence or {})]
    times = read_log_times(run) if rows else {}
    for row in rows:
        end_s = row.begin if row.end is None else row.end
        exits_s = [time_ns / 1e9 for node in row.nodes for time_ns, _ in times.get(node, LogTimes()).exits]
        time_s = max((time_s for time_s in exits_s if row.begin <= time_s <= end_s), default=end_s)
        yield TimelineEntry(time_s, "fault", short(f"the power of {', '.join(row.nodes)} fails"))


def _build_process_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield the starts of the nodes' processes, and the exits that faults explain."""
    known = {(entry.node, entry.time_s) for entry in _build_exit_entries(run, results)}
    for node, times in read_log_times(run).items():
        yield from (
            TimelineEntry(time_ns / 1e9, "node", short(f"{node} starts"), node=node) for time_ns in times.starts
        )
        for time_ns, status in times.exits:
            if (node, time_ns / 1e9) not in known:
                yield TimelineEntry(time_ns / 1e9, "exit", short(f"{node} {describe_status(status)}"), node=node)


def first_leader(run: Path) -> str | None:
    """Return the node that won the first election of a simulated run."""
    records = (record for trace in node_files(run, "trace.jsonl") for record in _read_notable_events(trace))
    return min(
        ((record.time_ns, record.node) for record in records if record.kind == "become_leader"), default=(0, None)
    )[1]
