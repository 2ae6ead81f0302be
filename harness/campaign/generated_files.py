"""Tell the files that splitbrain wrote from those of a user, so that only the former are ever deleted.

A file is recognised by its name where that kind of run or campaign always has it, by its first bytes where it is
optional, or because its run listed it (`run.node_files`). In doubt, it is the user's. A directory is deleted only if
nothing else is in it, and links are never followed. Each function returns paths in the order in which to delete them:
the files that identify others come last, so that an interrupted deletion can be completed.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.checkers.result import Verdict
from splitbrain.harness import store
from splitbrain.harness.campaign.directory import CAMPAIGN, JOB, PRUNED
from splitbrain.harness.catalogue.saved_run import read_json, read_results, read_test
from splitbrain.harness.run.node_files import list_node_files
from splitbrain.harness.shrink import summary as shrink

_OUTPUT, _TIMELINE, _LOCK = "output.txt", "timeline.txt", "lock"
_JOB_FILES = (_OUTPUT, store.CHECK_STATE, "row.json", "job.json")
_CAMPAIGN_FILES = (
    *("report.md", store.PAGE, "junit.xml", "gate.json", "gate.md"),
    *(store.SUMMARY, _LOCK, CAMPAIGN),
)
_WRITTEN_IN_PLACE = frozenset({store.HISTORY, store.REPORT, _OUTPUT, _LOCK})
"""These never have a temporary file."""

_MARKS = {
    store.PAGE: rb"<!doctype html>\n(?:.*\n){4}.*default-src 'none'; script-src 'sha256-.*'; style-src 'unsafe-inline'",
    "report.md": rb"# .*\n\n\d+ runs: \d+ valid, ",
    "gate.md": rb"# .*: gate (?:not )?passed \(",
    "gate.json": rb'\{\n  "campaign": ".*",\n  "verdict": ',
    "junit.xml": rb'<\?xml .*\n<testsuites name=(".*")>\n  <testsuite name=\1 tests=',
    store.INTERRUPTED: rb"\Z",
    ".png": rb"(?s)\x89PNG.*tEXtSoftware\x00" + store.IMAGE_CREATOR.encode(),
    ".svg": rb"(?s)<\?xml .*<dc:title>" + store.IMAGE_CREATOR.encode() + rb"</dc:title>",
}
"""How the optional files begin, by name or suffix. Images of earlier releases have no mark, so they stay."""
_MARK_BYTES = 4096

_GATE_IMAGE = r"failure-\d+\.png"
_JOB_DIRECTORY = rf"\.?{JOB}|latest(\.\d+)?"
_LINK = r"latest|\.latest\.[0-9a-f]{8}"

_TRACE = "trace.jsonl"
_USUAL_NODE_FILES = frozenset(
    {
        *(_TRACE, "node.log", "agent.log", "ends", "ends.agent", "data"),
        *("node.pid", "keeper.pid", "slow.pid", "memory.pid", "packets.pid"),
        *("clock.json", "disk.json", "disk.json.seen", "killed.json", "memory.json", "packets.json"),
        *("nats.conf", "redis.conf", "sentinel.conf", "start.sh", "zoo.cfg"),
    }
)
_RAFT_DATA = r"boot|synced|snapshot|wal-\d{8}\.log"


def of_run(run: Path, keep: Collection[str] = ()) -> list[Path]:
    """Return what splitbrain wrote in a run's directory, except the files named in `keep`."""
    entries = _entries(run)
    paths = []
    if any(entry.is_dir(follow_symlinks=False) for entry in entries.values()):
        paths += _of_nodes(run, entries)
        if shrink.SHRUNK in entries and entries[shrink.SHRUNK].is_dir(follow_symlinks=False):
            paths += with_directory(run / shrink.SHRUNK, of_run(run / shrink.SHRUNK))
    return paths + _regular_files(entries, (name for name in _run_files(run, entries) if name not in keep))


def _run_files(run: Path, present: Collection[str]) -> list[str]:
    """Return the names of the files that splitbrain may have written for this kind of run with this outcome."""
    names = [store.PAGE, "report.png", "report.svg", store.INTERRUPTED]
    if store.DEFINITION in present:  # written before the following files, and deleted after them
        names.append(store.HISTORY)
        if read_test(run).environment != "sim":
            names.append(store.NODE_FILES)
        if _is_shrunk(run):
            names += [_TIMELINE, shrink.SUMMARY]
        if _may_have_artefact(run, present):
            names.append(store.ARTEFACT)
        names += [store.REPORT, store.RESULTS]
    names.append(store.DEFINITION)
    return [*names, *_JOB_FILES] if re.fullmatch(_JOB_DIRECTORY, run.name) else names


def _is_shrunk(run: Path) -> bool:
    """Return whether it is where a campaign or `splitbrain shrink` keeps a shrunk run."""
    return run.name == shrink.SHRUNK or run.parent.name.endswith(f"-{shrink.SHRUNK}")


def _may_have_artefact(run: Path, present: Collection[str]) -> bool:
    if not any(name.startswith(store.ARTEFACT) for name in present):
        return False
    results = read_results(run)
    return results is not None and results.verdict is Verdict.INVALID


def of_campaign(campaign: Path) -> list[Path]:
    """Return what splitbrain wrote in a campaign's directory, except the marker of a pruned campaign."""
    entries = _entries(campaign)
    paths = []
    for name, entry in entries.items():
        if entry.is_symlink():
            paths += [campaign / name] if re.fullmatch(_LINK, name) else []
        elif entry.is_dir() and _is_run(campaign / name):
            paths += with_directory(campaign / name, of_run(campaign / name))
    images = [name for name in entries if re.fullmatch(_GATE_IMAGE, name)]
    return paths + _regular_files(entries, (*images, *_CAMPAIGN_FILES))


def with_directory(directory: Path, paths: Sequence[Path]) -> list[Path]:
    """Return the paths, followed by their directory if deleting them empties it."""
    names = {path.name for path in paths if path.parent == directory}
    return [*paths, directory] if names >= set(os.listdir(directory)) else [*paths]


def delete(paths: Iterable[Path]) -> None:
    """Delete files and empty directories. Raises `OSError`."""
    for path in paths:
        if path.is_dir() and not path.is_symlink():
            path.rmdir()
        else:
            path.unlink(missing_ok=True)


def delete_campaign(campaign: Path) -> None:
    """Delete a campaign. If files of others remain, so does a marker that says the directory is no campaign.

    The marker is the renamed definition, because a rename is atomic and succeeds on a full disk. Raises `OSError`.
    """
    marker = campaign / PRUNED
    if (campaign / CAMPAIGN).is_file():
        (campaign / CAMPAIGN).replace(marker)
    elif not os.path.lexists(marker):
        marker.touch(exist_ok=False)
    delete(of_campaign(campaign))
    if os.listdir(campaign) == [PRUNED]:
        delete([marker, campaign])


def _is_run(directory: Path) -> bool:
    """Return whether it is a run, the draft of one, or a copy of one that replaced a link."""
    if not re.fullmatch(_JOB_DIRECTORY, directory.name):
        return False
    names = set(os.listdir(directory))  # empty if a process was killed while it created or deleted the run
    return not names or not names.isdisjoint(("job.json", f"job.json{store.TEMPORARY}", "row.json", store.DEFINITION))


def _entries(directory: Path) -> dict[str, os.DirEntry[str]]:
    with os.scandir(directory) as entries:
        return {entry.name: entry for entry in entries}


def _regular_files(entries: dict[str, os.DirEntry[str]], names: Iterable[str]) -> list[Path]:
    """Return our regular files with these names, and the temporary files that a killed process left of them."""
    paths = []
    for name in names:
        mark = _MARKS.get(name) or _MARKS.get(os.path.splitext(name)[1])
        for suffix in ("",) if name in _WRITTEN_IN_PLACE else (store.TEMPORARY, ""):
            entry = entries.get(name + suffix)
            if entry and entry.is_file(follow_symlinks=False) and (mark is None or _has_mark(entry.path, mark)):
                paths.append(Path(entry.path))
    return paths


def _has_mark(path: str, mark: bytes) -> bool:
    """Return whether the file begins like that. A temporary file may also be empty."""
    with suppress(OSError), open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        head = file.read(_MARK_BYTES)
        return bool(re.match(mark, head)) or (not head and path.endswith(store.TEMPORARY))
    return False


def _of_nodes(run: Path, names: Collection[str]) -> list[Path]:
    """Return what the run left in the directories of its nodes."""
    test = read_test(run)
    if isinstance(test.nodes, list):
        nodes = [name for name in names if name in test.nodes]
    else:
        nodes = [name for name in names if re.fullmatch(r"n\d+", name) and store.HISTORY in names]
    present = list_node_files(run, nodes)
    if test.environment == "sim":
        written = {path for node in nodes for path in (node, f"{node}/{_TRACE}") if not (run / path).is_symlink()}
    elif (listed := read_json(run / store.NODE_FILES, list[str])) is not None:
        written = set(listed)
    else:  # once the history is gone, the list has been used and deleted
        written = {path for path in present if store.HISTORY in names and _is_usual(run, path)}
    holding_others = {str(parent) for path in present if path not in written for parent in Path(path).parents}
    return [run / path for path in reversed(present) if path in written and path not in holding_others]


def _is_usual(run: Path, path: str) -> bool:
    """Return whether a node wrote the file, for a run without a list: one of an old version, or one that was killed.

    A system may give its data any name, so data also counts if it was modified while the run was in progress.
    """
    _, *parts = path.split("/")
    if (run / path).is_symlink():
        return False
    if len(parts) < 2:
        return not parts or parts[0] in _USUAL_NODE_FILES
    if parts[0] != "data":
        return False
    if (run / path).is_dir() or re.fullmatch(_RAFT_DATA, "/".join(parts[1:])):
        return True
    with suppress(FileNotFoundError):
        began, modified, ended = ((run / name).stat().st_mtime_ns for name in (store.DEFINITION, path, store.RESULTS))
        return began < modified <= ended
    return False
