"""The harness's CPU time per operation, with blocking and async clients that answer at once; JSON on stdout.

python benchmarks/load_generator.py [--splitbrain COMMAND]... [--seconds 3] [--repeat 5] [--concurrency 6]

Give `--splitbrain` several times to compare releases. Their runs alternate, so that all see the same machine load.
Operations that complete together share one write to the history, so with fewer clients each costs more.
"""

import argparse
import json
import shlex
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

CLIENTS = ("blocking", "async")
TIMEOUT_S = 600

ADAPTER = '''
"""Clients of a dictionary. They measure the harness's process, so that neither start-up nor checking counts."""
import itertools, json, pathlib, time
from splitbrain import NodeStatus, System

CALLS_PER_SAMPLE = 200
calls, registers = itertools.count(), {}
samples = pathlib.Path(__file__).with_name("samples.jsonl").open("a", buffering=1)

def count_call():
    if (number := next(calls)) % CALLS_PER_SAMPLE == 0:
        samples.write(json.dumps([number, time.process_time()]) + "\\n")

class BlockingClient:
    def read(self, key):
        count_call()
        return registers.get(key)

    def write(self, key, value):
        count_call()
        registers[key] = value

class AsyncClient:
    async def read(self, key):
        count_call()
        return registers.get(key)

    async def write(self, key, value):
        count_call()
        registers[key] = value

class Null(System):
    settings = {"client": ["blocking", "async"]}

    def command(self, node, nodes):
        return ["sleep", "infinity"]

    def status(self, node, nodes):
        return NodeStatus()

    def client(self, node, nodes):
        return AsyncClient() if self.tuning["client"] == "async" else BlockingClient()
'''


def measure(command: str, client: str, seconds: float, concurrency: int) -> float:
    """Return the microseconds of CPU per operation in one run, at the highest rate that the harness reaches."""
    with tempfile.TemporaryDirectory() as directory:
        adapter = Path(directory, "null.py")
        adapter.write_text(ADAPTER)
        words = [*shlex.split(command), "run", "--system", str(adapter), "--tuning", f"client={client}"]
        words += ["--env", "local", "--nodes", "1", "--nemesis", "none", "--workload", "register", "--seed", "1"]
        words += ["--rate", "1000000", "--time-limit", str(seconds), "--concurrency", str(concurrency)]
        words += ["--store", str(Path(directory, "store"))]
        done = subprocess.run(words, capture_output=True, text=True, timeout=seconds + TIMEOUT_S, check=False)
        if done.returncode != 0:
            sys.exit(f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
        samples: list[list[float]] = [*map(json.loads, Path(directory, "samples.jsonl").read_text().splitlines())]
    if len(samples) < 2:
        sys.exit(f"{command} made too few calls to measure; raise --seconds")
    calls, cpu_s = (last - first for first, last in zip(samples[0], samples[-1], strict=True))
    return 1e6 * cpu_s / calls


def summarize(costs_us: list[float]) -> dict[str, int]:
    """Return the median and the range of the costs, and the rate at the median."""
    median_us = statistics.median(costs_us)
    return {
        "median_us": round(median_us),
        "min_us": round(min(costs_us)),
        "max_us": round(max(costs_us)),
        "operations_per_cpu_second": round(1e6 / median_us),
    }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--splitbrain", action="append", metavar="COMMAND", help="by default, this Python's")
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--repeat", type=int, default=5)
    parser.add_argument("--concurrency", type=int, default=6)
    options = parser.parse_args()
    commands: list[str] = options.splitbrain or [shlex.join([sys.executable, "-m", "splitbrain"])]
    costs_us: dict[tuple[str, str], list[float]] = {(command, client): [] for client in CLIENTS for command in commands}
    for _ in range(options.repeat):
        for (command, client), costs in costs_us.items():
            costs.append(measure(command, client, options.seconds, options.concurrency))
    results = {command: {client: summarize(costs_us[command, client]) for client in CLIENTS} for command in commands}
    json.dump(
        {"concurrency": options.concurrency, "seconds": options.seconds, "results": results}, sys.stdout, indent=2
    )
    print()


if __name__ == "__main__":
    main()
