"""The store: one directory per run, complete enough for other people to read and check it.

    STORE/<name>/<time>/    test.json, history.jsonl, results.json, report.txt, <node>/node.log, <node>/trace.jsonl;
                            artefact.json if the run failed
    STORE/current           the run that started last, while it runs too
    STORE/latest            the run that ended last; STORE/<name>/latest, the last of that name

The layout is Jepsen's. Not responsible for the content of the files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path

import msgspec

from splitbrain.harness.errors import EnvironmentFailure, UsageError

HISTORY = "history.jsonl"
DEFINITION = "test.json"
RESULTS = "results.json"
ARTEFACT = "artefact.json"
REPORT = "report.txt"
PAGE = "report.html"
"""The names of the files of a run."""

DIAGRAM = "diagram.json"
SCENARIO = "scenario.toml"
"""The additional file of a run that was shrunk in the simulator, and of one that was shrunk on real nodes."""

INTERRUPTED = "interrupted"
"""The name of an empty marker file that a run leaves if a signal interrupted it. SIGKILL leaves none."""

CHECK_STATE = "check.state"
"""Whether a campaign's run has found a violation, in case it cannot save its results (`run.files.violation_marker`)."""

CHECKPOINT = "checkpoint.json"
"""What the check of a campaign's run needs if the run is stopped; see `run.files.checkpoint`."""

NODE_FILES = "node-files.json"
"""The list of the files that real nodes left in their directories; see `run.files.nodes`."""

STATUS_LOG = "status.jsonl"
"""How each real node was doing over time; see `run.monitors`."""

CLIENT_LOG = "client.log"
"""Beside the logs of a node: what the processes of its clients have printed."""

HELPER_LOGS = "helper-logs"
"""The directory with the log of each helper."""

HELPER_DIRECTORIES = "helpers"
"""In the environment `local`, the directory with the own directory of each of the adapter's helpers."""

PRINTED_LINES = "output.jsonl"
"""What a simulated program printed, and when, in its node's directory; see `environments.sim.programs.output`."""

SECRET_PLACES = "secret-places.json"
"""Where the files of a run without results have secrets; see `stored_runs.occurrences`."""

FATAL_LINES = "fatal-lines.log"
"""The lines of a node's logs that match a fatal pattern, in its directory."""
LOG_TIMES = "log-times.json"
"""When a real node printed what, in its directory; see `environments.log_times`."""

RECURRENCE = "recurrence.json"
"""How often the failure of a run recurs; see `replay.proof`."""

IMAGE_CREATOR = "splitbrain"
"""The creator in the metadata of images, by which `prune` tells them from those of a user."""

TEMPORARY = ".new"
"""The suffix of a file's name while it is being written."""

SUMMARY = "summary.json"
"""The result of a campaign, in its directory."""

LINKS = frozenset({"latest", "current"})
"""Names of links to runs; in a store that was copied they may be directories."""
_CAMPAIGN_JOB_FILES = frozenset({"job.json", "output.txt", CHECK_STATE})
"""What a campaign writes to a run's directory before the run starts."""

STAMP = r"\d{8}T\d{6}\.\d{3}Z"
"""A regex for the timestamps that `stamp` returns."""

_BLOCK_BYTES = 1 << 20

Say = Callable[[str], None]


def is_link_name(name: str) -> bool:
    """Return whether that is the name of a link, or of what replaced a link when the store was copied."""
    return name.partition(".")[0] in LINKS


class RunDirectory(msgspec.Struct, frozen=True):
    """The directory of one run."""

    store: Path
    path: Path

    @property
    def history(self) -> Path:
        """The path of `history.jsonl`."""
        return self.path / HISTORY

    @property
    def definition(self) -> Path:
        """The path of `test.json`."""
        return self.path / DEFINITION

    @property
    def results(self) -> Path:
        """The path of `results.json`."""
        return self.path / RESULTS

    @property
    def artefact(self) -> Path:
        """The file that reproduces the run; only failed runs have one."""
        return self.path / ARTEFACT

    @property
    def report(self) -> Path:
        """The path of the text report."""
        return self.path / REPORT

    @property
    def page(self) -> Path:
        """The path of the HTML report."""
        return self.path / PAGE

    def lines(self) -> dict[str, int]:
        """Return the number of lines of the history and of each node's trace, by file."""
        files = [path for path in (self.history, *sorted(self.path.glob("*/trace.jsonl"))) if path.is_file()]
        return {str(path.relative_to(self.path)): count_occurrences(path, b"\n") for path in files}

    def finish(self, say: Say = lambda notice: None) -> None:
        """Point the `latest` links here; `say` reports a link that cannot be changed."""
        _update_link(self.store / "latest", self.path, say)
        if self.store in self.path.parent.parents:
            _update_link(self.path.parent / "latest", self.path, say)


def save(path: Path, content: object) -> None:
    """Write a JSON file atomically: it is complete or absent, even after SIGKILL.

    Raises `EnvironmentFailure` if it cannot be written.
    """
    text = msgspec.json.format(msgspec.json.encode(content), indent=2)
    try:
        replace_file(path, text + b"\n")
    except OSError as error:
        raise EnvironmentFailure(f"{path} cannot be written: {error.strerror}; earlier files are intact") from error


def replace_file(path: Path, content: bytes) -> None:
    """Write a file atomically, replacing whatever has that name; a link is replaced, not followed."""
    temporary = path.with_name(path.name + TEMPORARY)
    if os.path.lexists(temporary):  # a killed writer may have left it, but it may also be the user's file
        temporary = path.with_name(f"{path.name}.{os.urandom(8).hex()}{TEMPORARY}")
    try:
        with temporary.open("xb") as file:
            file.write(content)
        temporary.replace(path)
    except OSError:  # for example, a full disk
        temporary.unlink(missing_ok=True)
        raise


def save_keeping_time(path: Path, content: msgspec.Struct) -> None:
    """Replace a file of a run. It keeps its time, from which listings take the run's length."""
    written_s = path.stat().st_mtime
    save(path, content)
    os.utime(path, (written_s, written_s))


def sync(*paths: Path) -> None:
    """Flush files and directories to disk, so that they survive a power cut. A new name needs its directory flushed.

    Errors are ignored: not every file system supports this, and readers detect a record that is missing or empty.
    """
    for path in paths:
        with suppress(OSError):
            descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)


def count_occurrences(path: Path, needle: bytes) -> int:
    """Return how often the bytes occur in the lines of a file, which may be too large to read at once."""
    with path.open("rb") as file:
        return sum(block.count(needle) for block in iter(lambda: file.read(_BLOCK_BYTES) + file.readline(), b""))


def stamp(now: datetime | None = None) -> str:
    """Return the time as part of a name that sorts by time: `20260102T030405.678Z`."""
    return (now or datetime.now(UTC)).strftime("%Y%m%dT%H%M%S.%f")[:-3] + "Z"


def create_run_directory(
    store: Path, name: str, now: datetime | None = None, say: Say = lambda notice: None
) -> RunDirectory:
    """Create an empty run directory, and point the `current` link at it. Raises `UsageError` if it cannot be made."""
    if (store / name).is_symlink():
        raise UsageError(f"{store / name}: a symbolic link; remove it, since splitbrain never writes through a link")
    try:
        path = _make_unique_directory(store.resolve() / name, now or datetime.now(UTC))
    except OSError as error:
        raise UsageError(f"--store {store}: {error.strerror}; name a writable directory") from error
    _update_link(store.resolve() / "current", path, say)
    return RunDirectory(store.resolve(), path)


def claim_directory(store: Path, path: Path) -> RunDirectory:
    """Return the run directory that the user chose, creating it if necessary.

    Raises `UsageError` unless it is writable, and empty apart from the files that a campaign writes before a run.
    """
    directory = RunDirectory(store.resolve(), path.resolve())
    if directory.definition.exists():
        raise UsageError(f"--directory {path}: it already contains a run; name an empty or new directory")
    try:
        directory.path.mkdir(parents=True, exist_ok=True)
        names = sorted({entry.name for entry in os.scandir(directory.path)} - _CAMPAIGN_JOB_FILES)
        writable = os.access(directory.path, os.W_OK | os.X_OK)
    except OSError as error:
        raise UsageError(f"--directory {path}: {error.strerror}; name a writable directory") from error
    if names:
        raise UsageError(f"--directory {path}: it contains {names[0]}; name an empty or new directory")
    if not writable:
        raise UsageError(f"--directory {path}: Permission denied; name a writable directory")
    return directory


def _make_unique_directory(parent: Path, now: datetime) -> Path:
    """Create and return a directory that did not exist: two runs may start in the same millisecond.

    Its name is only a time, so that pruning can tell it from a run that the user has renamed.
    """
    parent.mkdir(parents=True, exist_ok=True)
    for delay_ms in range(1000):
        path = parent / stamp(now + timedelta(milliseconds=delay_ms))
        try:
            path.mkdir()
        except FileExistsError:
            continue
        return path
    raise FileExistsError(17, "a thousand runs began in one second", str(parent))


def _update_link(link: Path, target: Path, say: Say) -> None:
    """Point a symbolic link at a run by renaming, so that readers always find either the old run or the new one.

    Links are a convenience, so errors are only reported. In a copied store, a run may have the link's name. It may be
    the only copy, so it is renamed and not deleted. Anything else of that name is the user's, and stays.
    """
    temporary = link.with_name(f".{link.name}.{os.urandom(4).hex()}")
    try:
        link.parent.mkdir(parents=True, exist_ok=True)
        if link.exists() and not _is_run(link):
            say(f"{link} is no run, so it stays as it is; remove it to get a link to {target}")
            return
        if link.exists() and not link.is_symlink():
            say(f"{link} was not a link; renamed to {_rename_to_unused(link)}")
        temporary.symlink_to(os.path.relpath(target, link.parent))
        temporary.replace(link)
    except OSError as error:
        say(f"{link} does not point to {target}: {error.strerror}")
        with suppress(OSError):
            temporary.unlink(missing_ok=True)


def _is_run(path: Path) -> bool:
    """Return whether the path leads to a run, which may be too new to have any files, or may have been emptied."""
    if path.is_symlink() and path.is_dir() and not any(path.iterdir()):
        return True
    return (path / DEFINITION).exists() or re.match(STAMP, path.resolve().name) is not None


def _rename_to_unused(path: Path) -> Path:
    """Rename a file or directory by appending an unused number, and return the new path."""
    names = (path.with_name(f"{path.name}.{number}") for number in count(1))
    return path.rename(next(name for name in names if not os.path.lexists(name)))
