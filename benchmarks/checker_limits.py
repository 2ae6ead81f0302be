"""Measure by how much checks of long histories outlast a time limit, as JSON.

    python benchmarks/checker_limits.py [--operations 1000000] [--limit 8] [--valid] [OBJECT...]

The objects are those of `checker_models.py`, each with one wrong reply unless `--valid`. `command` is the whole of
`splitbrain check --time-limit`, and `function` is `check` with a `Budget`, both in seconds on the wall. `longest
stretch` is the most that the function went without reading the clock, and so about what any shorter limit is missed by.
"""

import argparse
import json
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from checker_models import OBJECTS, valid, with_wrong_reply, write_history

from splitbrain.checkers import Budget, check, formats


class WatchedClock:
    def __init__(self) -> None:
        self.start = self.last = time.monotonic()
        self.longest_s = 0.0

    def __call__(self) -> float:
        now = time.monotonic()
        self.longest_s, self.last = max(self.longest_s, now - self.last), now
        return now - self.start


def write(path: Path, name: str, count: int, is_valid: bool) -> None:
    operations = valid(name, count)
    write_history(path, operations if is_valid else with_wrong_reply(operations))


def measured(path: Path, model: str, limit_s: float) -> dict[str, object]:
    command = [sys.executable, "-m", "splitbrain", "check", str(path), "--model", model, "--time-limit", str(limit_s)]
    clock = WatchedClock()
    row: dict[str, object] = {"exit code": subprocess.call(command, stdout=subprocess.DEVNULL), "command": clock()}
    history, clock = formats.read(path), WatchedClock()
    verdict = check(history, model, budget=Budget(seconds=limit_s), clock=clock).verdict
    return row | {"verdict": verdict, "function": clock(), "longest stretch": clock.longest_s}


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("objects", nargs="*", default=OBJECTS)
    options.add_argument("--operations", type=int, default=10**6)
    options.add_argument("--limit", type=float, default=8)
    options.add_argument("--valid", action="store_true")
    given, rows = options.parse_args(), {}
    with TemporaryDirectory() as folder:
        for name in given.objects:
            write(path := Path(folder) / "history.jsonl", name, given.operations, given.valid)
            rows[name] = measured(path, name.split()[0], given.limit)
            print(name, rows[name], file=sys.stderr)
    print(json.dumps(rows, indent=1))


if __name__ == "__main__":
    main()
