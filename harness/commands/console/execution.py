"""Code shared by `run`, `demo` and `replay`: execute a run, print its results, and write its reports."""

from __future__ import annotations

from contextlib import AbstractContextManager, suppress

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.results import Results
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.errors import EnvironmentFailure, Interrupted
from splitbrain.harness.report.text import render, render_screen, verdict_line
from splitbrain.harness.run.launch import run_test
from splitbrain.harness.store import INTERRUPTED, RunDirectory


def execute(test: Test, directory: RunDirectory, terminal: Terminal) -> Results:
    """Run the test with a progress bar and return its results. For `local`, call `enter_namespace` first.

    An interrupted run leaves the marker file `INTERRUPTED` in its directory.
    """

    def watch(environment: Environment) -> AbstractContextManager[None]:
        return terminal.progress(f"{test.name}, seed {test.seed}", test.time_limit_s, environment.now_ns)

    try:
        return run_test(test, directory, terminal.say, watch)
    except (KeyboardInterrupt, Interrupted):
        with suppress(OSError):
            (directory.path / INTERRUPTED).touch()
        raise


def print_failure(failure: EnvironmentFailure, directory: RunDirectory, terminal: Terminal) -> None:
    """With `--json`, print an unknown verdict for a run that has no results or could not save them."""
    if terminal.json:
        terminal.document({"run": str(directory.path), "verdict": Verdict.UNKNOWN, "reason": str(failure)})


def write_reports(test: Test, results: Results, directory: RunDirectory, terminal: Terminal) -> str:
    """Write `report.txt`, and the report page unless the run is valid. Return the text of the report."""
    if results.verdict != Verdict.VALID:
        write_page(directory, terminal)
    text = render(test, results, directory.path)
    try:
        directory.report.write_text(text + "\n", encoding="utf-8", errors="backslashreplace")
    except OSError as error:
        terminal.say(f"{directory.report} cannot be written: {error.strerror}")
    return text


def print_results(test: Test, results: Results, directory: RunDirectory, terminal: Terminal) -> None:
    """Print the results, and save their reports in the run directory.

    The terminal gets only one screen of an invalid run's report.
    """
    text = write_reports(test, results, directory, terminal)
    if terminal.json:
        terminal.document({"run": str(directory.path), **msgspec.to_builtins(results)})
    else:
        if results.verdict == Verdict.INVALID:
            text = render_screen(test, results, directory.path)
        *body, _ = text.split("\n")
        terminal.lines(body)
        terminal.verdict(results.verdict, verdict_line(results))


def write_page(directory: RunDirectory, terminal: Terminal) -> None:
    """Write the report page of a run. The results are already saved, so an error here is only reported."""
    from splitbrain.harness.report.page.content import build_report

    try:
        directory.page.write_text(
            build_report(directory.path).render_html(), encoding="utf-8", errors="backslashreplace"
        )
    except Exception as error:  # noqa: BLE001 - a rendering error must not change the run's verdict
        terminal.say(f"{directory.page}: no page could be written: {error!r}")
