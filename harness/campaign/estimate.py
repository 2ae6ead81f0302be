"""Estimate how long a campaign will take, from the durations of earlier runs if there are any."""

from __future__ import annotations

import random
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean, median

import msgspec

from splitbrain.harness.campaign.create import resolve_defaults, validate_cells
from splitbrain.harness.campaign.plan.expand import expand_cells, expand_jobs, expand_seeds, select_shard
from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import MIXED, MIXED_RATES, Options
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis.option import is_exploring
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

# These figures of a preload were measured on two cores, with the built-in Raft and with Redis.
_SIM_OPERATIONS_PER_S = 4000.0
_REAL_OPERATIONS_PER_S = 1600.0
_DRAWN_KEYS = 3000
"""How many keys a profile of `explore` writes in the time that it has for a preload."""
_BASE_OPERATIONS_PER_KEY = 2
"""The operations on a preloaded key that do not grow with the number of nodes."""
_READS_OF_EVERY_COPY = 4
"""How often each node is asked for a key if the run looks at every copy. Otherwise it is asked once."""
_MAX_SAMPLED_SEEDS = 200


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
    seeds = defaultdict(list)
    for job in jobs:
        seeds[job.number].append(job.seed)
    measured = _load_durations(store, cells)
    estimates = [
        _estimate_cell(cell, seeds[number], measured.get(cell, []), plan.names_faults)
        for number, cell in enumerate(cells)
    ]
    seconds = sum(cell_estimate.runs * cell_estimate.seconds_each for cell_estimate in estimates) / plan.parallelism
    return Estimate(len(jobs), plan.parallelism, min(seconds, plan.budget.wall_s or seconds), estimates)


def _load_durations(store: Path, cells: Sequence[Cell]) -> dict[Cell, list[float]]:
    """Return the durations, in seconds, of the latest runs of each cell."""
    if not (store / catalogue.FILE).exists():
        return {}
    with catalogue.open_catalogue(store) as index:
        rows = {cell: index.rows(catalogue.Filter(exactly=cell), _ESTIMATE_SAMPLE_SIZE) for cell in cells}
    return {cell: [row.seconds for row in cell_rows if row.seconds] for cell, cell_rows in rows.items()}


def _estimate_cell(cell: Cell, seeds: Sequence[int], earlier_s: Sequence[float], names_faults: bool) -> CellEstimate:
    """Estimate the mean duration of the runs with these seeds, from the median of earlier runs if there are any."""
    options = Options(**cell.to_options(names_faults))
    # Only under `explore` does the preload depend on the seed.
    sample = seeds[: _MAX_SAMPLED_SEEDS if is_exploring(cell.nemesis) else 1]
    tests = [define(options, seed, given=["nodes"]) for seed in sample]
    named_s = sum(
        _guess_preload_s(test, test.preload) for test in tests if test.preload and not test.crashes_first_start
    )
    drawn_s = sum(_guess_preload_s(test, _DRAWN_KEYS) for test in tests if test.draws_preload)

    sample_size = max(len(tests), 1)
    seconds = median(earlier_s) if earlier_s else _guess_run_s(cell) + named_s / sample_size
    seconds += drawn_s / sample_size  # so few runs draw a preload that a median does not show it
    return CellEstimate(str(cell), len(seeds), round(seconds, 3), len(earlier_s))


def _guess_run_s(cell: Cell) -> float:
    """Return how long a run takes without a preload, by the cell's time limit.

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
    return guess


def _guess_preload_s(test: Test, key_count: int) -> float:
    """Return how long it takes to write that many keys and, which takes longer, to read them through every node."""
    reads_per_node = _READS_OF_EVERY_COPY if test.profile or test.closing_faults else 1
    operations = key_count * (_BASE_OPERATIONS_PER_KEY + reads_per_node * len(test.nodes))
    if test.simulates_programs:
        return operations / _GUESSED_PROGRAM_OPERATIONS_PER_S
    if test.simulates_raft:
        return operations / _SIM_OPERATIONS_PER_S
    return estimate_wall_s(test.environment, operations / _REAL_OPERATIONS_PER_S)
