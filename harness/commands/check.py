"""`splitbrain check`: the verdict on histories in files.

Several files are checked in parallel, the smallest first. One that cannot be checked gets a row as well, and does not
affect the others.
"""

import os
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from click.exceptions import Exit
from msgspec import Struct, field
from msgspec.structs import replace

from splitbrain import checkers
from splitbrain.checkers import Budget, HistoryError, ModelError, Result, Verdict, formats, models
from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.formats.files import STANDARD_INPUT, history_in
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.inference.check import AUTO, ModelCheck
from splitbrain.checkers.inference.initial_value import InitialValue, read_initial_value
from splitbrain.checkers.result import Isolation
from splitbrain.harness.commands import history_flags as flags
from splitbrain.harness.commands.console.arguments import Argument, Flag
from splitbrain.harness.commands.console.terminal import Terminal, one_line, printable
from splitbrain.harness.commands.recorded_workload import counts_versions, isolation_of, workload_of
from splitbrain.harness.errors import UsageError

GRACE_S = 0.5  # after the time limit, for a check to end by itself and say how far it got
KILLED = "the process that checked it was killed, perhaps because memory ran out"
MOST_NESTING = 10_000
SPLIT = "values were read as [key value] and keys checked separately; use --keyed no to keep values whole"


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
    picture: bool
    isolation: str | None = None


class UnfinishedOperation(Struct, frozen=True):
    """An operation that never returned, and whether it must, may or cannot have happened."""

    operation: str
    fate: str
    line: int


class Checked(Struct, frozen=True):
    """The result of one file, as text, since models cannot be sent between processes.

    `model` is None if none could be guessed, `unfinished` if nobody asked. `notes` say how the file was read, by
    topic.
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

    def row(self) -> dict[str, object]:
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
        if (found := self.isolation) is not None:
            row |= {"isolation": found.level, "strongest": found.strongest, "undecided": found.undecided}
            row["anomalies"] = msgspec.to_builtins(found.anomalies, enc_hook=repr)
        if self.unfinished is not None:
            row["unfinished"] = [
                {"operation": printable(one.operation), "fate": one.fate, "line": one.line} for one in self.unfinished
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
    memory_limit: Annotated[int | None, Flag(help="Bytes of memory per file.")] = None,
    max_line: Annotated[int, Flag(help="Longest line, in bytes.")] = DEFAULT_LIMITS.line_bytes,
    max_nesting: Annotated[int, Flag(help="Deepest nesting of lists in a value.")] = DEFAULT_LIMITS.nesting,
    max_ratio: Annotated[int, Flag(help="Largest compression ratio of a file.")] = DEFAULT_LIMITS.ratio,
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
        limits, budget = _limits(max_line, max_nesting, max_ratio), Budget(seconds=time_limit, bytes=memory_limit)
        conventions = flags.conventions_of(form, failed_cas, nil_read, truncated_tail, keyed, order, fields or ())
        initial = read_initial_value(init, limits)
        explain = explain and not no_explain
        requests = [
            FileCheck(
                path, model, initial, conventions, engine, budget, limits, all_keys, explain, bool(graph), isolation
            )
            for path in paths
        ]
        checked = _check_all(requests)
    except (ModelError, OSError) as error:  # a model or file that does not fit is bad input
        raise UsageError(_reason(error)) from error
    raise Exit(_report(checked, graph, as_json).exit_code)


def _report(checked: Sequence[Checked], graph: Path | None, as_json: bool) -> Verdict:
    """Print the results and return the overall verdict. Raises UsageError if a file could not be checked."""
    verdict = checkers.merge(one.verdict for one in checked if isinstance(one.verdict, Verdict))
    terminal = Terminal(as_json)
    if as_json:
        terminal.document({"files": [one.row() for one in checked]})
    else:
        _print(checked, verdict, terminal)
    terminal.best_effort(f"--graph {graph}", lambda: _draw(checked, graph))
    errors = [one.reason for one in checked if one.verdict == "error"]
    if errors:
        raise UsageError(f"{len(errors)} of {len(checked)} files could not be checked; the first: {errors[0]}")
    return verdict


def _require_valid_options(
    paths: Sequence[Path], model: str, engine: str, time_limit: float | None, memory_limit: int | None
) -> None:
    """Raise UsageError or ModelError for invalid options, before any file is read."""
    from splitbrain.checkers.linearizability.dispatch import ENGINES

    if model != AUTO:
        models.get(model)
    flags.one_of("--engine", engine, *ENGINES)
    if time_limit is not None and not time_limit > 0:  # which is how nan fails too
        raise UsageError(f"--time-limit {time_limit:g}: expected a number of seconds above 0")
    if memory_limit is not None and memory_limit <= 0:
        raise UsageError(f"--memory-limit {memory_limit}: expected a number of bytes above 0")
    if len(paths) > 1 and STANDARD_INPUT in map(str, paths):
        raise UsageError("standard input (-) must be the only file")


def _require_writable(graph: Path | None) -> None:
    """Raise UsageError if the picture cannot be written, before any file is checked."""
    if graph is not None and (graph.is_dir() or not graph.parent.is_dir()):
        raise UsageError(f"--graph {graph}: expected a file in an existing directory")


def _check_all(requests: Sequence[FileCheck]) -> list[Checked]:
    """Return the results in the order of the requests. Raises if a single file cannot be checked."""
    if len(requests) == 1:
        return [_check(requests[0])]
    if not hasattr(os, "fork"):  # as on Windows
        return [_check_of_many(request) for request in requests]
    smallest_first = sorted(requests, key=lambda request: _size(request.path))
    results: dict[Path, Checked] = {}
    rest = smallest_first
    while rest:
        found = _checked_in_processes(rest)
        if not found:  # a process was killed at once, and with it the others: whose fault it was shows alone
            found = {path: one for request in rest for path, one in _checked_in_processes([request]).items()}
            rest = []
        results |= found
        rest = [request for request in rest if request.path not in results]
    return [
        results.get(request.path) or _unchecked(request, Verdict.UNKNOWN, KILLED, time.perf_counter())
        for request in requests
    ]


def _checked_in_processes(requests: Sequence[FileCheck]) -> dict[Path, Checked]:
    """Return the results, without those of files whose process was killed."""
    from concurrent.futures import Future, ProcessPoolExecutor  # here, since a single file does without
    from concurrent.futures.process import BrokenProcessPool
    from multiprocessing import get_context

    # Forking is not the default on macOS or since Python 3.14, but only a fork inherits pipes such as `<(command)`.
    context, workers = get_context("fork"), min(len(requests), os.cpu_count() or 1)
    futures: dict[Path, Future[Checked]] = {}
    with ProcessPoolExecutor(workers, context) as pool, suppress(BrokenProcessPool):
        for request in requests:
            futures[request.path] = pool.submit(_check_of_many, request)
    return {path: future.result() for path, future in futures.items() if future.exception() is None}


def _size(path: Path) -> int:
    """Return the size of a file, or 0 if it cannot be read, which is reported later."""
    try:
        return Path(history_in(path)).stat().st_size
    except (OSError, HistoryError):
        return 0


def _reason(error: Exception) -> str:
    """Return what is wrong, without the number of the system's error."""
    if isinstance(error, OSError) and error.filename is not None:
        return f"{error.filename}: {error.strerror}"
    return str(error)


def _check_of_many(request: FileCheck) -> Checked:
    """Return the result of one of several files, in which errors become rows."""
    start = time.perf_counter()
    try:
        return _check(request)
    except (HistoryError, ModelError, UsageError, OSError) as error:
        return _unchecked(request, "error", one_line(_reason(error)), start)
    except Exception as error:  # noqa: BLE001 - a check that crashed proves nothing, and the others go on
        return _unchecked(request, Verdict.UNKNOWN, one_line(f"the checker crashed: {error!r}"), start)


def _unchecked(request: FileCheck, verdict: Verdict | Literal["error"], reason: str, start: float) -> Checked:
    """Return the result of a file that was not checked to the end."""
    seconds, given = time.perf_counter() - start, None if request.model == AUTO else request.model
    text = f"{verdict}: {reason}"
    return Checked(request.path, verdict, "none", seconds, 0, reason, text, model=given, guessed=False)


def _check(request: FileCheck) -> Checked:
    """Return the result of one file or run directory, within the time limit."""
    start, limit_s = time.perf_counter(), request.budget.seconds
    if limit_s is None:
        return _check_path(request)
    from splitbrain.harness.commands.deadline import KilledError, within

    try:
        return within(limit_s + GRACE_S, lambda: _check_path(request))
    except KilledError as killed:
        reason = f"the time budget of {limit_s:g} s is spent" if killed.is_late else KILLED
        return _unchecked(request, Verdict.UNKNOWN, reason, start)


def _check_path(request: FileCheck) -> Checked:
    """Return the same, however long it takes. What is left of a longer history cannot be valid."""
    start = time.perf_counter()
    checked = _check_history(request)
    if checked.verdict is Verdict.VALID and request.path.is_dir():
        from splitbrain.harness.catalogue.saved_run import read_results

        recorded = read_results(request.path)
        if recorded is not None and (problem := recorded.find_truncated_file(request.path)) is not None:
            return _unchecked(request, Verdict.UNKNOWN, problem, start)
    return checked


def _check_history(request: FileCheck) -> Checked:
    start = time.perf_counter()
    meter = Meter(request.budget)
    try:
        reading = formats.load(request.path, request.conventions, limits=request.limits, meter=meter)
    except BudgetExceededError as spent:  # the history was not read to its end
        return _unchecked(request, Verdict.UNKNOWN, str(spent), start)
    history = reading.history
    notes = {"fields": reading.fields, "keys": SPLIT if reading.keyed else "", "times": history.note}
    isolation = request.isolation or isolation_of(request.path, request.model)
    if request.model == AUTO and (workload := workload_of(request.path, isolation)) is not None:
        result = workload.check(history, meter.part(steps=request.budget.steps).budget)
        done = replace(request, model=workload.name)
        return _as_text(done, workload.name, result, time.perf_counter() - start, None, notes)
    counted = request.path.is_dir() and counts_versions(request.path)
    judged = ModelCheck(
        reading, request.model, request.initial, meter, request.engine, request.all_keys, counted, isolation
    ).judged()
    if request.explain and judged.result.isolation is not None:
        raise UsageError("--explain is not for transactions: an unfinished one counts if something of it was read")
    seconds, rest = time.perf_counter() - start, meter.part()
    fates = (one for result, model in judged.parts for one in _unfinished(result, model, rest))
    unfinished = tuple(fates) if request.explain else None
    return _as_text(request, judged.name, judged.result, seconds, unfinished, notes | {"hint": judged.hint})


def _as_text(
    request: FileCheck,
    model: str,
    result: Result,
    seconds: float,
    unfinished: tuple[UnfinishedOperation, ...] | None,
    notes: dict[str, str],
) -> Checked:
    """Return the result in a form that can be sent between processes."""
    guessed = request.model == AUTO
    picture = None
    if request.picture and (violation := result.violation or result.anomaly) is not None:
        from splitbrain.checkers.svg.document import svg

        picture = svg(violation)
    fates = "".join(f"{one.fate:<6} {one.operation}\n" for one in unfinished or ())
    notes = {topic: note for topic, note in notes.items() if note}
    noted = "".join(f"{topic}: {note}\n" for topic, note in notes.items())
    chosen = f"engine: {result.why if result.keys else f'{result.engine}, since {result.why}'}\n" if result.why else ""
    judged = f"model: {model}{' (guessed)' if guessed else ''}\n"
    proofs = (
        result.isolation.anomalies if result.isolation and request.all_keys else [result.violation or result.anomaly]
    )
    window = "".join(f"{proof.table()}\n" for proof in proofs if proof is not None)
    return Checked(
        path=request.path,
        verdict=result.verdict,
        engine=result.engine,
        seconds=seconds,
        operations=result.operations,
        reason=result.reason,
        text=f"{fates}{noted}{chosen}{judged}{window}{result.verdict}: {result.reason}",
        model=model,
        guessed=guessed,
        picture=picture,
        unfinished=unfinished,
        notes=notes,
        isolation=result.isolation,
    )


def _unfinished(result: Result, model: models.Model, meter: Meter) -> Iterator[UnfinishedOperation]:
    """Yield what is known of each unfinished operation of a valid result, within the budget."""
    from splitbrain.checkers.linearizability.indeterminate import unfinished

    for one, fate in unfinished(result, model, meter):
        yield UnfinishedOperation(str(one), fate, one.line)


def _draw(checked: Sequence[Checked], target: Path | None) -> None:
    """Write the picture of the first violation, if there is one, to the requested file."""
    pictures = [one.picture for one in checked if one.picture is not None]
    if target is not None and pictures:
        target.write_text(pictures[0], encoding="utf-8")


def _limits(line_bytes: int, nesting: int, ratio: int) -> FileLimits:
    for option, given in (("--max-line", line_bytes), ("--max-nesting", nesting), ("--max-ratio", ratio)):
        if given <= 0:
            raise UsageError(f"{option} {given}: expected a number above 0")
    if nesting > MOST_NESTING:
        raise UsageError(f"--max-nesting {nesting}: the limit is {MOST_NESTING:,}")
    return FileLimits(line_bytes=line_bytes, nesting=nesting, ratio=ratio)


def _cells(one: Checked) -> tuple[str, ...]:
    """Return the row of a file in the table."""
    how = one.model or "", one.engine
    return str(one.verdict), f"{one.seconds:.3f}", str(one.operations), *how, str(one.path), one.reason


def _print(checked: Sequence[Checked], verdict: Verdict, terminal: Terminal) -> None:
    """Print one file in full; of several a table, then the overall verdict."""
    if len(checked) == 1:
        terminal.lines(checked[0].text.split("\n"))
        return
    rows = [_cells(one) for one in checked]
    terminal.table(("verdict", "seconds", "operations", "model", "engine", "file", "reason"), rows, whole=["file"])
    guessed = sum(one.guessed for one in checked)
    if guessed:
        terminal.lines([f"model: guessed for {guessed} of them; --model sets it"])
    split = sum("keys" in one.notes for one in checked)
    if split:
        terminal.lines([f"keys, in {split} of them: {SPLIT}"])
    terminal.lines(
        [f"{topic}, in {one.path}: {note}" for one in checked for topic, note in one.notes.items() if topic != "keys"]
    )
    judged = [one for one in checked if one.verdict != "error"]
    missing = f", {len(checked) - len(judged)} not checked" if len(judged) < len(checked) else ""
    count = sum(one.verdict is verdict for one in judged)
    terminal.lines([f"{verdict}: {count} of {len(checked)} histories{missing}"])
