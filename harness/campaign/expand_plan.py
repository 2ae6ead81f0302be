"""From a plan to its cells, its seeds, and its jobs in the order in which they run.

Pure. Not responsible for drawing fresh seeds, or for knowing what has run.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import product
from random import Random
from typing import Any

from splitbrain.harness.campaign.plan import NONE, Plan
from splitbrain.harness.catalogue.cells import Cell, Job
from splitbrain.harness.environments.existing_hosts import EXISTING
from splitbrain.harness.options import OPTIONS

_SEED_BITS = 31


def cells_of(plan: Plan) -> list[Cell]:
    """Return every combination of the axes, in their order; existing machines are one cell, whatever `nodes` says."""
    axes = plan.axes.model_dump()
    combinations = (dict(zip(axes, values, strict=True)) for values in product(*axes.values()))
    return list(dict.fromkeys(_cell(plan, values) for values in combinations))


def _cell(plan: Plan, values: Mapping[str, Any]) -> Cell:
    """Return the cell with these values of the axes, without the options that its environment does not have."""
    env = values["env"]
    given = {
        name: value
        for name, value in {**values, "hosts": plan.hosts}.items()
        if env in (OPTIONS[name].environments or (env,)) and not (value == NONE and OPTIONS[name].default is None)
    }
    if env == "sim" and plan.sim_rate is not None and plan.axes.rate == [OPTIONS["rate"].default]:
        given["rate"] = plan.sim_rate
    return Cell(**{**given, "nodes": None if env in EXISTING else values["nodes"]}, time_limit=plan.time_limit_s)


def seeds_of(plan: Plan, random: Random) -> list[int]:
    """Return the seeds of every cell. Fresh ones are drawn, all different."""
    seeds = plan.seeds
    if seeds.fresh is not None:
        return random.sample(range(1 << _SEED_BITS), seeds.fresh)
    first, last = seeds.bounds() if seeds.range is not None else (1, seeds.count or 0)
    return list(range(first, last + 1))


def jobs_of(cells: Sequence[Cell], seeds: Sequence[int], failed: Iterable[tuple[Cell, int]]) -> list[Job]:
    """Return a job for every cell and seed: earlier failures first, then round robin over the cells.

    So a budget that ends early has still covered every cell. An earlier failure is run again even if its seed is not
    among `seeds`, but not if its cell is not among `cells`.
    """
    numbers = {cell: number for number, cell in enumerate(cells)}
    again = [Job(numbers[cell], cell, seed) for cell, seed in failed if cell in numbers]
    rest = [Job(number, cell, seed) for seed in seeds for cell, number in numbers.items()]
    return list(dict.fromkeys([*again, *rest]))


def shard_of(jobs: Sequence[Job], index: int, count: int) -> list[Job]:
    """Return the jobs of shard `index` of `count`, counted from 1, in order.

    Each job belongs to exactly one shard, whatever failed before on the machine that asks. Each shard has a part of
    every cell: successive seeds of a cell go to successive shards, as do successive cells of a seed.
    """
    seeds = sorted({job.seed for job in jobs})
    places = {seed: place for place, seed in enumerate(seeds)}
    return [job for job in jobs if (places[job.seed] + job.number) % count == index - 1]
