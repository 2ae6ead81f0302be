"""What the commands `run`, `demo` and `replay` share: preparing for a run, running it, and printing the results."""

from __future__ import annotations

import os
import signal
import sys
from contextlib import AbstractContextManager, suppress

import msgspec
from click.exceptions import Abort, Exit

from splitbrain.checkers.result import Verdict
from splitbrain.harness import exit_codes
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.environments import namespace
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.errors import EnvironmentFailure, Interrupted, InterruptedElsewhere
from splitbrain.harness.heal import heal
from splitbrain.harness.report.run_text import render, sentence
from splitbrain.harness.run.compose import run_test
from splitbrain.harness.run.judge import Results
from splitbrain.harness.store import INTERRUPTED, RunDirectory
from splitbrain.harness.test import Test
from splitbrain.harness.undo_log import state_directory


def heal_before(terminal: Terminal) -> None:
    """Clean up after killed harnesses, unless the outer half of this command has done so."""
    if not namespace.inside():
        heal(terminal.say)


def enter_namespace(environment: str) -> None:
    """Re-run this command line in a private namespace and exit, if the environment needs one and this is not it."""
    if environment == "local" and not namespace.inside():
        again = [sys.executable, "-P", "-m", "splitbrain", *sys.argv[1:], "--env", environment]
        # In the namespace this user is root, whose home may differ.
        os.environ["SPLITBRAIN_STATE"] = str(state_directory())
        code = namespace.reexecute(again)
        if code in _KILLED:  # by a signal that was passed on before the process could handle it
            raise Abort
        if code == exit_codes.INTERRUPTED:
            raise InterruptedElsewhere
        raise Exit(code)


_KILLED = (128 + signal.SIGTERM, 128 + signal.SIGHUP)


def execute(test: Test, directory: RunDirectory, terminal: Terminal) -> Results:
    """Run the test with a progress bar and return its results. For `local`, call `enter_namespace` first."""

    def watch(environment: Environment) -> AbstractContextManager[None]:
        return terminal.progress(f"{test.name}, seed {test.seed}", test.time_limit_s, environment.now_ns)

    try:
        return run_test(test, directory, terminal.say, watch)
    except (KeyboardInterrupt, Interrupted):
        with suppress(OSError):
            (directory.path / INTERRUPTED).touch()
        raise


def print_failure(failure: EnvironmentFailure, directory: RunDirectory, terminal: Terminal) -> None:
    """With `--json`, print the object of a run without results: there are none, or they could not be saved."""
    if terminal.json:
        terminal.document({"run": str(directory.path), "verdict": Verdict.UNKNOWN, "reason": str(failure)})


def write_reports(test: Test, results: Results, directory: RunDirectory, terminal: Terminal) -> str:
    """Save the results as text, with a page if the run is not valid, and return the text."""
    if results.verdict != Verdict.VALID:
        write_page(directory, terminal)
    text = render(test, results, directory.path)
    try:
        directory.report.write_text(text + "\n", encoding="utf-8", errors="backslashreplace")
    except OSError as error:
        terminal.say(f"{directory.report} cannot be written: {error.strerror}")
    return text


def print_results(test: Test, results: Results, directory: RunDirectory, terminal: Terminal) -> None:
    """Print the results, and save their reports in the run directory."""
    text = write_reports(test, results, directory, terminal)
    if terminal.json:
        terminal.document({"run": str(directory.path), **msgspec.to_builtins(results)})
    else:
        *body, _ = text.split("\n")
        terminal.lines(body)
        terminal.verdict(results.verdict, sentence(results))


def write_page(directory: RunDirectory, terminal: Terminal) -> None:
    """Write the page of a run. The results are safe already, so whatever fails here is only reported."""
    from splitbrain.harness.report.page.collect import report

    try:
        directory.page.write_text(report(directory.path).page(), encoding="utf-8", errors="backslashreplace")
    except Exception as error:  # noqa: BLE001 - a page that cannot be drawn must not change how the run ended
        terminal.say(f"{directory.page}: no page could be written: {error!r}")
