"""Read the vDSO, which is the same in every 64-bit process, and work out how to redirect its clock functions."""

from __future__ import annotations

import ctypes
import errno
import struct
from collections.abc import Iterator, Mapping
from typing import NamedTuple

AT_SYSINFO_EHDR = 33
"""The entry of a process's auxiliary vector that has the address of its vDSO."""
CLOCK_FUNCTIONS = ("clock_gettime", "gettimeofday", "time")
SYSCALL_INSTRUCTION = b"\x0f\x05"

# The fields that are needed of the structures in elf(5).
_FILE_HEADER = struct.Struct("=40xQ12xH2x")  # where the section headers are, and how many
_SECTION_HEADER = struct.Struct("=4xI16xQQI20x")  # type, offset, size, linked section
_SYMBOL = struct.Struct("=I4xQQ")  # name, value, size
_SYMBOL_VALUE_OFFSET = 8
_DYNAMIC_SYMBOLS = 11

_ADDRESS = struct.Struct("=Q")
_MOVE_TO_RAX = b"\x48\xb8"
_JUMP_TO_RAX = b"\xff\xe0"
_JUMP_SIZE = len(_MOVE_TO_RAX) + _ADDRESS.size + len(_JUMP_TO_RAX)


class _Symbol(NamedTuple):
    name: str
    """Without `__vdso_`. Each function has a symbol with that prefix and one without."""
    entry: int
    value: int
    size: int


class Vdso:
    """The vDSO of this process. Offsets count from its start. Raises OSError if it cannot be redirected."""

    def __init__(self) -> None:
        self.own_address, image, headers = _read_image()
        self.size = len(image)
        self._symbols = [symbol for symbol in _read_symbols(image, headers) if symbol.name in CLOCK_FUNCTIONS]
        functions = {symbol.name: symbol for symbol in self._symbols}
        self.clock_gettime_offset = functions["clock_gettime"].value
        # The stub calls only clock_gettime, so the code of the other two is free to be overwritten.
        self._spare = max(functions["gettimeofday"], functions["time"], key=lambda symbol: symbol.size)
        self.syscall_offset = image.find(SYSCALL_INSTRUCTION)
        if self._spare.size < len(CLOCK_FUNCTIONS) * _JUMP_SIZE or self.syscall_offset < 0:
            raise OSError(errno.ENOTSUP, "the kernel's vDSO has an unknown layout")

    def plan_redirection(self, targets: Mapping[str, int]) -> Iterator[tuple[int, bytes]]:
        """Yield what to write at which offset so that looking up a clock function leads to its address in `targets`.

        A symbol points to a jump within the vDSO and not to the target itself, because some parsers of the vDSO abort
        at an address outside it.
        """
        for index, name in enumerate(CLOCK_FUNCTIONS):
            jump = self._spare.value + index * _JUMP_SIZE
            yield jump, _MOVE_TO_RAX + _ADDRESS.pack(targets[name]) + _JUMP_TO_RAX
            for symbol in self._symbols:
                if symbol.name == name:
                    yield symbol.entry + _SYMBOL_VALUE_OFFSET, _ADDRESS.pack(jump)


def find_functions() -> dict[str, int]:
    """Return the offset of each function of the vDSO by its name; none if the kernel has no vDSO."""
    try:
        _, image, headers = _read_image()
    except OSError:
        return {}
    return {symbol.name: symbol.value for symbol in _read_symbols(image, headers)}


def _read_image() -> tuple[int, bytes, int]:
    """Return the address of this process's vDSO, its content, and the offset of its section headers."""
    getauxval = ctypes.CDLL(None).getauxval
    getauxval.restype = ctypes.c_ulong
    if not (address := getauxval(ctypes.c_ulong(AT_SYSINFO_EHDR))):
        raise OSError(errno.ENOTSUP, "the kernel has no vDSO")
    headers, count = _FILE_HEADER.unpack(ctypes.string_at(address, _FILE_HEADER.size))
    return address, ctypes.string_at(address, headers + count * _SECTION_HEADER.size), headers


def _read_symbols(image: bytes, headers: int) -> Iterator[_Symbol]:
    sections = list(_SECTION_HEADER.iter_unpack(image[headers:]))
    for kind, start, table_size, link in sections:
        if kind == _DYNAMIC_SYMBOLS:
            _, names, _, _ = sections[link]
            for entry in range(start, start + table_size, _SYMBOL.size):
                name, value, size = _SYMBOL.unpack_from(image, entry)
                text = image[names + name :].partition(b"\0")[0].decode()
                yield _Symbol(text.removeprefix("__vdso_"), entry, value, size)
