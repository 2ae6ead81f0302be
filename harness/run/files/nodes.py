"""List the files of a run's nodes when it ends, and delete their data, which may be hundreds of megabytes.

The system under test chooses the names of these files, so only this list tells them from files that a user adds later.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.warnings import TEARDOWN, Warnings
from splitbrain.harness.safety.untrusted import is_text
from splitbrain.harness.store import NODE_FILES, save


def remove_node_data(run: Path, nodes: Iterable[str], warnings: Warnings) -> None:
    """Remove the directory `data` of each node, without following symbolic links. Errors are only warnings.

    Call this in the namespace of the nodes: only there may the harness delete the files of their other user ids.
    """
    for data in (run / node / "data" for node in nodes if not (run / node).is_symlink()):
        try:
            if data.is_symlink():
                data.unlink()
            elif data.is_dir():
                shutil.rmtree(data)
        except OSError as error:
            warnings.add(TEARDOWN, f"{data} cannot be removed: {error}", "remove it yourself")


def list_node_files(run: Path, nodes: Iterable[str]) -> list[str]:
    """Return the directories of the nodes and all paths below them, relative to the run. Links are not followed."""
    paths = []
    for node in nodes:
        if not (run / node).is_symlink():
            for parent, directories, files in os.walk(run / node):
                relative = os.path.relpath(parent, run)
                paths += [relative, *(f"{relative}/{name}" for name in (*directories, *files))]
    return sorted(set(paths))


def save_node_files(run: Path, nodes: Iterable[str]) -> None:
    """Save the list. No run fails because of it: without the list, pruning only deletes less."""
    with suppress(EnvironmentFailure):
        save(run / NODE_FILES, list(filter(is_text, list_node_files(run, nodes))))
