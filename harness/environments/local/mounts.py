"""The mounts of `local` nodes: a private /tmp for each node, and a path by which any user reaches its directory.

All of them are inside the namespace of `namespaces`, so the machine sees none, and they vanish with the run.
"""

from __future__ import annotations

import os
import stat
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.agent import libc
from splitbrain.harness.agent.mounts import unmount

_TMP = Path("/tmp")
_MACHINE_TMP = _TMP / ".splitbrain-machine"
"""Where a node sees the machine's own /tmp."""
_ALIAS_MOUNT_POINTS = (Path("/mnt"), Path("/media"), Path("/srv"), Path("/opt"))

_CLONE_FS = 0x200
_CLONE_NEWNS = 0x20000
_RECURSIVE_BIND = 0x1000 | 0x4000  # MS_BIND | MS_REC
_RECURSIVE_PRIVATE = 0x40000 | 0x4000  # MS_PRIVATE | MS_REC


class PrivateTmp:
    """A mount namespace whose /tmp is a new tmpfs, until `close`. Methods raise OSError if the kernel refuses.

    The program, the run directory or the adapter's files may be in the machine's /tmp, so its entries stay visible.
    Call the constructor and `show_machine_entries` in a thread that ends afterwards: they move it into the namespace.
    """

    def __init__(self) -> None:
        self._shown: set[tuple[str, int]] = set()
        """The name and inode of each entry that has been added. One that the node has removed does not come back."""
        self._lock = threading.Lock()
        libc.call("unshare", _CLONE_NEWNS)
        _mount("none", Path("/"), flags=_RECURSIVE_PRIVATE)
        machine_tmp = os.open(_TMP, os.O_PATH)
        try:
            _mount("splitbrain", _TMP, "tmpfs", options="mode=1777")
            _MACHINE_TMP.mkdir()
            _mount(f"/proc/self/fd/{machine_tmp}", _MACHINE_TMP, flags=_RECURSIVE_BIND)
        finally:
            os.close(machine_tmp)
        unmount(_MACHINE_TMP)  # only the copy of the new tmpfs, which covers the machine's /tmp here too
        # An open descriptor keeps the namespace, and so the files, while neither the node nor its agent runs.
        self._namespace = os.open("/proc/thread-self/ns/mnt", os.O_RDONLY)

    def show_machine_entries(self) -> None:
        """Add the entries of the machine's /tmp, except where the node has an entry of the same name.

        Sockets are left out: they belong to other servers, and a stale one would keep the node from binding its own.
        """
        libc.call("unshare", _CLONE_FS)
        libc.call("setns", self._namespace, _CLONE_NEWNS)
        with self._lock:
            entries = {(entry.name, entry.inode()) for entry in os.scandir(_MACHINE_TMP)}
            for name, _ in entries - self._shown:
                with suppress(OSError):  # it has just been removed, or the node has an entry of that name
                    _show_entry(_MACHINE_TMP / name, _TMP / name)
            self._shown = entries

    def command_prefix(self) -> list[str]:
        """Return the command prefix that runs a program in the namespace, in the current directory."""
        return ["nsenter", f"--mount=/proc/{os.getpid()}/fd/{self._namespace}", "unshare", f"--wd={Path.cwd()}"]

    def close(self) -> None:
        """Release the namespace. Its files are deleted when its last process exits."""
        os.close(self._namespace)


def _show_entry(source: Path, target: Path) -> None:
    """Mount a directory, so that paths below it stay the same. Link a file, so that the node can still replace it."""
    mode = source.lstat().st_mode
    if stat.S_ISDIR(mode):
        if target.is_mount() and not target.stat().st_nlink:  # the machine's directory was removed and created again
            unmount(target)
            target.rmdir()
        target.mkdir()
        try:
            _mount(str(source), target, flags=_RECURSIVE_BIND)
        except OSError:  # the kernel limits the number of mounts
            target.rmdir()
            target.symlink_to(source)
    elif stat.S_ISLNK(mode):
        target.symlink_to(source.readlink())
    elif not stat.S_ISSOCK(mode):
        target.symlink_to(source)


def is_reachable_by_all(directory: Path) -> bool:
    """Return whether every user may pass through all parents of the directory."""
    return all(parent.stat().st_mode & stat.S_IXOTH for parent in directory.parents)


def mount_aliases(directories: Sequence[Path]) -> Path | None:
    """Mount each directory, under its own name, in a directory that every user can reach, and return that.

    It covers an empty directory of the machine, so that nothing is created there. Returns None if there is none.
    """
    parent = next((path for path in _ALIAS_MOUNT_POINTS if _is_empty_directory(path)), None)
    if parent is not None:
        _mount("splitbrain", parent, "tmpfs", options="mode=0755")
        for directory in directories:
            (parent / directory.name).mkdir()
            _mount(str(directory), parent / directory.name, flags=_RECURSIVE_BIND)
    return parent


def bind(source: Path, target: Path) -> None:
    """Show the directory `source` at `target`."""
    _mount(str(source), target, flags=_RECURSIVE_BIND)


def _is_empty_directory(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir() and os.access(path, os.R_OK) and not any(path.iterdir())


def _mount(source: str, target: Path, file_system: str = "", flags: int = 0, options: str = "") -> None:
    libc.call("mount", os.fsencode(source), bytes(target), file_system.encode(), flags, options.encode())
