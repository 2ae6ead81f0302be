"""Patch the vDSO, through which C code reads clocks and randomness without a system call that a filter could see.

Its functions are replaced by system calls, which the harness answers. Only CLOCK_MONOTONIC is read from memory, because
CPython does that for each lock, and so for each call on a buffered file.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import struct
from contextlib import suppress
from typing import Final

_AT_SYSINFO_EHDR: Final = 33
_CALL_NUMBERS: Final = {"clock_gettime": 228, "gettimeofday": 96, "time": 201, "getrandom": 318}

_monotonic = (ctypes.c_long * 2)()
_stubs: list[mmap.mmap] = []

CLOCK_ADDRESS: Final = ctypes.addressof(_monotonic)
"""Where the harness writes the monotonic time when it answers a sync of C code."""


def get_monotonic_clock() -> int:
    time_ns: int = _monotonic[0] * 10**9 + _monotonic[1]
    return time_ns


def set_monotonic_clock(time_ns: int) -> None:
    _monotonic[0], _monotonic[1] = divmod(time_ns, 10**9)


def _assemble_system_call(number: int) -> bytes:
    return b"\xb8" + struct.pack("=I", number) + b"\x0f\x05\xc3"  # mov eax, number; syscall; ret


def _assemble_clock_gettime() -> bytes:
    """Map a function that reads CLOCK_MONOTONIC from memory, and return the code of a jump to it."""
    fallback = _assemble_system_call(_CALL_NUMBERS["clock_gettime"])
    instructions = (
        b"\x83\xff\x01",  # cmp edi, CLOCK_MONOTONIC
        b"\x74" + bytes([len(fallback)]),  # je past the fallback
        fallback,
        b"\x48\xb8" + struct.pack("=Q", CLOCK_ADDRESS),  # mov rax, address
        b"\x0f\x10\x00",  # movups xmm0, [rax]
        b"\x0f\x11\x06",  # movups [rsi], xmm0
        b"\x31\xc0\xc3",  # xor eax, eax; ret
    )
    _stubs.append(
        stub := mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE, mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
    )
    stub.write(b"".join(instructions))
    return b"\x48\xb8" + struct.pack("=Q", ctypes.addressof(ctypes.c_char.from_buffer(stub))) + b"\xff\xe0"  # jmp rax


def patch(offsets: dict[str, int]) -> None:
    """Overwrite the functions at these offsets from the start of the vDSO. Each has room for 16 bytes.

    Some kernels forbid that. C code then reads the real clock, which the second run of a failing seed reveals.
    """
    get_auxiliary_value = ctypes.CDLL(None).getauxval
    get_auxiliary_value.restype = ctypes.c_ulong
    start = get_auxiliary_value(ctypes.c_ulong(_AT_SYSINFO_EHDR))
    code = {name: _assemble_system_call(number) for name, number in _CALL_NUMBERS.items()}
    with suppress(OSError):  # without executable memory, it is only slower
        code["clock_gettime"] = _assemble_clock_gettime()
    with suppress(OSError), open("/proc/self/mem", "r+b", buffering=0) as memory:
        for name, offset in offsets.items():
            if name in code:
                os.pwrite(memory.fileno(), code[name], start + offset)
