"""`splitbrain check --invariants`: check Raft's invariants in the traces of a run, or of any Raft implementation."""

from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.raft.check import TRACE
from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.checks.invariants import check_raft_invariants
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.commands.console.output import Terminal, printable
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety import untrusted
from splitbrain.harness.store import DEFINITION
from splitbrain.harness.stored_runs.run import read_results


class _Nodes(msgspec.Struct):
    nodes: tuple[untrusted.Word, ...]


def check_traces(runs: Sequence[Path], terminal: Terminal) -> Verdict:
    """Print the result of each run, and return the worst. Raises UsageError for a path without traces."""
    checked = [(run, check_run(run)) for run in runs]
    if terminal.json:
        terminal.document({"runs": [_to_json(run, check) for run, check in checked]})
    else:
        for run, check in checked:
            where = f"{run}: " if len(checked) > 1 else ""
            terminal.lines(check.detail.splitlines())
            terminal.verdict(check.verdict, f"{where}{check.verdict}: {check.reason}")
    return merge(check.verdict for _, check in checked)


def check_run(run: Path) -> Check:
    """Check the invariants in one directory. Truncated traces yield unknown instead of valid."""
    saved = read_results(run)
    check = check_raft_invariants(run, _list_nodes(run), saved.origin if saved else None)
    if check.verdict is Verdict.VALID and saved is not None and (problem := saved.find_truncated_file(run)) is not None:
        return Check(Verdict.UNKNOWN, f"Raft's invariants are not known to hold: {problem}")
    return check


def _to_json(run: Path, check: Check) -> dict[str, object]:
    """Return the object that `--json` prints for one run."""
    row = {"path": printable(str(run)), "verdict": str(check.verdict), "reason": printable(check.reason)}
    return {**row, "details": [printable(line) for line in check.detail.splitlines()]}


def _list_nodes(run: Path) -> tuple[str, ...]:
    """Return the nodes in the run's definition or, if there is no definition, the subdirectories that have a trace."""
    hint = f"--invariants takes the directory of a run, or any that has NODE/{TRACE}"
    try:
        if (run / DEFINITION).exists():
            return untrusted.load(run / DEFINITION, _Nodes).nodes
        nodes = sorted(node.name for node in run.iterdir() if not node.is_symlink() and (node / TRACE).exists())
    except untrusted.BadRecord as error:
        raise UsageError(f"{error}; {hint}") from error
    except OSError as error:
        raise UsageError(f"{run}: {error.strerror}; {hint}") from error
    if not nodes:
        raise UsageError(f"{run}: no traces; {hint}")
    return tuple(nodes)
