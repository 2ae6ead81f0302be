"""Keep the nodes' directories elsewhere during a run, if the store's file system cannot hold sockets.

Docker Desktop and virtual machines share the host's directories through such file systems. The disk layer, the clock
layer and many servers create sockets. The directories keep their paths, since each is covered by a mount.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.agent.mounts import unmount
from splitbrain.harness.environments.local.mounts import bind
from splitbrain.harness.environments.temporary import ScratchDirectory


def can_hold_sockets(directory: Path) -> bool:
    probe = directory / ".probe.sock"
    try:
        os.mknod(probe, stat.S_IFSOCK)  # as `bind` does, but without its limit on the length of the path
        return probe.is_socket()
    except OSError as error:
        return error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EROFS)  # which no staging would cure
    finally:
        with suppress(OSError):
            probe.unlink()


class StagedDirectories:
    """Directories whose files are in a scratch directory until `restore`. Methods raise OSError."""

    def __init__(self, directories: Sequence[Path], prefix: str) -> None:
        self._scratch = ScratchDirectory(prefix)
        self._stages = {directory: self._scratch.path / directory.name for directory in directories}
        for directory, stage in self._stages.items():
            _copy_tree(directory, stage)  # an earlier cluster of the run may have left files
            shutil.rmtree(directory)
            directory.mkdir()
            bind(stage, directory)

    def restore(self) -> None:
        """Move the files back, except for sockets and pipes."""
        try:
            for directory, stage in self._stages.items():
                unmount(directory)
                _copy_tree(stage, directory)
        finally:
            self._scratch.remove()


def _copy_tree(source: Path, target: Path) -> None:
    shutil.copytree(source, target, symlinks=True, copy_function=_copy_if_regular, dirs_exist_ok=True)


def _copy_if_regular(source: str, target: str) -> None:
    if os.path.isfile(source):
        shutil.copy2(source, target)
