"""Estimate how long a campaign will take, from the durations of earlier runs if there are any."""

from __future__ import annotations

import random
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path
from statistics import fmean, median

import msgspec

from splitbrain.harness.campaign.create import list_retries, resolve_defaults, validate_cells
from splitbrain.harness.campaign.earlier_runs import EarlierRuns, read_earlier_runs
from splitbrain.harness.campaign.plan.expand import expand_cells, expand_jobs, expand_seeds, select_shard
from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.campaign.rotation import define_cells, list_first_jobs
from splitbrain.harness.campaign.timetable import Timetable
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.layers import crashes_first_start
from splitbrain.harness.definition.options import MIXED, MIXED_RATES, Options
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis.option import is_exploring
from splitbrain.harness.nodes.timeouts import DEFAULT_TIMEOUTS, read_timeouts
from splitbrain.harness.run.wrapper import estimate_wall_s
from splitbrain.harness.stored_runs import catalogue as catalogue
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.systems.base import is_simulated_program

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
    """The estimate for a whole plan. `seconds` is the wall time with `jobs` parallel runs, capped by the budget.

    `shortened_to_s` replaces the default time limit at the start, if the budget is too short for a run of each profile.
    `missed_profiles` may still get no run in some cell.
    """

    runs: int
    jobs: int
    seconds: float
    cells: Sequence[CellEstimate]
    shortened_to_s: float | None = None
    missed_profiles: Sequence[str] = ()

    def lines(self) -> list[str]:
        """Return the estimate as text."""
        cells = [
            f"{estimate.runs:>7} x {estimate.seconds_each:>6.1f} s  {estimate.cell}  "
            + (f"(median of {estimate.measured})" if estimate.measured else "(estimated)")
            for estimate in self.cells
        ]
        notes = []
        if self.shortened_to_s is not None:
            limit = f"a time limit of about {self.shortened_to_s:g} s"
            notes.append(f"--wall is too short for a full run of every profile, so the first runs get {limit}")
        if self.missed_profiles:
            notes.append(f"the budget or the seeds may not suffice for the profiles {', '.join(self.missed_profiles)}")
        return [*cells, *notes, f"{self.runs} runs, about {self.seconds / 60:.1f} min with --jobs {self.jobs}"]


def estimate_campaign(plan: Plan, store: Path, shard: tuple[int, int], may_shorten: bool = True) -> Estimate:
    """Estimate how long the plan would take on this machine, based on earlier runs in the store.

    Raises `UsageError` if a cell cannot be run.
    """
    cells = [resolve_defaults(cell, plan, cell.env) for cell in expand_cells(plan)]
    validate_cells(cells, plan.names_faults)
    all_seeds = expand_seeds(plan, random.Random(0))
    earlier, retries = _read_store(store, plan, cells, all_seeds)
    planned = select_shard(expand_jobs(cells, all_seeds, retries), *shard)
    rotation = list_first_jobs(planned, define_cells(cells, all_seeds[0], plan.names_faults), all_seeds, retries)
    jobs = list(dict.fromkeys([*(first.job for first in rotation), *planned]))[: plan.budget.runs]
    seeds = defaultdict(list)
    for job in jobs:
        seeds[job.number].append(job.seed)
    measured = _group_durations(earlier.latest)
    estimates = [
        _estimate_cell(cell, seeds[number], measured.get(cell, []), plan.names_faults)
        for number, cell in enumerate(cells)
    ]
    seconds = sum(cell_estimate.runs * cell_estimate.seconds_each for cell_estimate in estimates) / plan.parallelism

    wall_s = plan.budget.wall_s if may_shorten else None
    forecast = Timetable(rotation[: len(jobs)], wall_s, plan.parallelism, earlier.latest, earlier.failures).forecast()
    late = [first.turn.profile for first in (*forecast.late, *rotation[len(jobs) :]) if first.turn.profile]
    unseeded = [name for first in rotation if first.turn.rotation for name in first.turn.rotation.unseeded]
    return Estimate(
        runs=len(jobs),
        jobs=plan.parallelism,
        seconds=min(seconds, plan.budget.wall_s or seconds),
        cells=estimates,
        shortened_to_s=forecast.time_limit_s,
        missed_profiles=list(dict.fromkeys([*late, *unseeded])),
    )


def _read_store(
    store: Path, plan: Plan, cells: Sequence[Cell], seeds: Sequence[int]
) -> tuple[EarlierRuns, list[tuple[Cell, int]]]:
    """Return the earlier runs, and the failures that the campaign would repeat. Does not create a store."""
    if not (store / catalogue.FILE).exists():
        return EarlierRuns(), []
    with catalogue.open_catalogue(store) as index:
        return read_earlier_runs(index, cells), list_retries(index, plan, cells, seeds)


def _group_durations(rows: Iterable[Row]) -> dict[Cell, list[float]]:
    """Return the durations, in seconds, of each cell's runs of full length."""
    durations = defaultdict(list)
    for row in rows:
        if row.shortened_to_s is None:
            durations[row.cell].append(row.seconds)
    return durations


def _estimate_cell(cell: Cell, seeds: Sequence[int], earlier_s: Sequence[float], names_faults: bool) -> CellEstimate:
    """Estimate the mean duration of the runs with these seeds, from the median of earlier runs if there are any."""
    options = Options(**cell.to_options(names_faults))
    # Only under `explore` does the preload depend on the seed.
    sample = seeds[: _MAX_SAMPLED_SEEDS if is_exploring(cell.nemesis) else 1]
    given = ["nodes"] if cell.time_limit is None else ["nodes", "time_limit"]
    tests = [define(options, seed, given=given) for seed in sample]
    prolonged_s = sum(max(test.time_limit_s - options.time_limit, 0) for test in tests)
    named_s = sum(
        _guess_preload_s(test, test.preload) for test in tests if test.preload and not crashes_first_start(test)
    )
    drawn_s = sum(_guess_preload_s(test, _DRAWN_KEYS) for test in tests if test.draws_preload)

    sample_size = max(len(tests), 1)
    seconds = median(earlier_s) if earlier_s else _guess_run_s(cell) + named_s / sample_size
    # So few runs draw a preload, or get more time for actions, that a median does not show it.
    seconds += (drawn_s + estimate_wall_s(cell.env, prolonged_s)) / sample_size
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
