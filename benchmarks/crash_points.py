"""How soon does `--nemesis explore` find each bug of a small store that needs a fault at one crash point?

    python benchmarks/crash_points.py [--row NAME] [--runs N] [--jobs N]

Every run begins with an empty sweep, and ends at its first failure. tests/support/toys/crashing_store.py describes the
bugs.
"""

from __future__ import annotations

import sys
from pathlib import Path

from repeated_runs import Row, parse_options, print_results, run_all

STORE = "--system tests/support/toys/crashing_store.py --env local --nodes 1 --time-limit 120 --recovery-timeout 10"


def define_row(bug: str, activity: str, settings: str = "") -> Row:
    return Row(bug, f"{STORE} --tuning bug={bug}{settings}", (f"explore:points-{activity}",), "invalid", runs=3)


ROWS = [
    *(define_row(bug, "service") for bug in ("rename", "unlink", "twins", "copies", "epoch")),
    define_row("recovery", "recovery"),
    define_row("identity", "first-start"),
    *(define_row(bug, "errors") for bug in ("write", "full", "snapshot")),
    # A snapshot would save what the failed sync has lost.
    *(define_row(bug, "errors", ",entries=100000") for bug in ("fsync", "retry")),
]


def main() -> int:
    runs = run_all(parse_options(__doc__, ROWS, Path("store/crash-points")))
    print_results(runs, {"faults": lambda evidence: 1})
    return 0


if __name__ == "__main__":
    sys.exit(main())
