"""Operations per second through a compiled client process and through a Python client; JSON on stdout.

python benchmarks/client_process.py [--seconds 3] [--repeat 5] [--concurrency 6]

Both clients answer at once, without a node. Needs Go. The rate is that in the history of a whole `splitbrain run`.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

TIMEOUT_S = 600

ADAPTER = """
import itertools
from splitbrain import NodeStatus, System

class Client:
    generate = itertools.count().__next__

class Null(System):
    workloads = ["unique-ids"]

    def command(self, node, nodes):
        return ["sleep", "infinity"]

    def status(self, node, nodes):
        return NodeStatus()

    def client(self, node, nodes):
        return Client()
"""

CLIENT = """
package main

import (
	"encoding/json"
	"os"
)

func main() {
	requests, replies := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	replies.Encode(map[string]any{"type": "ready", "operations": []string{"generate"}})
	var request struct{ ID int }
	for first := os.Getpid() << 32; requests.Decode(&request) == nil; {
		replies.Encode(map[string]any{"id": request.ID, "type": "ok", "value": first + request.ID})
	}
}
"""


def measure(directory: Path, flags: list[str], seconds: float, concurrency: int) -> float:
    """Return the successful operations per second of one run, at the highest rate that the harness reaches."""
    words = [sys.executable, "-m", "splitbrain", "run", "--system", "null.py", *flags, "--env", "local", "--nodes", "1"]
    words += ["--nemesis", "none", "--rate", "1000000", "--time-limit", str(seconds), "--concurrency", str(concurrency)]
    done = subprocess.run(
        [*words, "--json"], cwd=directory, capture_output=True, text=True, timeout=seconds + TIMEOUT_S
    )
    if done.returncode != 0:
        sys.exit(f"splitbrain exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return float(json.loads(done.stdout)["operations"]["ok"] / seconds)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--repeat", type=int, default=5)
    parser.add_argument("--concurrency", type=int, default=6)
    options = parser.parse_args()
    clients = {"python": [], "process": ["--client", "./client"]}
    rates: dict[str, list[float]] = {name: [] for name in clients}
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch)
        (directory / "null.py").write_text(ADAPTER)
        (directory / "client.go").write_text(CLIENT)
        subprocess.run(["go", "build", "client.go"], cwd=directory, check=True, timeout=TIMEOUT_S)
        for _ in range(options.repeat):
            for name, flags in clients.items():
                rates[name].append(measure(directory, flags, options.seconds, options.concurrency))
    medians = {name: round(statistics.median(values)) for name, values in rates.items()}
    print(json.dumps({name: {"median": medians[name], "runs": sorted(map(round, rates[name]))} for name in clients}))


if __name__ == "__main__":
    main()
