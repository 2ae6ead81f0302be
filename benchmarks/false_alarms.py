"""Whether correct Raft nodes are ever blamed: many simulated runs with 3, 5 and 7 nodes and random tuning.

    python benchmarks/false_alarms.py [--seeds 1000] [--nemesis all] [--time-limit 60] [--rate mixed]

Prints a JSON object with the runs that were not valid. The exit code is 1 if any was invalid, else 2 if more than 1 %
were inconclusive.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
from concurrent.futures import ProcessPoolExecutor

from mutants import run_sound

from splitbrain.harness.definition.options import RANDOM_TUNING, parse_number_or_word


def main() -> int:
    """Print the runs that were invalid or inconclusive."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--nemesis", default="all")
    parser.add_argument("--time-limit", type=float, default=60)
    parser.add_argument("--rate", type=parse_number_or_word, default="mixed")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="processes")
    chosen = parser.parse_args()
    if min(chosen.seeds, chosen.jobs) < 1:
        parser.exit(254, "--seeds, --jobs: must be 1 or more\n")
    given = {"env": "sim", "tuning": RANDOM_TUNING, "nemesis": chosen.nemesis}
    given |= {"time_limit": chosen.time_limit, "rate": chosen.rate}
    jobs = [({**given, "nodes": (3, 5, 7)[seed % 3]}, seed) for seed in range(1, chosen.seeds + 1)]
    found: dict[str, dict[str, str]] = {"invalid": {}, "unknown": {}}
    with ProcessPoolExecutor(chosen.jobs) as pool:
        for run in pool.map(run_sound, jobs):
            print(f"seed {run.seed}: {run.verdict.value}: {run.reason}", file=sys.stderr)
            if run.verdict.value in found:
                found[run.verdict.value][f"{run.command} --seed {run.seed}"] = run.reason
    print(json.dumps({"runs": len(jobs), **found}, indent=2))
    return 1 if found["invalid"] else 2 if len(found["unknown"]) > len(jobs) / 100 else 0


if __name__ == "__main__":
    sys.exit(main())
