"""The files that a failed run keeps of each crash that preceded the failure; see `run.files.crashes`."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord, node_files
from splitbrain.harness.stored_runs.secrets import read_secrets

_MAX_CRASHES = 300


def locate_record(run: Path, crash: Crash) -> Path:
    return run / crash.node / f"crash-{crash.number}.json"


def locate_archive(run: Path, crash: Crash) -> Path:
    return run / crash.node / f"crash-{crash.number}.tar.gz"


def read_crashes(run: Path) -> list[Crash]:
    """Return the crashes in the order of time. Each without `no_data` has an archive that is a regular file."""
    archives = node_files(run, "crash-*.tar.gz")
    crashes = []
    for path in _list_records(run)[:_MAX_CRASHES]:
        with suppress(BadRecord):  # `list_damaged_records` names it
            crash = _load_record(run, path)
            if crash.no_data is None and locate_archive(run, crash) not in archives:
                crash = replace(crash, no_data=f"{locate_archive(Path(), crash)} has been deleted")
            crashes.append(replace(crash, operations=read_secrets(run).hide_in(crash.operations)))
    return sorted(crashes, key=lambda crash: crash.time)


def list_damaged_records(run: Path) -> list[str]:
    """Return a sentence for each record or archive that `read_crashes` leaves out. The caller must escape it."""
    records = _list_records(run)
    archives = node_files(run, "crash-*.tar.gz")
    reasons = {}
    for path in records[:_MAX_CRASHES]:
        try:
            crash = _load_record(run, path)
        except BadRecord as error:
            reasons[path] = f"it is damaged ({error.reason})"
            continue
        if crash.no_data is None and locate_archive(run, crash) not in archives:
            reasons[locate_archive(run, crash)] = "it is missing, or not a regular file"
    if len(records) > _MAX_CRASHES:
        reasons[records[_MAX_CRASHES]] = f"only the first {_MAX_CRASHES} of {len(records):,} records are read"
    for path in archives[:_MAX_CRASHES]:
        record = path.with_name(path.name.removesuffix(".tar.gz") + ".json")
        if record not in records:
            reasons[path] = f"its record {short(record.name)} is missing"
    return [f"{short(str(path.relative_to(run)))} is left out: {reason}." for path, reason in reasons.items()]


def _list_records(run: Path) -> list[Path]:
    return sorted(run.glob("*/crash-*.json"))


def _load_record(run: Path, path: Path) -> Crash:
    if path.parent.is_symlink():
        raise BadRecord(path, "its directory is a symbolic link")
    crash = untrusted.load(path, Crash)
    if locate_record(run, crash) != path:
        raise BadRecord(path, "it describes another crash")
    return crash
