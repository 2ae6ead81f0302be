"""How long `splitbrain check` takes for a history of one lock with leases.

    python benchmarks/lease_history.py [--operations 10000 100000] [--clients 10] [--repeat 3]

Holders renew, release or abandon the lock, and 1% of the requests time out, before or after they take effect. Each
history is checked as it is, and with a second holder at its end. Prints a JSON object with the processor seconds and
the peak megabytes of each whole process.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Iterator
from heapq import heappop, heappush
from itertools import count
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import msgspec
from timed_process import run_timed

LEASE_NS = 5_000_000
MAX_DELAY_NS = 1_000_000
TIMEOUT_SHARE = 0.01
ABANDONED_SHARE = 0.1
Record = dict[str, object]


class Server:
    def __init__(self) -> None:
        self.holder: str | None = None
        self.until_ns = 0

    def serve(self, f: str, owner: str, now_ns: int) -> bool:
        holder = self.holder if now_ns < self.until_ns else None
        if holder != (None if f == "acquire" else owner):
            return False
        self.holder = None if f == "release" else owner
        self.until_ns = now_ns + LEASE_NS
        return True


def run_client(number: int, clients: int, server: Server, random: Random, events: list[Record]) -> Iterator[int]:
    """Append the client's events, and yield the time of its next step."""
    process, owner, now_ns, f = number, f"client {number}", 0, "acquire"
    while True:
        call: Record = {"process": process, "f": f, "value": owner}
        events.append({"time": now_ns, "type": "invoke", **call} | ({} if f == "release" else {"lease_ns": LEASE_NS}))
        now_ns += random.randrange(1, MAX_DELAY_NS)
        yield now_ns
        times_out = random.random() < TIMEOUT_SHARE
        is_lost = times_out and random.random() < 1 / 2
        has_succeeded = not is_lost and server.serve(f, owner, now_ns)
        now_ns += random.randrange(1, MAX_DELAY_NS)
        yield now_ns
        outcome = "ok" if has_succeeded else "fail"
        events.append({"time": now_ns, "type": "info" if times_out else outcome, **call})
        process += clients * times_out
        is_holding = has_succeeded and not times_out and f != "release" and random.random() > ABANDONED_SHARE
        f = random.choice(["release", "release", "renew"]) if is_holding else "acquire"
        # A client that was refused backs off. Otherwise most operations would be refusals, which are quick to check.
        now_ns += random.randrange(1, MAX_DELAY_NS * (1 if is_holding else 4 * clients))
        yield now_ns


def write(path: Path, operations: int, clients: int, has_two_holders: bool) -> None:
    server, random = Server(), Random(1)
    events: list[Record] = []
    steps = [run_client(number, clients, server, random, events) for number in range(clients)]
    due = [(0, number) for number in range(clients)]
    event_numbers = count()
    with path.open("wb") as file:
        while next(event_numbers) < 3 * operations:  # an operation takes three steps
            now_ns, number = heappop(due)
            heappush(due, (next(steps[number]), number))
            file.writelines(msgspec.json.encode(event) + b"\n" for event in events)
            events.clear()
        for time_ns, owner in enumerate(["first", "second"] * has_two_holders, now_ns + 2 * LEASE_NS):
            call = {"time": time_ns, "process": owner, "f": "acquire", "value": owner, "lease_ns": LEASE_NS}
            file.writelines(msgspec.json.encode({"type": kind, **call}) + b"\n" for kind in ("invoke", "ok"))


def measure(path: Path, exit_code: int) -> dict[str, float]:
    process = run_timed([sys.executable, "-m", "splitbrain", "check", str(path)])
    if process.exit_code != exit_code:
        sys.exit(f"expected the exit code {exit_code}, not {process.exit_code}: {process.stdout}")
    return {"cpu_s": process.cpu_s, "megabytes": process.peak_mb}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--operations", type=int, nargs="+", default=[10_000, 100_000])
    parser.add_argument("--clients", type=int, default=10)
    parser.add_argument("--repeat", type=int, default=3)
    given = parser.parse_args()
    runs = {}
    with TemporaryDirectory() as directory:
        path = Path(directory, "history.jsonl")
        for operations in given.operations:
            for exit_code, verdict in enumerate(["valid", "invalid"]):
                write(path, operations, given.clients, has_two_holders=bool(exit_code))
                runs[f"{operations} {verdict}"] = [measure(path, exit_code) for _ in range(given.repeat)]
    print(json.dumps(runs, indent=2))


if __name__ == "__main__":
    main()
