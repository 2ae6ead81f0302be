"""`splitbrain check`: check the histories in files.

Several files are checked in parallel, the smallest first. A file that cannot be checked gets an error row, and does not
affect the others.
"""

import gc
import os
import time
from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Annotated, NamedTuple

from click.exceptions import Exit

from splitbrain import checkers
from splitbrain.checkers import HistoryError, ModelError, Verdict
from splitbrain.checkers.formats.files import STANDARD_INPUT, resolve_history_path
from splitbrain.checkers.kernels.loader import advise_if_slow
from splitbrain.harness.commands.check.file import KEYS_SPLIT_NOTE, build_unchecked_result, check_path
from splitbrain.harness.commands.check.flags import (
    CheckFlags,
    CheckOptions,
    SystemFlag,
    WorkloadFlag,
    add_workload,
    parse_flags,
    reject_unused_options,
)
from splitbrain.harness.commands.check.result import FileResult
from splitbrain.harness.commands.console.output import Terminal, one_line
from splitbrain.harness.commands.console.parameters import Argument
from splitbrain.harness.errors import UsageError

GRACE_S = 0.5  # after the time limit, so that a check can stop by itself and report its progress
# With many files, every worker is likely to need these. Importing them takes as long as checking 20 short histories.
PRELOAD_MIN_FILES = 20
PRELOADED_MODULES = (
    "networkx",
    "splitbrain.checkers.anomalies.diagnosis",
    "splitbrain.checkers.formats.jepsen.log",
    "splitbrain.checkers.formats.jepsen.fast_path",
    "splitbrain.checkers.formats.edn.fast_path",
    "splitbrain.checkers.linearizability.counterexample.search",
    "splitbrain.checkers.linearizability.search.encoders",
    "splitbrain.checkers.linearizability.search.engine",
)
PROCESS_KILLED = "the process that checked it was killed, perhaps because memory ran out"


class FileCheck(NamedTuple):
    """A file, and how to check it."""

    path: Path
    options: CheckOptions


def check_command(
    paths: Annotated[
        list[Path],
        Argument(
            help="History files, the directories of runs or of Jepsen tests, or - for standard input. Files may be "
            "compressed with gzip, or with zstd if the module zstandard is installed."
        ),
    ],
    flags: CheckFlags,
    workload: WorkloadFlag = None,
    system: SystemFlag = None,
) -> None:
    """Check whether recorded histories are linearizable, or keep another promise. A history may come from splitbrain,
    from Jepsen, or from the logs of your own clients.

        splitbrain check store/latest
        splitbrain check history.edn --model cas-register

    Exits with 0 if all histories are valid, with 1 if a history is invalid, and with 2 if a verdict is unknown. Exits
    with 254 if a file cannot be read, or if its verdict would depend on a guess; the message then names the option to
    add. Among several files, such a file gets the verdict `error`.

    With --json, the list `files` has an object for each file, with `path`, `verdict`, `reason`, `model`, `guessed`,
    `engine`, `seconds` and `operations`. Where they apply, the object also has `note`, `consistency`, `unfinished` (for
    --explain), `linearization`, and `failures`, each with `rule`, `reason` and `detail`. For transactions, it has
    `isolation`, `strongest`, `undecided` and `anomalies`. With --invariants, the list is named `runs`, and its objects
    have `path`, `verdict`, `reason` and `details`.
    """
    reject_unused_options(flags, workload, system)
    if flags.invariants:
        from splitbrain.harness.commands.check.traces import check_traces

        raise Exit(check_traces(paths, Terminal(flags.as_json)).exit_code)
    if len(paths) > 1 and STANDARD_INPUT in map(str, paths):
        raise UsageError("standard input (-) must be the only file")
    try:
        options = add_workload(parse_flags(flags), workload, system)
        results = _check_and_advise([FileCheck(path, options) for path in paths])
    except (ModelError, OSError) as error:  # a model or file that does not fit is bad input
        raise UsageError(_describe_error(error)) from error
    raise Exit(_report_results(results, flags.graph, flags.as_json).exit_code)


def _report_results(results: Sequence[FileResult], graph: Path | None, as_json: bool) -> Verdict:
    """Print the results, write the drawing for `--graph`, and return the overall verdict.

    Raises UsageError afterwards if a file could not be checked.
    """
    verdict = checkers.merge(result.verdict for result in results if isinstance(result.verdict, Verdict))
    terminal = Terminal(as_json)
    if as_json:
        terminal.document({"files": [result.to_json() for result in results]})
    else:
        _print_results(results, verdict, terminal)
    terminal.best_effort(f"--graph {graph}", lambda: _write_svg(results, graph))
    errors = [result.reason for result in results if result.verdict == "error"]
    if errors:
        raise UsageError(f"{len(errors)} of {len(results)} files could not be checked; the first: {errors[0]}")
    return verdict


def _check_and_advise(requests: Sequence[FileCheck]) -> list[FileResult]:
    """Check the files. If that is slow in plain Python, say how to compile the kernels, also when interrupted."""
    start = time.perf_counter()
    try:
        results = _check_all(requests)
    finally:
        advise_if_slow(time.perf_counter() - start)
    limit_s = requests[0].options.budget.seconds
    advise_if_slow(0, has_timed_out=limit_s is not None and any(result.seconds >= limit_s for result in results))
    return results


def _check_all(requests: Sequence[FileCheck]) -> list[FileResult]:
    """Return the results in the order of the requests. Errors are raised only if there is a single request.

    Several files are checked in parallel processes. The verdict of a file whose process is killed is unknown.
    """
    if len(requests) == 1:
        return [_check_with_deadline(requests[0])]
    if not hasattr(os, "fork"):  # as on Windows
        return [_check_catching_errors(request) for request in requests]
    if len(requests) >= PRELOAD_MIN_FILES:
        for module in PRELOADED_MODULES:
            import_module(module)
        gc.freeze()  # otherwise a collection in a worker would write to every object, and so copy all pages
    smallest_first = sorted(requests, key=lambda request: _read_file_size(request.path))
    results: dict[Path, FileResult] = {}
    remaining = smallest_first
    while remaining:
        finished = _check_in_processes(remaining)
        if not finished:  # a killed worker broke the pool: check each file alone to find the cause
            finished = {
                path: result for request in remaining for path, result in _check_in_processes([request]).items()
            }
            remaining = []
        results |= finished
        remaining = [request for request in remaining if request.path not in results]
    return [
        results.get(request.path)
        or build_unchecked_result(*request, Verdict.UNKNOWN, PROCESS_KILLED, time.perf_counter())
        for request in requests
    ]


def _check_in_processes(requests: Sequence[FileCheck]) -> dict[Path, FileResult]:
    """Check files in a process pool. If a worker is killed, the files that were unfinished then have no result."""
    from concurrent.futures import Future, ProcessPoolExecutor  # not needed for a single file
    from concurrent.futures.process import BrokenProcessPool
    from multiprocessing import get_context

    # Forking is not the default on macOS or since Python 3.14, but only a fork inherits pipes such as `<(command)`.
    context = get_context("fork")
    workers = min(len(requests), os.cpu_count() or 1)
    futures: dict[Path, Future[FileResult]] = {}
    with ProcessPoolExecutor(workers, context) as pool, suppress(BrokenProcessPool):
        for request in requests:
            futures[request.path] = pool.submit(_check_catching_errors, request)
    return {path: future.result() for path, future in futures.items() if future.exception() is None}


def _read_file_size(path: Path) -> int:
    """Return the size of a file, or 0 if it cannot be read, which is reported later."""
    try:
        return Path(resolve_history_path(path)).stat().st_size
    except (OSError, HistoryError):
        return 0


def _describe_error(error: Exception) -> str:
    """Return the message of an error, without the errno of an OSError."""
    if isinstance(error, OSError) and error.filename is not None:
        return f"{error.filename}: {error.strerror}"
    return str(error)


def _check_catching_errors(request: FileCheck) -> FileResult:
    """Check one of several files without raising: bad input gives an `error` result, and a crash an unknown one."""
    start = time.perf_counter()
    try:
        return _check_with_deadline(request)
    except (HistoryError, ModelError, UsageError, OSError) as error:
        return build_unchecked_result(*request, "error", one_line(_describe_error(error)), start)
    except Exception as error:  # noqa: BLE001 - a check that crashed proves nothing, and the others continue
        return build_unchecked_result(*request, Verdict.UNKNOWN, one_line(f"the checker crashed: {error!r}"), start)
    finally:
        gc.collect(0)  # a reference cycle may hold the whole history, and the command rarely collects by itself


def _check_with_deadline(request: FileCheck) -> FileResult:
    """Return the result of one file or run directory. With a time limit, it is checked in a child process.

    The verdict is unknown if that process times out or is killed.
    """
    start = time.perf_counter()
    limit_s = request.options.budget.seconds
    if limit_s is None:
        return check_path(*request)
    from splitbrain.harness.commands.check.deadline import KilledError, call_with_deadline

    try:
        return call_with_deadline(limit_s + GRACE_S, lambda: check_path(*request))
    except KilledError as error:
        reason = f"the time budget of {limit_s:g} s is spent" if error.timed_out else PROCESS_KILLED
        return build_unchecked_result(*request, Verdict.UNKNOWN, reason, start)


def _write_svg(results: Sequence[FileResult], target: Path | None) -> None:
    """Write the drawing of the first violation, if there is one, to `target`."""
    drawings = [result.picture for result in results if result.picture is not None]
    if target is not None and drawings:
        target.write_text(drawings[0], encoding="utf-8")


def _format_table_row(result: FileResult) -> tuple[str, ...]:
    """Return the row of a file in the table."""
    method = result.model or "", result.engine
    return (
        str(result.verdict),
        f"{result.seconds:.3f}",
        str(result.operations),
        *method,
        str(result.path),
        result.reason,
    )


def _print_results(results: Sequence[FileResult], verdict: Verdict, terminal: Terminal) -> None:
    """Print the full report for a single file, or a table and the overall verdict for several."""
    if len(results) == 1:
        terminal.lines(results[0].text.split("\n"))
        return
    rows = [_format_table_row(result) for result in results]
    terminal.table(("verdict", "seconds", "operations", "model", "engine", "file", "reason"), rows, whole=["file"])
    guessed = sum(result.guessed for result in results)
    if guessed:
        terminal.lines([f"model: guessed for {guessed} of them; --model sets it"])
    split = sum("keys" in result.notes for result in results)
    if split:
        terminal.lines([f"keys, in {split} of them: {KEYS_SPLIT_NOTE}"])
    terminal.lines(
        [
            f"{topic}, in {result.path}: {note}"
            for result in results
            for topic, note in result.notes.items()
            if topic != "keys"
        ]
    )
    terminal.lines(f"failure, in {result.path}: {failure.reason}" for result in results for failure in result.failures)
    completed = [result for result in results if result.verdict != "error"]
    missing = f", {len(results) - len(completed)} not checked" if len(completed) < len(results) else ""
    count = sum(result.verdict is verdict for result in completed)
    terminal.lines([f"{verdict}: {count} of {len(results)} histories{missing}"])
