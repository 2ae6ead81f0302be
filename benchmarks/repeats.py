"""Whether simulated runs with all faults repeat: from their seed in another process, and from their recorded schedule.

    python benchmarks/repeats.py [--seeds 500] [--schedules 200] [--time-limit 60] [--rate mixed]

Compares digests, which cover every byte of the history and the traces. Prints a JSON object with the seeds whose
digests differ, and exits with 1 if there are any.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import os
import sys
from concurrent.futures import ProcessPoolExecutor
from typing import Any

import msgspec

from splitbrain import simulate
from splitbrain.harness.definition.options import parse_number_or_word


def run(options: dict[str, Any], schedule: bytes | None = None) -> tuple[str | None, bytes]:
    """Return the digest of a run, and its schedule as JSON."""
    made = simulate(**options, nemesis="all", schedule=None if schedule is None else json.loads(schedule))
    return made.results.digest, msgspec.json.encode(made.schedule)


def process(hash_seed: int) -> ProcessPoolExecutor:
    """Return a process that has been started with that hash seed."""
    os.environ["PYTHONHASHSEED"] = str(hash_seed)
    pool = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
    pool.submit(int).result()
    return pool


def main() -> int:
    """Print the seeds that did not repeat."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=500)
    parser.add_argument("--schedules", type=int, default=200, help="how many of them to repeat from their schedule too")
    parser.add_argument("--time-limit", type=float, default=60)
    parser.add_argument("--rate", type=parse_number_or_word, default="mixed")
    chosen = parser.parse_args()
    if chosen.seeds < 1:
        parser.exit(254, "--seeds: must be 1 or more\n")
    chosen.schedules = min(chosen.schedules, chosen.seeds)
    differ: dict[str, list[int]] = {"from_seed": [], "from_schedule": []}
    with process(1) as first, process(2) as second:
        for seed in range(1, chosen.seeds + 1):
            options = {"seed": seed, "nodes": (3, 5, 7)[seed % 3], "tuning": "random" if seed % 2 else None}
            options |= {"time_limit": chosen.time_limit, "rate": chosen.rate}
            digest, schedule = first.submit(run, options).result()
            if second.submit(run, options).result()[0] != digest:
                differ["from_seed"].append(seed)
            if seed <= chosen.schedules and second.submit(run, options, schedule).result()[0] != digest:
                differ["from_schedule"].append(seed)
            print(f"seed {seed}: {differ}", file=sys.stderr)
    print(json.dumps({**vars(chosen), "differ": differ}, indent=2))
    return int(any(differ.values()))


if __name__ == "__main__":
    sys.exit(main())
