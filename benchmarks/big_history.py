"""Measure a check of a file with millions of register operations, from its first byte to the verdict.

    python benchmarks/big_history.py [--operations 5000000] [--clients 20] [--versioned] [--keys 10] [--cas] [--stale]

Writes the file (about 100 bytes per event: a gigabyte for five million operations), runs `splitbrain check` in a
process of its own, and prints its seconds and peak memory as JSON. Every write has a new value, as in our own workload.
"""

import argparse
import json
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from random import Random

from timed_process import run_timed

LENGTH = 103  # bytes of a line, padded by a field that is ignored


def main() -> None:
    """Write the file, check it and print the result."""
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--operations", type=int, default=5_000_000)
    options.add_argument("--clients", type=int, default=20)
    options.add_argument("--keys", type=int, default=0, help="0: operations have no key")
    options.add_argument("--versioned", action="store_true", help="replies carry versions")
    options.add_argument("--cas", action="store_true", help="a third of the updates compare first")
    options.add_argument("--crashed", type=float, default=0.001, help="share of the updates whose fate nobody knows")
    options.add_argument("--stale", action="store_true", help="one read is too old")
    options.add_argument("--keep", type=Path, help="where to leave the file")
    given = options.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        path = given.keep or Path(folder) / "history.jsonl"
        if not path.exists():
            with path.open("w", buffering=1 << 20) as out:
                out.writelines(lines(given))
        print(json.dumps({"operations": given.operations, "bytes": path.stat().st_size, **checked(path)}))


def checked(path: Path) -> dict[str, object]:
    """Return what the check said, and what it took."""
    process = run_timed([sys.executable, "-m", "splitbrain", "check", "--json", str(path)])
    (said,) = json.loads(process.stdout)["files"]
    return {
        "verdict": said["verdict"],
        "engine": said["engine"],
        "reason": said["reason"],
        "seconds": process.wall_s,
        "cpu seconds": process.cpu_s,
        "peak RSS, MB": process.peak_mb,
    }


def lines(given: argparse.Namespace) -> Iterator[str]:
    """Yield the events of clients that use real registers."""
    random = Random(1)
    keys: list[str | None] = [f"r{number}" for number in range(given.keys)] or [None]
    state: dict[str | None, tuple[int | None, int]] = dict.fromkeys(keys, (None, 0))
    old: dict[str | None, int | None] = dict.fromkeys(keys)
    stale_at = given.operations * 9 // 10 if given.stale else -1
    under_way: dict[int, tuple[str, str | None, object]] = {}
    processes = list(range(given.clients))
    begun = moment = written = 0
    index = 0
    while begun < given.operations or under_way:
        moment += random.randrange(1000, 90_000)
        place = random.randrange(given.clients)
        process = processes[place]
        if process not in under_way:
            if begun == given.operations:
                continue
            begun += 1
            written += 1
            key, luck = random.choice(keys), random.random()
            f = "read" if luck < 0.5 else "cas" if given.cas and luck > 0.83 else "write"
            value = {"read": None, "write": written, "cas": [state[key][0], written]}[f]
            under_way[process] = f, key, value
            yield line(index, moment, "invoke", process, f, key, value)
        else:
            f, key, argument = under_way.pop(process)
            now, version = state[key]
            end, result, more = "ok", argument, {}
            if f == "read":
                result = now
                if 0 <= stale_at <= begun and old[key] is not None:
                    result, stale_at = old[key], -1
                elif old[key] is None or begun < given.operations // 2:
                    old[key] = now
            elif f == "write" or now == argument[0]:  # type: ignore[index]
                state[key] = (argument if f == "write" else argument[1]), version + 1  # type: ignore[assignment, index]
            else:
                end, more = "fail", {"error": "mismatch", "actual": now}
            if given.versioned:
                more["version"] = state[key][1]
            if f != "read" and random.random() < given.crashed:
                end, more = "info", {"error": "timeout"}
                processes[place] += given.clients
            yield line(index, moment, end, process, f, key, result, more)
        index += 1


def line(
    index: int, moment: int, kind: str, process: int, f: str, key: str | None, value: object, more: object = None
) -> str:
    """Return one event as our recorder writes it, padded by an unknown field."""
    event = {"index": index, "time": moment, "type": kind, "process": process, "f": f, "key": key, "value": value}
    text = json.dumps({**event, **(more or {})}, separators=(",", ":"))  # type: ignore[dict-item]
    missing = LENGTH - len(text) - len(',"node":""}')
    return f'{text[:-1]},"node":"{"n" * missing}"}}\n' if missing > 0 else text + "\n"


if __name__ == "__main__":
    main()
