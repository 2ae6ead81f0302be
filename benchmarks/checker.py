"""Time `splitbrain check` as a whole command, alone or beside another installation and another checker.

    python benchmarks/checker.py [CASE...] [--etcd DIR] [--kv DIR] [--baseline PYTHON] [--peer COMMAND] [--json]

A CASE is the name of a case or of a family, as `--list` shows them. The figures are the elapsed seconds, CPU seconds
and peak memory of the run with the least CPU time. The exit code is 1 if any checker gives a wrong verdict, or if
splitbrain gives none. `--etcd` and `--kv` name `test_data/jepsen` and `test_data/kv` of Porcupine's repository.

A peer is another checker, which is run as `COMMAND MODEL INITIAL FILE...`:

- MODEL is the name of a built-in model, or `account` for account_model.py. INITIAL is the initial value as JSON;
  `null` stands for the model's default.
- A `.jsonl` file has one event per line, in order. An invocation without a completion is indeterminate. A failed `cas`
  is an observation only if its `error` is `mismatch`. An `.edn` file has the same events in Jepsen's format. `.log`
  and `.txt` files are Porcupine's etcd logs and key-value histories, unchanged.
- It prints one line for each file, in order: `valid`, `invalid` or `unknown`. For a model or format that it lacks, it
  prints only the line `unsupported`. Its exit code is ignored.

The peer in docs/benchmarks.md reads the etcd logs with the parser and the model of Porcupine's tests, and other files
with `encoding/json`. Its models define no `Hash` function, because adding one made most cases slower.
"""

import argparse
import json
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Protocol

from checker_cases import CUSTOM_MODEL, EITHER, UNKNOWN, Case, Verdicts, list_cases
from timed_process import TimedProcess, run_timed

CUSTOM_MODEL_SCRIPT = Path(__file__).with_name("account_model.py")
WARM_UP_CASE = "typical/cas-100k"
COLUMN_WIDTH = 30


@dataclass(frozen=True)
class Measurement:
    """The cost of one command. With a `problem`, the command did not do the whole work, so it cannot be compared."""

    cpu_s: float
    wall_s: float
    peak_mb: int
    problem: str | None


class Checker(Protocol):
    def check(self, case: Case, paths: Sequence[Path], timeout_s: float) -> tuple[TimedProcess, list[str]]:
        """Check the files with one command. Return its process and the verdicts that it printed."""


@dataclass
class Splitbrain:
    """An installation of splitbrain. Without a `home`, each run starts with an empty one."""

    python: str
    environment: Mapping[str, str]
    home: Path | None = None

    def check(self, case: Case, paths: Sequence[Path], timeout_s: float) -> tuple[TimedProcess, list[str]]:
        if case.model == CUSTOM_MODEL:
            arguments = [str(CUSTOM_MODEL_SCRIPT)]
        else:
            arguments = ["-m", "splitbrain", "check", "--json", "--model", case.model, "--init", case.initial]
        command = [self.python, *arguments, *case.options, *map(str, paths)]
        process = run_timed(command, self.environment, timeout_s, self.home)
        if case.model == CUSTOM_MODEL or process.exit_code not in (0, 1, 2) or not process.stdout:
            return process, process.stdout.split()
        return process, [file["verdict"] for file in json.loads(process.stdout)["files"]]


class Baseline:
    """Another installation of splitbrain, measured at its best: it keeps whatever it compiles or caches."""

    def __init__(self, python: str, home: Path) -> None:
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        locate = [python, "-c", "import splitbrain; print(splitbrain.__path__[0])"]
        self.cache_folders = home, Path(subprocess.check_output(locate, env=environment, text=True).strip())
        self.splitbrain = Splitbrain(python, environment, home)

    def check(self, case: Case, paths: Sequence[Path], timeout_s: float) -> tuple[TimedProcess, list[str]]:
        """Check the files, and do so again if the first run added to a cache."""
        before = self.list_files()
        outcome = self.splitbrain.check(case, paths, timeout_s)
        return outcome if self.list_files() == before else self.splitbrain.check(case, paths, timeout_s)

    def list_files(self) -> set[Path]:
        return {path for folder in self.cache_folders for path in folder.rglob("*")}


@dataclass
class Peer:
    """Another checker, which is run as `COMMAND MODEL INITIAL FILE...` and prints a verdict for each file."""

    command: Sequence[str]

    def check(self, case: Case, paths: Sequence[Path], timeout_s: float) -> tuple[TimedProcess, list[str]]:
        process = run_timed([*self.command, case.model, case.initial, *map(str, paths)], timeout_s=timeout_s)
        return process, process.stdout.split()


def prepare_files(case: Case, folder: Path) -> dict[Path, Verdicts]:
    """Write the histories in another process, since the size of this one counts towards each command's peak memory."""
    with ProcessPoolExecutor(1) as pool:
        return pool.submit(case.prepare, folder).result() or sys.exit(f"{case.name}: its folder has no histories")


def find_problem(process: TimedProcess, verdicts: Sequence[str], expected: dict[Path, Verdicts]) -> str | None:
    """Return what is wrong with a command's answer, if anything.

    Where either verdict is possible, `expected` is narrowed to the first one given, so that all checkers must agree.
    """
    if process.exit_code is None:
        return "timeout"
    if list(verdicts) == ["unsupported"]:
        return "unsupported"
    if len(verdicts) != len(expected) or not set(verdicts) <= EITHER | UNKNOWN:
        return f"failed, exit code {process.exit_code}"
    unknown = 0
    for (path, acceptable), verdict in zip(expected.items(), verdicts, strict=True):
        if verdict == "unknown":
            unknown += verdict not in acceptable
        elif verdict not in acceptable:
            return f"wrong verdict: {path.name} is not {verdict}"
        elif acceptable == EITHER:
            expected[path] = frozenset({verdict})
    return f"{unknown} unknown" if unknown else None


def measure_case(case: Case, checkers: Mapping[str, Checker], repeat: int, timeout_s: float) -> dict[str, Measurement]:
    """Return each checker's fastest run, or its first with a problem.

    The checkers take turns, so that a change in the machine's load affects them alike.
    """
    best: dict[str, Measurement] = {}
    with TemporaryDirectory() as folder:
        expected = prepare_files(case, Path(folder))
        for name, checker in [*checkers.items()] * repeat:
            if name in best and best[name].problem:
                continue
            if case.options and isinstance(checker, Peer):  # the protocol has no options
                best[name] = Measurement(0, 0, 0, "unsupported")
                continue
            process, verdicts = checker.check(case, list(expected), timeout_s)
            run = Measurement(process.cpu_s, process.wall_s, process.peak_mb, find_problem(process, verdicts, expected))
            if name not in best or run.problem or run.cpu_s < best[name].cpu_s:
                best[name] = run
    return best


def compute_speed_up(row: Mapping[str, Measurement]) -> float | None:
    """Return how many times as fast as the baseline splitbrain was, if both did the whole work."""
    if "baseline" not in row or row["baseline"].problem or row["splitbrain"].problem:
        return None
    return round(row["baseline"].cpu_s / row["splitbrain"].cpu_s, 2)


def has_failed(row: Mapping[str, Measurement]) -> bool:
    problems = [run.problem for run in row.values() if run.problem]
    return row["splitbrain"].problem is not None or any(problem.startswith("wrong verdict") for problem in problems)


def format_row(row: Mapping[str, Measurement]) -> list[str]:
    cells = [run.problem or f"{run.wall_s:.2f} s, CPU {run.cpu_s:.2f} s, {run.peak_mb} MB" for run in row.values()]
    return [*cells, str(compute_speed_up(row) or "")]


def parse_arguments() -> tuple[argparse.Namespace, list[Case]]:
    """Return the options and the selected cases."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="CASE", help="default: all")
    parser.add_argument("--list", action="store_true", help="print the names of the cases")
    parser.add_argument("--etcd", type=Path, metavar="DIR", help="Porcupine's test_data/jepsen, for the case etcd")
    parser.add_argument("--kv", type=Path, metavar="DIR", help="Porcupine's test_data/kv, for the family kv")
    parser.add_argument("--baseline", metavar="PYTHON", help="the interpreter of another installation of splitbrain")
    parser.add_argument("--peer", type=shlex.split, metavar="COMMAND", help="another checker")
    parser.add_argument("--repeat", type=int, default=3, help="runs of each command (default: 3)")
    parser.add_argument("--timeout", type=float, default=120, help="seconds for one command (default: 120)")
    parser.add_argument("--json", action="store_true", help="print JSON, and the table on standard error")
    given = parser.parse_args()
    cases = list(list_cases(given.etcd, given.kv))
    for name in given.names:
        if not any(case.is_selected_by(name) for case in cases):
            parser.error(f"there is no case {name}; see --list. The families etcd and kv need --etcd and --kv")
    if given.repeat < 1:
        parser.error("--repeat must be at least 1")
    for program in filter(None, [given.baseline, *(given.peer or [])[:1]]):
        if not shutil.which(program):
            parser.error(f"{program} is not an executable file")
    return given, [case for case in cases if not given.names or any(map(case.is_selected_by, given.names))]


def main() -> None:
    given, cases = parse_arguments()
    if given.list:
        print(*(case.name for case in cases), sep="\n")
        return
    name_width = max(len(case.name) for case in cases)

    def print_line(name: str, cells: Sequence[str]) -> None:
        line = "  ".join([name.ljust(name_width), *(cell.rjust(COLUMN_WIDTH) for cell in cells)])
        print(line.rstrip(), file=sys.stderr if given.json else sys.stdout, flush=True)

    rows = {}
    with TemporaryDirectory() as baseline_home:
        checkers: dict[str, Checker] = {"splitbrain": Splitbrain(sys.executable, os.environ)}
        if given.baseline:
            checkers["baseline"] = Baseline(given.baseline, Path(baseline_home))
            # Versions with a just-in-time compiler use it for a short history only after a long one filled its cache.
            (warm_up,) = (case for case in list_cases(None, None) if case.name == WARM_UP_CASE)
            measure_case(warm_up, {"baseline": checkers["baseline"]}, 1, float("inf"))
        if given.peer:
            checkers["peer"] = Peer(given.peer)
        print_line("case", [*checkers, "speed-up" if given.baseline else ""])
        for case in cases:
            rows[case.name] = measure_case(case, checkers, given.repeat, given.timeout)
            print_line(case.name, format_row(rows[case.name]))
    if given.json:
        report = {
            name: {checker: asdict(run) for checker, run in row.items()} | {"speed_up": compute_speed_up(row)}
            for name, row in rows.items()
        }
        print(json.dumps(report, indent=1))
    sys.exit(any(map(has_failed, rows.values())))


if __name__ == "__main__":
    main()
