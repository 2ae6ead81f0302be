"""Runs as text for a terminal: many as a table, one as a screen."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path

from splitbrain.harness.catalogue.row import Outcome, Row
from splitbrain.harness.catalogue.saved_run import SavedResults
from splitbrain.harness.escape import terminal
from splitbrain.harness.nemesis.fault_results import Effect, FaultRow
from splitbrain.harness.report.operation_errors import error_lines
from splitbrain.harness.report.run_text import check_lines
from splitbrain.harness.store import HISTORY

COLUMNS = ("began", "verdict", "seconds", "cell", "seed", "version", "run", "signature or reason")
_MOST_FAULTS = 6
_KEPT = {"all": "all files", "results": "results only", "row": "row only"}


def cells(row: Row) -> tuple[str, ...]:
    """Return the cells of the row for `COLUMNS`."""
    verdict = row.ended if row.verdict is Outcome.CRASH else row.verdict.value
    why = "" if row.verdict is Outcome.VALID else str(row.signature or row.reason)
    texts = (
        *(moment(row.began), verdict, f"{row.seconds:.1f}", str(row.cell), "" if row.seed is None else str(row.seed)),
        *(row.version, row.run, why),
    )
    return tuple(map(terminal, texts))


def count_line(counts: Mapping[str, int], shown: int) -> str:
    """Return the number of runs by verdict, and how many of them are shown."""
    total = sum(counts.values())
    kinds = ", ".join(f"{count} {verdict}" for verdict, count in counts.items()) or "none"
    hidden = f"; showing the newest {shown}, see --limit" if shown < total else ""
    return f"{total} runs: {kinds}{hidden}"


def screen(store: Path, row: Row, results: SavedResults | None) -> list[str]:
    """Return a screen about one run: the verdict and its reason, faults, figures, and how to run it again."""
    lines = [
        f"run            {store / row.run}",
        f"tested         {row.cell.tested}",
        f"cell           {row.cell}, seed {row.seed}",
        f"began          {moment(row.began)}, took {row.seconds:.1f} s, version {row.version or 'unknown'}",
        *([f"campaign       {row.campaign}"] if row.campaign else []),
        f"verdict        {row.verdict}: {row.reason}",
        *(f"signature      {signature}" for signature in row.failures if signature),
        *_checks(results),
        *_faults(row, results),
        *_operations(row),
        *error_lines(store / row.run / HISTORY),
        f"kept           {_KEPT.get(row.keeps, row.keeps)}",
        *([f"to run again   {row.command}"] if row.command else []),
    ]
    detail = next((check.detail for check in results.checks.values() if check.detail), "") if results else ""
    return list(map(terminal, [*lines, *detail.splitlines()[:20]]))


def moment(began: float) -> str:
    """Return the local date and time."""
    return datetime.fromtimestamp(began).strftime("%Y-%m-%d %H:%M:%S")


def _checks(results: SavedResults | None) -> list[str]:
    if results is None:
        return []
    return check_lines(results.checks, results.reason)


def _faults(row: Row, results: SavedResults | None) -> list[str]:
    counts = ", ".join(f"{count} {kind}" for kind, count in row.faults.items()) or "none"
    cuts = f"leaders cut off with a minority: {row.minority_leader_cuts}, with a majority: {row.majority_leader_cuts}"
    changes = "unknown" if row.leader_changes is None else str(row.leader_changes)
    lines = [f"faults         {counts}; {cuts}", f"elections won  {changes}"]
    faults = results.fault_rows if results is not None else []
    lines += [line for fault in faults[:_MOST_FAULTS] for line in _fault(fault)]
    if len(faults) > _MOST_FAULTS:
        lines.append(f"    and {len(faults) - _MOST_FAULTS} more")
    return lines


def _fault(fault: FaultRow) -> list[str]:
    """Return the lines for one fault: what it was, the evidence for it, and its effect on clients and leaders."""
    end = "" if fault.end is None else f"{fault.end:.1f}"
    evidence = f"{'evidence' if fault.proved else 'NOT PROVEN'}: {words(fault.evidence or 'none')}"
    return [
        f"    {fault.begin:>6.1f} .. {end:>6} s  {fault.asked or fault.fault}: {fault.resolved}",
        f"{'':23}{evidence}",
        f"{'':23}effect: {_effect(fault.effect)}{'; not counted: nothing was answered' * fault.unanswered}",
    ]


def _effect(effect: Effect) -> str:
    """Return the leaders and terms before and after, and how the operations in between ended."""
    leaders = dict.fromkeys(", ".join(names) or "nobody" for names in effect.leaders)
    terms = dict.fromkeys(map(str, effect.terms))
    counts = ", ".join(f"{count} {kind}" for kind, count in effect.counts.items())
    return f"leader {' -> '.join(leaders)}, term {' -> '.join(terms)}; {counts}"


def words(value: object) -> str:
    """Return a JSON value without its punctuation: `packets_dropped n1 25, n2 31; heard 0`."""
    if not isinstance(value, dict):
        return f"{value:g}" if isinstance(value, float) else str(value)
    nested = any(isinstance(inner, dict) for inner in value.values())
    return ("; " if nested else ", ").join(f"{key} {words(inner)}" for key, inner in value.items() if inner != {})


def _operations(row: Row) -> Sequence[str]:
    counts = ", ".join(f"{count} {kind}" for kind, count in row.operations.items())
    figures = row.statistics
    if figures is None:
        return [f"operations     {counts}"]
    times = {"p50": figures.p50_ms, "p95": figures.p95_ms, "p99": figures.p99_ms, "max": figures.max_ms}
    latency = ", ".join(f"{name} {value:.1f} ms" for name, value in times.items() if value is not None)
    rate = "" if figures.rate is None else f"; {figures.rate:.1f}/s"
    available = "unknown" if figures.availability is None else f"{100 * figures.availability:.2f} %"
    recovery = "unknown" if figures.recovery_s is None else f"{figures.recovery_s:.3f} s"
    return [
        f"operations     {counts}{rate}",
        f"latency        {latency or 'unknown'}",
        f"availability   {available}; recovery {recovery}",
    ]
