"""Of the runs in which a store really damaged its data, how many are invalid?

    python benchmarks/sensitivity.py [--workload NAME] [--defect NAME] [--seeds N] [--jobs N] [--json]

Simulates `damaged_store` with every built-in workload and the defects of damaged_store/defects.py. The store's own
records decide whether a run was damaged. A cell is "invalid runs/damaged runs"; "0/0" means that no run provoked
damage that the workload forbids, and "-" that there was no run. Without --workload, --defect or --seeds, each workload
gets only every other defect, to save time.

Exits with 1 if there is a false alarm, a run without a verdict, or a workload whose share is below the aim.
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import zlib
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

from damaged_store.defects import DEFECTS, MANY_KEYS, Moment
from damaged_store.promises import PROMISES
from damaged_store.truth import Truth, find_truth, read_records
from repeated_runs import LONGEST_RUN_S, ROOT, print_table

from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.auditable import Auditable

COMMON = "--system benchmarks/damaged_store_adapter.py --env sim --nodes 3 --time-limit 3 --interval 1"
NEMESES = {
    Moment.NEVER: ("kill", "disk:lose:all", "disk:fail-lose:leader"),
    Moment.POWER_FAILURE: ("disk:lose:all",),
    # In the simulator only syncs fail, and their data is lost only if the power fails too.
    Moment.WRITE_ERROR: ("disk:fail-lose:leader",),
    Moment.RECOVERY: ("kill:leader", "disk:lose:all"),
    Moment.CATCH_UP: ("kill:one",),
    Moment.COMPACTION: ("kill:one",),
}
"""The faults that give a defect its chance. The seeds take turns with them."""


@dataclass(frozen=True)
class Run:
    """The outcome of one run. Without results, its verdict is `error`, and it has no truth."""

    workload: str
    defect: str
    command: str
    verdict: str
    reason: str
    truth: Truth | None = None

    @property
    def problem(self) -> str | None:
        """What is wrong with the verdict, if anything."""
        if self.truth is None:
            return "failed run"
        if self.truth is Truth.INTACT and self.verdict == "invalid":
            return "false alarm"
        if self.truth is Truth.DAMAGED and self.verdict != "invalid":
            return "miss"
        return None


@dataclass(frozen=True)
class Tally:
    """The verdicts of some runs that have the same truth."""

    runs: int
    invalid: int
    unknown: int


@dataclass(frozen=True)
class Job:
    """A run that is yet to be made."""

    workload: str
    defect: str
    seed: int

    def list_arguments(self) -> list[str]:
        nemeses = NEMESES[DEFECTS[self.defect].moment]
        nemesis = nemeses[self.seed % len(nemeses)]
        subject = f"--workload {self.workload} --tuning defect={self.defect}"
        return shlex.split(f"run {COMMON} {subject} {choose_load(self.defect)} --nemesis {nemesis} --seed {self.seed}")


def choose_load(defect: str) -> str:
    """Return the options for a load that is light, so that runs are quick, but lets the defect strike."""
    if DEFECTS[defect].moment is Moment.COMPACTION:
        # A key gets up to 200 operations, so it takes more than that for one to grow cold.
        return "--rate 100"
    if defect == "keys-swapped":
        # Six clients share a key.
        return "--rate 30 --concurrency 12"
    if defect == "one-of-many-keys-lost":
        return f"--rate 30 --preload {MANY_KEYS + 1}"
    if defect in ("deleted-comes-back", "replica-keeps-deleted", "large-value-cut"):
        # Only a few of the operations are deletes or large writes.
        return "--rate 100"
    return "--rate 30"


def is_applicable(defect: str, workload: str) -> bool:
    """Return whether the workload has the kind of request that the defect needs."""
    match defect:
        case "torn-transaction":
            return workload == "bank" or WORKLOADS[workload].has_transactions
        case "dequeued-comes-back":
            return "dequeue" in WORKLOADS[workload].calls
        case "replica-cannot-read-key":
            return PROMISES[workload].has_reads
        case "deleted-comes-back" | "replica-keeps-deleted":
            return "write" in WORKLOADS[workload].calls or "members" in WORKLOADS[workload].calls
        case "large-value-cut" | "replica-never-agrees":
            return "write" in WORKLOADS[workload].calls
        case "one-of-many-keys-lost":
            cls = WORKLOADS[workload]
            return issubclass(cls, Auditable) and cls.has_independent_keys
    return True


def plan_jobs(given: argparse.Namespace) -> list[Job]:
    is_sample = not (given.workload or given.defect or given.seeds)
    jobs = []
    for row, workload in enumerate(given.workload or WORKLOADS):
        defects = [defect for defect in given.defect or DEFECTS if is_applicable(defect, workload)]
        if is_sample:
            # Similar workloads are neighbours, and so get different halves.
            defects = defects[row % 2 :: 2]
        for defect in defects:
            # With the same seeds, all cells would share a few schedules of faults.
            first_seed = given.first_seed + zlib.crc32(f"{workload} {defect}".encode()) % 100_000
            jobs += [Job(workload, defect, first_seed + number) for number in range(given.seeds or 1)]
    return jobs


def run_job(program: Sequence[str], job: Job) -> Run:
    """Return the outcome of the job. Its directory is not kept, since its command repeats it exactly."""
    command = [*program, *job.list_arguments()]
    make_run = partial(Run, job.workload, job.defect, shlex.join(command))
    with tempfile.TemporaryDirectory(prefix="sensitivity-") as store:
        try:
            done = subprocess.run(
                [*command, "--store", store, "--json"],
                cwd=ROOT,
                env=os.environ | {"SPLITBRAIN_NO_SHRINK": "1"},
                capture_output=True,
                text=True,
                timeout=LONGEST_RUN_S,
                check=False,
            )
            results = json.loads(done.stdout)
        except subprocess.TimeoutExpired:
            return make_run("error", f"it did not end within {LONGEST_RUN_S} s")
        except json.JSONDecodeError:
            last_line = done.stderr.strip().rpartition("\n")[2]
            return make_run("error", f"exit code {done.returncode}: {last_line}")
        records = read_records(Path(results["run"]))
    if results["checks"]["exits"]["verdict"] == "invalid":
        # No defect crashes a node. A bug in the store must not pass for damage that was noticed.
        return make_run("error", results["checks"]["exits"]["reason"])
    return make_run(results["verdict"], results["reason"], find_truth(records, job.workload))


def run_jobs(program: Sequence[str], jobs: Sequence[Job], worker_count: int) -> list[Run]:
    """Return the outcomes of the jobs, and report each on stderr."""
    runs = []
    with ThreadPoolExecutor(worker_count) as pool:
        for run in pool.map(partial(run_job, program), jobs):
            runs.append(run)
            outcome = f"{run.verdict} ({run.truth or run.reason})"
            print(f"{len(runs)}/{len(jobs)} {run.workload}, {run.defect}: {outcome}", file=sys.stderr)
    return runs


def count_verdicts(runs: Sequence[Run], truth: Truth) -> Tally:
    verdicts = [run.verdict for run in runs if run.truth is truth]
    return Tally(len(verdicts), verdicts.count("invalid"), verdicts.count("unknown"))


def compute_share(runs: Sequence[Run]) -> float | None:
    """Return the share of the damaged runs that were invalid, or None if none was damaged."""
    damaged = count_verdicts(runs, Truth.DAMAGED)
    return damaged.invalid / damaged.runs if damaged.runs else None


def group_by_workload(runs: Sequence[Run]) -> dict[str, list[Run]]:
    groups: dict[str, list[Run]] = {}
    for run in runs:
        groups.setdefault(run.workload, []).append(run)
    return groups


def list_below_aim(runs: Sequence[Run], aim: float) -> list[str]:
    shares = {workload: compute_share(group) for workload, group in group_by_workload(runs).items()}
    return [workload for workload, share in shares.items() if share is not None and share < aim]


def has_passed(runs: Sequence[Run], aim: float) -> bool:
    has_errors = any(run.truth is None for run in runs)
    has_false_alarms = count_verdicts(runs, Truth.INTACT).invalid > 0
    return not (has_errors or has_false_alarms or list_below_aim(runs, aim))


def format_cell(runs: Sequence[Run]) -> str:
    damaged = count_verdicts(runs, Truth.DAMAGED)
    return f"{damaged.invalid}/{damaged.runs}" if runs else "-"


def format_row(title: str, runs: Sequence[Run], defects: Sequence[str]) -> list[object]:
    share = compute_share(runs)
    percentage = "-" if share is None else f"{share:.0%}"
    unknown_count = count_verdicts(runs, Truth.DAMAGED).unknown
    cells = [format_cell([run for run in runs if run.defect == defect]) for defect in defects]
    return [title, percentage, format_cell(runs), unknown_count, *cells]


def print_report(runs: Sequence[Run], aim: float) -> None:
    """Print a Markdown table, the totals, and the command of each run that needs an explanation."""
    tried = {run.defect for run in runs} - {"none"}
    defects = [defect for defect in DEFECTS if defect in tried]
    groups = {**group_by_workload(runs), "all": runs}
    rows = [format_row(title, group, defects) for title, group in groups.items()]
    print_table(["workload", "share", "invalid/damaged", "unknown", *defects], rows)

    intact = count_verdicts(runs, Truth.INTACT)
    struck = count_verdicts(runs, Truth.STRUCK)
    print(f"\nRuns in which no defect struck: {intact.runs}; false alarms: {intact.invalid}; unknown: {intact.unknown}")
    print(f"Runs in which a defect did no certain harm, which are not scored: {struck.runs}; invalid: {struck.invalid}")
    print(f"Workloads below the aim of {aim:.0%}: {', '.join(list_below_aim(runs, aim)) or 'none'}\n")
    for run in runs:
        if run.problem:
            print(f"- {run.problem}: `{run.command}`\n  {run.verdict}: {run.reason}")


def summarize(runs: Sequence[Run]) -> dict[str, object]:
    tallies = {truth.value: asdict(count_verdicts(runs, truth)) for truth in Truth}
    return {"share": compute_share(runs), **tallies}


def print_json(runs: Sequence[Run], aim: float) -> None:
    report = {
        "aim": aim,
        "below_aim": list_below_aim(runs, aim),
        "all": summarize(runs),
        "workloads": {workload: summarize(group) for workload, group in group_by_workload(runs).items()},
        "runs": [{**asdict(run), "problem": run.problem} for run in runs],
    }
    print(json.dumps(report, indent=2))


def find_program(name: str) -> list[str]:
    """Return the program with an absolute path, because runs have another working directory."""
    path = shutil.which(name)
    if path is None:
        raise argparse.ArgumentTypeError(f"{name} is not an executable file")
    return [os.path.abspath(path)]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--workload", action="append", choices=list(WORKLOADS), help="may be repeated; all by default")
    parser.add_argument("--defect", action="append", choices=list(DEFECTS), help="may be repeated; all by default")
    parser.add_argument("--seeds", type=int, help="runs for each workload and defect")
    parser.add_argument("--first-seed", type=int, default=1, help="each cell adds an offset of its own")
    parser.add_argument("--jobs", type=int, default=2, help="runs at the same time; 2 by default")
    parser.add_argument("--aim", type=float, default=0.9, help="the share that each workload needs; 0.9 by default")
    parser.add_argument(
        "--splitbrain",
        type=find_program,
        default=[sys.executable, "-m", "splitbrain"],
        metavar="PATH",
        help="the program of another installation to measure",
    )
    parser.add_argument("--json", action="store_true", help="print the totals and every run as JSON")
    given = parser.parse_args()
    if given.jobs < 1 or (given.seeds is not None and given.seeds < 1):
        parser.exit(254, "--seeds, --jobs: must be 1 or more\n")
    if not 0 <= given.aim <= 1:
        parser.exit(254, "--aim: must be from 0 to 1\n")
    return given


def main() -> int:
    given = parse_options()
    jobs = plan_jobs(given)
    if not jobs:
        print("--defect, --workload: none of these defects applies to these workloads", file=sys.stderr)
        return 254
    runs = run_jobs(given.splitbrain, jobs, given.jobs)
    if given.json:
        print_json(runs, given.aim)
    else:
        print_report(runs, given.aim)
    return 0 if has_passed(runs, given.aim) else 1


if __name__ == "__main__":
    sys.exit(main())
