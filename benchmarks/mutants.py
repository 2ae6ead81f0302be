"""How soon each seeded bug of the Raft service is found, by which check, and whether correct nodes pass the same tests.

    python benchmarks/mutants.py [--mutant R4 --mutant S2] [--patch FILE...] [--plain] [--rate mixed] [--seeds 60]

Runs each bug in the simulator, seed after seed until it is found, and then correct nodes with the same options: those
that show it (`SCENARIOS`), or else plain `--nemesis all`, every second seed with random tuning. A patch is applied to a
copy of the package. Prints a JSON object. The exit code is 1 if a bug was not found or there was a false alarm, else 2
if a patch could not be tried. That includes one that causes an infinite loop, which hangs the simulator.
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
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from situations import MATTERS_TO, reached

import splitbrain
from splitbrain.checkers.result import Verdict
from splitbrain.harness.definition import options
from splitbrain.harness.errors import UsageError
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from splitbrain.raft_impl.mutants import MUTANTS

Given = Mapping[str, Any]

DEFAULTS: Given = {"env": "sim", "nemesis": "partition,kill", "time_limit": 20, "rate": 100, "interval": 2}
"""Short runs: most bugs show in the first seconds, or with another seed."""

PLAIN: Given = {"env": "sim", "nemesis": "all", "time_limit": 60}
"""What somebody runs who does not know the bug."""

LONGEST_RUN_S = 600

LATE_VOTES = "disk:slow:all:delay=700ms:interval=8,partition:leader"
TORN_VOTES = "disk:torn:minority:delay=300ms,partition:leader"
DEAD_LEADER = "kill:leader:lasting"
LEARNERS: Given = {"nodes": 3, "rate": 40}
SHORT: Given = {"nodes": 3, "time_limit": 5}
LAGGARDS = "snapshot-entries=20,segment-bytes=2000,chunk-bytes=400"
RACES = "snapshot-entries=3,segment-bytes=16000000"

SCENARIOS: tuple[tuple[str, Given], ...] = (
    ("R3 R4 R5 R6 C1 C2 C3 C4 Q1", {"nemesis": "partition:leader"}),
    ("E3", {"nemesis": "disk:lose,partition:leader"}),
    ("E4", {"nemesis": TORN_VOTES, "time_limit": 60, "rate": 20}),
    ("E5", {"nemesis": "partition,packets:reorder:all"}),
    ("E6", {"nemesis": LATE_VOTES, "rate": 20}),
    ("E7", {"nemesis": "packets:duplicate=50%:all,partition", "rate": 20}),
    ("E8", {"nemesis": "partition:one,kill:leader", "nodes": 3, "rate": 30, "interval": 1}),
    ("E9 E10", {"nemesis": f"partition:leader,{DEAD_LEADER}", **SHORT, "interval": 1, "concurrency": 30}),
    ("E12", {"nemesis": f"packets:delay=60ms:jitter=0ms:all:lasting,{DEAD_LEADER}", **SHORT}),
    ("E13", {"nemesis": "partition:deaf-leader:lasting", **SHORT}),
    ("R1 R13", {"nemesis": "partition:leader,kill", "nodes": 3}),
    ("R7", {"nemesis": "packets:reorder:all"}),
    ("R10", {"nemesis": "partition:leader", "rate": 60}),
    ("R11", {"nemesis": "packets:delay=50ms:jitter=50ms:all:interval=8,kill:leader", "tuning": "chunk-bytes=10"}),
    ("D1 D2 D3", {"nemesis": "disk:lose"}),
    ("D4", {"nemesis": "disk:lose", "tuning": "segment-bytes=3000"}),
    ("D5", {"nemesis": "disk:torn:majority"}),
    ("D6", {"nemesis": "disk:corrupt"}),
    ("D7", {"nemesis": "kill:interval=1,partition", "rate": 20}),
    ("S1 S3 S5 S6 S7", {"nemesis": "packets:delay=300ms:all,partition,kill", "tuning": LAGGARDS}),
    ("S2", {"nemesis": "packets:reorder:all,partition", "tuning": "snapshot-entries=20"}),
    ("S4", {"nemesis": "packets:delay=400ms:reorder=50%:all,partition,kill", "tuning": "snapshot-entries=20"}),
    ("S8", {"nemesis": "events:sync:commit", "tuning": "snapshot-entries=2,segment-bytes=100", "rate": 40}),
    ("S9", {"nemesis": "partition:leader", "rate": 20, "concurrency": 60, "tuning": "snapshot-entries=1"}),
    ("C5", {"nemesis": "partition", "tuning": "max-sessions=20"}),
    ("Q2", {"nemesis": "packets:delay:all:interval=8,partition:leader"}),
    ("Q3", {"nemesis": "partition", "tuning": "apply-per-tick=1"}),
    ("Q4", {"nemesis": "pause:leader,packets:delay:all", "rate": 60}),
    ("Q5", {"nemesis": "partition:leader-in-minority"}),
    ("Q6 Q8", {"nemesis": "partition:leader,pause:leader", "tuning": "reads=lease"}),
    ("Q7", {"nemesis": "transfer:interval=1,packets:delay=200ms:leader:interval=3", "tuning": "reads=lease"}),
    ("G1 G2", {"nemesis": "membership:interval=1,packets:delay=100ms:all:interval=8,partition:leader", "rate": 40}),
    ("G3", {"nemesis": "membership:interval=2,partition:leader:interval=1", "time_limit": 30, "rate": 40}),
    ("G4", {"nemesis": "membership,partition,kill", "rate": 40}),
    ("G5", {"nemesis": "membership:interval=1,packets:delay=50ms:jitter=50ms:all:interval=8,kill", **LEARNERS}),
    ("T1", {"nemesis": "partition,clock"}),
    ("A2", {"nemesis": "partition:leader,events:replay:become_leader"}),
    ("A13", {"nemesis": "clock,restart", **SHORT}),
    ("A15", {"nemesis": "disk:fail-lose", **SHORT}),
    ("B1", {"nemesis": "membership,restart", "rate": 40, "tuning": "snapshot-entries=5,apply-per-tick=1"}),
    ("B2", {"nemesis": "events:kill:snapshot_save", "tuning": "snapshot-entries=20,segment-bytes=100"}),
    ("B7", {"nemesis": "partition", "workload": "bank", **SHORT}),
    ("B8", {"nemesis": "transfer:interval=1,packets:loss=50%:all", **SHORT}),
    ("B11 B12", {"nemesis": "membership:swap"}),
    ("B14", {"nemesis": "events:sync:commit"}),
    ("B18", {"nemesis": "membership:remove:leader,events:cut:config:interval=0.2", "nodes": 2, "rate": 20}),
    ("B20", {"nemesis": "partition:one,events:sync:snapshot_install", "tuning": "snapshot-entries=20"}),
    ("N1", {"nemesis": "partition:leader,events:replay:become_leader", "rate": 20}),
    ("N2", {"nemesis": "partition:one", "tuning": "snapshot-entries=20"}),
    ("N3 N4", {"nemesis": "events:replay:commit", "rate": 40}),
    ("N5", {"nemesis": "kill:all,events:replay:commit", "tuning": "max-sessions=4", "rate": 40}),
    ("N6", {"nemesis": "events,disk:slow:all", "tuning": "snapshot-entries=2", "interval": 0.5}),
    ("N7", {"nemesis": "partition:one,events:sync:snapshot_install,restart", "tuning": "snapshot-entries=20"}),
    ("N8", {"nemesis": "partition:leader,events", "tuning": "snapshot-entries=5,segment-bytes=1000"}),
    ("N9 N10", {"nemesis": "packets:delay=20ms:all,slow:duty:minority,restart", "tuning": RACES, "rate": 200}),
)
"""The options that show each bug, where they differ from `DEFAULTS`. A, B and N are the files in `patches/`."""


@dataclass(frozen=True)
class Hunt:
    """The search for one bug: a mutant, or the name of a patch."""

    bug: str
    given: Given
    seeds: int
    patch: str | None = None

    def options(self, seed: int) -> Given:
        """Return the options of a run, without the bug."""
        is_tuned = self.given["nemesis"] == "all" and seed % 2 == 0
        return {**self.given, "tuning": options.RANDOM_TUNING} if is_tuned else self.given

    def buggy_options(self, seed: int) -> Given:
        return self.options(seed) if self.patch else {**self.options(seed), "mutant": self.bug}


@dataclass(frozen=True)
class Detection:
    """The first run in which a bug was found. `checks` found it, each with its reason; there are none if nobody did."""

    mutant: str
    breaks: str | None
    command: str
    checks: Mapping[str, str]
    seeds: int
    simulated_s: int
    cpu_s: float

    def __str__(self) -> str:
        return f"{self.mutant}: {next(iter(self.checks), 'NOT FOUND')} in {self.seeds} seeds, {self.cpu_s} CPU s"


@dataclass(frozen=True)
class Untried:
    """A patch that says nothing about the harness."""

    patch: str
    reason: str

    def __str__(self) -> str:
        return f"{self.patch}: {self.reason}"


@dataclass(frozen=True)
class SoundRun:
    """A run of correct nodes. Anything but valid is listed; only invalid is a false alarm."""

    command: str
    seed: int
    verdict: Verdict
    reason: str
    situations: Mapping[str, int]


def options_of(bug: str) -> Given:
    """Return the options that show a mutant, or a patch whose name begins with its id."""
    fitting = next((given for bugs, given in SCENARIOS if bug.partition("-")[0] in bugs.split()), None)
    return PLAIN if fitting is None and bug not in MUTANTS else {**DEFAULTS, **(fitting or {})}


def command(given: Mapping[str, object]) -> str:
    return shlex.join(["splitbrain", "run", *options.to_arguments(given)])


def search(hunt: Hunt) -> Detection:
    """Return the first detection among the seeds from 1 on, with the package that this process has imported."""
    began, seed, simulated_ns, checks = time.process_time(), 0, 0, dict[str, str]()
    while not checks and seed < hunt.seeds:
        seed += 1
        with tempfile.TemporaryDirectory() as store:
            run = run_case(define_case(seed=seed, **hunt.buggy_options(seed)), Path(store))
        simulated_ns += run.events[-1].time if run.events else 0
        checks = {name: one.reason for name, one in run.results.checks.items() if one.verdict is Verdict.INVALID}
    return Detection(
        hunt.bug,
        None if hunt.patch else MUTANTS[hunt.bug].breaks,
        f"{command(hunt.buggy_options(seed))} --seed {seed}",
        checks,
        seed,
        round(simulated_ns / 1e9),
        round(time.process_time() - began, 1),
    )


def detect(hunt: Hunt) -> Detection | Untried:
    """Return the first detection. A patch is searched for by a process that imports a patched copy of the package."""
    if hunt.patch is None:
        return search(hunt)
    with tempfile.TemporaryDirectory() as root:
        copy = shutil.copytree(Path(splitbrain.__file__).parent, Path(root, "splitbrain"))
        variables = {**os.environ, "PYTHONPATH": root, "GIT_CEILING_DIRECTORIES": root}
        steps = {
            "no longer applies": ["git", "-C", str(copy), "apply", "-C1", os.path.abspath(hunt.patch)],
            "cannot be run": [sys.executable, __file__, "--hunt", json.dumps(asdict(hunt))],
        }
        for problem, step in steps.items():
            try:
                done = subprocess.run(
                    step, env=variables, capture_output=True, text=True, timeout=LONGEST_RUN_S * hunt.seeds
                )
            except (OSError, subprocess.TimeoutExpired) as error:
                return Untried(hunt.patch, f"cannot be run: {error}")
            if done.returncode:
                return Untried(hunt.patch, ": ".join([problem, *done.stderr.splitlines()[-1:]]))
    return Detection(**json.loads(done.stdout))


def run_sound(job: tuple[Given, int]) -> SoundRun:
    """Return the run of correct nodes with these options and that seed."""
    given, seed = job
    with tempfile.TemporaryDirectory() as store:
        run = run_case(define_case(seed=seed, **given), Path(store))
        assert run.directory is not None
        return SoundRun(command(given), seed, run.verdict, run.reason, dict(reached(run.directory, run.results.faults)))


def scoreboard(hunts: Sequence[Hunt], sound: int, jobs: int) -> dict[str, Any]:
    """Return the results for these bugs, and of `sound` runs of correct nodes with the options of each."""
    distinct = {command(hunt.given): hunt for hunt in hunts}.values()
    with ProcessPoolExecutor(jobs) as pool:
        outcomes = []
        for outcome in pool.map(detect, hunts):
            outcomes.append(outcome)
            print(outcome, file=sys.stderr)
        seeds = range(1, sound + 1)
        runs = list(pool.map(run_sound, [(hunt.options(seed), seed) for hunt in distinct for seed in seeds]))
    detections = [found for found in outcomes if isinstance(found, Detection)]
    return {
        "mutants": [asdict(found) for found in detections],
        "missed": [found.mutant for found in detections if not found.checks],
        "untried": [asdict(patch) for patch in outcomes if isinstance(patch, Untried)],
        "cpu_s": round(sum(found.cpu_s for found in detections), 1),
        "sound": {
            "runs": len(runs),
            "false_alarms": [asdict(run) for run in runs if run.verdict is Verdict.INVALID],
            "unknown": [asdict(run) for run in runs if run.verdict is Verdict.UNKNOWN],
        },
        "situations": {
            situation: {
                "matters_to": kind,
                "runs": sum(situation in run.situations for run in runs),
                "times": sum(run.situations.get(situation, 0) for run in runs),
            }
            for situation, kind in MATTERS_TO.items()
        },
    }


def hunts_of(chosen: argparse.Namespace) -> list[Hunt]:
    """Return the searches that the command line asks for. Raises `UsageError`."""
    if missing := [patch for patch in chosen.patch if not os.path.isfile(patch)]:
        raise UsageError(f"--patch {missing[0]}: no such file; name each file, as in DIR/*.patch")
    if min(chosen.seeds, chosen.jobs) < 1:
        raise UsageError("--seeds, --jobs: must be 1 or more")
    bugs = [(mutant, None) for mutant in chosen.mutant or (() if chosen.patch else MUTANTS)]
    bugs += [(Path(patch).stem, patch) for patch in chosen.patch]
    common = {"rate": chosen.rate, "time_limit": chosen.time_limit}
    changed = {name: value for name, value in common.items() if value is not None}
    define_case(seed=1, **changed)
    return [
        Hunt(bug, {**(PLAIN if chosen.plain else options_of(bug)), **changed}, chosen.seeds, patch)
        for bug, patch in bugs
    ]


def main() -> int:
    """Print the scoreboard."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mutant", action="append", choices=MUTANTS, help="all by default, unless there are patches")
    parser.add_argument("--patch", action="extend", nargs="+", default=[], metavar="FILE", help="as from git diff")
    parser.add_argument("--plain", action="store_true", help="--nemesis all, not the options that show each bug")
    parser.add_argument(
        "--rate", type=options.parse_number_or_word, help="of all runs: operations per second, or mixed"
    )
    parser.add_argument("--time-limit", type=float, help="of all runs, in seconds")
    parser.add_argument("--seeds", type=int, default=60, help="seeds to try for each bug")
    parser.add_argument("--sound", type=int, default=1, help="runs of correct nodes with the options of each bug")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="processes")
    parser.add_argument("--dry-run", action="store_true", help="only print the command that shows each bug")
    parser.add_argument("--hunt", type=json.loads, help=argparse.SUPPRESS)
    chosen = parser.parse_args()
    if chosen.hunt:
        print(json.dumps(asdict(search(Hunt(**chosen.hunt)))))
        return 0
    try:
        hunts = hunts_of(chosen)
    except UsageError as error:
        parser.exit(254, f"{error}\n")
    if chosen.dry_run:
        print("\n".join(command(hunt.buggy_options(1)) for hunt in hunts))
        return 0
    found = scoreboard(hunts, chosen.sound, chosen.jobs)
    print(json.dumps(found, indent=2))
    return 1 if found["missed"] or found["sound"]["false_alarms"] else 2 if found["untried"] else 0


if __name__ == "__main__":
    sys.exit(main())
