"""How long `splitbrain check` takes for transactions, beside `adya` (cargo install adya) if it is on the PATH.

    python benchmarks/transactions.py [--transactions 1000000] [--clients 20] [--repeat 3] [--file FILE]

The history is that of a serializable store, with one read skew in the middle. Prints a JSON object with the processor
seconds and peak megabytes of each whole process. A FILE that exists is used as it is.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

import msgspec
from timed_process import run_timed

KEYS, APPENDS_PER_KEY = 5, 32
Steps = Sequence[tuple[str, int, Any]]


def requests(random: Random) -> Iterator[Steps]:
    keys = [(key, 0) for key in range(2, 2 + KEYS)]
    while True:
        steps: list[tuple[str, int, Any]] = []
        for place in random.choices(range(KEYS), k=random.randint(1, 4)):
            key, last = keys[place]
            steps.append(("r", key, None) if random.random() < 0.5 else ("append", key, last + 1))
            if steps[-1][0] == "append":
                keys[place] = (key, last + 1) if last + 1 < APPENDS_PER_KEY else (max(keys)[0] + 1, 0)
        yield steps


def read_skew(process: int) -> Iterator[tuple[str, int, Steps]]:
    writes = [("append", 0, 1), ("append", 1, 1)]
    yield from (("invoke", process, writes), ("invoke", process + 1, [("r", 0, None), ("r", 1, None)]))
    yield from (("ok", process, writes), ("ok", process + 1, [("r", 0, [1]), ("r", 1, [])]))
    yield from (("invoke", process, [("r", 1, None)]), ("ok", process, [("r", 1, [1])]))


def events(count: int, clients: int, has_read_skew: bool) -> Iterator[tuple[str, int, Steps]]:
    """Yield type, process and steps. A transaction takes effect at its call or at its return."""
    random, store = Random(1), defaultdict[int, tuple[int, ...]](tuple)
    asked, running, left = requests(random), dict[int, Iterator[tuple[str, int, Any]]](), count

    def executed(steps: Steps) -> Iterator[tuple[str, int, Any]]:
        for action, key, element in steps:
            store[key] += () if action == "r" else (element,)
            yield action, key, store[key] if action == "r" else element

    while left or running:
        process = random.randrange(clients)
        if process in running:
            yield "ok", process, list(running.pop(process))
        if left:
            steps, left = next(asked), left - 1
            running[process] = executed(steps) if random.random() < 0.5 else iter(list(executed(steps)))
            yield "invoke", process, steps
            yield from read_skew(clients) if has_read_skew and left == count // 2 else ()


def format_edn(value: object) -> str:
    """Return an event or a part of it as EDN, with keywords for strings."""
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {format_edn(field)}" for name, field in value.items()) + "}"
    if isinstance(value, list | tuple):
        return "[" + " ".join(map(format_edn, value)) + "]"
    return "nil" if value is None else f":{value}" if isinstance(value, str) else str(value)


def write(path: Path, count: int, clients: int, has_read_skew: bool = True) -> None:
    """Write the history as JSON lines, or as EDN if the file's name ends in .edn."""
    is_edn = path.suffix == ".edn"
    with path.open("wb") as file:
        for index, (kind, process, steps) in enumerate(events(count, clients, has_read_skew)):
            event = {"index": index, "time": 1000 * index, "type": kind, "process": process, "f": "txn", "value": steps}
            file.write((format_edn(event).encode() if is_edn else msgspec.json.encode(event)) + b"\n")


def measured(command: Sequence[str]) -> dict[str, float]:
    process = run_timed(command)
    if process.exit_code != 1 or "G-single" not in process.stdout:
        sys.exit(f"{command[0]} did not find the anomaly: {process.stdout}")
    return {"cpu_s": process.cpu_s, "megabytes": process.peak_mb}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--transactions", type=int, default=1_000_000)
    parser.add_argument("--clients", type=int, default=20)
    parser.add_argument("--repeat", type=int, default=3)
    parser.add_argument("--file", type=Path, help="where the history is kept")
    given = parser.parse_args()
    tools = {"splitbrain": [sys.executable, "-m", "splitbrain"]} | ({"adya": ["adya"]} if shutil.which("adya") else {})
    with TemporaryDirectory() as directory:
        path = given.file or Path(directory, "history.jsonl")
        if not path.exists():
            write(path, given.transactions, given.clients)
        runs = [
            {name: measured([*tool, "check", str(path)]) for name, tool in tools.items()} for _ in range(given.repeat)
        ]
        print(json.dumps({"file_megabytes": path.stat().st_size >> 20, "runs": runs}, indent=2))


if __name__ == "__main__":
    main()
