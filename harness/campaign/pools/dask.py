"""Run tests on the workers of a dask.distributed cluster (the extra `scale`), and copy their files to the local store.

A task runs in its own scratch directory and returns its row together with its files, so a task that dask repeats after
losing a worker counts only once. A failing run does not raise an exception, because dask would blame the worker and
retry, which would hide the result.

Two tasks per worker thread are in flight, so that no worker is idle. More would only use the scheduler's memory.
"""

from __future__ import annotations

import logging
import time
import zlib
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import Any

import msgspec
from distributed import Client, Future, Worker, as_completed, get_worker
from distributed.client import ClosedClientError, WorkerStartTimeoutError

from splitbrain.harness.agent.deadline import scale_to_load
from splitbrain.harness.campaign.pools.code import identify_code
from splitbrain.harness.campaign.pools.exits import LostViolationError, ProcessExit, record_exit
from splitbrain.harness.campaign.pools.local import ChildProcesses, RunLimits, Task, run_task
from splitbrain.harness.campaign.prune.retention import RESULT_FILES
from splitbrain.harness.environments.temporary import ScratchDirectory, remove_abandoned
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.explore.memory import merge_sweeps, read_sweeps
from splitbrain.harness.explore.sweep import Sweep
from splitbrain.harness.nemesis.option import is_exploring
from splitbrain.harness.run.files import violation_marker
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import CHECK_STATE, Say, save
from splitbrain.harness.stored_runs.files import Assignment
from splitbrain.harness.stored_runs.row import Outcome, Row
from splitbrain.harness.version import VERSION

_SCRATCH_PREFIX = "splitbrain-worker-"
_CONNECT_TIMEOUT_S = 20
"""How long to wait for a scheduler and a worker, which may have been started together with the campaign."""
_TASKS_PER_THREAD = 2
_TEARDOWN_TIMEOUT_S = 40
"""How long a campaign that is stopping waits for the runs on its workers."""


class RemoteRun(msgspec.Struct, frozen=True):
    """The result of a task: the run's row, its files by relative path, and the sweeps over crash points."""

    row: Row
    files: Mapping[str, bytes]
    sweeps: Mapping[str, Sweep] = {}


def connect(address: str, keep_all_files: bool, say: Say) -> Callable[[Iterable[Task]], Generator[Row, None, None]]:
    """Return an executor that runs tasks on the workers of the scheduler at `address`.

    Of valid runs, only the results are copied back unless a warning cites a log or `keep_all_files` is set. Raises
    `UsageError` if no scheduler answers, or if the workers have another version of splitbrain.
    """

    def report_lost_worker(event: tuple[float, Any]) -> None:
        message = event[1]
        if isinstance(message, dict) and message.get("action") == "remove-worker":
            say(f"lost the worker {message['worker']}; its unfinished runs wait for another worker")

    # A lost scheduler is reported in one line here, not in the many lines of these loggers.
    for name in ("distributed.client", "distributed.batched"):
        logging.getLogger(name).setLevel(logging.CRITICAL)
    try:
        client = Client(address, timeout=scale_to_load(_CONNECT_TIMEOUT_S))
        client.wait_for_workers(1, timeout=scale_to_load(_CONNECT_TIMEOUT_S))
        client.subscribe_topic("all", report_lost_worker)
        versions = client.run(_get_version)
    except WorkerStartTimeoutError as error:
        raise UsageError(f"--scheduler {address}: it has no workers; start some") from error
    except (OSError, TimeoutError, ValueError) as error:
        raise UsageError(f"--scheduler {address}: no scheduler answers ({error})") from error
    if others := ", ".join(sorted({*versions.values()} - {VERSION})):
        raise UsageError(f"--scheduler {address}: its workers have splitbrain {others}; install {VERSION} on them")
    return lambda tasks: run_all(tasks, client, keep_all_files)


def run_all(tasks: Iterable[Task], client: Client, keep_all_files: bool) -> Generator[Row, None, None]:
    """Yield the rows of the tasks as they finish, then close the client. Tasks are taken lazily.

    Raises `EnvironmentFailure` if the scheduler is lost; runs in flight then have no row, and are repeated on resume.
    If it stops early, the workers stop their runs, and what these have recorded is collected.
    """
    source = iter(tasks)
    in_flight: dict[str, Task] = {}
    submitted: dict[str, Future] = {}
    futures = as_completed()
    owner = client.id

    def count_free_slots() -> int:
        with _translate_scheduler_errors(client):
            return int(_TASKS_PER_THREAD * max(sum(client.nthreads().values()), 1)) - len(in_flight)

    def submit() -> None:
        while count_free_slots() > 0 and (task := next(source, None)) is not None:
            key = f"{task.assignment.campaign}/{task.run.name}"
            in_flight[key] = task
            sweeps = read_sweeps(task.store) if is_exploring(task.assignment.cell.nemesis) else {}
            code = identify_code(task.assignment.campaign, task.assignment.cell)
            arguments = (task.assignment, task.limits, keep_all_files, msgspec.msgpack.encode(sweeps), code, owner)
            with _translate_scheduler_errors(client):
                submitted[key] = client.submit(run_remotely, *arguments, key=key, retries=0)
                futures.add(submitted[key])

    submit()
    try:
        for future in futures:
            yield _fetch_run(in_flight.pop(future.key), submitted.pop(future.key), client)
            future.release()
            submit()
    finally:
        with suppress(*_SCHEDULER_ERRORS):
            client.run(_stop_runs, owner, on_error="ignore", callback_timeout=scale_to_load(_CONNECT_TIMEOUT_S))
        _collect_stopped_runs([(in_flight[key], future) for key, future in submitted.items()], client)
        with suppress(*_SCHEDULER_ERRORS):
            client.cancel(list(futures.futures))
        client.close()


def _collect_stopped_runs(runs: Iterable[tuple[Task, Future]], client: Client) -> None:
    """Save the files of the runs that end in time. The others never reach the store, and are repeated on resume."""
    deadline_s = time.monotonic() + scale_to_load(_TEARDOWN_TIMEOUT_S)
    for task, future in runs:
        with suppress(*_SCHEDULER_ERRORS, EnvironmentFailure, UsageError):
            future.exception(max(deadline_s - time.monotonic(), 0.1))
            _fetch_run(task, future, client)


_SCHEDULER_ERRORS = (OSError, CancelledError, ClosedClientError)
"""The exceptions that a client raises after losing its scheduler, which cancels all tasks."""


@contextmanager
def _translate_scheduler_errors(client: Client) -> Iterator[None]:
    """Raise `EnvironmentFailure` if the body loses the scheduler. The body must do no other I/O."""
    try:
        yield
    except _SCHEDULER_ERRORS:
        raise EnvironmentFailure(f"the scheduler at {client.scheduler.address} is gone") from None


def run_remotely(
    assignment: Assignment, limits: RunLimits, keep_all: bool, sweeps: bytes, code: set[Any], owner: str
) -> bytes:
    """Execute a run on a worker, and return it packed. Also removes scratch directories that dead workers left."""
    if names := sorted({name for name, _ in code - identify_code(assignment.campaign, assignment.cell)}):
        raise UsageError(f"its copy of {', '.join(names)} is missing or differs from the campaign's")
    remove_abandoned(_SCRATCH_PREFIX)
    scratch = ScratchDirectory(_SCRATCH_PREFIX)
    try:
        merge_sweeps(scratch.path, msgspec.msgpack.decode(sweeps, type=dict[str, Sweep]))
        return pack_run(_run_in_store(scratch.path, assignment, limits, keep_all, owner))
    finally:
        with suppress(OSError):  # the result must not be lost over it; the next run tries again
            scratch.remove()


def _run_in_store(
    store: Path, assignment: Assignment, limits: RunLimits, keep_all_files: bool, owner: str
) -> RemoteRun:
    """Execute the run in a worker's scratch store, and return its row and the files to send back."""
    run = store / assignment.campaign / assignment.job
    run.mkdir(parents=True)
    save(run / "job.json", assignment)
    row = run_task(
        Task(store=store, run=run, assignment=assignment, limits=limits), _get_processes(get_worker(), owner)
    )
    returns_all_files = keep_all_files or row.verdict is not Outcome.VALID or row.may_have_damage
    paths = [path for path in run.rglob("*") if path.is_file() and not path.is_symlink()]
    files = {
        str(path.relative_to(run)): path.read_bytes()
        for path in paths
        if returns_all_files or (path.parent == run and path.name in RESULT_FILES)
    }
    return RemoteRun(
        row if returns_all_files else msgspec.structs.replace(row, keeps="results"), files, read_sweeps(store)
    )


def pack_run(run: RemoteRun) -> bytes:
    """Serialize the run as compressed MessagePack."""
    return zlib.compress(msgspec.msgpack.encode(run))


def unpack_run(packed: bytes) -> RemoteRun:
    return msgspec.msgpack.decode(zlib.decompress(packed), type=RemoteRun)


def _fetch_run(task: Task, future: Future, client: Client) -> Row:
    """Write the files of a finished task to its directory, the row last, and return the row.

    A task that raised an exception on its worker is recorded as a crash. A failed run is first marked in `check.state`.
    """
    # If the worker that holds the result was lost, this blocks until another worker has repeated the run.
    with _translate_scheduler_errors(client):
        error = future.exception()
        packed = future.result() if error is None else b""
    if isinstance(error, UsageError):
        raise UsageError(f"a dask worker is refused: {short(str(error), 500)}; copy your files to it, then --resume")
    if error is not None:
        message = f"the task failed on its worker: {error}"
        process_exit = ProcessExit("crash", 0.0, message, may_have_lost_violation=isinstance(error, LostViolationError))
        return record_exit(task.store, task.run, task.assignment, process_exit)
    remote_run = unpack_run(packed)
    _record_violation(task, remote_run.row)
    for name, content in remote_run.files.items():
        if name not in ("row.json", "job.json", CHECK_STATE):
            _write_returned_file(task.run, name, content)
    merge_sweeps(task.store, remote_run.sweeps)
    row = msgspec.structs.replace(remote_run.row, run=str(task.run.relative_to(task.store)))
    save(task.run / "row.json", row)
    return row


def _record_violation(task: Task, row: Row) -> None:
    """Mark a failed run in `check.state`, so that it is not repeated on resume even if its files cannot be saved."""
    if row.verdict is Outcome.INVALID or row.may_hide_failure:
        violation_marker.mark(task.run)


def _write_returned_file(run: Path, name: str, content: bytes) -> None:
    """Write a file that a worker returned. Raises `EnvironmentFailure` if its path leads outside the run."""
    path = PurePosixPath(name)
    if path.is_absolute() or ".." in path.parts:
        raise EnvironmentFailure(f"a worker returned a file outside its run: {short(name)}")
    (run / path).parent.mkdir(parents=True, exist_ok=True)
    (run / path).write_bytes(content)


def _get_processes(worker: Worker, owner: str) -> ChildProcesses:
    """Return the processes that a worker has for one client, shared by all of its threads."""
    by_owner: dict[str, ChildProcesses] = worker.__dict__.setdefault("splitbrain_children", {})
    return by_owner.setdefault(owner, ChildProcesses())


def _stop_runs(owner: str, dask_worker: Worker) -> None:
    """Stop a client's runs on a worker, and let it start no more. Dask passes `dask_worker` by its name."""
    _get_processes(dask_worker, owner).stop()


def _get_version() -> str:
    return VERSION
