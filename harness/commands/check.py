"""`splitbrain check`: check the histories in files.

Several files are checked in parallel, the smallest first. A file that cannot be checked gets an error row, and does not
affect the others.
"""

import gc
import os
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from click.exceptions import Exit
from msgspec import Struct, field
from msgspec.structs import replace

from splitbrain import checkers
from splitbrain.checkers import Budget, HistoryError, ModelError, Result, Verdict, formats, models
from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.formats.open_file import STANDARD_INPUT, resolve_history_path
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.inference.check_with_inference import AUTO, ModelCheck
from splitbrain.checkers.inference.parse_init_option import InitialValue, parse_initial_value
from splitbrain.checkers.kernels.status import advise_if_slow
from splitbrain.checkers.result import Isolation
from splitbrain.harness.commands import history_format_flags as flags
from splitbrain.harness.commands.console.click_from_signature import Argument, Flag
from splitbrain.harness.commands.console.terminal import Terminal, one_line, printable
from splitbrain.harness.commands.recorded_workload import (
    counts_versions,
    load_recorded_workload,
    read_recorded_isolation,
)
from splitbrain.harness.errors import UsageError

GRACE_S = 0.5  # after the time limit, so that a check can stop by itself and report its progress
# With many files, every worker is likely to need these. Importing them takes as long as checking 20 short histories.
PRELOAD_MIN_FILES = 20
PRELOADED_MODULES = (
    "networkx",
    "splitbrain.checkers.linearizability.counterexample.find_and_confirm",
    "splitbrain.checkers.linearizability.search.engine",
)
PROCESS_KILLED = "the process that checked it was killed, perhaps because memory ran out"
MAX_NESTING = 10_000
KEYS_SPLIT_NOTE = "values were read as [key value] and keys checked separately; use --keyed no to keep values whole"


class FileCheck(Struct, frozen=True):
    """A file, and how to check it."""

    path: Path
    model: str
    initial: InitialValue
    conventions: formats.Conventions
    engine: str
    budget: Budget
    limits: FileLimits
    all_keys: bool
    explain: bool
    wants_svg: bool
    isolation: str | None = None


class UnfinishedOperation(Struct, frozen=True):
    """An operation that never returned. `fate` says whether it must, may or cannot have taken effect."""

    operation: str
    fate: str
    line: int


class FileResult(Struct, frozen=True):
    """The result of one file as plain data, since models cannot be sent between processes.

    `model` is None if none could be guessed, and `unfinished` is None without `--explain`. `picture` is the SVG for
    `--graph`. `notes` describe how the file was read, by topic.
    """

    path: Path
    verdict: Verdict | Literal["error"]
    engine: str
    seconds: float
    operations: int
    reason: str
    text: str
    model: str | None
    guessed: bool
    picture: str | None = None
    unfinished: tuple[UnfinishedOperation, ...] | None = None
    notes: dict[str, str] = field(default_factory=dict)
    isolation: Isolation | None = None

    def to_json(self) -> dict[str, object]:
        """Return the object that `--json` prints."""
        row: dict[str, object] = {
            "path": printable(str(self.path)),
            "verdict": str(self.verdict),
            "model": self.model,
            "guessed": self.guessed,
            "engine": self.engine,
            "seconds": round(self.seconds, 6),
            "operations": self.operations,
            "reason": printable(self.reason),
        }
        if (isolation := self.isolation) is not None:
            row |= {"isolation": isolation.level, "strongest": isolation.strongest, "undecided": isolation.undecided}
            row["anomalies"] = msgspec.to_builtins(isolation.anomalies, enc_hook=repr)
        if self.unfinished is not None:
            row["unfinished"] = [
                {"operation": printable(op.operation), "fate": op.fate, "line": op.line} for op in self.unfinished
            ]
        if self.notes:
            row["note"] = printable("; ".join(self.notes.values()))
        return row


def check_command(
    paths: Annotated[list[Path], Argument(help="History files, their directories, or - for standard input.")],
    model: flags.Model = AUTO,
    isolation: flags.Isolation = None,
    form: flags.Format = "auto",
    init: flags.Init = "null",
    failed_cas: flags.FailedCas = "auto",
    nil_read: flags.NilRead = "value",
    keyed: flags.Keyed = "auto",
    order: flags.Order = "auto",
    fields: flags.Fields = None,
    engine: Annotated[str, Flag(help="auto, register, search or reference.")] = "auto",
    time_limit: Annotated[float | None, Flag(help="Seconds per file, after which the verdict is unknown.")] = None,
    memory_limit: Annotated[int | None, Flag(help="Memory limit per file, in bytes.")] = None,
    max_line: Annotated[int, Flag(help="Maximum length of a line, in bytes.")] = DEFAULT_LIMITS.line_bytes,
    max_nesting: Annotated[int, Flag(help="Maximum nesting depth of a value.")] = DEFAULT_LIMITS.nesting,
    max_ratio: Annotated[int, Flag(help="Maximum compression ratio of a file.")] = DEFAULT_LIMITS.ratio,
    all_keys: Annotated[bool, Flag("--all", help="Check every key; show every anomaly.")] = False,
    explain: Annotated[bool, Flag(help="Say which unfinished operations must have happened.")] = False,
    no_explain: Annotated[bool, Flag(old="It is the default: leave it out.")] = False,
    graph: Annotated[Path | None, Flag(help="Draw the first violation to this file, as SVG.")] = None,
    truncated_tail: flags.TruncatedTail = "error",
    invariants: Annotated[bool, Flag("--invariants", help="Check Raft traces: DIR/NODE/trace.jsonl.")] = False,
    as_json: Annotated[bool, Flag("--json", help="Only JSON on stdout.")] = False,
) -> None:
    """Decide whether recorded histories are linearizable. Exits 0 valid, 1 invalid, 2 unknown, 254 bad input."""
    if invariants:
        from splitbrain.harness.commands.check_traces import check_traces

        raise Exit(check_traces(paths, Terminal(as_json)).exit_code)
    try:
        _require_valid_options(paths, model, engine, time_limit, memory_limit)
        flags.require_level(isolation)
        _require_writable(graph)
        limits, budget = (
            _validate_limits(max_line, max_nesting, max_ratio),
            Budget(seconds=time_limit, bytes=memory_limit),
        )
        conventions = flags.parse_conventions(form, failed_cas, nil_read, truncated_tail, keyed, order, fields or ())
        initial = parse_initial_value(init, limits)
        explain = explain and not no_explain
        requests = [
            FileCheck(
                path, model, initial, conventions, engine, budget, limits, all_keys, explain, bool(graph), isolation
            )
            for path in paths
        ]
        results = _check_and_advise(requests)
    except (ModelError, OSError) as error:  # a model or file that does not fit is bad input
        raise UsageError(_describe_error(error)) from error
    raise Exit(_report_results(results, graph, as_json).exit_code)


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


def _require_valid_options(
    paths: Sequence[Path], model: str, engine: str, time_limit: float | None, memory_limit: int | None
) -> None:
    """Raise UsageError or ModelError for invalid options, before any file is read."""
    from splitbrain.checkers.linearizability.dispatch import ENGINES

    if model != AUTO:
        models.get(model)
    flags.require_choice("--engine", engine, *ENGINES)
    if time_limit is not None and not time_limit > 0:  # also rejects nan
        raise UsageError(f"--time-limit {time_limit:g}: expected a number of seconds above 0")
    if memory_limit is not None and memory_limit <= 0:
        raise UsageError(f"--memory-limit {memory_limit}: expected a number of bytes above 0")
    if len(paths) > 1 and STANDARD_INPUT in map(str, paths):
        raise UsageError("standard input (-) must be the only file")


def _require_writable(graph: Path | None) -> None:
    """Raise UsageError unless `--graph` names a file in an existing directory, before any history is checked."""
    if graph is not None and (graph.is_dir() or not graph.parent.is_dir()):
        raise UsageError(f"--graph {graph}: expected a file in an existing directory")


def _check_and_advise(requests: Sequence[FileCheck]) -> list[FileResult]:
    """Check the files. If that is slow in plain Python, say how to compile the kernels, also when interrupted."""
    start = time.perf_counter()
    try:
        results = _check_all(requests)
    finally:
        advise_if_slow(time.perf_counter() - start)
    limit_s = requests[0].budget.seconds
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
        or _build_unchecked_result(request, Verdict.UNKNOWN, PROCESS_KILLED, time.perf_counter())
        for request in requests
    ]


def _check_in_processes(requests: Sequence[FileCheck]) -> dict[Path, FileResult]:
    """Check files in a process pool. If a worker is killed, the files that were unfinished then have no result."""
    from concurrent.futures import Future, ProcessPoolExecutor  # not needed for a single file
    from concurrent.futures.process import BrokenProcessPool
    from multiprocessing import get_context

    # Forking is not the default on macOS or since Python 3.14, but only a fork inherits pipes such as `<(command)`.
    context, workers = get_context("fork"), min(len(requests), os.cpu_count() or 1)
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
        return _build_unchecked_result(request, "error", one_line(_describe_error(error)), start)
    except Exception as error:  # noqa: BLE001 - a check that crashed proves nothing, and the others continue
        return _build_unchecked_result(request, Verdict.UNKNOWN, one_line(f"the checker crashed: {error!r}"), start)
    finally:
        gc.collect(0)  # a reference cycle may hold the whole history, and the command rarely collects by itself


def _build_unchecked_result(
    request: FileCheck, verdict: Verdict | Literal["error"], reason: str, start: float
) -> FileResult:
    """Return the result of a file that was not checked to the end."""
    seconds, model = time.perf_counter() - start, None if request.model == AUTO else request.model
    text = f"{verdict}: {reason}"
    return FileResult(request.path, verdict, "none", seconds, 0, reason, text, model=model, guessed=False)


def _check_with_deadline(request: FileCheck) -> FileResult:
    """Return the result of one file or run directory. With a time limit, it is checked in a child process.

    The verdict is unknown if that process times out or is killed.
    """
    start, limit_s = time.perf_counter(), request.budget.seconds
    if limit_s is None:
        return _check_path(request)
    from splitbrain.harness.commands.fork_with_deadline import KilledError, call_with_deadline

    try:
        return call_with_deadline(limit_s + GRACE_S, lambda: _check_path(request))
    except KilledError as error:
        reason = f"the time budget of {limit_s:g} s is spent" if error.timed_out else PROCESS_KILLED
        return _build_unchecked_result(request, Verdict.UNKNOWN, reason, start)


def _check_path(request: FileCheck) -> FileResult:
    """Check a file or run directory without a hard deadline. A truncated history yields unknown instead of valid."""
    start = time.perf_counter()
    result = _check_history(request)
    if result.verdict is Verdict.VALID and request.path.is_dir():
        from splitbrain.harness.stored_runs.saved_run import read_results

        saved = read_results(request.path)
        if saved is not None and (problem := saved.find_truncated_file(request.path)) is not None:
            return _build_unchecked_result(request, Verdict.UNKNOWN, problem, start)
    return result


def _check_history(request: FileCheck) -> FileResult:
    """Load a history and check it, by its recorded workload if it has one, and otherwise by a model.

    The verdict is unknown if the budget runs out while loading. With a model, `--explain` also classifies the
    unfinished operations, or raises `UsageError` for transactions.
    """
    start = time.perf_counter()
    meter = Meter(request.budget)
    try:
        loaded = formats.load(request.path, request.conventions, limits=request.limits, meter=meter)
    except BudgetExceededError as error:  # the history was not read to its end
        return _build_unchecked_result(request, Verdict.UNKNOWN, str(error), start)
    history = loaded.history
    notes = {"fields": loaded.fields, "keys": KEYS_SPLIT_NOTE if loaded.keyed else "", "times": history.note}
    isolation = request.isolation or read_recorded_isolation(request.path, request.model)
    if request.model == AUTO and (workload := load_recorded_workload(request.path, isolation)) is not None:
        result = workload.check(history, meter.part(steps=request.budget.steps).budget)
        resolved = replace(request, model=workload.name)
        return _build_file_result(resolved, workload.name, result, time.perf_counter() - start, None, notes)
    has_counted_versions = request.path.is_dir() and counts_versions(request.path)
    outcome = ModelCheck(
        loaded, request.model, request.initial, meter, request.engine, request.all_keys, has_counted_versions, isolation
    ).run()
    if request.explain and outcome.result.isolation is not None:
        raise UsageError("--explain is not for transactions: an unfinished one took effect if any write was read")
    seconds, remaining_meter = time.perf_counter() - start, meter.part()
    classified = (op for result, model in outcome.parts for op in _classify_unfinished(result, model, remaining_meter))
    unfinished = tuple(classified) if request.explain else None
    return _build_file_result(
        request, outcome.name, outcome.result, seconds, unfinished, notes | {"hint": outcome.hint}
    )


def _build_file_result(
    request: FileCheck,
    model: str,
    result: Result,
    seconds: float,
    unfinished: tuple[UnfinishedOperation, ...] | None,
    notes: dict[str, str],
) -> FileResult:
    """Return the result in a form that can be sent between processes, with its text and any SVG already rendered."""
    guessed = request.model == AUTO
    svg = None
    if request.wants_svg and (violation := result.violation or result.anomaly) is not None:
        from splitbrain.checkers.svg.violation_image import render_svg

        svg = render_svg(violation)
    unfinished_lines = "".join(f"{op.fate:<6} {op.operation}\n" for op in unfinished or ())
    notes = {topic: note for topic, note in notes.items() if note}
    note_lines = "".join(f"{topic}: {note}\n" for topic, note in notes.items())
    engine_line = (
        f"engine: {result.why if result.keys else f'{result.engine}, since {result.why}'}\n" if result.why else ""
    )
    model_line = f"model: {model}{' (guessed)' if guessed else ''}\n"
    proofs = (
        result.isolation.anomalies if result.isolation and request.all_keys else [result.violation or result.anomaly]
    )
    tables = "".join(f"{proof.table()}\n" for proof in proofs if proof is not None)
    return FileResult(
        path=request.path,
        verdict=result.verdict,
        engine=result.engine,
        seconds=seconds,
        operations=result.operations,
        reason=result.reason,
        text=f"{unfinished_lines}{note_lines}{engine_line}{model_line}{tables}{result.verdict}: {result.reason}",
        model=model,
        guessed=guessed,
        picture=svg,
        unfinished=unfinished,
        notes=notes,
        isolation=result.isolation,
    )


def _classify_unfinished(result: Result, model: models.Model, meter: Meter) -> Iterator[UnfinishedOperation]:
    """Yield whether each indeterminate operation of a valid result took effect, as far as the budget allows."""
    from splitbrain.checkers.linearizability.info_operation_effects import unfinished

    for op, fate in unfinished(result, model, meter):
        yield UnfinishedOperation(str(op), fate, op.line)


def _write_svg(results: Sequence[FileResult], target: Path | None) -> None:
    """Write the drawing of the first violation, if there is one, to `target`."""
    drawings = [result.picture for result in results if result.picture is not None]
    if target is not None and drawings:
        target.write_text(drawings[0], encoding="utf-8")


def _validate_limits(line_bytes: int, nesting: int, ratio: int) -> FileLimits:
    """Return the limits on input files. Raises `UsageError` if one is out of range."""
    for option, value in (("--max-line", line_bytes), ("--max-nesting", nesting), ("--max-ratio", ratio)):
        if value <= 0:
            raise UsageError(f"{option} {value}: expected a number above 0")
    if nesting > MAX_NESTING:
        raise UsageError(f"--max-nesting {nesting}: the limit is {MAX_NESTING:,}")
    return FileLimits(line_bytes=line_bytes, nesting=nesting, ratio=ratio)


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
    completed = [result for result in results if result.verdict != "error"]
    missing = f", {len(results) - len(completed)} not checked" if len(completed) < len(results) else ""
    count = sum(result.verdict is verdict for result in completed)
    terminal.lines([f"{verdict}: {count} of {len(results)} histories{missing}"])
