"""Install the seccomp filter, which keeps C code inside the simulation."""

from __future__ import annotations

import ctypes
import grp
import os
import pwd
import resource
import struct
from contextlib import suppress
from typing import Final

_SET_NO_NEW_PRIVILEGES: Final = 38
_SECCOMP = 317
_SET_MODE_FILTER = 1
_NEW_LISTENER = 8
_INSTRUCTION_BYTES: Final = 8
_MAX_DESCRIPTORS: Final = 8192

_libc = ctypes.CDLL(None, use_errno=True)


def prepare() -> None:
    """Do what would be refused under the filter, or only works before it."""
    # Otherwise, the first lookup of a user or a group would open a socket to nscd.
    for look_up, number in ((pwd.getpwuid, os.getuid()), (grp.getgrgid, os.getgid())):
        with suppress(KeyError):
            look_up(number)
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard_limit, _MAX_DESCRIPTORS), hard_limit))


def install_filter(program: bytes) -> int:
    """Install a filter on this process and its descendants, and return the descriptor of its listener."""
    code = ctypes.create_string_buffer(program)
    header = struct.pack("HP", len(program) // _INSTRUCTION_BYTES, ctypes.addressof(code))
    _libc.prctl(_SET_NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    listener: int = _libc.syscall(_SECCOMP, _SET_MODE_FILTER, _NEW_LISTENER, header)
    if listener < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return listener
