"""Do the time and the memory of `--preload` grow linearly? Measures whole runs on Redis, and then their reports.

Usage: python benchmarks/preload.py [OPTIONS OF splitbrain run]

Exits with 1 unless both runs are valid, and ten times the keys take at most 12 times the CPU time, and less than 1 GB.
"""

import json
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from timed_process import TimedProcess, run_timed

KEY_COUNTS = (10_000, 100_000)
MAX_CPU_RATIO = 12
MAX_PEAK_MB = 1000
TIMEOUT_S = 1800

PROGRAM = Path(sys.executable).with_name("splitbrain")
OPTIONS = "--system redis --env local --nemesis kill --interval 2 --time-limit 5 --seed 1 --recovery-timeout 900"
"""With the default timeout, the larger run would not read every key through every node, and so would look cheaper."""


def measure_run(key_count: int, options: Sequence[str]) -> TimedProcess:
    """Run the test with that many keys, and print its row of the table."""
    with TemporaryDirectory() as store:
        Path(store).chmod(0o755)  # nodes may run as another user
        arguments = [*OPTIONS.split(), "--preload", str(key_count), "--store", store, "--json", *options]
        process = run_timed([str(PROGRAM), "run", *arguments], timeout_s=TIMEOUT_S)
        if not process.stdout:
            sys.exit(f"the run with {key_count} keys gave no results")
        results = json.loads(process.stdout)
        report = run_timed([str(PROGRAM), "report", results["run"]], timeout_s=TIMEOUT_S)
        page_mb = Path(results["run"], "report.html").stat().st_size / 1e6
    outcome = f"{results['verdict']} | {results['operations']['total']:,}"
    cost = f"{process.cpu_s:.1f} | {process.wall_s:.1f} | {process.peak_mb} | {report.peak_mb} | {page_mb:.1f}"
    print(f"| {key_count:,} | {outcome} | {cost} |", flush=True)
    return process


def main() -> int:
    print("| keys | verdict | operations | CPU s | wall s | peak MB | peak MB of `report` | page MB |")
    print("|---|---|---|---|---|---|---|---|")
    small, large = [measure_run(key_count, sys.argv[1:]) for key_count in KEY_COUNTS]
    ratio = large.cpu_s / small.cpu_s
    print(f"\nten times the keys took {ratio:.1f} times the CPU time")
    are_valid = small.exit_code == 0 and large.exit_code == 0
    return 0 if are_valid and ratio <= MAX_CPU_RATIO and large.peak_mb < MAX_PEAK_MB else 1


if __name__ == "__main__":
    sys.exit(main())
