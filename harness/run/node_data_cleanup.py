"""Delete the nodes' data from a run directory. A database may leave hundreds of megabytes there."""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from pathlib import Path

from splitbrain.harness.store import Say


def remove_node_data(run: Path, nodes: Iterable[str], say: Say) -> None:
    """Remove the directory `data` of each node, without following symbolic links. Errors are only reported.

    Call this in the namespace of the nodes: only there may the harness delete the files of their other user ids.
    """
    for data in (run / node / "data" for node in nodes if not (run / node).is_symlink()):
        try:
            if data.is_symlink():
                data.unlink()
            elif data.is_dir():
                shutil.rmtree(data)
        except OSError as error:
            say(f"{data} cannot be removed: {error}")
