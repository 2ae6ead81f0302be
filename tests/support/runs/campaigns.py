"""Shared by the tests of campaigns: made-up rows, short campaigns, and the command line as a process."""

from __future__ import annotations

import itertools
import json
import os
import subprocess
import sys
from pathlib import Path

import msgspec

from splitbrain.checkers.metrics import Statistics
from splitbrain.harness.campaign.gate.baseline import SCHEMA, AcceptedFailure, Baseline, Scope
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Outcome, Row

CELL = Cell(env="sim", nodes=3, nemesis="partition,kill")
STALE = Signature("linearizable", "a version goes back", "read")
SHORT = ("--env", "sim", "--nodes", "3", "--nemesis", "partition,kill", "--interval", "0.4")
SHORT += ("--time-limit", "2", "--rate", "50")
"""Axes of runs that are valid and take half a second."""

BROKEN = ("--env", "sim", "--nemesis", "partition:leader", "--interval", "1", "--time-limit", "3", "--rate", "100")
BROKEN += ("--mutant", "C1")
"""Axes of runs that are mostly invalid."""

SEEN_BROKEN = 5
"""A seed under which `BROKEN` is invalid."""

BROKEN_TWICE = (*BROKEN, "--concurrency", "2n,10", "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}")
"""Two runs that fail in the same way, since five nodes have ten clients in both cells."""


def accepting(*signatures: Signature, cell: Cell = CELL) -> Baseline:
    """Return a baseline that accepts these failures in the scope of the cell."""
    return Baseline(SCHEMA, [AcceptedFailure(signature, scope=Scope.from_cell(cell)) for signature in signatures])


class Rows:
    """Makes rows of successive runs, one second apart. By default they are valid and every fault is proven."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)

    def __call__(self, verdict: str = "valid", **fields: object) -> Row:
        number = next(self._numbers)
        defaults: dict[str, object] = {
            "run": f"night-1/{number:03d}",
            "campaign": "night-1",
            "job": f"{number:03d}",
            "cell": CELL,
            "seed": number,
            "verdict": Outcome(verdict),
            "ended": "crash" if verdict == "crash" else "ended",
            "reason": f"it is {verdict}",
            "signature": STALE if verdict == "invalid" else None,
            "began": 1000.0 + number,
            "seconds": 2.0,
            "version": "1.0",
            "command": f"splitbrain run --env sim --seed {number}",
            "operations": {"total": 100, "ok": 90, "fail": 8, "info": 2},
            "faults": {"partition": 2, "kill": 1},
            "leader_changes": 3,
            "statistics": figures(),
        }
        return Row(**{**defaults, **fields})  # type: ignore[arg-type]

    def many(self, count: int, verdict: str = "valid", **fields: object) -> list[Row]:
        return [self(verdict, **fields) for _ in range(count)]


def figures(**fields: object) -> Statistics:
    """Return the statistics of a healthy run, with these fields changed."""
    good = Statistics(
        operations=100, rate=50.0, availability=0.98, p50_ms=2.0, p95_ms=8.0, p99_ms=20.0, max_ms=40.0, recovery_s=0.5
    )
    return msgspec.structs.replace(good, **fields)


def started(*words: object, **environment: str) -> subprocess.Popen[str]:
    """Start `splitbrain` with these arguments."""
    return subprocess.Popen(
        [sys.executable, "-m", "splitbrain", *map(str, words)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, **environment},
    )


def the_campaign(store: Path) -> Path:
    """Return the only campaign in the store."""
    (definition,) = store.glob("*/campaign.json")
    return definition.parent


def summary(out: str) -> dict[str, object]:
    """Return the object that a command printed with --json."""
    assert out.count("\n") == 1, out
    return json.loads(out)


def save_rows(store, *rows):
    """Put rows where a campaign puts them."""
    for row in rows:
        run = store / row.run
        run.mkdir(parents=True)
        save(run / "job.json", {"campaign": row.campaign, "job": row.job, "cell": msgspec.to_builtins(row.cell),
                                "seed": row.seed, "attempt": 1, "began": row.began})  # fmt: skip
        save(run / "row.json", row)


def record_name(copy, original_name):
    """Make the copy of a campaign look as if splitbrain had created it under its present name."""
    for file in (*copy.glob("*.json"), *copy.glob("*/job.json"), *copy.glob("*/row.json")):
        file.write_text(file.read_text().replace(original_name, copy.name))
