"""How much throughput a node keeps when its requests to a helper pass through the idle proxy of the link layer.

    python benchmarks/link_layer_cost.py [--row library] [--runs 3] [--seconds 5]

Runs one local node and its helper, with the proxy and without it, in turns. Six clients write as fast as they can:

    library          those of `splitbrain run`, through the server of examples/library and redis-py
    redis-benchmark  those of that program, on the node
    pgbench          the same, for PostgreSQL

Prints JSON with the medians of the operations per second, and the ratios of adjacent measurements.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median

EXAMPLE = Path(__file__).resolve().parents[1] / "examples" / "library"
CLIENTS = 6
TIMEOUT_S = 300

LOADS = {
    "library": "",
    "redis-benchmark": (
        "redis-benchmark -h $HOST -c {clients} -n {seconds}0000 -t set --csv | tail -n 1 | cut -d'\"' -f4"
    ),
    "pgbench": (
        "psql -qh $HOST -U postgres -c 'CREATE TABLE numbers (number int)'; echo 'INSERT INTO numbers VALUES (1)' | "
        "pgbench -h $HOST -U postgres -n -c {clients} -T {seconds} -f - postgres | awk '/^tps/ {{print $3}}'"
    ),
}
"""The command of each row that prints its operations per second."""

ADAPTER = """
import sys
from pathlib import Path

sys.path.insert(0, {example!r})
import on_postgresql, on_redis

class Loaded(on_redis.RedisLists):
    if {needs_postgresql}:
        helpers = {{**on_redis.RedisLists.helpers, "loaded": on_postgresql.POSTGRESQL}}

    def form(self, nodes):
        helper = nodes[0].helpers.get("loaded", nodes[0].helpers["db"])
        if {load!r}:
            rate = nodes[0].run(f"HOST={{helper.address}}; " + {load!r}, timeout_s=120).stdout
            Path(nodes[0].directory, "rate").write_text(rate)
"""


def measure(row: str, seconds: int, *, has_proxy: bool) -> float:
    """Return the operations per second of one run. Its only fault comes after the measurement."""
    load = LOADS[row].format(clients=CLIENTS, seconds=seconds)
    fault = "link:lose-request" if has_proxy else "pause"
    steps = [f"wait {1 if load else seconds}s", f"start {fault} on n1", "wait 100ms", f"stop {fault.split(':')[0]}"]
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        source = ADAPTER.format(example=str(EXAMPLE), needs_postgresql=row == "pgbench", load=load)
        (directory / "loaded.py").write_text(source)
        (directory / "scenario.toml").write_text(f"steps = {json.dumps(steps)}")
        options = f"--env local --nodes 1 --concurrency {CLIENTS} --rate 100000 --time-limit 0.1 --startup-timeout 120"
        command = [sys.executable, "-m", "splitbrain", "run", "--system", "loaded.py:Loaded", *options.split()]
        command += ["--scenario", "scenario.toml", "--directory", "run"]
        subprocess.run(command, cwd=directory, check=True, stdout=sys.stderr, timeout=TIMEOUT_S)
        if load:
            return float((directory / "run" / "n1" / "rate").read_text())
        return measure_history(directory / "run" / "history.jsonl")


def measure_history(path: Path) -> float:
    """Return the successful operations per second before the first fault."""
    times_ns = []
    for event in map(json.loads, path.read_text().splitlines()):
        if event["process"] == "nemesis":
            break
        if event["type"] == "ok":
            times_ns.append(event["time"])
    return float(len(times_ns) / (times_ns[-1] - times_ns[0]) * 1e9)


def compare(row: str, runs: int, seconds: int) -> dict[str, object]:
    """Each ratio is of two adjacent measurements, which a busy machine slows alike."""
    pairs = [(measure(row, seconds, has_proxy=False), measure(row, seconds, has_proxy=True)) for _ in range(runs)]
    return {
        "direct": round(median(direct for direct, _ in pairs)),
        "through_proxy": round(median(proxied for _, proxied in pairs)),
        "ratios": sorted(round(proxied / direct, 2) for direct, proxied in pairs),
    }


def main() -> None:
    """Print the results."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--row", action="append", choices=LOADS, help="all by default")
    parser.add_argument("--runs", type=int, default=3, help="of each row, with the proxy and without it")
    parser.add_argument("--seconds", type=int, default=5, help="of each run")
    given = parser.parse_args()
    if min(given.runs, given.seconds) < 1:
        parser.exit(254, "--runs, --seconds: must be 1 or more\n")
    print(json.dumps({row: compare(row, given.runs, given.seconds) for row in given.row or LOADS}, indent=2))


if __name__ == "__main__":
    main()
