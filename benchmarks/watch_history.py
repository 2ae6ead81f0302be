"""How long `splitbrain check` takes for a history of writes, scans and watches.

    python benchmarks/watch_history.py [--operations 100000 1000000] [--repeat 3]

The history has the mix of the workload `watch`, on one key: ten clients write and scan, and half of the operations are
polls of three streams, each of which receives every change. Prints the CPU seconds and peak megabytes as JSON.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import msgspec
from log_history import measure

WATCHERS, WRITERS = 3, 10


def generate_operations(count: int) -> Iterator[tuple[int, str, object, object]]:
    """Yield the process, name, argument and result of each operation, in the order in which they take effect."""
    random, revision = Random(1), 0
    log, positions, state = list[object](), dict[int, int](), dict[str, tuple[str, str | None, int]]()
    for number in range(count):
        if random.random() < 0.5:
            process = random.randrange(WATCHERS)
            events = log[positions.get(process, 0) :]
            yield process, "watch", [0, None if process in positions else 0], {"events": events}
            positions[process] = len(log)
            continue
        process, f = (
            WATCHERS + random.randrange(WRITERS),
            random.choice(["put", "put-many", "delete", "delete", "scan"]),
        )
        if f == "scan":
            yield process, f, None, {"revision": revision, "items": [item for item in state.values() if item[1]]}
            continue
        names, revision = random.sample("abcdef", 2 if f == "put-many" else 1), revision + 1
        items = [(name, None if f == "delete" else f"{name}{number}") for name in names]
        log += [(revision, *item) for item in items]
        state |= {name: (name, value, revision) for name, value in items}
        yield process, f, {"put": items[0], "put-many": items, "delete": names[0]}[f], revision


def generate_events(count: int) -> Iterator[dict[str, object]]:
    """Yield the events. An operation returns only when its process is needed again."""
    running: dict[int, dict[str, object]] = {}
    for process, f, value, result in generate_operations(count):
        if process in running:
            yield running[process]
        yield (call := {"type": "invoke", "process": process, "f": f, "key": 0, "value": value})
        running[process] = call | {"type": "ok", "value": result}
    yield from running.values()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--operations", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--repeat", type=int, default=3)
    given, runs = parser.parse_args(), {}
    with TemporaryDirectory() as directory:
        for count in given.operations:
            with (path := Path(directory, "history.jsonl")).open("wb") as file:
                for index, event in enumerate(generate_events(count)):
                    file.write(msgspec.json.encode({"index": index, "time": 1000 * index, **event}) + b"\n")
            runs[count] = [measure(path) for _ in range(given.repeat)]
    print(json.dumps(runs, indent=2))


if __name__ == "__main__":
    main()
