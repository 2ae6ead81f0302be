"""Collect the content of a report from the files of a run, or from any history.

What a run's results say is not checked again. Only a mere history is checked, and so is that of an old run, whose
results have no counterexample.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from contextlib import suppress
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import asdict

from splitbrain.checkers import formats, models
from splitbrain.checkers.budget import Budget, Meter, PausableClock
from splitbrain.checkers.formats.files import history_in
from splitbrain.checkers.formats.reader import USUAL
from splitbrain.checkers.history import History
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS
from splitbrain.checkers.history.operation import STATUSES, HistoryError
from splitbrain.checkers.inference.check import AUTO, ModelCheck
from splitbrain.checkers.inference.initial_value import read_initial_value
from splitbrain.checkers.linearizability.counterexample import serialize as explained
from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.models.normalize_replies import normalize_history
from splitbrain.checkers.result import Counterexample, IsolationAnomaly, Result, Verdict
from splitbrain.harness.catalogue.isolation import recorded_isolation
from splitbrain.harness.catalogue.run_files import load_row
from splitbrain.harness.catalogue.saved_run import (
    SavedResults,
    SavedTest,
    convert_or_none,
    read_events,
    read_results,
    read_test,
)
from splitbrain.harness.escape import shell
from splitbrain.harness.nemesis.fault_results import FaultRow, fault_rows
from splitbrain.harness.options import subject
from splitbrain.harness.report.html import Table
from splitbrain.harness.report.page import failure_context
from splitbrain.harness.report.page.columns import Scale, columns, thinned
from splitbrain.harness.report.page.data import ClockErrorPeriod, FaultPeriod, NodeTimeline, PageData, Window
from splitbrain.harness.report.page.document import PageText, document
from splitbrain.harness.report.page.evidence import also_found, counterexample, not_served, other, timeline_section
from splitbrain.harness.report.page.logs import logs
from splitbrain.harness.report.page.nodes import node
from splitbrain.harness.report.page.series import series
from splitbrain.harness.report.page.spans import Spans
from splitbrain.harness.report.run_listing import words
from splitbrain.harness.report.run_text import meaning
from splitbrain.harness.run.timeline import timeline
from splitbrain.harness.signature import Signature
from splitbrain.harness.store import DEFINITION, HISTORY, RESULTS, SUMMARY
from splitbrain.harness.test import replay_command
from splitbrain.harness.untrusted_files import BadRecord, node_files
from splitbrain.harness.workloads import WORKLOADS

_Example = Counterexample | IsolationAnomaly
_CHECK_LIMIT_S = 120.0
_GLANCE_S = 2.0
"""For a run that is still under way, whose page is made again every few seconds."""

_FAILED_OPERATIONS = 5
_PRUNED = "The history was not kept, so this shows the results alone. A plan keeps it with `keep.valid`."


class Report(NamedTuple):
    """The content of a report on one run or history, to be written as a page or drawn as an image."""

    story: PageText
    data: PageData

    def page(self) -> str:
        """Return the page as HTML."""
        return document(self.story, self.data)


class FileMeaning(NamedTuple):
    """What the options of `splitbrain check` say about a file."""

    conventions: formats.Conventions = USUAL
    model: str = AUTO
    init: str = "null"
    isolation: str | None = None

    @property
    def flags(self) -> list[str]:
        """Those that differ from the defaults, as a shell takes them."""
        usual, given = (one._asdict() | asdict(one.conventions) for one in (GUESSED, self))
        named = [(name, value) for name, value in given.items() if isinstance(value, str) and value != usual[name]]
        named += [("field", f"{role}={name}") for role, name in self.conventions.fields.items()]
        return [f"--{'format' if name == 'form' else name.replace('_', '-')} {shell(value)}" for name, value in named]


GUESSED = FileMeaning()


def report(path: Path, meant: FileMeaning = GUESSED, signature: Signature | None = None) -> Report:
    """Return the report on a run directory, or on a history in any format that `splitbrain check` reads.

    The report on a run is about the violation with that `signature`, by default the first. Raises `HistoryError` if it
    cannot be read, and `ModelError` for a model or initial value that does not fit.
    """
    file = history_file(path)
    return _of_run(path, signature) if file is None else _of_file(file, meant)


def history_file(path: Path) -> Path | None:
    """Return the file itself, or the history in a directory of another tool, such as Jepsen; None for a run."""
    if not path.is_dir():
        return path
    if not any((path / name).exists() for name in (HISTORY, DEFINITION, RESULTS, SUMMARY)):
        with suppress(HistoryError):
            return Path(history_in(path))
    return None


def _of_run(directory: Path, signature: Signature | None) -> Report:
    results, test = read_results(directory) or _results_of_row(directory), read_test(directory)
    results = results and results.with_failure_first(signature)
    is_pruned = results is not None and not (directory / HISTORY).exists()
    history = (
        History.of_events([], HISTORY) if is_pruned else formats.read(directory, truncated_tail="drop", keyed="no")
    )
    scale = Scale.of(history)
    rows = results.fault_rows if results else fault_rows(read_events(directory / HISTORY) or ())
    faults = list(map(_fault, rows))
    isolation = recorded_isolation(directory)
    example = _counterexample(history, results, test, isolation)
    spans = Spans(history, scale)
    data = _data(history, spans, scale, faults, example, test, _nodes(directory, results, faults))
    story = PageText(
        title=f"{directory.parent.name} {directory.name}: {results.verdict if results else 'incomplete'}",
        verdict=results.verdict if results else "incomplete",
        heading=meaning(results.verdict, _broken(results), isolation) if results else "no results yet",
        sentence=results.reason if results else "The run is under way, or it ended before it was checked.",
        notes=[
            _setting(results.operations if results and is_pruned else spans.counts(), test),
            *([_PRUNED] if is_pruned else []),
            *_notes(history, data),
        ],
        commands=_commands(directory, results, test),
        evidence=_evidence(results, example, history, data) + _other_evidence(results),
        timeline=timeline_section(timeline(directory)),
        tables=_tables(results, faults),
        logs=logs(directory, results.origin if results else None, data.window),
    )
    return Report(story, data)


def _results_of_row(directory: Path) -> SavedResults | None:
    """Return the results of a run of which only the row was kept."""
    try:
        row = load_row(directory)
    except BadRecord:
        return None
    return SavedResults(
        verdict=row.verdict.verdict,
        reason=row.reason,
        operations=row.operations,
        leader_changes=row.leader_changes,
        seed=row.seed,
        version=row.version,
        command=row.command,
    )


def _of_file(path: Path, meant: FileMeaning) -> Report:
    if meant.model != AUTO:
        models.get(meant.model)
    reading = formats.load(path, meant.conventions)
    history = reading.history
    result = _judged(reading, meant, Budget(seconds=_CHECK_LIMIT_S))
    if result.violation is not None and "dequeue" in result.violation.judge.operations:
        history = normalize_history(history, result.violation.judge)  # the window has a drain as its dequeues
    scale = Scale.of(history)
    example = _found(result)
    data = _data(history, Spans(history, scale), scale, [], example, None, [])
    story = PageText(
        title=f"{path.name}: {result.verdict}",
        verdict=result.verdict,
        heading=meaning(result.verdict, (), meant.isolation),
        sentence=result.reason,
        notes=_notes(history, data),
        commands=[("check again", " ".join(["splitbrain check", shell(str(path)), *meant.flags]))],
        evidence=counterexample(example, []) if example else "",
        tables=[],
        logs=[],
    )
    return Report(story, data)


def _counterexample(
    history: History, results: SavedResults | None, test: SavedTest, isolation: str | None
) -> _Example | None:
    """Return the counterexample of a run that failed, or one that shows at a glance if there are no results yet."""
    if results is None:
        return _found(_checked(history, _GLANCE_S, test.workload, isolation))
    if "linearizable" not in _broken(results):
        return None
    saved = results.checks["linearizable"].violation
    if saved is None:
        return _found(_checked(history, _CHECK_LIMIT_S, test.workload, isolation))
    return convert_or_none(saved, Counterexample) or convert_or_none(saved, IsolationAnomaly)


def _found(result: Result) -> _Example | None:
    return result.anomaly if result.violation is None else explained.serialize_violation(result.violation)


def _checked(history: History, limit_s: float, workload: str = "", isolation: str | None = None) -> Result:
    """Return the result of the workload's own check. Code that a run names is not loaded: its model is guessed."""
    budget = Budget(seconds=limit_s)
    if workload in WORKLOADS or workload in WORKLOADS.installed:
        own = WORKLOADS.find(workload)()
        own.isolation = isolation
        return own.check(history, budget)
    return _judged(formats.Reading(history, "jsonl", keyed=False), GUESSED, budget)


def _judged(reading: formats.Reading, meant: FileMeaning, budget: Budget) -> Result:
    """Return what `splitbrain check` says. Where it would ask: unknown, or `ModelError` for a model or level."""
    initial = read_initial_value(meant.init, DEFAULT_LIMITS)
    try:
        return (
            ModelCheck(reading, meant.model, initial, Meter(budget, PausableClock()), isolation=meant.isolation)
            .judged()
            .result
        )
    except ModelError as error:
        if meant.model != AUTO or meant.isolation is not None:
            raise
        return Result(verdict=Verdict.UNKNOWN, reason=str(error), engine="none", operations=len(reading.history))


def _broken(results: SavedResults) -> list[str]:
    return [name for name, one in results.checks.items() if one.verdict is Verdict.INVALID]


def _data(
    history: History,
    spans: Spans,
    scale: Scale,
    faults: Sequence[FaultPeriod],
    example: _Example | None,
    test: SavedTest | None,
    nodes: Sequence[NodeTimeline],
) -> PageData:
    window = _places(history, [one.call_rank for one in example.window]) if example else []
    blocked = _places(history, [example.blocked.call_rank]) if isinstance(example, Counterexample) else window[-1:]
    places = thinned(len(history), blocked[0] if blocked else None, window)
    begin_ms, end_ms = spans.begin_ms[0] if spans else 0.0, spans.last_ms
    quantiles, rates = series(spans, begin_ms, end_ms)
    return PageData(
        begin_ms=begin_ms,
        end_ms=end_ms,
        unit="ms" if scale.timed else "events",
        workers=test.concurrency if test else None,
        operations=columns(list(history.at(places)), scale),
        quantiles=quantiles,
        rates=rates,
        faults=faults,
        nodes=nodes,
        window=_window(history, window, places, scale) if window else None,
    )


def _places(history: History, ranks: Sequence[int]) -> list[int]:
    """Return the places of the operations that were called at these ranks, in order. O(log n) each."""
    operations = history.operations
    found = sorted(bisect_left(operations, rank, key=attrgetter("call_rank")) for rank in ranks)
    return [place for place in found if place < len(operations)]  # results may be those of another history


def _window(history: History, window: Sequence[int], shown: Sequence[int], scale: Scale) -> Window:
    """Return the period of the operations at these places, and their indexes among the `shown` places."""
    operations = history.at(window)
    ends = [scale.return_ms(one) or scale.call_ms(one) for one in operations]
    return Window(min(map(scale.call_ms, operations)), max(ends), [bisect_left(shown, place) for place in window])


def _fault(row: FaultRow) -> FaultPeriod:
    end_ms = None if row.end is None else 1000 * row.end
    return FaultPeriod(1000 * row.begin, end_ms, row.asked, row.resolved, words(row.evidence or "none"))


def _nodes(directory: Path, results: SavedResults | None, faults: Sequence[FaultPeriod]) -> list[NodeTimeline]:
    """Return the nodes that have traces."""
    origin = results.origin if results else None
    traces = node_files(directory, "trace.jsonl")
    clocks = {path.parent.name: _clocks(path.parent.name, faults) for path in traces}
    found = (node(path.parent.name, path, origin, clocks[path.parent.name]) for path in traces)
    return [one for one in found if one is not None]


def _clocks(name: str, faults: Sequence[FaultPeriod]) -> list[ClockErrorPeriod]:
    """Return when the clock of a node was wrong, and by how much. A clock fault's target is `n1 -19.529 s; n2 ...`."""
    changes = [(fault, part.partition(" ")) for fault in faults for part in fault.target.split("; ")]
    return [
        ClockErrorPeriod(fault.begin_ms, fault.end_ms, change)
        for fault, (who, _, change) in changes
        if fault.request.startswith("clock") and who == name
    ]


def _notes(history: History, data: PageData) -> list[str]:
    """Return what the reader must know about the history, and about what is left out."""
    notes = [history.note] if history.note else []
    if len(data.operations.call_us) < len(history):
        shown = f"{len(data.operations.call_us):,} of {len(history):,}"
        notes.append(f"The charts show {shown} operations; rates, quantiles and the verdict include all of them.")
    if data.workers and not data.nodes:
        notes.append("There is no chart of the nodes, since they left no traces with times that match the history.")
    return notes


def _setting(counts: Mapping[Any, int], test: SavedTest) -> str:
    """Return the test in one line: `Tested: the built-in Raft, workload set, 5 sim nodes, seed 7; 9 operations`."""
    system = subject(test.system, test.mutant) if test.system else "unknown system"
    by_status = {status: counts.get(status, 0) for status in STATUSES}
    outcomes = ", ".join(f"{count:,} {status}" for status, count in by_status.items() if count)
    where = f"{test.node_count} {test.environment} nodes, seed {test.seed}"
    what = f"{system}, workload {test.workload or 'unknown'}, {where}"
    return f"Tested: {what}; {sum(by_status.values()):,} operations: {outcomes or 'none'}"


def _commands(directory: Path, results: SavedResults | None, test: SavedTest) -> list[tuple[str, str]]:
    commands = [("check again", f"splitbrain check {shell(str(directory))}")]
    if results and results.command and not (test.operations and results.verdict is Verdict.INVALID):
        commands.insert(0, ("run again", results.command))
    if (directory / "artefact.json").exists():
        commands.insert(0, ("replay", replay_command(str(directory), test)))
    return commands


def _evidence(
    results: SavedResults | None,
    example: _Example | None,
    history: History,
    data: PageData,
) -> str:
    if example is not None and data.window is not None:
        return counterexample(example, failure_context.during(data.window, data.faults, data.nodes, results))
    broken = [(name, one) for name, one in results.checks.items() if one.verdict is results.verdict] if results else []
    if results is None or results.verdict is Verdict.VALID or not broken:
        return ""
    name, found = broken[0]
    if name == "recovery":
        failed = [one for one in history.operations[-1000:] if one.status != "ok"][-_FAILED_OPERATIONS:]
        return not_served(
            failure_context.standstill(history.operations, Scale.of(history), data.faults, data.nodes), failed
        )
    return other(name, found.reason, found.detail)


def _other_evidence(results: SavedResults | None) -> str:
    """Return a section for each failure after the first, including those of other checks."""
    return (
        "".join(also_found(failure.reason, failure.detail) for failure in results.further_failures) if results else ""
    )


def _tables(results: SavedResults | None, faults: Sequence[FaultPeriod]) -> list[Table]:
    if results is None:
        return []
    checks = [(name, one.verdict, one.reason) for name, one in results.checks.items()]
    rows = [
        (_seconds(fault.begin_ms), _seconds(fault.end_ms), fault.request, fault.target, fault.evidence)
        for fault in faults
    ]
    return [
        Table("Checks", ("check", "verdict", "reason"), checks),
        Table("Faults", ("from", "to", "fault", "target", "evidence"), rows),
    ]


def _seconds(ms: float | None) -> str:
    return "" if ms is None else f"{ms / 1000:.1f} s"
