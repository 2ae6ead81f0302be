"""Create and enter mount namespaces, and make a mount visible in another namespace. Functions raise OSError."""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Callable
from pathlib import Path

from . import libc

_CLONE_NEWNS = 0x20000
_RECURSIVE_SLAVE = 0x80000 | 0x4000  # MS_SLAVE | MS_REC
_MS_BIND = 0x1000
_REMOUNT_READ_ONLY = _MS_BIND | 0x20 | 0x1 | 0x2 | 0x4  # MS_REMOUNT | MS_RDONLY | MS_NOSUID | MS_NODEV
_MNT_DETACH = 0x2
# These two system calls have the same numbers on all architectures.
_OPEN_TREE = 428
_MOVE_MOUNT = 429
_AT_FDCWD = -100
_OPEN_TREE_CLONE = 0x1
_AT_RECURSIVE = 0x8000
_MOVE_MOUNT_F_EMPTY_PATH = 0x4


def create_private_namespace() -> None:
    """Move this process into a new namespace. It sees later mounts of the machine, but the machine sees none of its."""
    libc.call("unshare", _CLONE_NEWNS)
    libc.call("mount", b"none", b"/", None, _RECURSIVE_SLAVE, None)


def enter_namespace(pid: int) -> None:
    """Move this process, which must have only one thread, into the namespace of another."""
    with open(f"/proc/{pid}/ns/mnt", "rb") as namespace:
        libc.call("setns", namespace.fileno(), _CLONE_NEWNS)


def unmount(target: Path) -> None:
    """Detach the topmost mount at `target`, with all mounts below it."""
    libc.call("umount2", bytes(target), _MNT_DETACH)


def share_mount(path: Path, namespace: int, target: Path | None = None, is_read_only: bool = False) -> None:
    """Mount the directory at `target`, by default the same path, in another namespace, unless it is there already.

    `namespace` is an open descriptor. This needs no mount propagation, so nothing is mounted anywhere else. What is
    mounted below the target stays visible.
    """
    if code := run_in_child(lambda: _attach_copy(path, namespace, target or path, is_read_only)):
        raise OSError(code, f"cannot mount {path} in another namespace: {os.strerror(code)}")


def show_as_init(pid: int, namespace: int) -> None:
    """Show the process as /proc/1 in another namespace, unless an earlier one is shown there."""

    def cover() -> None:
        libc.call("setns", namespace, _CLONE_NEWNS)
        # The earlier process may just have been killed, and then nothing in /proc/1 can be read.
        if all(mount != Path("/proc/1") for mount, _ in list_mounts()):
            libc.call("mount", b"/proc/%d" % pid, b"/proc/1", None, _MS_BIND, None)

    if code := run_in_child(cover):
        raise OSError(code, f"cannot mount /proc/1 in another namespace: {os.strerror(code)}")


def list_mounts(proc: int | None = None) -> list[tuple[Path, str]]:
    """Return the mount point and the type of each file system in this process's namespace.

    `proc` is a descriptor of /proc, for a process that has entered a namespace whose own /proc does not show it.
    """
    path = "/proc/self/mounts" if proc is None else "self/mounts"
    with open(os.open(path, os.O_RDONLY, dir_fd=proc), encoding="utf-8", errors="replace") as table:
        lines = table.read().splitlines()
    fields = (line.split(" ")[1:3] for line in lines)
    return [(Path(re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), path)), kind) for path, kind in fields]


def run_in_child(work: Callable[[], None]) -> int:
    """Call a function that changes namespaces in a child process. Return the errno of its OSError, or 0."""
    if (child := os.fork()) == 0:
        status = errno.EIO
        try:
            work()
            status = 0
        except OSError as error:
            status = error.errno or status
        finally:
            os._exit(status)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    return code if code >= 0 else errno.EPERM  # a seccomp filter may kill instead of refusing


def _attach_copy(path: Path, namespace: int, target: Path, is_read_only: bool) -> None:
    copy = libc.system_call(_OPEN_TREE, _AT_FDCWD, bytes(path), _OPEN_TREE_CLONE)
    proc = os.open("/proc", os.O_PATH)
    libc.call("setns", namespace, _CLONE_NEWNS)
    target = target.resolve()
    if target.stat().st_dev == os.fstat(copy).st_dev:
        return
    below = {mount for mount, _ in list_mounts(proc) if target in mount.parents}
    trees = {
        mount: libc.system_call(_OPEN_TREE, _AT_FDCWD, bytes(mount), _OPEN_TREE_CLONE | _AT_RECURSIVE)
        for mount in below
        if below.isdisjoint(mount.parents)
    }
    for mount, tree in {target: copy, **trees}.items():
        if not mount.exists():
            mount.parent.mkdir(parents=True, exist_ok=True)
            if stat.S_ISDIR(os.fstat(tree).st_mode):
                mount.mkdir()
            else:
                mount.touch()
        libc.system_call(_MOVE_MOUNT, tree, b"", _AT_FDCWD, bytes(mount), _MOVE_MOUNT_F_EMPTY_PATH)
    if is_read_only:
        libc.call("mount", None, bytes(target), None, _REMOUNT_READ_ONLY, None)
