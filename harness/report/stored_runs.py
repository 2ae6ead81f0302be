"""Render stored runs for a terminal: the table of `splitbrain runs`, and the details of `splitbrain show`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path

from splitbrain.checkers.models import name_promise
from splitbrain.harness.campaign.coverage import sum_points
from splitbrain.harness.definition.options import hide_option
from splitbrain.harness.nemesis.impact import Effect, FaultRow
from splitbrain.harness.report.coverage import (
    describe_conditions,
    describe_coverage,
    describe_excuses,
    format_lines,
    list_excuses,
)
from splitbrain.harness.report.evidence import describe_evidence, read_losses
from splitbrain.harness.report.text import check_lines, render_error_lines
from splitbrain.harness.safety.escape import short, terminal
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.row import Outcome, Row
from splitbrain.harness.stored_runs.run import SavedResults, read_test
from splitbrain.harness.systems.program import describe_programs

_MAX_FAULTS_SHOWN = 6
_MAX_DETAIL_LINES = 20
_MAX_DETAILS_SHOWN = 5
_MAX_LOST_FILES_SHOWN = 4
_MAX_SETTINGS_LENGTH = 500
_KEEPS_LABELS = {"all": "all files", "results": "results only", "row": "row only"}

COLUMNS = ("began", "verdict", "seconds", "cell", "seed", "system version", "splitbrain", "run", "signature or reason")


def render_run_details(store: Path, row: Row, results: SavedResults | None) -> list[str]:
    """Render the details of one run: its verdict and reason, faults, statistics, and the command to repeat it.

    The checks, the most frequent errors in its history, and the start of each check's details are included.
    """
    lines = [
        *_render_identity(store, row, results),
        f"verdict        {row.verdict}: {row.bare_reason}",
        *(f"signature      {signature}" for signature in row.failures if signature),
        *_render_checks(store / row.run, row, results),
        *_render_faults(row, results),
        *_render_coverage(row, results),
        *_render_statistics(row),
        *render_error_lines(store / row.run / HISTORY),
        f"kept           {_KEEPS_LABELS.get(row.keeps, row.keeps)}",
    ]
    if row.command:
        lines.append(f"to run again   {row.command}")
    if results is not None:
        details = [check.detail for check in results.checks.values() if check.detail]
        for detail in details[:_MAX_DETAILS_SHOWN]:
            lines += detail.splitlines()[:_MAX_DETAIL_LINES]
    return list(map(terminal, lines))


def _render_identity(store: Path, row: Row, results: SavedResults | None) -> Iterator[str]:
    """Yield the lines that say which run this is, and what it tested."""
    yield f"run            {store / row.run}"
    version = f", version {row.system_version}" if row.system_version else ""
    yield f"tested         {row.cell.tested}{version}"
    if results is not None:
        for program in describe_programs(results.programs):
            yield f"program        {program}"
    yield f"cell           {row.cell}, seed {row.seed}"
    if drawn := read_drawn_settings(store, row):
        yield f"drawn settings {drawn}"
    yield f"began          {_format_timestamp(row.began)}, took {row.seconds:.1f} s, splitbrain {row.version or '?'}"
    if row.campaign:
        yield f"campaign       {row.campaign}"


def read_drawn_settings(store: Path, row: Row) -> str:
    """Return the settings that the run has beyond those of its cell. Those of `--tuning random` are not stored."""
    given = (row.cell.tuning or "").split(",")
    settings = (read_test(store / row.run).tuning or "").split(",")
    drawn = ",".join(setting for setting in settings if setting not in given)
    return short(hide_option("tuning", drawn), _MAX_SETTINGS_LENGTH)


def _render_checks(directory: Path, row: Row, results: SavedResults | None) -> list[str]:
    if results is None:
        return []
    level = next((check.isolation.level for check in results.checks.values() if check.isolation), None)
    promise = name_promise(row.cell.workload or "", read_test(directory).consistency, level)
    return check_lines(results.checks, results.reason, promise)


def _render_faults(row: Row, results: SavedResults | None) -> list[str]:
    """Return the counts of faults, leader cuts and elections, and the details of the first few faults."""
    counts = ", ".join(f"{count} {kind}" for kind, count in row.faults.items()) or "none"
    cuts = f"leaders cut off with a minority: {row.minority_leader_cuts}, with a majority: {row.majority_leader_cuts}"
    changes = "unknown" if row.leader_changes is None else str(row.leader_changes)
    lines = [f"faults         {counts}; {cuts}", f"elections won  {changes}"]
    faults = results.fault_rows if results is not None else []
    lines += [line for fault in faults[:_MAX_FAULTS_SHOWN] for line in _render_fault(fault)]
    if len(faults) > _MAX_FAULTS_SHOWN:
        lines.append(f"    and {len(faults) - _MAX_FAULTS_SHOWN} more")
    return lines


def _render_coverage(row: Row, results: SavedResults | None) -> list[str]:
    points = results.points if results else sum_points([row])
    warnings = results.warnings if results else row.warnings
    excuses = describe_excuses(list_excuses(results) if results else ())
    conditions = describe_conditions(results.conditions if results else row.conditions)
    return format_lines([*excuses, *conditions, *describe_coverage(row.profile, row.failovers, points, warnings)])


def _render_fault(fault: FaultRow) -> list[str]:
    """Return the lines for one fault: what it was, its evidence, any lost files, and its effect on the cluster."""
    end = "" if fault.end is None else f"{fault.end:.1f}"
    evidence = f"{'evidence' if fault.proved else 'NOT PROVEN'}: {describe_evidence(fault)}"
    return [
        f"    {fault.begin:>6.1f} .. {end:>6} s  {fault.asked or fault.fault}: {fault.resolved}",
        f"{'':23}{evidence}",
        *(
            f"{'':25}{node}  {item.name}: {item.outcome}"
            for node, loss in read_losses(fault).items()
            for item in loss.list_items(_MAX_LOST_FILES_SHOWN)
        ),
        f"{'':23}effect: {_format_effect(fault.effect)}{'; not counted: nothing was answered' * fault.unanswered}",
    ]


def _format_effect(effect: Effect) -> str:
    """Return the leaders and terms before and after, and how the operations in between ended."""
    leaders = dict.fromkeys(", ".join(names) or "none" for names in effect.leaders)
    terms = dict.fromkeys(map(str, effect.terms))
    counts = ", ".join(f"{count} {kind}" for kind, count in effect.counts.items())
    return f"leader {' -> '.join(leaders)}, term {' -> '.join(terms)}; {counts}"


def _render_statistics(row: Row) -> Sequence[str]:
    """Return the operation counts and, if they were measured, the rate, latency, availability and recovery time."""
    counts = ", ".join(f"{count} {kind}" for kind, count in row.operations.items())
    statistics = row.statistics
    if statistics is None:
        return [f"operations     {counts}"]
    times = {"p50": statistics.p50_ms, "p95": statistics.p95_ms, "p99": statistics.p99_ms, "max": statistics.max_ms}
    latency = ", ".join(f"{name} {value:.1f} ms" for name, value in times.items() if value is not None)
    rate = "" if statistics.rate is None else f"; {statistics.rate:.1f}/s"
    available = "unknown" if statistics.availability is None else f"{100 * statistics.availability:.2f} %"
    recovery = "unknown" if statistics.recovery_s is None else f"{statistics.recovery_s:.3f} s"
    return [
        f"operations     {counts}{rate}",
        f"latency        {latency or 'unknown'}",
        f"availability   {available}; recovery {recovery}",
    ]


def format_table_row(row: Row) -> tuple[str, ...]:
    """Return the cells of the row for `COLUMNS`."""
    verdict = row.ended if row.verdict is Outcome.CRASH else row.verdict.value
    explanation = "" if row.verdict is Outcome.VALID else str(row.signature or row.reason)
    texts = (
        *(
            _format_timestamp(row.began),
            verdict,
            f"{row.seconds:.1f}",
            str(row.cell),
            "" if row.seed is None else str(row.seed),
        ),
        *(row.tested_version, row.version, row.run, explanation),
    )
    return tuple(map(terminal, texts))


def format_counts(counts: Mapping[str, int], shown: int) -> str:
    """Return the number of runs by verdict, and how many of them are shown."""
    total = sum(counts.values())
    kinds = ", ".join(f"{count} {verdict}" for verdict, count in counts.items()) or "none"
    hidden = f"; showing the newest {shown}, see --limit" if shown < total else ""
    return f"{total} runs: {kinds}{hidden}"


def _format_timestamp(began: float) -> str:
    """Return the local date and time."""
    return datetime.fromtimestamp(began).strftime("%Y-%m-%d %H:%M:%S")
