"""`splitbrain check --invariants`: whether Raft's invariants hold in the traces of runs, or of anybody's Raft."""

from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.raft.invariants import TRACE
from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness import untrusted_files
from splitbrain.harness.catalogue.saved_run import read_results
from splitbrain.harness.commands.console.terminal import Terminal, printable
from splitbrain.harness.errors import UsageError
from splitbrain.harness.run.check_result import Check
from splitbrain.harness.run.judge import check_raft_invariants
from splitbrain.harness.store import DEFINITION


class _Nodes(msgspec.Struct):
    nodes: tuple[untrusted_files.Word, ...]


def check_traces(runs: Sequence[Path], terminal: Terminal) -> Verdict:
    """Print the result of each run, and return the worst. Raises UsageError for a path without traces."""
    checked = [(run, _check(run)) for run in runs]
    if terminal.json:
        terminal.document({"runs": [_row(run, check) for run, check in checked]})
    else:
        for run, check in checked:
            where = f"{run}: " if len(checked) > 1 else ""
            terminal.lines(check.detail.splitlines())
            terminal.verdict(check.verdict, f"{where}{check.verdict}: {check.reason}")
    return merge(check.verdict for _, check in checked)


def _check(run: Path) -> Check:
    """Return whether the invariants hold, which the rest of a longer trace cannot show."""
    found, recorded = check_raft_invariants(run, _nodes(run)), read_results(run)
    if (
        found.verdict is Verdict.VALID
        and recorded is not None
        and (problem := recorded.find_truncated_file(run)) is not None
    ):
        return Check(Verdict.UNKNOWN, f"Raft's invariants are not known to hold: {problem}")
    return found


def _row(run: Path, check: Check) -> dict[str, object]:
    row = {"path": printable(str(run)), "verdict": str(check.verdict), "reason": printable(check.reason)}
    return {**row, "details": [printable(line) for line in check.detail.splitlines()]}


def _nodes(run: Path) -> tuple[str, ...]:
    """Return the nodes in the run's definition, each of which must have a trace; without one, those that have."""
    hint = f"--invariants takes the directory of a run, or any that has NODE/{TRACE}"
    try:
        if (run / DEFINITION).exists():
            return untrusted_files.load(run / DEFINITION, _Nodes).nodes
        nodes = sorted(node.name for node in run.iterdir() if not node.is_symlink() and (node / TRACE).exists())
    except untrusted_files.BadRecord as error:
        raise UsageError(f"{error}; {hint}") from error
    except OSError as error:
        raise UsageError(f"{run}: {error.strerror}; {hint}") from error
    if not nodes:
        raise UsageError(f"{run}: no traces; {hint}")
    return tuple(nodes)
