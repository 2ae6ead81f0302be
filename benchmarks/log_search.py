"""The CPU seconds that it takes to search a gigabyte of a log file for `fatal_log_patterns`; JSON on stdout.

python benchmarks/log_search.py [--megabytes 200]

`each_line` applies every pattern to every line, for comparison. The log is synthetic, and only its last line is fatal.
"""

import argparse
import json
import re
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from random import Random

from splitbrain.harness.agent.log_search.files import NodeLogs

PATTERNS = {
    "eight phrases": [
        *(r"checksum mismatch", r"(?i)corrupt", r"(?i)assertion .* failed", r"(?i)invariant violated"),
        *(r"(?i)\bpanic\b", r"(?i)data loss", r"(?i)out of order", r"(?i)unreachable"),
    ],
    "crash reports": [
        *(r"^(panic|fatal error): ", r"thread '.*' panicked at", r"==\d+==ERROR: \w+Sanitizer"),
        *(r"java\.lang\.\w+(Error|Exception)", r'"level":"(fatal|dpanic)"', r"\b(FATAL|PANIC)\b"),
    ],
    "common words": [r"leader \d+ .* term", r"(?i)commit index \d+ .* applied"],
    "no fixed text": [r"^[EF]\d{4}\s", r"\b[A-Z]{6,}\b"],
}
FATAL_LINE = b"F0102 leader 3 commit index 7 applied term PANIC CORRUPT\n"
WORDS = (
    "raft append entries commit index term leader follower snapshot applied request completed took peer storage "
    "compaction heartbeat sent received to from the of error retry"
)
REPETITIONS = 3


def write_log(path: Path, megabytes: int) -> None:
    random = Random(1)
    lines = []
    for number in range(100_000):
        stamp = f"2026-01-02T03:04:{number % 60:02}.{random.randrange(10**6):06}Z"
        message = " ".join(random.choices(WORDS.split(), k=random.randint(3, 9)))
        lines.append(f"{stamp} {random.choice(['INFO', 'DEBUG'])} {message} id={random.randrange(10**7)}\n")
    block = "".join(lines).encode()
    with path.open("wb") as file:
        while file.tell() < megabytes * 10**6:
            file.write(block)
        file.write(FATAL_LINE)


def search(path: Path, patterns: Sequence[str]) -> int:
    with closing(NodeLogs(path.parent, [path.name], patterns)) as logs:
        logs.catch_up()
        return len(logs.report()[path.name].matches)


def search_each_line(path: Path, patterns: Sequence[str]) -> int:
    expressions = [re.compile(pattern) for pattern in patterns]
    count = 0
    with path.open("rb") as file:
        for line in file:
            text = line.decode(errors="replace").rstrip("\r\n")
            for expression in expressions:
                if expression.search(text):
                    count += 1
    return count


def measure(method: Callable[[Path, Sequence[str]], int], path: Path, patterns: Sequence[str]) -> dict[str, float]:
    """Return the median of the CPU seconds per gigabyte, and the number of matches."""
    costs = []
    for _ in range(REPETITIONS):
        began_s = time.process_time()
        matches = method(path, patterns)
        costs.append((time.process_time() - began_s) / path.stat().st_size * 1e9)
    return {"cpu_s_per_gb": round(sorted(costs)[REPETITIONS // 2], 1), "matches": matches}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=200)
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "db.log")
        write_log(path, parser.parse_args().megabytes)
        for name, patterns in PATTERNS.items():
            costs = {"search": measure(search, path, patterns), "each_line": measure(search_each_line, path, patterns)}
            print(json.dumps({"patterns": name, **costs}), flush=True)


if __name__ == "__main__":
    main()
