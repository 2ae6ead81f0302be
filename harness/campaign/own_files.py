"""Tell the files that splitbrain wrote from those of a user, so that only the former are ever deleted.

A file is recognised by its exact name and place, or because its run listed it (`run.node_files`). A directory is
deleted only if nothing else is in it, and links are never followed. Each function returns paths in the order in which
to delete them: the files that identify others come last, so that an interrupted deletion can be completed.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.campaign.directory import CAMPAIGN, JOB, PRUNED
from splitbrain.harness.catalogue.facts import read_json, read_test
from splitbrain.harness.run.node_files import list_node_files
from splitbrain.harness.run.shrink import summary as shrink

_RUN_FILES = (
    *(store.HISTORY, store.NODE_FILES, store.ARTEFACT, "output.txt", shrink.SUMMARY, "timeline.txt"),
    *(store.REPORT, store.PAGE, "report.png", "report.svg", store.CHECK_STATE),
    *(store.INTERRUPTED, store.RESULTS, store.DEFINITION, "row.json", "job.json"),
)
_CAMPAIGN_FILES = (
    *("report.md", store.PAGE, "junit.xml", "gate.json", "gate.md"),
    *(store.SUMMARY, "lock", CAMPAIGN),
)
_GATE_IMAGE = r"failure-\d+\.png"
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
    return paths + _regular_files(entries, (name for name in _RUN_FILES if name not in keep))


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
    if not re.fullmatch(rf"\.?{JOB}|latest(\.\d+)?", directory.name):
        return False
    names = set(os.listdir(directory))  # empty if a process was killed while it created or deleted the run
    return not names or not names.isdisjoint(("job.json", f"job.json{store.TEMPORARY}", "row.json", store.DEFINITION))


def _entries(directory: Path) -> dict[str, os.DirEntry[str]]:
    with os.scandir(directory) as entries:
        return {entry.name: entry for entry in entries}


def _regular_files(entries: dict[str, os.DirEntry[str]], names: Iterable[str]) -> list[Path]:
    """Return the regular files with these names, and the temporary files that a killed process left of them."""
    present = (entries.get(name + suffix) for name in names for suffix in (store.TEMPORARY, ""))
    return [Path(entry.path) for entry in present if entry is not None and entry.is_file(follow_symlinks=False)]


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
