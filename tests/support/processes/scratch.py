"""Scratch directories whose owners have died."""

import os
from pathlib import Path

from splitbrain.harness.environments.temporary import ScratchDirectory


def abandon(prefix: str, parent: Path) -> Path:
    """Return a scratch directory with a subdirectory, as its owner would leave it if it were killed."""
    scratch = ScratchDirectory(prefix, str(parent))
    (scratch.path / "run").mkdir()
    os.close(scratch._descriptor)
    return scratch.path
