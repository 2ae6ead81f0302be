"""Advise which directories the section should list, so that disk faults reach all data of the nodes."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from splitbrain.harness.compose.guess.draft import format_list
from splitbrain.harness.compose.model.mounts import Storage
from splitbrain.harness.compose.model.project import SECTION
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker.resources import VOLUME
from splitbrain.harness.safety.escape import short


class DataAdvice(NamedTuple):
    """Advice on how disk faults can reach all data."""

    sentence: str
    data: Sequence[str] = ()
    """The directories to add to the key `data`."""
    copied: Sequence[str] = ()
    """The directories to add to the key `copied`."""
    is_problem: bool = False
    """Whether the project itself has to change."""


def advise_on_stray_files(
    stray: Mapping[Node, Sequence[str]], added: Mapping[Node, Sequence[str]], storage: Storage
) -> DataAdvice:
    """Return the advice for nodes that keep these files outside their own volumes.

    `added` has the paths that each node's container has and its image lacks.
    """
    outside = {}
    for node, files in stray.items():
        directories = {_choose_directory(node, PurePosixPath(file), added[node], storage) for file in files}
        if "/" in directories or VOLUME in directories:
            file = min(files, key=lambda path: path.count("/"))
            sentence = f"{node} keeps data in {short(file)}, where no volume can be; move it"
            return DataAdvice(sentence, is_problem=True)
        outside[node] = sorted(directories)
    return _advise_on_directories(outside, storage)


def advise_on_missing_volume(node: Node, storage: Storage) -> DataAdvice:
    """Return the advice for a node that has neither a volume nor stray data."""
    of_other_nodes = [path for paths in storage.data.values() for path in paths]
    if not of_other_nodes or storage.listed:
        hint = "if it stores none with a working client either, leave out disk faults"
        return DataAdvice(f"{node} has no volume, and was not seen to store data; {hint}")
    problem = f"{node} stores no data, but disk faults need a directory in every node"
    return _suggest_data(problem, of_other_nodes[:1], storage)


def _advise_on_directories(outside: Mapping[Node, Sequence[str]], storage: Storage) -> DataAdvice:
    """Return the advice for nodes that keep data in these directories, which are not volumes of their own."""
    node = min(outside)
    directories = [path for paths in outside.values() for path in paths]
    problem = f"{node} keeps data in {short(', '.join(outside[node]))}, which no power failure reaches"

    contents = [_find_content(node, path, storage) for path in directories]
    project, *already_copied = storage.copied
    needed = sorted({os.path.relpath(path, project) for path in contents if path})
    if needed:
        copied = [os.path.relpath(path, project) for path in already_copied] + needed
        problem += f"; if the nodes need the files that are there now, add copied: {format_list(copied)}"
    return _suggest_data(problem, directories, storage)._replace(copied=needed)


def _suggest_data(problem: str, directories: Sequence[str], storage: Storage) -> DataAdvice:
    outermost = {path for path in directories if not any(path.startswith(f"{other}/") for other in directories)}
    paths = sorted(outermost.union(storage.listed))
    sentence = f"{problem}; add this line to {SECTION}: data: {format_list(paths)}"
    return DataAdvice(sentence, data=sorted(outermost.difference(storage.listed)))


def _choose_directory(node: Node, file: PurePosixPath, added: Sequence[str], storage: Storage) -> str:
    """Return the directory that `data` should list for a stray file. `added` has the paths that the image lacks."""
    mount = storage.find_mount(node, str(file))
    if mount is None:
        created = [str(parent) for parent in file.parents if str(parent) in added]
        return created[-1] if created else str(file.parent)  # the last parent is the outermost

    # A mount of the whole project also has its programs, so only the subdirectory with the file counts as data.
    target = PurePosixPath(mount["target"])
    original = storage.find_original(mount)
    project = storage.copied[0]
    has_project = original is not None and project.is_relative_to(original)
    parts = file.relative_to(target).parts
    if has_project and len(parts) > 1:
        return str(target / parts[0])
    return str(target)


def _find_content(node: Node, path: str, storage: Storage) -> Path | None:
    """Return the team's directory at this path, if it has files that the node would no longer get as `data`."""
    mount = storage.find_mount(node, path)
    if mount is None or mount["target"] != path:
        return None
    original = storage.find_original(mount)
    if original is None or original in storage.copied:
        return None
    return original if any(original.glob("*")) else None
