"""What several benchmarks share: running `splitbrain run` with many seeds, and a table of the verdicts."""

from __future__ import annotations

import argparse
import json
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
LONGEST_RUN_S = 900
"""This includes building an image, which the first run in Docker may have to do."""

Evidence = Mapping[str, Any]


@dataclass(frozen=True)
class Row:
    """One row of a table: `runs` runs with these options, which take turns with the values of `--nemesis`, if any."""

    name: str
    options: str
    nemeses: Sequence[str]
    expected: str
    runs: int = 10

    def arguments(self, seed: int) -> list[str]:
        nemesis = ["--nemesis", self.nemeses[seed % len(self.nemeses)]] if self.nemeses else []
        return [*shlex.split(self.options), *nemesis, "--seed", str(seed)]


@dataclass(frozen=True)
class Run:
    """The outcome of one run, with the evidence of each of its faults. Without results, its verdict is `error`."""

    verdict: str
    reason: str
    evidence: Sequence[Evidence] = ()


Counters = Mapping[str, Callable[[Evidence], int]]
"""Further columns of a table by title, each with what one fault adds to it."""


def parse_options(description: str | None, rows: Sequence[Row], store: Path) -> argparse.Namespace:
    """Return the options of the command line, with the selected rows as `rows`."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--row", action="append", choices=[one.name for one in rows], help="all by default")
    parser.add_argument("--runs", type=int, help="of each row; by default, each row has its own number")
    parser.add_argument("--jobs", type=int, default=1, help="runs at the same time")
    parser.add_argument("--store", type=Path, default=store, help="where runs with an unexpected verdict are kept")
    given = parser.parse_args()
    if given.jobs < 1 or (given.runs is not None and given.runs < 1):
        parser.exit(254, "--runs, --jobs: must be 1 or more\n")
    given.rows = [one for one in rows if not given.row or one.name in given.row]
    return given


def run_once(row: Row, seed: int, store: Path) -> Run:
    """Run the row with one seed. Its directory is kept only if the verdict is not the expected one."""
    store.mkdir(parents=True, exist_ok=True)
    parent = Path(tempfile.mkdtemp(prefix=f"{row.name}-{seed}-", dir=store.resolve()))
    command = [sys.executable, "-m", "splitbrain", "run", *row.arguments(seed), "--store", str(parent), "--json"]
    try:
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=LONGEST_RUN_S, check=False)
    except subprocess.TimeoutExpired:
        return Run("error", f"it did not end within {LONGEST_RUN_S} s [{parent}]")
    try:
        results = json.loads(done.stdout)
    except json.JSONDecodeError:
        (parent / "stderr.txt").write_text(done.stderr)
        last_line = done.stderr.strip().rpartition("\n")[2]
        return Run("error", f"exit code {done.returncode}: {last_line} [{parent}]")
    evidence = [fault["evidence"] or {} for fault in results["faults"]]
    if results["verdict"] != row.expected:
        return Run(results["verdict"], f"{results['reason']} [{parent}]", evidence)
    shutil.rmtree(parent)
    return Run(results["verdict"], results["reason"], evidence)


def run_all(given: argparse.Namespace) -> dict[Row, list[Run]]:
    """Run the selected rows with seeds from 1 on, and report each run on stderr when it ends."""
    jobs = [(one, seed) for one in given.rows for seed in range(1, (given.runs or one.runs) + 1)]

    def run_job(number: int) -> Run:
        row, seed = jobs[number]
        run = run_once(row, seed, given.store)
        print(f"{number + 1}/{len(jobs)} {row.name}, seed {seed}: {run.verdict}: {run.reason}", file=sys.stderr)
        return run

    runs: dict[Row, list[Run]] = {row: [] for row in given.rows}
    with ThreadPoolExecutor(given.jobs) as pool:
        for (row, _), run in zip(jobs, pool.map(run_job, range(len(jobs))), strict=True):
            runs[row].append(run)
    return runs


def tabulate(runs: Sequence[Run], counters: Counters) -> list[object]:
    """Return the cells that describe some runs: their number, their verdicts, and the sum of each counter."""
    verdicts = Counter(run.verdict for run in runs).most_common()
    sums = [sum(count(evidence) for run in runs for evidence in run.evidence) for count in counters.values()]
    return [len(runs), ", ".join(f"{count} {verdict}" for verdict, count in verdicts), *sums]


def print_table(titles: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Print a Markdown table."""
    print(f"| {' | '.join(titles)} |\n|{'---|' * len(titles)}")
    for row in rows:
        print(f"| {' | '.join(map(str, row))} |")


def print_results(
    runs: Mapping[Row, Sequence[Run]], counters: Counters, totals: Iterable[Sequence[object]] = ()
) -> None:
    """Print a row for each row and then `totals`, followed by the commands and by every unexpected verdict."""
    cells = [[row.name, row.expected, *tabulate(its_runs, counters)] for row, its_runs in runs.items()]
    print_table(["row", "expected", "runs", "verdicts", *counters], [*cells, *totals])
    print()
    for row, its_runs in runs.items():
        nemeses = " or ".join(f"`--nemesis {nemesis}`" for nemesis in row.nemeses)
        print(f"- {row.name}: `splitbrain run {row.options}`{nemeses and f' with {nemeses}'}")
        for seed, run in enumerate(its_runs, 1):
            if run.verdict != row.expected:
                print(f"  - seed {seed}: {run.verdict}: {run.reason}")
