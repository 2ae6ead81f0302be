"""Call functions of the C library, and system calls, for which Python 3.11 has no wrapper."""

from __future__ import annotations

import ctypes
import os
from functools import cache


@cache
def _load_library() -> ctypes.CDLL:
    library = ctypes.CDLL(None, use_errno=True)
    library.syscall.restype = ctypes.c_long
    return library


def call(function: str, *arguments: object) -> int:
    """Call a function that returns -1 and sets errno if it fails. Integers are passed as longs. Raises OSError."""
    values = (ctypes.c_long(argument) if isinstance(argument, int) else argument for argument in arguments)
    result: int = getattr(_load_library(), function)(*values)
    if result == -1:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result


def system_call(number: int, *arguments: object) -> int:
    """Make a system call by its number. Raises OSError."""
    return call("syscall", number, *arguments)
