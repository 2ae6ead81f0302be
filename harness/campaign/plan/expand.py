"""Expand a plan into its cells, its seeds, and its jobs in execution order. This module does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import product
from random import Random
from typing import Any

from splitbrain.harness.campaign.plan.schema import NONE, OPTIONAL_AXES, Plan
from splitbrain.harness.definition.options import OPTIONS, PLAN_KEYS
from splitbrain.harness.environments.hosts import EXISTING_HOST_ENVIRONMENTS
from splitbrain.harness.nemesis.option import is_exploring
from splitbrain.harness.stored_runs.jobs import Cell, Job

_SEED_BITS = 31


def expand_cells(plan: Plan) -> list[Cell]:
    """Return every combination of the axes in order. The axis `nodes` is ignored for existing hosts."""
    axes = plan.axes.model_dump()
    combinations = (dict(zip(axes, values, strict=True)) for values in product(*axes.values()))
    return list(dict.fromkeys(_build_cell(plan, values) for values in combinations))


def _build_cell(plan: Plan, values: Mapping[str, Any]) -> Cell:
    """Return the cell with these values of the axes, without the options that its environment does not have.

    A simulated cell gets the plan's `sim_rate` if the axis `rate` is at its default. An exploring cell lacks the
    plan's `open_axes`, since `splitbrain run` takes every option on its command line for the user's choice.
    """
    env = values["env"]
    shared = {name: getattr(plan, key) for name, key in PLAN_KEYS.items()}
    options = {
        name: value
        for name, value in {**values, **shared, "hosts": plan.hosts, "time_limit": plan.time_limit_s}.items()
        if env in (OPTIONS[name].environments or (env,)) and not (value == NONE and name in OPTIONAL_AXES)
    }
    if is_exploring(values["nemesis"]):
        options |= dict.fromkeys(plan.open_axes)
        if plan.has_open_time_limit and env != "sim":
            options["time_limit"] = None
    if env == "sim" and plan.sim_rate is not None and plan.axes.rate == [OPTIONS["rate"].default]:
        options["rate"] = plan.sim_rate
    return Cell(**{**options, "nodes": None if env in EXISTING_HOST_ENVIRONMENTS else values["nodes"]})


def expand_seeds(plan: Plan, random: Random) -> list[int]:
    """Return the seeds that each cell is run with. Fresh seeds are sampled from `random` without repetition."""
    seeds = plan.seeds
    if seeds.fresh is not None and plan.explores:  # only consecutive seeds are sure to cover all profiles
        first = random.randrange((1 << _SEED_BITS) - seeds.fresh)
        return list(range(first, first + seeds.fresh))
    if seeds.fresh is not None:
        return random.sample(range(1 << _SEED_BITS), seeds.fresh)
    first, last = seeds.bounds() if seeds.range is not None else (1, seeds.count or 0)
    return list(range(first, last + 1))


def expand_jobs(cells: Sequence[Cell], seeds: Sequence[int], failed: Iterable[tuple[Cell, int]]) -> list[Job]:
    """Return a job for every cell and seed: earlier failures first, then round robin over the cells.

    With this order, a campaign whose budget runs out early has still covered every cell. An earlier failure is run
    again even if its seed is not in `seeds`, but not if its cell is not in `cells`.
    """
    numbers = {cell: number for number, cell in enumerate(cells)}
    retries = [Job(numbers[cell], cell, seed) for cell, seed in failed if cell in numbers]
    rest = [Job(number, cell, seed) for seed in seeds for cell, number in numbers.items()]
    return list(dict.fromkeys([*retries, *rest]))


def select_shard(jobs: Sequence[Job], index: int, count: int) -> list[Job]:
    """Return the jobs of shard `index` of `count`, counted from 1, in order.

    Each job belongs to exactly one shard, independent of the earlier failures on each machine. Each shard gets a part
    of every cell: successive seeds of a cell go to successive shards, as do successive cells of a seed.
    """
    seeds = sorted({job.seed for job in jobs})
    seed_ranks = {seed: rank for rank, seed in enumerate(seeds)}
    return [job for job in jobs if (seed_ranks[job.seed] + job.number) % count == index - 1]
