"""The tables of a run's page: its checks, its faults, and what power failures lost."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.nemesis.fault_impact_rows import FaultRow
from splitbrain.harness.report.html_helpers import Table
from splitbrain.harness.report.page.chart_data_types import (
    FaultPeriod,
)
from splitbrain.harness.report.power_failure_losses import read_losses
from splitbrain.harness.store import RESULTS
from splitbrain.harness.stored_runs.saved_run import (
    SavedResults,
)

_MAX_LOST_FILES = 10
_MAX_LOSS_ROWS = 300


def build_tables(results: SavedResults | None, faults: Sequence[FaultPeriod]) -> list[Table]:
    """Return the tables of checks, faults and lost files; none for a run without results."""
    if results is None:
        return []
    checks = [(name, check.verdict, check.reason) for name, check in results.checks.items()]
    rows = [
        (_format_seconds(fault.begin_ms), _format_seconds(fault.end_ms), fault.request, fault.target, fault.evidence)
        for fault in faults
    ]
    return [
        Table("Checks", ("check", "verdict", "reason"), checks),
        Table("Faults", ("from", "to", "fault", "target", "evidence"), rows),
        _build_loss_table(results.fault_rows),
    ]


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
