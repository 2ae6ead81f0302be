"""Collect the content of a report from the files of a run, or from any history file.

A run's stored results are used as they are. A history is checked only if it has no results, or if they come from an
earlier release and lack the counterexample.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from contextlib import suppress
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.checkers import formats
from splitbrain.checkers.formats.files import resolve_history_path
from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import pluralize
from splitbrain.checkers.history.operation import STATUSES, HistoryError, Operation
from splitbrain.checkers.inference.check import ModelResult
from splitbrain.checkers.models import claims_linearizability, name_promise
from splitbrain.checkers.models.replies.normalize import normalize_history
from splitbrain.checkers.result import Verdict
from splitbrain.checkers.violation import Counterexample
from splitbrain.harness.checks.exercised import PointRow, Request
from splitbrain.harness.clients.base import ANSWERS
from splitbrain.harness.cluster.ledger import EXITS, LOGS
from splitbrain.harness.definition.command_lines import bug_report_command, replay_command
from splitbrain.harness.definition.options import describe_system
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nemesis.impact import FaultRow, fault_rows
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.report.coverage import (
    build_condition_table,
    build_excuse_table,
    build_point_table,
    describe_conditions,
    describe_coverage,
    format_notes,
    list_excuses,
)
from splitbrain.harness.report.evidence import describe_evidence, read_losses
from splitbrain.harness.report.html import Table
from splitbrain.harness.report.page import shrunk_run
from splitbrain.harness.report.page.charts import (
    ClockErrorPeriod,
    CounterexamplePeriod,
    FaultPeriod,
    NodeTimeline,
    PageData,
    Period,
    Spans,
    TimeScale,
    compute_series,
    encode_columns,
    sample_indexes,
)
from splitbrain.harness.report.page.document import PageText, render_run_page
from splitbrain.harness.report.page.events import render_crashes, render_timeline
from splitbrain.harness.report.page.failure import (
    describe_liveness_failure,
    describe_other_checks,
    describe_period,
    place_faults,
    render_additional_violation,
    render_counterexample,
    render_failed_check,
    render_liveness_failure,
    render_tolerated_exits,
)
from splitbrain.harness.report.page.logs import read_cited_excerpt, read_log_ends
from splitbrain.harness.report.page.recheck import (
    CHECK_LIMIT_S,
    Example,
    check_with_guessed_model,
    extract_counterexample,
    find_counterexample,
    list_failed_checks,
)
from splitbrain.harness.report.page.timelines import build_node_timeline, read_node_timeline
from splitbrain.harness.report.text import describe_subject, label_check, meaning, name_outage
from splitbrain.harness.safety.escape import shell, short
from splitbrain.harness.safety.hiding import Secrets
from splitbrain.harness.safety.untrusted import BadRecord, node_files
from splitbrain.harness.store import DEFINITION, HISTORY, RESULTS, SUMMARY
from splitbrain.harness.stored_runs.files import load_row
from splitbrain.harness.stored_runs.logs import CitedLine, find_cited_line
from splitbrain.harness.stored_runs.run import (
    SavedResults,
    SavedTest,
    convert_or_none,
    read_events,
    read_isolation_level,
    read_results,
    read_test,
    state_revision,
)
from splitbrain.harness.stored_runs.samples import StatusSample, read_samples
from splitbrain.harness.stored_runs.secrets import read_secrets
from splitbrain.harness.timeline.excerpt import select_excerpt
from splitbrain.harness.timeline.faults import read_fault_rows
from splitbrain.harness.timeline.violation import find_fatal_line_s, violation_s

_MAX_FAILED_OPERATIONS = 5
_MIN_OPERATIONS_FOR_STATISTICS = 100
_MAX_NODES = 200
_MAX_VERSIONS_LENGTH = 1000
_PRUNED_NOTE = "The history was not kept, so this shows the results alone. A plan keeps it with `keep.valid`."

_MAX_LOST_FILES = 10
_MAX_LOSS_ROWS = 300


class Report(NamedTuple):
    """The content of a report on one run or history, to be written as a page or drawn as an image."""

    content: PageText
    data: PageData

    def render_html(self) -> str:
        """Return the page as HTML."""
        return render_run_page(self.content, self.data)


def build_report(path: Path, signature: Signature | None = None) -> Report:
    """Return the report on a run directory, or on a history in any format that `splitbrain check` reads.

    The report on a run is about the violation with that `signature`, by default the first or the one that was
    shrunk. Raises `HistoryError` if it cannot be read.
    """
    if (file := find_history_file(path)) is None:
        return _build_run_report(path, signature)
    loaded = formats.load(file)
    return build_file_report(file, loaded.history, check_with_guessed_model(loaded, CHECK_LIMIT_S))


def find_history_file(path: Path) -> Path | None:
    """Return `path` if it is a file, or the history in another tool's directory (such as Jepsen's). None for a run."""
    if not path.is_dir():
        return path
    if not any((path / name).exists() for name in (HISTORY, DEFINITION, RESULTS, SUMMARY)):
        with suppress(HistoryError):
            return Path(resolve_history_path(path))
    return None


def _build_run_report(directory: Path, signature: Signature | None) -> Report:
    """Return the report on a run directory, also if the run is unfinished or pruned.

    The history is checked here if the run has no results, or if they lack the counterexample.
    """
    results = read_results(directory) or _load_results_from_row(directory)
    test = read_test(directory)
    shrunk = shrunk_run.read_summary(directory)
    signature = signature or (shrunk.signature if shrunk else None)
    secrets = read_secrets(directory)
    results = results and secrets.hide_in(results.with_failure_first(signature))  # an earlier release did not
    is_pruned = results is not None and not (directory / HISTORY).exists()
    history = (
        History.of_events([], HISTORY) if is_pruned else formats.read(directory, truncated_tail="drop", keyed="no")
    )
    scale = TimeScale.from_history(history)
    rows = read_fault_rows(directory, results) if results else fault_rows(read_events(directory / HISTORY) or ())
    faults = list(map(_build_fault_period, secrets.hide_in(rows)))
    isolation = read_isolation_level(directory)
    example = secrets.hide_in(find_counterexample(history, results, test, isolation))
    spans = Spans(history, scale)
    origin = results.origin if results else None
    samples = _read_samples_by_node(directory)
    nodes = _read_node_timelines(directory, origin, samples, faults)
    data = _build_page_data(history, spans, scale, faults, example, test, nodes, secrets)
    fatal_line = _find_fatal_line(directory, results)
    violation = _find_violation_period(directory, results, data.window)
    logs = read_log_ends(directory)
    is_about_order = claims_linearizability(test.workload, test.consistency)
    promise = name_promise(test.workload or "", test.consistency, isolation)
    content = PageText(
        title=f"{directory.parent.name} {directory.name}: {results.verdict if results else 'incomplete'}",
        verdict=results.verdict if results else "incomplete",
        heading=meaning(results.verdict, list_failed_checks(results), isolation, is_about_order, name_outage(results))
        if results
        else "no results yet",
        sentence=results.reason if results else "The run is under way, or it ended before it was checked.",
        notes=[*_describe_run(results, test, spans, is_pruned), *_collect_notes(history, data)],
        commands=_suggest_commands(directory, results, test),
        evidence=_render_evidence(results, example, history, data, violation, promise, secrets),
        timeline=_render_events(directory, results, signature, violation),
        tables=_build_tables(results, faults, promise),
        logs=[read_cited_excerpt(fatal_line), *logs] if fatal_line else logs,
        original=shrunk_run.render_original(directory, shrunk) if shrunk else "",
        diagram=shrunk_run.render_stored_diagram(directory),
        has_statistics=shrunk is None or _count_own_operations(test, history) >= _MIN_OPERATIONS_FOR_STATISTICS,
    )
    return Report(content, data)


def _count_own_operations(test: SavedTest, history: History) -> int:
    """Return how many operations the test lists, which leaves out the audit, or else how many the history has."""
    return len(test.operations) if isinstance(test.operations, list) else len(history)


def _describe_run(results: SavedResults | None, test: SavedTest, spans: Spans, is_pruned: bool) -> list[str]:
    """Return the notes on what the run tested and exercised."""
    if results is None:
        return [_describe_test(spans.counts(), test)]
    notes = [_describe_test(results.operations if is_pruned else spans.counts(), test)]
    notes += [f"{label.capitalize()}: {text}" for label, text in describe_subject(results, test)]
    notes += _describe_coverage(results)
    notes += _describe_simulation(results)
    if is_pruned:
        notes.append(_PRUNED_NOTE)
    return notes


def _load_results_from_row(directory: Path) -> SavedResults | None:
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
        failovers=row.failovers,
        profile=row.profile,
        warnings=row.warnings,
        points=None if row.points is None else [PointRow(point, *counts) for point, counts in row.points.items()],
        seed=row.seed,
        version=row.version,
        command=row.command,
    )


def build_file_report(path: Path, history: History, outcome: ModelResult, arguments: Sequence[str] = ()) -> Report:
    """Return the report on a history file that was checked with these options.

    With a violation in a queue, drains are shown as separate dequeues.
    """
    result = outcome.result
    if result.violation is not None and "dequeue" in result.violation.judge.operations:
        history = normalize_history(history, result.violation.judge)
    level = result.isolation.level if result.isolation and "--isolation" in arguments else None
    scale = TimeScale.from_history(history)
    secrets = read_secrets(path if path.is_dir() else path.parent)  # the file may be the history of a run
    example = secrets.hide_in(extract_counterexample(result))
    data = _build_page_data(history, Spans(history, scale), scale, [], example, None, [], secrets)
    content = PageText(
        title=f"{path.name}: {result.verdict}",
        verdict=result.verdict,
        heading=meaning(result.verdict, (), level, claims_linearizability(outcome.name, outcome.consistency)),
        sentence=secrets.hide(result.reason),
        notes=_collect_notes(history, data),
        commands=[("check again", " ".join(["splitbrain check", *map(shell, [str(path), *arguments])]))],
        evidence=render_counterexample(example, []) if example else "",
        tables=[],
        logs=[],
    )
    return Report(content, data)


def _build_page_data(
    history: History,
    spans: Spans,
    scale: TimeScale,
    faults: Sequence[FaultPeriod],
    example: Example | None,
    test: SavedTest | None,
    nodes: Sequence[NodeTimeline],
    secrets: Secrets,
) -> PageData:
    """Return the data of the charts. A long history is sampled, but rates and quantiles cover all of it."""
    example_indexes = _find_indexes(history, [op.call_rank for op in example.window]) if example else []
    marked = (
        _find_indexes(history, [example.blocked.call_rank])
        if isinstance(example, Counterexample)
        else example_indexes[-1:]
    )
    shown = sample_indexes(len(history), marked[0] if marked else None, example_indexes)
    begin_ms = spans.begin_ms[0] if spans else 0.0
    end_ms = spans.last_ms
    quantiles, rates = compute_series(spans, begin_ms, end_ms)
    return PageData(
        begin_ms=begin_ms,
        end_ms=end_ms,
        unit="ms" if scale.is_timed else "events",
        workers=test.concurrency if test else None,
        operations=secrets.hide_in(encode_columns(list(history.at(shown)), scale)),
        quantiles=quantiles,
        rates=rates,
        faults=faults,
        nodes=nodes,
        window=_build_counterexample_period(history, example_indexes, shown, scale) if example_indexes else None,
    )


def _find_indexes(history: History, ranks: Sequence[int]) -> list[int]:
    """Return the sorted indexes of the operations with these call ranks. Takes O(log n) per rank."""
    operations = history.operations
    indexes = sorted(bisect_left(operations, rank, key=attrgetter("call_rank")) for rank in ranks)
    return [index for index in indexes if index < len(operations)]  # results may be those of another history


def _build_counterexample_period(
    history: History, indexes: Sequence[int], shown: Sequence[int], scale: TimeScale
) -> CounterexamplePeriod:
    """Return the period that the operations at `indexes` span, with their positions in `shown`."""
    operations = history.at(indexes)
    ends = [scale.return_ms(op) or scale.call_ms(op) for op in operations]
    return CounterexamplePeriod(
        min(map(scale.call_ms, operations)), max(ends), [bisect_left(shown, index) for index in indexes]
    )


def _build_fault_period(row: FaultRow) -> FaultPeriod:
    end_ms = None if row.end is None else 1000 * row.end
    evidence = "; ".join(filter(None, [describe_evidence(row), row.trouble, row.lost]))
    asked = row.fault if row.point else row.asked  # `resolved` names the point more legibly than its pattern
    return FaultPeriod(1000 * row.begin, end_ms, asked, row.resolved, evidence, list(row.evidence or ()))


def _find_fatal_line(run: Path, results: SavedResults | None) -> CitedLine | None:
    """Return the line of a panic that no exit followed, or else a line that matches a fatal pattern."""
    return (find_cited_line(run, results, EXITS) or find_cited_line(run, results, LOGS)) if results else None


def _find_violation_period(run: Path, results: SavedResults | None, counterexample: Period | None) -> Period | None:
    """Return when the first failed check failed, if it has a time."""
    name = next(iter(list_failed_checks(results)), "") if results else ""
    if results is None or (name == "linearizable" and counterexample):
        return counterexample
    time_s = find_fatal_line_s(run, results, name) or violation_s(results, name)
    return None if time_s is None else Period(1000 * time_s, 1000 * time_s)


def _render_events(
    run: Path, results: SavedResults | None, signature: Signature | None, violation: Period | None
) -> str:
    """Render the timeline and the crashes, unless the run is valid."""
    if results is not None and results.verdict is Verdict.VALID:
        return ""
    excerpt = select_excerpt(run, signature, violation.end_ms / 1000 if violation and violation.end_ms else math.inf)
    return render_timeline(excerpt, run) + (render_crashes(run, results, signature) if results else "")


def _read_samples_by_node(directory: Path) -> dict[str, list[StatusSample]]:
    """Return the samples of each node's status; none for a simulated run, or for one of an earlier release."""
    samples: dict[str, list[StatusSample]] = {}
    for sample in read_samples(directory):
        if sample.node in samples or len(samples) < _MAX_NODES:
            samples.setdefault(sample.node, []).append(sample)
    return samples


def _read_node_timelines(
    directory: Path, origin: Origin | None, samples: Mapping[str, Sequence[StatusSample]], faults: Sequence[FaultPeriod]
) -> list[NodeTimeline]:
    """Return each node's timeline: from its trace if that can be related to the run's clock, or else from samples."""
    timelines = {name: build_node_timeline(name, samples[name], _find_clock_errors(name, faults)) for name in samples}
    for path in node_files(directory, "trace.jsonl"):
        name = path.parent.name
        if traced := read_node_timeline(name, path, origin, _find_clock_errors(name, faults)):
            timelines[name] = traced
    return [timelines[name] for name in sorted(timelines)]


def _find_clock_errors(name: str, faults: Sequence[FaultPeriod]) -> list[ClockErrorPeriod]:
    """Return the periods in which a node's clock was offset.

    The offsets are parsed from the stored target of each clock fault, which has the form `n1 -19.529 s; n2 ...`.
    """
    changes = [(fault, part.partition(" ")) for fault in faults for part in fault.target.split("; ")]
    return [
        ClockErrorPeriod(fault.begin_ms, fault.end_ms, change)
        for fault, (target, _, change) in changes
        if fault.request.partition(":")[0] == "clock" and target == name
    ]


def _collect_notes(history: History, data: PageData) -> list[str]:
    """Return notes about the history, and about data that the page omits."""
    notes = [history.note] if history.note else []
    if len(data.operations.call_us) < len(history):
        shown = f"{len(data.operations.call_us):,} of {len(history):,}"
        notes.append(f"The charts show {shown} operations; rates, quantiles and the verdict include all of them.")
    if data.workers and not data.nodes:
        notes.append("There is no chart of the nodes, since the run has no record of their status.")
    return notes


def _describe_test(counts: Mapping[Any, int], test: SavedTest) -> str:
    """Return the test in one line: `Tested: the built-in Raft, workload set, 5 sim nodes, seed 7; 9 operations`."""
    system = describe_system(test.system, test.mutant) if test.system else "unknown system"
    by_status = {status: counts.get(status, 0) for status in STATUSES}
    outcomes = ", ".join(f"{count:,} {status}" for status, count in by_status.items() if count)
    cluster = f"{test.node_count} {test.environment} {pluralize('node', test.node_count)}, seed {test.seed}"
    description = f"{system}, workload {test.workload or 'unknown'}, {cluster}"
    return f"Tested: {description}; {sum(by_status.values()):,} operations: {outcomes or 'none'}"


def _describe_coverage(results: SavedResults) -> list[str]:
    coverage = describe_coverage(results.profile, results.failovers, results.points, results.warnings)
    return format_notes([*describe_conditions(results.conditions), *coverage])


def _describe_simulation(results: SavedResults) -> list[str]:
    """Return notes on what a simulated program ran with, and on whether its failure repeats; none for other runs."""
    versions = short(", ".join(f"{name} {version}" for name, version in results.versions.items()), _MAX_VERSIONS_LENGTH)
    notes = [f"Simulated with {versions}. With other versions, the seed may give another run."] if versions else []
    if results.is_repeatable:
        notes.append("Repeatable: a second run of this seed had the same digest.")
    elif results.is_repeatable is not None:
        notes.append("Unrepeatable: a second run of this seed had another digest, so a replay may not fail.")
    return notes


def _suggest_commands(directory: Path, results: SavedResults | None, test: SavedTest) -> list[tuple[str, str]]:
    """Return the (purpose, command) pairs that apply to the run: replay, run again and check again."""
    commands = [("check the history again", f"splitbrain check {shell(str(directory))}")]
    if results and results.command and not (test.operations and results.verdict is Verdict.INVALID):
        commands.insert(0, ("run again", state_revision(results.command, directory)))
    if (directory / "artefact.json").exists():
        commands.insert(0, ("replay", replay_command(str(directory), test)))
    if results and results.verdict is Verdict.INVALID and (directory / "artefact.json").exists():
        commands.append(("bug report", bug_report_command(str(directory), test, test.environment)))
    return commands


def _render_evidence(
    results: SavedResults | None,
    example: Example | None,
    history: History,
    data: PageData,
    violation: Period | None,
    promise: str,
    secrets: Secrets,
) -> str:
    """Render the sections that explain the verdict: the first check with that verdict, then all other failures.

    `violation` is the time of that check's failure. The counterexample, if there is one, stands for `linearizable`.
    """
    sections = []
    if example is not None and data.window is not None:
        context = describe_period(data.window, data.faults, data.nodes)
        faults = place_faults(data.faults, TimeScale.from_history(history))
        sections.append(render_counterexample(example, [*context, *describe_other_checks(results)], faults))
    if results is None:
        return "".join(sections)
    drawn = results.checks.get("linearizable") if sections else None
    deciding = next((name for name, check in results.checks.items() if check.verdict is results.verdict), None)
    if deciding is not None and results.verdict is not Verdict.VALID and results.checks[deciding] is not drawn:
        sections.insert(0, _render_check(deciding, results, history, data, violation, promise, secrets))
    sections += [
        render_additional_violation(failure.reason, failure.detail, convert_or_none(failure.violation, Counterexample))
        for failure in results.further_failures
        if failure is not drawn
    ]
    if (exits := results.checks.get("exits")) and exits.verdict is Verdict.VALID and exits.detail:
        sections.append(render_tolerated_exits(exits.reason, exits.detail))
    return "".join(sections)


def _render_check(
    name: str,
    results: SavedResults,
    history: History,
    data: PageData,
    violation: Period | None,
    promise: str,
    secrets: Secrets,
) -> str:
    """Render the section of a check that is not valid, and that has no counterexample."""
    check = results.checks[name]
    if name == "recovery" and check.verdict is Verdict.INVALID and not name_outage(results):
        failed = [op for op in history.operations[-1000:] if not _is_answered(op)][-_MAX_FAILED_OPERATIONS:]
        scale = TimeScale.from_history(history)
        context = describe_liveness_failure(history.operations, scale, data.faults, data.nodes)
        return render_liveness_failure(secrets.hide_in(context), secrets.hide_in(failed))
    context = describe_period(violation, data.faults, data.nodes) if violation else []
    label = label_check(name, promise)
    return render_failed_check(label, check.reason, check.detail, context, is_unknown=check.verdict is Verdict.UNKNOWN)


def _is_answered(op: Operation) -> bool:
    return op.status == "ok" or op.error in ANSWERS


def _build_tables(results: SavedResults | None, faults: Sequence[FaultPeriod], promise: str) -> list[Table]:
    """Return the tables of checks, faults, excuses, skips, lost files and crash points; none without results."""
    if results is None:
        return []
    checks = [(label_check(name, promise), check.verdict, check.reason) for name, check in results.checks.items()]
    rows = [
        (_format_seconds(fault.begin_ms), _format_seconds(fault.end_ms), fault.request, fault.target, fault.evidence)
        for fault in faults
    ]
    return [
        Table("Checks", ("check", "verdict", "reason"), checks),
        Table("Faults", ("from", "to", "fault", "target", "evidence"), rows),
        build_excuse_table(list_excuses(results)),
        _build_skip_table(results.requests or ()),
        _build_loss_table(results.fault_rows),
        build_condition_table(results.conditions),
        build_point_table(results.points),
    ]


def _build_skip_table(requests: Sequence[Request]) -> Table:
    """Return the table of what was asked of the run, but did not happen. Each reason appears once."""
    groups: dict[tuple[str, str], list[str]] = {}
    for request in requests:
        if not request.count:
            groups.setdefault((request.kind, request.skipped), []).append(request.name)
    rows = [(short(kind), short(", ".join(names), 300), short(why, 300)) for (kind, why), names in groups.items()]
    return Table("Skipped", ("kind", "name", "reason"), rows[:_MAX_LOSS_ROWS])


def _build_loss_table(faults: Sequence[FaultRow]) -> Table:
    """Return the table of what power failures lost, by node and file. The power fails when its fault ends."""
    rows = [
        ("" if fault.end is None else _format_seconds(1000 * fault.end), node, *item)
        for fault in faults
        for node, loss in read_losses(fault).items()
        for item in loss.list_items(_MAX_LOST_FILES)
    ]
    if len(rows) > _MAX_LOSS_ROWS:
        rows[_MAX_LOSS_ROWS:] = [("", "", f"({len(rows) - _MAX_LOSS_ROWS:,} more rows, from {RESULTS})", "")]
    return Table("Lost in power failures", ("fault ended", "node", "file or directory operation", "outcome"), rows)


def _format_seconds(ms: float | None) -> str:
    return "" if ms is None else f"{ms / 1000:.1f} s"
