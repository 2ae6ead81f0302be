"""Measure the simulator with users' Python programs, and print the result as JSON.

    digests       run each program with many seeds in two separate processes, and count the seeds whose digests differ
    false-alarms  run the correct Raft as an ordinary program under all faults, and list the runs that are not valid
    speed         simulated seconds per CPU second of a whole `splitbrain run`, at 20 operations a second
    bugs          look for both bugs of PySyncObj, and shrink the first failures with `splitbrain shrink`

CPU times are those of all processes. The exit code is 1 if a digest differs or the correct Raft is invalid.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import os
import resource
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

from splitbrain import simulate

Options = dict[str, Any]

ROOT = Path(__file__).resolve().parents[1]
FAULTS = "partition,packets,kill,pause,clock"
PROGRAMS: dict[str, Options] = {
    "pysyncobj": {"system": "examples/pysyncobj/pysyncobj_register.py", "nodes": 3, "nemesis": FAULTS},
    "uvicorn-sqlite": {
        "system": "tests/support/programs/uvicorn_sqlite.py",
        "nodes": 1,
        "nemesis": "kill,pause,disk:torn",
        "tuning": "synchronous=extra",
    },
    "http_register": {
        "system": "examples/http_register/http_register.py",
        "nodes": 3,
        "nemesis": "partition,packets,pause",
        "tuning": "reads=primary",
    },
    "job_queue": {"system": "examples/job_queue/job_queue.py", "nodes": 1, "nemesis": "kill,pause,disk:lose"},
    "raft_impl": {"system": "tests/support/programs/raft_as_program.py", "nodes": 3, "nemesis": f"{FAULTS},disk:torn"},
}
PYSYNCOBJ_BUGS: dict[str, Options] = {
    "journal cleared": {"tuning": "entries=3", "nemesis": "kill:all", "interval": 2, "time_limit": 12, "rate": 30},
    "commit index from a snapshot chunk": {
        "tuning": "entries=10",
        "nemesis": "partition,kill,pause,packets",
        "interval": 5,
        "time_limit": 20,
        "rate": 20,
    },
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=("digests", "false-alarms", "speed", "bugs"))
    parser.add_argument("--seeds", type=int, help="by default 100, 200, 3 and 30")
    parser.add_argument("--program", action="append", choices=PROGRAMS, help="for digests and speed; by default all")
    parser.add_argument("--shrink", type=int, default=3, help="how many failures of each bug to shrink")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="processes, for digests and false-alarms")
    given = parser.parse_args()
    os.chdir(ROOT)
    seeds = range(1, 1 + (given.seeds or {"digests": 100, "false-alarms": 200, "speed": 3, "bugs": 30}[given.what]))
    programs = {name: PROGRAMS[name] for name in given.program or PROGRAMS}
    result: dict[str, Any]
    if given.what == "digests":
        result = {name: compare_digests(options, seeds, given.jobs) for name, options in programs.items()}
    elif given.what == "false-alarms":
        result = {"raft_impl": count_false_alarms(seeds, given.jobs)}
    elif given.what == "speed":
        result = {name: measure_speed(options, seeds) for name, options in programs.items()}
    else:
        result = {name: find_and_shrink(options, seeds, given.shrink) for name, options in PYSYNCOBJ_BUGS.items()}
    print(json.dumps(result, indent=1))
    return int(any(row.get("differing_seeds") or row.get("invalid") for row in result.values()))


def run_in_new_processes(runs: list[Options], jobs: int) -> list[tuple[str | None, str, str]]:
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn")) as pool:
        return list(pool.map(run_one, runs))


def run_one(options: Options) -> tuple[str | None, str, str]:
    results = simulate(**options).results
    print(f"{options['system']}, seed {options['seed']}: {results.verdict}: {results.reason}", file=sys.stderr)
    return results.digest, results.verdict.value, results.reason


def compare_digests(options: Options, seeds: range, jobs: int) -> dict[str, object]:
    """The second processes have another hash seed, and take the seeds in the opposite order."""
    runs = [{**options, "seed": seed, "time_limit": 4, "interval": 1.5, "rate": 20} for seed in seeds]
    os.environ["PYTHONHASHSEED"] = "1"
    first = run_in_new_processes(runs, jobs)
    os.environ["PYTHONHASHSEED"] = "2"
    second = run_in_new_processes(runs[::-1], jobs)[::-1]
    return {
        "distinct_digests": len({digest for digest, _, _ in first}),
        "differing_seeds": [seed for seed, one, other in zip(seeds, first, second, strict=True) if one[0] != other[0]],
        "verdicts": Counter(verdict for _, verdict, _ in first),
    }


def count_false_alarms(seeds: range, jobs: int) -> dict[str, object]:
    options = {**PROGRAMS["raft_impl"], "nemesis": "all", "time_limit": 12, "interval": 2, "rate": 20}
    outcomes = run_in_new_processes([{**options, "seed": seed, "tuning": "random"} for seed in seeds], jobs)
    reasons = {
        wanted: {seed: reason for seed, (_, verdict, reason) in zip(seeds, outcomes, strict=True) if verdict == wanted}
        for wanted in ("invalid", "unknown")
    }
    return {"runs": len(seeds), **reasons}


def run_command(*words: object, **options: object) -> tuple[dict[str, Any], float]:
    """Run a command of splitbrain, and return its JSON and its CPU time."""
    flags = [word for name, value in options.items() for word in (f"--{name.replace('_', '-')}", value)]
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    command = [sys.executable, "-m", "splitbrain", *map(str, (*words, *flags)), "--json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode > 2:
        sys.exit(done.stderr)
    return json.loads(done.stdout), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s


def measure_speed(options: Options, seeds: range, seconds: float = 60) -> dict[str, object]:
    with tempfile.TemporaryDirectory() as store:
        given = {**options, "env": "sim", "rate": 20, "time_limit": seconds, "store": store}
        runs = [run_command("run", **given, seed=seed) for seed in seeds]
    # An invalid run is simulated twice.
    simulated_s = sum(seconds * (1 + (results["verdict"] == "invalid")) for results, _ in runs)
    return {
        "cpu_seconds": [round(cpu_s, 1) for _, cpu_s in runs],
        "simulated_seconds_per_cpu_second": round(simulated_s / sum(cpu_s for _, cpu_s in runs), 1),
    }


def find_and_shrink(options: Options, seeds: range, count: int) -> dict[str, object]:
    options = {**PROGRAMS["pysyncobj"], **options}
    failing = [seed for seed in seeds if run_one({**options, "seed": seed})[1] == "invalid"]
    shrunk = {}
    for seed in failing[:count]:
        with tempfile.TemporaryDirectory() as store:
            results, _ = run_command("run", **options, env="sim", seed=seed, store=store)
            summary, cpu_s = run_command("shrink", results["run"], system=options["system"], store=store)
            shrunk[seed] = {"before": summary["before"], "after": summary["after"], "cpu_seconds": round(cpu_s, 1)}
    return {"failing_seeds": failing, "shrunk": shrunk}


if __name__ == "__main__":
    sys.exit(main())
