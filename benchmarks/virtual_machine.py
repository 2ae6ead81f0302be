"""Measure 3 s of etcd with --env vm, from an empty cache and from a warm one, and with --env local."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import time
from tempfile import TemporaryDirectory

TEST = "--system etcd --tuning reads=serializable --nodes 3 --nemesis partition,kill --interval 1.5"
TEST += " --time-limit 3 --rate 60"


def measure(environment: str, seed: int, directory: str) -> dict[str, object]:
    """Return the times of the whole command, with all of its processes."""
    command = [
        sys.executable,
        "-m",
        "splitbrain",
        "run",
        *TEST.split(),
        f"--env={environment}",
        f"--seed={seed}",
        "--json",
    ]
    variables = {**os.environ, "XDG_CACHE_HOME": directory}
    began_s, used_s = time.monotonic(), sum(os.times()[2:4])
    done = subprocess.run(command, cwd=directory, env=variables, stdout=subprocess.PIPE, timeout=1800, check=False)
    wall_s, cpu_s, results = time.monotonic() - began_s, sum(os.times()[2:4]) - used_s, json.loads(done.stdout)
    return {"wall_s": round(wall_s, 1), "cpu_s": round(cpu_s, 1), "operations": results["operations"]["total"]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=5)
    seeds = range(1, parser.parse_args().seeds + 1)
    with TemporaryDirectory() as directory:
        runs = {"first use": [measure("vm", 1, directory)]}
        runs |= {name: [measure(name, seed, directory) for seed in seeds] for name in ("vm", "local")}
    print(json.dumps(runs, indent=2))


if __name__ == "__main__":
    main()
