"""Whether clock faults break the systems that trust their clocks, and only those.

    python benchmarks/clock_skew.py [--row leases-wall --row etcd-image] [--runs 10] [--jobs 1] [--store DIR]

Prints a Markdown table with the verdicts, how often a node's clock was skewed, and how often the program itself was
seen to read it. Runs with an unexpected verdict are listed and kept. The rows `etcd-image` and `mutant*` need Docker.
The row `mongodb` needs pymongo, and `mongod` on the path or in $MONGOD.
"""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import etcd_image
from repeated_runs import Counters, Evidence, Row, parse_options, print_results, run_all

LEASES = "--system examples/lease_lock/lease_lock.py --env local --nodes 1 --time-limit 10 --interval 1"
DATABASE = "--nodes 3 --time-limit 15 --interval 2"
MUTANT = "--env docker --mutant T1"
RUNS_PER_DATABASE = 3

ETCD_IMAGE = Row(
    "etcd-image", f"--system benchmarks/etcd_image.py --env docker {DATABASE}", ("clock",), "valid", RUNS_PER_DATABASE
)
ROWS = [
    Row("leases-wall", f"{LEASES} --tuning clock=wall", ("clock:step",), "invalid"),
    Row("leases-monotonic", f"{LEASES} --tuning clock=monotonic", ("clock:step",), "valid"),
    Row("etcd", f"--system etcd --env local {DATABASE}", ("clock",), "valid", RUNS_PER_DATABASE),
    ETCD_IMAGE,
    Row(
        "mongodb",
        f"--system examples/mongodb/mongodb.py --env local {DATABASE}",
        ("clock",),
        "valid",
        RUNS_PER_DATABASE,
    ),
    Row("mutant", MUTANT, ("partition,clock",), "invalid"),
    Row("mutant-without-clock", MUTANT, ("partition",), "valid"),
]


def count_skewed_clocks(evidence: Evidence) -> int:
    return len(evidence.get("off_ms", ()))


def count_clocks_read(evidence: Evidence) -> int:
    """Return on how many nodes the clock layer counted reads. The built-in Raft reports its clock by itself instead."""
    return sum(any(reads.values()) for reads in evidence.get("reads", {}).values())


COUNTERS: Counters = {"skewed clocks": count_skewed_clocks, "read through the clock layer": count_clocks_read}


def main() -> None:
    """Print the table."""
    given = parse_options(__doc__, ROWS, Path("store/clock-skew"))
    with ExitStack() as cleanup:
        if ETCD_IMAGE in given.rows:
            try:
                etcd_image.build_image()
            except (OSError, subprocess.SubprocessError) as error:
                sys.exit(f"{ETCD_IMAGE.name}: cannot build the image: {error}")
            cleanup.callback(etcd_image.remove_image)
        print_results(run_all(given), COUNTERS)


if __name__ == "__main__":
    main()
