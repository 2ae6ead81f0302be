"""Whether power failures break the built-in databases that do not sync, and only those.

    python benchmarks/power_loss.py [--row redis-unsafe --row etcd-safe] [--runs 10] [--jobs 1] [--store DIR]

Cuts the power of three local nodes at once, several times in each run of 10 s. Prints a Markdown table with the
verdicts and the power cuts, which are counted per node. Runs with an unexpected verdict are listed and kept.
"""

from __future__ import annotations

from pathlib import Path

from repeated_runs import Counters, Evidence, Row, parse_options, print_results, run_all, tabulate

COMMON = "--env local --nodes 3 --time-limit 10 --interval 1"
UNSAFE = {
    "redis": "--tuning sync=no",
    "postgresql": "--tuning sync=no",
    "etcd": "--tuning sync=no",
    "nats": "--tuning reads=leader",  # the default: NATS 2.9 has no setting that syncs each write
}
SAFE = {
    "redis": "--tuning sync=yes",
    "postgresql": "--tuning sync=yes",
    "etcd": "--tuning sync=yes",
    "zookeeper": "--tuning rejoin=snapshot",  # without this, 3.8.0 loses writes even if no power fails
}
RUNS_PER_SAFE_SYSTEM = 13

ROWS = [
    *(
        Row(f"{system}-unsafe", f"--system {system} {tuning} {COMMON}", ("disk:lose:all",), "invalid")
        for system, tuning in UNSAFE.items()
    ),
    *(
        Row(
            f"{system}-safe",
            f"--system {system} {tuning} {COMMON}",
            ("disk:lose:all", "disk:torn:all"),
            "valid",
            RUNS_PER_SAFE_SYSTEM,
        )
        for system, tuning in SAFE.items()
    ),
]


def count_cuts(evidence: Evidence) -> int:
    return len(evidence.get("lost", ()))


def count_cuts_with_losses(evidence: Evidence) -> int:
    return sum(bool(loss["bytes"] or loss["files"] or loss["names"]) for loss in evidence.get("lost", {}).values())


COUNTERS: Counters = {"power cuts": count_cuts, "that lost something": count_cuts_with_losses}


def main() -> None:
    """Print the table, with a last row for all safe settings together."""
    runs = run_all(parse_options(__doc__, ROWS, Path("store/power-loss")))
    safe = [run for row, its_runs in runs.items() if row.expected == "valid" for run in its_runs]
    print_results(runs, COUNTERS, [["all safe settings", "valid", *tabulate(safe, COUNTERS)]] if safe else [])


if __name__ == "__main__":
    main()
