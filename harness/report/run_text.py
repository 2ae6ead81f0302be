"""The results of a run as text for a terminal. Commands add the colours."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Protocol

from splitbrain.checkers.result import Verdict
from splitbrain.harness import escape
from splitbrain.harness.options import OPTIONS
from splitbrain.harness.report.operation_errors import error_lines
from splitbrain.harness.run.judge import Results
from splitbrain.harness.signature import Signature
from splitbrain.harness.store import HISTORY, PAGE
from splitbrain.harness.test import Test, own_code, replay_command


class CheckLine(Protocol):
    """A check of any version, as far as it has a line."""

    @property
    def verdict(self) -> Verdict: ...
    @property
    def reason(self) -> str: ...


_MEANING = {
    Verdict.VALID: "these answers could have come from one correct copy",
    Verdict.INVALID: "no single correct copy could have given these answers",
    Verdict.UNKNOWN: "nothing is proven",
}


def render(test: Test, results: Results, run: Path) -> str:
    """Return the details, the numbers, and last the verdict in one sentence."""
    lines = [line for check in results.checks.values() if check.detail for line in check.detail.split("\n")]
    if results.verdict == Verdict.INVALID:
        lines = [*timeline_lines(run), *lines]
    lines += [*_numbers(results), f"run directory  {run}", f"to run again   {results.command}"]
    if results.verdict == Verdict.INVALID:
        lines.append(f"to replay      {replay_command(str(run), test)}")
        if test.system == OPTIONS["system"].default and test.operations is None:
            words = ["splitbrain shrink", escape.shell(str(run)), *own_code(test.system, test.workload)]
            lines.append(f"to shrink      {' '.join(words)}")
    lines += error_lines(run / HISTORY)
    if results.verdict != Verdict.VALID:
        lines.append(f"report page    {run / PAGE}")
    lines.append(f"tested         {test.tested}, workload {test.workload}, {len(test.nodes)} {test.environment} nodes")
    return "\n".join([*map(escape.terminal, lines), sentence(results)])


def timeline_lines(run: Path, signature: Signature | None = None) -> list[str]:
    """Return the timeline of a run under a title; nothing unless it failed."""
    from splitbrain.harness.run.timeline import timeline  # valid runs need not wait for the import

    moments = timeline(run, signature)
    return ["timeline, * marks the evidence", *map(str, moments)] if moments else []


def sentence(results: Results) -> str:
    """Return the verdict and its reason in one line."""
    return escape.terminal(f"{results.verdict}: {results.reason}")


def meaning(verdict: Verdict, broken: Collection[str], isolation: str | None = None) -> str:
    """Return what a verdict says about the system. `broken` names the checks that found it invalid."""
    if not broken or "linearizable" in broken:
        if isolation is not None and verdict is not Verdict.UNKNOWN:
            return f"these transactions {'satisfy' if verdict is Verdict.VALID else 'violate'} {isolation}"
        return _MEANING[verdict]
    if "invariants" in broken:
        return "the nodes violated Raft's guarantees"
    return "a node crashed" if "exits" in broken else "the cluster did not recover"


def check_lines(checks: Mapping[str, CheckLine], reason: str) -> list[str]:
    """Return a line for each check. The `reason` of the whole verdict is not repeated."""
    return [
        f"{name:<14} {check.verdict}" + (f": {check.reason}" if check.reason != reason else "")
        for name, check in checks.items()
    ]


def _numbers(results: Results) -> list[str]:
    operations = results.operations
    counts = Counter(row.fault for row in results.faults)
    faults = ", ".join(f"{count} {name}" for name, count in counts.items()) or "none"
    return [
        "operations     {total}: {ok} ok, {fail} fail, {info} info".format(**operations),
        f"faults         {faults}",
        *(f"skipped        {name}: {reason}" for name, reason in results.skipped.items()),
        *([] if results.leader_changes is None else [f"elections won  {results.leader_changes}"]),
        *check_lines(results.checks, results.reason),
        # The detail of the invariants already lists all that are violated.
        *(
            f"also found     {other.reason}"
            for name, check in results.checks.items()
            for other in check.others
            if name != "invariants"
        ),
    ]
