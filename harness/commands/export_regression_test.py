"""`splitbrain export`: write a run as a self-contained regression test (`harness.report.regression_test_source`)."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.formats import jsonl
from splitbrain.harness import escape
from splitbrain.harness.commands.console.click_from_signature import Argument, Flag
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.report.regression_history_and_model import choose_history
from splitbrain.harness.report.regression_test_source import (
    render_recorded_test,
    render_simulated_test,
    render_transactions_test,
)
from splitbrain.harness.run.refuse_untrusted_options import with_code
from splitbrain.harness.run.replay_artefact import Artefact, read_artefact
from splitbrain.harness.store import HISTORY
from splitbrain.harness.test import validate_test
from splitbrain.harness.untrusted_files import require_file


def export_command(
    path: Annotated[Path, Argument(metavar="RUN", help="The directory of a run, or its artefact.json.")],
    pytest: Annotated[Path, Flag(metavar="FILE", help="The test file to write; it must not exist.")],
    workload: Annotated[
        str | None, Flag(help="The custom workload, if any. For safety, code named in the artefact is not run.")
    ] = None,
) -> None:
    """Export a run as a pytest regression test.

    The test of a simulated run repeats the run from its seed. The test of a run on real nodes checks the recorded
    counterexample.
    """
    artefact = read_artefact(path)
    definition = with_code(validate_test(artefact.definition), artefact.definition.system, workload)
    artefact = msgspec.structs.replace(artefact, definition=definition)
    if artefact.definition.environment == SimEnvironment.name:
        text = render_simulated_test(artefact)
    else:
        text = _render_history_test(artefact, path if path.is_dir() else path.parent)
    Terminal().lines([write_test(pytest, text)])


def require_new_file(pytest: Path) -> None:
    """Raise `UsageError` if the test file already exists or its directory does not."""
    if os.path.lexists(pytest) or not pytest.parent.is_dir():
        raise UsageError(f"--pytest {pytest}: name a new file in an existing directory")


def write_test(pytest: Path, text: str) -> str:
    """Write a new test file, and return how to run it. Raises `UsageError`."""
    try:
        with pytest.open("x", encoding="utf-8") as file:
            file.write(text)
    except OSError as error:
        raise UsageError(f"--pytest {pytest}: {error.strerror}; name a new file in an existing directory") from error
    return f"wrote {pytest}; run it with: pytest {escape.shell(_format_path_argument(pytest))}"


def _format_path_argument(path: Path) -> str:
    """Return the path in a form that cannot be mistaken for a command-line option."""
    return f"./{path}" if str(path).startswith("-") else str(path)


def _render_history_test(artefact: Artefact, run: Path) -> str:
    """Check the recorded history again, and return the source of a test of its violation.

    Raises `UsageError` if there is no history or no violation, or if only a custom model rejects the history.
    """
    test, history = artefact.definition, run / HISTORY
    if not history.exists():
        raise UsageError(f"{run}: no {HISTORY}, and a run on {test.environment} nodes cannot be repeated without it")
    require_file(history)
    recorded_history = jsonl.read(history, truncated_tail="drop")
    budget = Budget(seconds=test.check_limit_s)
    result = test.new_workload().check(recorded_history, budget)
    if result.isolation is not None and result.anomaly is not None:
        return render_transactions_test(artefact, recorded_history, result.isolation)
    if result.violation is None:
        failed = f" (the failure was {short(str(artefact.failure))})" if artefact.failure else ""
        raise UsageError(f"{run}: its history is {result.verdict}, so it has no counterexample{failed}")
    exported = choose_history(result.violation, budget)
    if exported is None:
        hint = f"write a test that passes {history} to your workload's `check`"
        raise UsageError(f"{run}: its history was rejected by a custom model, which a test cannot import; {hint}")
    return render_recorded_test(artefact, exported)
