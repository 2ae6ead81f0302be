"""The files that a failed run keeps of each crash that preceded the failure; see `run.crash_evidence`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.safety.untrusted import node_files
from splitbrain.harness.stored_runs.run import read_json

_MAX_CRASHES = 100


def locate_record(run: Path, crash: Crash) -> Path:
    return run / crash.node / f"crash-{crash.number}.json"


def locate_archive(run: Path, crash: Crash) -> Path:
    return run / crash.node / f"crash-{crash.number}.tar.gz"


def read_crashes(run: Path) -> list[Crash]:
    """Return the crashes in the order of time. Each without `no_data` has an archive that is a regular file."""
    return sorted(_read_records(run), key=lambda crash: crash.time)


def _read_records(run: Path) -> Iterator[Crash]:
    archives = node_files(run, "crash-*.tar.gz")
    for path in node_files(run, "crash-*.json")[:_MAX_CRASHES]:
        if (crash := read_json(path, Crash)) is not None and locate_record(run, crash) == path:
            is_missing = crash.no_data is None and locate_archive(run, crash) not in archives
            yield replace(crash, no_data="the archive has been deleted") if is_missing else crash
