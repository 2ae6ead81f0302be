"""How small, how reliable and how quick are the scenarios that `splitbrain shrink` finds for real systems?

    python benchmarks/shrink_real_nodes.py [--case NAME] [--store DIR]

Each case starts from a failing run of 40 s with four kinds of fault, and shrinks it with the default options. It then
runs the scenario on ten more clusters, and runs the exported test as it is and with the setting that fixes the bug.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from repeated_runs import LONGEST_RUN_S, ROOT, print_table

CLUSTERS = 10
MAX_SEEDS = 5


class Case(NamedTuple):
    """A system with a known failure. `safe_tuning` replaces `tuning` to fix it, if any setting does."""

    system: str
    workload: str
    tuning: str | None = None
    safe_tuning: str | None = None
    nodes: int = 5
    nemesis: str = "partition,kill,pause,packets"


CASES = {
    "nats": Case("nats", "cas-register"),
    "postgresql": Case("postgresql", "cas-register", "reads=standby", "reads=primary"),
    "etcd": Case("etcd", "cas-register", "reads=serializable", "reads=linearizable"),
    "redis": Case("redis", "set", "failover=sentinel", "failover=no"),
    # A single server has no peers to be cut off from.
    "job_queue": Case(
        str(ROOT / "examples/job_queue/job_queue.py"), "total-queue", "log=jobs", "log=everything", 1, "kill,pause"
    ),
}


def call(directory: Path, *words: object) -> dict[str, Any]:
    """Run a command of splitbrain, and return the JSON object that it prints. Its progress goes to stderr."""
    command = [sys.executable, "-m", "splitbrain", *map(str, words), "--json"]
    done = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, timeout=LONGEST_RUN_S, check=False)
    return dict(json.loads(done.stdout))


def find_failing_run(case: Case, directory: Path) -> str | None:
    """Return the first failing run of a few seeds, or None."""
    options = ["--system", case.system, "--workload", case.workload, "--nodes", case.nodes, "--nemesis", case.nemesis]
    options += [
        "--env",
        "local",
        "--time-limit",
        40,
        "--drop-data",
        *(["--tuning", case.tuning] if case.tuning else []),
    ]
    runs = (call(directory, "run", *options, "--seed", seed) for seed in range(1, MAX_SEEDS + 1))
    return next((run["run"] for run in runs if run["checks"]["linearizable"]["verdict"] == "invalid"), None)


def measure_scenario(case: Case, shrunk: dict[str, Any], directory: Path) -> str:
    """Run the scenario on fresh clusters, and describe how often and how soon it broke the same rule."""
    seconds = []
    for seed in range(1, CLUSTERS + 1):
        scenario = Path(shrunk["run"], "scenario.toml")
        run = call(directory, "run", "--scenario", scenario, "--system", case.system, "--seed", seed, "--drop-data")
        check = run["checks"]["linearizable"]
        rules = [failure["violation"]["rule"] for failure in (check, *check["others"]) if failure["violation"]]
        if shrunk["recorded_signature"]["rule"] in rules:
            seconds.append(run["rounds"][-1]["end"] - run["rounds"][0]["begin"])
    times = f", after {median(seconds):.1f} s (at most {max(seconds):.1f} s)" if seconds else ""
    return f"{len(seconds)} of {CLUSTERS}{times}"


def run_exported_test(source: str, directory: Path) -> str:
    """Run the test with pytest. Return `passes`, `fails` if the run was invalid, or `inconclusive`."""
    (directory / "test_exported.py").write_text(source)
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "test_exported.py"]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=LONGEST_RUN_S, check=False)
    print(done.stdout[-1000:], file=sys.stderr)
    return (
        "passes"
        if "1 passed" in done.stdout
        else "fails"
        if "AssertionError: invalid" in done.stdout
        else "inconclusive"
    )


def run_case(name: str, store: Path) -> list[object]:
    """Return the row of the table for one case."""
    case, directory = CASES[name], Path(tempfile.mkdtemp(prefix=f"{name}-", dir=store))
    if (original := find_failing_run(case, directory)) is None:
        return [name, f"no failure in {MAX_SEEDS} runs"]
    began_s = time.monotonic()
    shrunk = call(directory, "shrink", original, "--system", case.system, "--pytest", "test_shrunk.py")
    wall_s = time.monotonic() - began_s
    if (after := shrunk["after"]) is None:
        return [name, f"{wall_s:.0f} s", "not reproduced"]
    faults = "; ".join(step.removeprefix("start ") for step in shrunk["scenario"] if step.startswith("start "))
    result = f"{faults or 'no fault'}; nodes: {after['nodes']}, clients: {after['clients']}"
    source = (directory / "test_shrunk.py").read_text()
    fixed = "no such setting"
    if case.tuning and case.safe_tuning:
        fixed = f"{run_exported_test(source.replace(case.tuning, case.safe_tuning), directory)} with {case.safe_tuning}"
    return [
        name,
        f"{wall_s:.0f} s",
        result,
        measure_scenario(case, shrunk, directory),
        run_exported_test(source, directory),
        fixed,
    ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--case", action="append", choices=list(CASES), help="all by default")
    parser.add_argument("--store", type=Path, default=Path("store/shrink-real-nodes"), help="where the runs are kept")
    given = parser.parse_args()
    given.store.mkdir(parents=True, exist_ok=True)
    rows = (run_case(name, given.store.resolve()) for name in given.case or CASES)
    print_table(["system", "shrinking", "result", "fresh clusters that failed", "exported test", "when fixed"], rows)
    return 0


if __name__ == "__main__":
    sys.exit(main())
