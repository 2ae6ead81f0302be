"""Does the example scenario make ZooKeeper 3.8.0 lose writes, and does `--fail-fast` leave correct systems alone?

    python benchmarks/scenarios.py [--row NAME] [--runs N] [--jobs N]

A run that `--fail-fast` ends early is never valid, so a valid run also shows that there was no false alarm.
"""

from __future__ import annotations

import sys
from pathlib import Path

from repeated_runs import Row, parse_options, print_results, run_all

LOST_WRITE = "--scenario examples/zookeeper_lost_write.toml"
FAIL_FAST = "--fail-fast --env local --time-limit 6 --interval 2"

REGISTERS = ("register", "cas-register")
OBJECTS = ("set", "set-full", "queue", "total-queue", "counter", "unique-ids", "lock", "bank")
TRANSACTIONS = ("list-append", "rw-register")

ROWS = [
    Row("zookeeper", LOST_WRITE, (), "invalid"),
    Row("zookeeper-snapshot", f"{LOST_WRITE} --tuning rejoin=snapshot", (), "valid", runs=3),
    *(
        Row(
            f"etcd-{name}",
            f"--system etcd --nodes 3 --workload {name} {FAIL_FAST}",
            ("partition,kill", "pause,packets"),
            "valid",
            runs=2,
        )
        for name in (*REGISTERS, *OBJECTS, *TRANSACTIONS)
    ),
    *(
        Row(f"raft-{name}", f"--workload {name} --fail-fast --env sim --rate 50", ("all",), "valid", runs=2)
        for name in (*REGISTERS, *OBJECTS, *TRANSACTIONS)
    ),
    Row(
        "job-queue", f"--system examples/job_queue/job_queue.py --nodes 1 {FAIL_FAST}", ("kill,pause",), "valid", runs=2
    ),
]


def main() -> int:
    print_results(run_all(parse_options(__doc__, ROWS, Path("store/scenarios"))), {})
    return 0


if __name__ == "__main__":
    sys.exit(main())
