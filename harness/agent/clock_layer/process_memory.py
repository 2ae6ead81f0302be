"""Read and write the memory of a running process. Unlike /proc/PID/mem, this needs only the right to trace it."""

from __future__ import annotations

import ctypes
import errno
import os

from .. import libc

_PROCESS_VM_READV, _PROCESS_VM_WRITEV = 310, 311
_Region = ctypes.c_uint64 * 2


def read_memory(thread: int, address: int, size: int) -> bytes:
    """Return the bytes at an address. Raises OSError, with EFAULT if the process could not read them either."""
    buffer = ctypes.create_string_buffer(size)
    _transfer(_PROCESS_VM_READV, thread, address, buffer)
    return buffer.raw


def write_memory(thread: int, address: int, data: bytes) -> None:
    """Write to an address. Raises OSError, with EFAULT if the process could not write there either."""
    _transfer(_PROCESS_VM_WRITEV, thread, address, ctypes.create_string_buffer(data, len(data)))


def _transfer(number: int, thread: int, address: int, buffer: ctypes.Array[ctypes.c_char]) -> None:
    ours, theirs = _Region(ctypes.addressof(buffer), len(buffer)), _Region(address, len(buffer))
    if libc.system_call(number, thread, ours, 1, theirs, 1, 0) < len(buffer):
        raise OSError(errno.EFAULT, os.strerror(errno.EFAULT))
