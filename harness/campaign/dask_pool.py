"""Run tests on the workers of a dask.distributed cluster (the extra `scale`), and bring their files home.

A task makes its run in a directory of its own and returns the row with the files, so a task that is repeated because a
worker was lost counts once. A run never raises: dask would blame the worker and try again, which hides the result. As
many tasks are in flight as the workers have threads, and as many again so that no worker waits; more would only take
memory from the scheduler.
"""

from __future__ import annotations

import logging
import zlib
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath

import msgspec
from distributed import Client, Future, as_completed, get_worker
from distributed.client import ClosedClientError, WorkerStartTimeoutError

from splitbrain.harness.campaign.pool import RunLimits, Task, run_task
from splitbrain.harness.campaign.processes import ChildProcesses
from splitbrain.harness.campaign.retention import RESULT_FILES
from splitbrain.harness.catalogue.row import Outcome, Row
from splitbrain.harness.catalogue.row_builder import ProcessExit, row_of_exit
from splitbrain.harness.catalogue.run_files import Assignment
from splitbrain.harness.environments.temporary_directories import Scratch, remove_abandoned
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.run import check_state
from splitbrain.harness.run.check_state import CheckState
from splitbrain.harness.store import CHECK_STATE, save
from splitbrain.harness.version import VERSION

_PREFIX = "splitbrain-worker-"
_START_S = 20
"""How long to wait for a scheduler and a worker, which may have been started together with the campaign."""
_TASKS_PER_THREAD = 2
_FETCH_S = 10
"""How long a campaign that is stopping waits for the result of a finished task."""


class RemoteRun(msgspec.Struct, frozen=True):
    """What a worker returns: the row, and the run's files by relative path."""

    row: Row
    files: Mapping[str, bytes]


def connect(address: str, whole: bool) -> Callable[[Iterable[Task]], Generator[Row, None, None]]:
    """Return an executor that uses the workers of that scheduler. If `whole`, all files of valid runs come home.

    Raises `UsageError` if no scheduler answers, or if the workers have another version of splitbrain.
    """
    # A lost scheduler is reported in one line here, not in the many lines of these loggers.
    for name in ("distributed.client", "distributed.batched"):
        logging.getLogger(name).setLevel(logging.CRITICAL)
    try:
        client = Client(address, timeout=_START_S)
        client.wait_for_workers(1, timeout=_START_S)
        versions = client.run(_version)
    except WorkerStartTimeoutError as error:
        raise UsageError(f"--scheduler {address}: it has no workers; start some") from error
    except (OSError, TimeoutError, ValueError) as error:
        raise UsageError(f"--scheduler {address}: no scheduler answers ({error})") from error
    if others := sorted({version for version in versions.values() if version != VERSION}):
        raise UsageError(
            f"--scheduler {address}: its workers have splitbrain {', '.join(others)}, this is {VERSION}; "
            "use the same version"
        )
    return lambda tasks: run_all(tasks, client, whole)


def run_all(tasks: Iterable[Task], client: Client, whole: bool) -> Generator[Row, None, None]:
    """Yield the rows of the tasks as they finish, then close the client. Tasks are taken lazily.

    Raises `EnvironmentFailure` if the scheduler is lost; runs in flight then have no row, and are repeated on resume.
    """
    source = iter(tasks)
    in_flight: dict[str, Task] = {}
    submitted: dict[str, Future] = {}
    futures = as_completed()

    def room() -> int:
        with _reaching(client):
            return int(_TASKS_PER_THREAD * max(sum(client.nthreads().values()), 1)) - len(in_flight)

    def submit() -> None:
        while room() > 0 and (task := next(source, None)) is not None:
            key = f"{task.assignment.campaign}/{task.run.name}"
            in_flight[key] = task
            with _reaching(client):
                submitted[key] = client.submit(run_remotely, task.assignment, task.limits, whole, key=key, retries=0)
                futures.add(submitted[key])

    submit()
    try:
        for future in futures:
            yield _bring_home(in_flight.pop(future.key), submitted.pop(future.key), client)
            future.release()
            submit()
    finally:
        with suppress(*_SCHEDULER_LOST):
            for done in [future for future in submitted.values() if future.status == "finished"]:
                _record_violation(in_flight[done.key], unpack(done.result(_FETCH_S)).row)
        with suppress(*_SCHEDULER_LOST):
            client.cancel(list(futures.futures))
        client.close()


_SCHEDULER_LOST = (OSError, CancelledError, ClosedClientError)
"""What a client raises once its scheduler is gone, which cancels all tasks."""


@contextmanager
def _reaching(client: Client) -> Iterator[None]:
    """Report errors of the body, which only talks to the scheduler, as the loss of the scheduler."""
    try:
        yield
    except _SCHEDULER_LOST:
        raise _lost(client) from None


def _lost(client: Client) -> EnvironmentFailure:
    return EnvironmentFailure(f"the scheduler at {client.scheduler.address} is gone")


def run_remotely(assignment: Assignment, limits: RunLimits, whole: bool) -> bytes:
    """Make a run on a worker and return its packed files. Nothing stays there, not even from workers that died."""
    remove_abandoned(_PREFIX)
    scratch = Scratch(_PREFIX)
    try:
        return pack(_run_in(scratch.path, assignment, limits, whole))
    finally:
        scratch.remove()


def _run_in(store: Path, assignment: Assignment, limits: RunLimits, whole: bool) -> RemoteRun:
    """Make the run in that store, and return it with the files to bring home."""
    run = store / assignment.campaign / assignment.job
    run.mkdir(parents=True)
    save(run / "job.json", assignment)
    row = run_task(Task(store=store, run=run, assignment=assignment, limits=limits), _children())
    everything = whole or row.verdict is not Outcome.VALID
    paths = [path for path in run.rglob("*") if path.is_file() and not path.is_symlink()]
    files = {
        str(path.relative_to(run)): path.read_bytes()
        for path in paths
        if everything or (path.parent == run and path.name in RESULT_FILES)
    }
    return RemoteRun(row if everything else msgspec.structs.replace(row, keeps="results"), files)


def pack(run: RemoteRun) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(run))


def unpack(packed: bytes) -> RemoteRun:
    return msgspec.msgpack.decode(zlib.decompress(packed), type=RemoteRun)


def _bring_home(task: Task, future: Future, client: Client) -> Row:
    """Write the files of a finished task to its directory, the row last, and return the row."""
    with _reaching(client):  # waits if the worker that has the files was lost, until another has repeated the run
        broken = future.exception()
        packed = future.result() if broken is None else b""
    if broken is not None:
        end = ProcessExit("crash", 0.0, f"no worker made it: {broken}")
        return row_of_exit(task.store, task.run, task.assignment, end)
    returned = unpack(packed)
    _record_violation(task, returned.row)
    for name, content in returned.files.items():
        if name not in ("row.json", "job.json", CHECK_STATE):
            _write(task.run, name, content)
    row = msgspec.structs.replace(returned.row, run=str(task.run.relative_to(task.store)))
    save(task.run / "row.json", row)
    return row


def _record_violation(task: Task, row: Row) -> None:
    """Keep a resumed campaign from repeating a failed run whose files could not be saved here."""
    if row.verdict is Outcome.INVALID or row.may_hide_failure:
        check_state.write(task.run, CheckState.VIOLATION)


def _write(run: Path, name: str, content: bytes) -> None:
    path = PurePosixPath(name)
    if path.is_absolute() or ".." in path.parts:
        raise EnvironmentFailure(f"a worker returned a file outside its run: {short(name)}")
    (run / path).parent.mkdir(parents=True, exist_ok=True)
    (run / path).write_bytes(content)


def _children() -> ChildProcesses:
    """Return the processes of this worker, shared by all of its threads."""
    children: ChildProcesses = get_worker().__dict__.setdefault("splitbrain_children", ChildProcesses())
    return children


def _version() -> str:
    return VERSION
