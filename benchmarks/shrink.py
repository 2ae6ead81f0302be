"""How small `splitbrain shrink` makes the failures of seeded bugs, at what cost, and whether its results hold.

    python benchmarks/shrink.py [--mutant Q1 --mutant R5] [--env sim] [--first-seed 1001] [--budget 60]

Runs each bug with the options that show it until a run fails, and shrinks that run once. Each result is then checked
from outside: replayed in a new process, run without each of its faults, and run on correct nodes. Prints a line for
each bug to stderr, and a JSON object. The exit code is 1 if a result did not pass these checks, 2 if there is none.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Any

from mutants import options_of

from splitbrain import Run, simulate
from splitbrain.harness.definition import options
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from splitbrain.raft_impl.mutants import MUTANTS

Row = dict[str, Any]

SMALL = {"faults": 3, "operations": 15, "nodes": 4}
CHECKS = ("repeats", "minimal", "sound_passes")


def splitbrain(store: Path, *words: str) -> Row:
    command = [sys.executable, "-m", "splitbrain", *words, "--store", str(store), "--json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=7200, check=False)
    if not done.stdout:
        raise SystemExit(done.stderr)
    return dict(json.loads(done.stdout))


def failing_run(given: Mapping[str, Any], seeds: range, store: Path) -> Run | None:
    runs = (run_case(define_case(seed=seed, **given), store) for seed in seeds)
    return next((run for run in runs if run.verdict == "invalid"), None)


def verified(shrunk: Row, store: Path) -> Row:
    """Return the outcome of the `CHECKS`, without believing what the command said."""
    test = read_artefact(Path(shrunk["artefact"])).definition
    faults, signature = test.schedule or (), shrunk["recorded_signature"]
    given: Row = {name: value for name, value in test.options().items() if not options.is_omitted(name, value)}
    given |= {"nemesis": "none", "seed": test.seed, "schedule": faults, "operations": test.operations}
    del given["env"]

    def fails(**changes: object) -> bool:
        check = simulate(**{**given, **changes}).results.checks[signature["checker"]]
        violations = [check.violation, *(other.violation for other in check.others)]
        return any(violation is not None and violation.rule == signature["rule"] for violation in violations)

    return {
        "repeats": splitbrain(store, "replay", shrunk["artefact"])["digest"]["equal"] and fails(),
        "minimal": not any(fails(schedule=faults[:place] + faults[place + 1 :]) for place in range(len(faults))),
        "sound_passes": simulate(**{**given, "mutant": None}).verdict == "valid",
    }


def measure(mutant: str, chosen: argparse.Namespace) -> Row:
    """Return the row of a bug. It has no `seed` if no run failed, and no `after` if shrinking lost the failure."""
    changed = {name: value for name in ("env", "nemesis", "workload", "time_limit") if (value := getattr(chosen, name))}
    seeds = range(chosen.first_seed, chosen.first_seed + chosen.seeds)
    row: Row = {"mutant": mutant, "breaks": "liveness" if MUTANTS[mutant].breaks == "liveness" else "safety"}
    with tempfile.TemporaryDirectory() as scratch:
        store = Path(scratch)
        if run := failing_run({**options_of(mutant), **changed, "mutant": mutant}, seeds, store):
            shrunk = splitbrain(store, "shrink", str(run.directory), "--budget", str(chosen.budget))
            row |= {"seed": run.test.seed, "rule": shrunk["recorded_signature"]["rule"]}
            row |= {name: shrunk[name] for name in ("before", "after", "cpu_s", "runs", "notes")}
            row |= verified(shrunk, store) if shrunk["after"] else {}
    print(json.dumps(row), file=sys.stderr, flush=True)
    return row


def figures(rows: Sequence[Row]) -> Row:
    sizes = [row["after"] for row in rows if row["after"]]
    return {
        "bugs": len(rows),
        "found_again": len(sizes),
        "few_faults": sum(size["faults"] <= SMALL["faults"] for size in sizes),
        "small": sum(all(size[name] <= most for name, most in SMALL.items()) for size in sizes),
        "median_cpu_s": median(row["cpu_s"] for row in rows) if rows else None,
        **{check: sum(row.get(check, False) for row in rows) for check in CHECKS},
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mutant", action="append", choices=MUTANTS, help="all by default")
    parser.add_argument("--env", choices=("sim", "local", "docker"), help="where the bug fails first")
    parser.add_argument("--first-seed", type=int, default=1001)
    parser.add_argument("--seeds", type=int, default=20, help="seeds to try for a failing run")
    parser.add_argument("--budget", type=float, default=60, help="CPU seconds for each bug")
    for flag, kind in (("--nemesis", str), ("--workload", str), ("--time-limit", float)):
        parser.add_argument(flag, type=kind, help="instead of the one that fits the bug")
    chosen = parser.parse_args()
    rows = [measure(mutant, chosen) for mutant in chosen.mutant or MUTANTS]
    failed = [row for row in rows if "seed" in row]
    by_kind = {kind: figures([row for row in failed if row["breaks"] == kind]) for kind in ("safety", "liveness")}
    never_failed = [row["mutant"] for row in rows if "seed" not in row]
    print(json.dumps({**by_kind, "never_failed": never_failed, "mutants": failed}, indent=2))
    if not any(row["after"] for row in failed):
        return 2
    return 0 if all(row.get(check, True) for row in rows for check in CHECKS) else 1


if __name__ == "__main__":
    sys.exit(main())
