"""Shrink a run in the simulator, and store a run of the smallest test.

The search is delta debugging: it removes a part of the test, and keeps the change if the test still fails. The result
need not be the smallest possible test, and usually has another seed. Its operations are listed explicitly, so a custom
workload must declare every operation in `calls` or `methods`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nemesis.impact import omit_closing
from splitbrain.harness.run.launch import run_test
from splitbrain.harness.safety.escape import shell
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.original import Original
from splitbrain.harness.shrink.pool import WorkerPool, measure_cpu_s
from splitbrain.harness.shrink.search import ProgramSearch, SimulatorSearch
from splitbrain.harness.shrink.shrunk_run import ShrunkRun
from splitbrain.harness.shrink.summary import Summary
from splitbrain.harness.store import RunDirectory, Say
from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.timeline.violation import find_earlier_violations

Status = Callable[[str], AbstractContextManager[Say]]
"""Announces a long task by its title, and yields a function that takes the task's latest state."""


def run_search(original: Original, budget_s: float, jobs: int, status: Status) -> tuple[Summary, Test | None]:
    """Search for a smaller failing test. Return the summary and the smallest test, if any.

    Ctrl-C ends the search, and the result so far is returned. Raises `UsageError` if a program cannot be simulated.
    """
    has_programs = original.test.simulates_programs
    with WorkerPool(jobs, has_programs) as simulators, status(f"shrinking {original.target.signature}") as show:

        def report(search: SimulatorSearch) -> None:
            state = original.size.format_change(search.best.size) if search.best else "reproducing it in the simulator"
            show(f"{simulators.cpu_s:.0f} of {budget_s:g} s: {state}")

        search = (ProgramSearch if has_programs else SimulatorSearch)(original, simulators, budget_s, report)
        with suppress(KeyboardInterrupt):
            search.run()
    return search.summary(), search.best.test if search.best else None


def save_shrunk_run(
    summary: Summary, test: Test, target: Target, run: RunDirectory, say: Say
) -> tuple[Summary, ShrunkRun]:
    """Run the shrunk test again as an ordinary, stored run. Return the completed summary, and that run.

    Raises `EnvironmentFailure` if the failure does not recur as it did in the search.
    """
    began_s = measure_cpu_s(test.simulates_programs)
    results = run_test(test, run, say)
    if (signature := target.find_in(results)) is None:
        cause = ", so the programs are unrepeatable" if test.simulates_programs else ""
        raise EnvironmentFailure(f"{run.path}: the shrunk run did not fail as before{cause}: {results.reason}")
    if len(omit_closing(results.faults)) > summary.before.faults:
        raise EnvironmentFailure(f"{run.path}: the shrunk test had more faults than in the search; shrink it again")
    if results.is_repeatable is False:
        note = "the shrunk run is unrepeatable, so its replay and its exported test may pass"
        summary = replace(summary, minimal=False, notes=[*summary.notes, note])
    summary = replace(
        summary,
        notes=[*summary.notes, *_suggest_earlier_checks(run.path, signature)],
        cpu_s=round(summary.cpu_s + measure_cpu_s(test.simulates_programs) - began_s, 2),
    )
    shrunk = ShrunkRun(test, run, results, signature)
    return shrunk.save_summary(summary), shrunk


def _suggest_earlier_checks(run: Path, signature: Signature) -> Iterator[str]:
    """Yield a note for each check that was violated earlier, and so is probably closer to the cause."""
    results = load_results(run).with_failure_first(signature)
    for name, entry in find_earlier_violations(results, signature.checker).items():
        command = f"splitbrain shrink {shell(str(run))} --check {shell(name)}"
        yield f"the check {name} was violated earlier, at {entry.time_s:.3f} s; to follow it instead: {command}"
