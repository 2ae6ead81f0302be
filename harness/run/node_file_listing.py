"""List what is in the directories of a run's nodes when the run ends.

The system under test chooses the names of these files, so only this list tells them from files that a user adds later.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.store import NODE_FILES, save
from splitbrain.harness.untrusted_files import is_text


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
