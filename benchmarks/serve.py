"""How long `splitbrain serve` takes to answer over a large store: the best and the median of several requests.

    python benchmarks/serve.py --rows 100000

Prints one JSON object: milliseconds by address, for one reader and for twenty at once.
"""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from urllib.request import urlopen

from catalogue import rows

from splitbrain.harness.stored_runs.catalogue import open_catalogue

FILTERS = ("page=900", "verdict=invalid", "nemesis=kill&version=1.3", "nemesis=pause", "system=raft")
ADDRESSES = ("/", *(f"/?{given}" for given in (*FILTERS, "system=raft&nemesis=kill")), "/campaigns")
_PAUSE_S = 1.1
"""Longer than the server uses an answer again."""

_READERS = 20
_BATCH = 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rows", type=int, default=100_000)
    parser.add_argument("--times", type=int, default=9, help="requests of each address")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as store:
        with open_catalogue(Path(store)) as known:
            for first in range(0, options.rows, _BATCH):
                known.add(rows(first, min(first + _BATCH, options.rows)))
        command = [sys.executable, "-m", "splitbrain", "serve", "--port", "0", "--store", store]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            assert server.stdout is not None
            [home] = re.findall(r"http://[\d.:]+", server.stdout.readline())
            first_ms = timed(home)
            turns = range(options.times)
            alone = {address: spread([timed(home + address, _PAUSE_S) for _ in turns]) for address in ADDRESSES}
            with ThreadPoolExecutor(_READERS) as readers:
                time.sleep(_PAUSE_S)
                together = spread(readers.map(timed, [home] * _READERS))
                time.sleep(_PAUSE_S)
                mixed = spread(readers.map(timed, [home + address for address in ADDRESSES * 3][:_READERS]))
            server.terminate()
    print(
        json.dumps(
            {"rows": options.rows, "first_ms": first_ms, "ms": alone, "ms_20_readers": together, "ms_20_mixed": mixed}
        )
    )


def timed(address: str, pause_s: float = 0.0) -> float:
    """Return the milliseconds of one request, after a pause."""
    time.sleep(pause_s)
    begin = time.perf_counter()
    with urlopen(address, timeout=60) as response:
        response.read()
    return 1000 * (time.perf_counter() - begin)


def spread(taken: Iterable[float]) -> dict[str, int]:
    """Return the shortest time, the median and the longest."""
    known = sorted(taken)
    return {"best": round(known[0]), "median": round(median(known)), "worst": round(known[-1])}


if __name__ == "__main__":
    main()
