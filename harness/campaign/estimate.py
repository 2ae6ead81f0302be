"""Estimate how long a campaign will take, from the durations of earlier runs if there are any."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean, median

import msgspec

from splitbrain.harness.campaign.create import resolve_defaults, validate_cells
from splitbrain.harness.campaign.plan.expand import expand_cells, expand_jobs, expand_seeds, select_shard
from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.definition.options import MIXED, MIXED_RATES, Options
from splitbrain.harness.nodes.timeouts import DEFAULT_TIMEOUTS, read_timeouts
from splitbrain.harness.run.wrapper import estimate_wall_s
from splitbrain.harness.stored_runs import catalogue as catalogue
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.systems.base import is_simulated_program

_ESTIMATE_SAMPLE_SIZE = 50
_GUESSED_OVERHEAD_S = 10.0
_GUESSED_SIM_SPEED = 10.0
"""Simulated seconds per second: a low guess, replaced by measurements after the first campaign."""
_GUESSED_PROGRAM_SPEED = 20.0
_GUESSED_PROGRAM_OPERATIONS_PER_S = 200.0
_GUESSED_PROGRAM_STARTUP_S = 2.0
"""Simulated programs take time to start, for their timers, and above all for each operation."""


class CellEstimate(msgspec.Struct, frozen=True):
    """The runs of a cell. `measured` is the number of earlier runs behind `seconds_each`; 0 if that is a guess."""

    cell: str
    runs: int
    seconds_each: float
    measured: int


class Estimate(msgspec.Struct, frozen=True):
    """The estimate for a whole plan. `seconds` is the wall time with `jobs` parallel runs, capped by the budget."""

    runs: int
    jobs: int
    seconds: float
    cells: Sequence[CellEstimate]

    def lines(self) -> list[str]:
        """Return the estimate as text."""
        cells = [
            f"{estimate.runs:>7} x {estimate.seconds_each:>6.1f} s  {estimate.cell}  "
            + (f"(median of {estimate.measured})" if estimate.measured else "(estimated)")
            for estimate in self.cells
        ]
        return [*cells, f"{self.runs} runs, about {self.seconds / 60:.1f} min with --jobs {self.jobs}"]


def estimate_campaign(plan: Plan, store: Path, shard: tuple[int, int]) -> Estimate:
    """Estimate how long the plan would take on this machine, based on earlier runs in the store.

    Raises `UsageError` if a cell cannot be run.
    """
    cells = [resolve_defaults(cell, plan, cell.env) for cell in expand_cells(plan)]
    validate_cells(cells, plan.names_faults)
    jobs = select_shard(expand_jobs(cells, expand_seeds(plan, random.Random(0)), ()), *shard)[: plan.budget.runs]
    counts = Counter(job.number for job in jobs)
    measured = _load_durations(store, cells)
    estimates = [_estimate_cell(cell, counts[number], measured.get(cell, [])) for number, cell in enumerate(cells)]
    seconds = sum(cell_estimate.runs * cell_estimate.seconds_each for cell_estimate in estimates) / plan.parallelism
    return Estimate(len(jobs), plan.parallelism, min(seconds, plan.budget.wall_s or seconds), estimates)


def _load_durations(store: Path, cells: Sequence[Cell]) -> dict[Cell, list[float]]:
    """Return the durations, in seconds, of the latest runs of each cell."""
    if not (store / catalogue.FILE).exists():
        return {}
    with catalogue.open_catalogue(store) as index:
        rows = {cell: index.rows(catalogue.Filter(exactly=cell), _ESTIMATE_SAMPLE_SIZE) for cell in cells}
    return {cell: [row.seconds for row in cell_rows if row.seconds] for cell, cell_rows in rows.items()}


def _estimate_cell(cell: Cell, runs: int, seconds: Sequence[float]) -> CellEstimate:
    """Estimate the duration of one run as the median of the earlier `seconds`, or else from the cell's time limit.

    A user who raises the startup or the recovery timeout expects the system to need most of the increase.
    """
    limit = cell.time_limit or Options().time_limit
    timeouts = read_timeouts(cell.system_class, msgspec.structs.asdict(cell))
    startup_s = max(timeouts.startup_timeout - DEFAULT_TIMEOUTS.startup_timeout, 0)
    recovery_s = max(timeouts.recovery_timeout - DEFAULT_TIMEOUTS.recovery_timeout, 0)
    overhead_s = _GUESSED_OVERHEAD_S + startup_s + recovery_s
    guess = limit / _GUESSED_SIM_SPEED + 1.0 if cell.env == "sim" else estimate_wall_s(cell.env, limit + overhead_s)
    if is_simulated_program(cell.system_class, cell.env):
        rate = fmean(MIXED_RATES) if cell.rate == MIXED else float(cell.rate or Options().rate)
        guess = (
            _GUESSED_PROGRAM_STARTUP_S
            + limit / _GUESSED_PROGRAM_SPEED
            + limit * rate / _GUESSED_PROGRAM_OPERATIONS_PER_S
        )
    return CellEstimate(str(cell), runs, round(median(seconds) if seconds else guess, 3), len(seconds))
