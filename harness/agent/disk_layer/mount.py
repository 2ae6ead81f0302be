"""Mount a FUSE file system without `fusermount`, and find out beforehand whether that is possible."""

from __future__ import annotations

import errno
import os
import stat
from contextlib import suppress
from pathlib import Path

from .. import libc, mounts

DEVICE = "/dev/fuse"
_MOUNT_FLAGS = 0x2 | 0x4 | 0x400  # MS_NOSUID | MS_NODEV | MS_NOATIME
_MNT_FORCE = 0x1
_TRIAL_TARGET = Path("/dev")
"""A directory that exists wherever the device does. Only the child that makes the trial sees it covered."""


def mount(target: Path) -> int:
    """Cover the directory, and return the descriptor on which the kernel's requests arrive. Raises OSError."""
    device = os.open(DEVICE, os.O_RDWR)
    try:
        _mount_device(device, target)
    except OSError:
        os.close(device)
        raise
    return device


def abort_requests(target: Path) -> None:
    """Fail all requests to the file system, now and later, if this process has the right to."""
    with suppress(OSError):  # the kernel aborts even if it then finds the mount busy
        libc.call("umount2", bytes(target), _MNT_FORCE)


def find_obstacle() -> str | None:
    """Return why this process cannot mount the disk layer and what to do about it, or None if it can."""
    try:
        device = os.open(DEVICE, os.O_RDWR)
    except PermissionError:
        return f"no permission to open {DEVICE}: make it accessible to this user, or give a container --device {DEVICE}"
    except OSError as error:
        return f"cannot open {DEVICE} ({error.strerror}): run `modprobe fuse`, or give a container --device {DEVICE}"
    try:
        code = mounts.run_in_child(lambda: _try_mount(device))
    finally:
        os.close(device)
    if code in (errno.EPERM, errno.EACCES):
        return (
            "no permission to mount a FUSE file system: run as root or in a user namespace, "
            "or give a container --cap-add SYS_ADMIN and --security-opt apparmor=unconfined"
        )
    return f"cannot mount a FUSE file system: {os.strerror(code)}" if code else None


def _mount_device(device: int, target: Path) -> None:
    # With these options any user has access, and the kernel checks it against the modes that the layer reports.
    options = f"fd={device},rootmode={stat.S_IFDIR:o},user_id={os.geteuid()},group_id={os.getegid()}"
    options += ",allow_other,default_permissions"
    libc.call("mount", b"splitbrain", bytes(target), b"fuse.splitbrain", _MOUNT_FLAGS, options.encode())


def _try_mount(device: int) -> None:
    mounts.create_private_namespace()
    _mount_device(device, _TRIAL_TARGET)
