"""The page that a node's processes share with the daemon: how their clocks are skewed, and what they have read."""

from __future__ import annotations

import ctypes
import fcntl
import math
import mmap
import os
import time
from typing import NamedTuple, TypedDict

from .. import libc
from .skew import DRIFT_UNIT, NS_PER_S, Skew
from .stub_x86_64 import CODE, SYMBOLS

PAGE_SIZE = 4096
MMAP = 9
MAP_FIXED = 0x10

REALTIME = 0
MONOTONIC = 1
_MONOTONIC_RAW = 4
_REALTIME_COARSE = 5
_MONOTONIC_COARSE = 6
_BOOTTIME = 7
_REALTIME_ALARM = 8
_BOOTTIME_ALARM = 9
_TAI = 11
WALL_CLOCKS = (REALTIME, _REALTIME_COARSE, _REALTIME_ALARM, _TAI)
MONOTONIC_CLOCKS = (MONOTONIC, _MONOTONIC_COARSE, _MONOTONIC_RAW, _BOOTTIME, _BOOTTIME_ALARM)
_BASE_CLOCKS = {
    _REALTIME_COARSE: REALTIME,
    _REALTIME_ALARM: REALTIME,
    _MONOTONIC_COARSE: MONOTONIC,
    _BOOTTIME_ALARM: _BOOTTIME,
}
"""Clocks that show the time of another one, and so must have exactly its skew."""

_NS_PER_MS = 10**6
_MIN_WALL_NS = 86_400 * NS_PER_S
"""A day after the epoch, which is not negative in any time zone."""
_MAX_WALL_NS = 2**63 - 30 * 365 * 86_400 * NS_PER_S
"""Thirty years before 64 bits of nanoseconds overflow. Linux does not let its own clock be set later either."""
_MIN_RATE = 1e-6
_MAX_RATE = 1e6

# The constants and structures of stub.c.
_CLOCK_COUNT = 12
_SETTING_COUNT = 8
_WALL_CLOCK = 1
_MONOTONIC_CLOCK = 2
_SKEWED_MONOTONIC_CLOCK = 3
_Pair = ctypes.c_int64 * 2


class _Setting(ctypes.Structure):
    _fields_ = (
        ("last_skewed", _Pair),
        ("last_true", _Pair),
        ("wall_reads", ctypes.c_int64),
        ("monotonic_reads", ctypes.c_int64),
        ("skews", ctypes.c_int64 * len(Skew._fields) * _CLOCK_COUNT),
    )


class _Page(ctypes.Structure):
    _fields_ = (
        ("generation", ctypes.c_int64),
        ("padding", ctypes.c_int64),
        ("settings", _Setting * _SETTING_COUNT),
        ("highest_ns", ctypes.c_int64 * _CLOCK_COUNT),
        ("kinds", ctypes.c_uint8 * _CLOCK_COUNT),
        ("needs_system_call", ctypes.c_uint8 * _CLOCK_COUNT),
    )


class Evidence(TypedDict):
    """What the node has read since its clock was set."""

    wall_reads: int
    monotonic_reads: int
    off_ns: int | None
    """How far the last wall time was from the true one. After only monotonic reads, how far it would be now."""
    shown_ns: int | None
    """The last wall time. Under a strobe, the last wrong one, if there was any."""
    time_ns: int | None
    """The true monotonic time at which `off_ns` applied."""


class Generation(NamedTuple):
    """One setting of the clocks."""

    number: int
    skews: dict[int, Skew]
    """By clock. It has the clocks that can be skewed."""


def link_stub(vdso_clock_gettime: int) -> bytes:
    """Return the stub's code for a process in which the true `clock_gettime` has that address."""
    code = bytearray(CODE)
    ctypes.c_uint64.from_buffer(code, SYMBOLS["vdso_clock_gettime"]).value = vdso_clock_gettime
    return bytes(code)


class SharedPage:
    """The daemon's view of the page. It runs its own copy of the stub, for the reads that it answers itself.

    Only one thread may set the clock and read the evidence. The node can write to the page, so `current` is what
    the daemon relies on.
    """

    def __init__(self, skews_monotonic: bool, vdso_clock_gettime: int) -> None:
        self.descriptor = os.memfd_create("splitbrain-clock", os.MFD_CLOEXEC | os.MFD_ALLOW_SEALING)
        os.ftruncate(self.descriptor, PAGE_SIZE)
        fcntl.fcntl(self.descriptor, fcntl.F_ADD_SEALS, fcntl.F_SEAL_SHRINK | fcntl.F_SEAL_GROW | fcntl.F_SEAL_SEAL)
        stub = _map_stub(link_stub(vdso_clock_gettime), self.descriptor)
        self._page = _Page.from_address(stub + PAGE_SIZE)
        pointer = ctypes.c_void_p
        self._clock_gettime = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_int, pointer)(
            stub + SYMBOLS["skewed_clock_gettime"]
        )
        self._copy_reading = ctypes.CFUNCTYPE(None, pointer, pointer)(stub + SYMBOLS["copy_reading"])

        for clock in WALL_CLOCKS:
            self._page.kinds[clock] = _WALL_CLOCK
        for clock in MONOTONIC_CLOCKS:
            self._page.kinds[clock] = _SKEWED_MONOTONIC_CLOCK if skews_monotonic else _MONOTONIC_CLOCK
        self.skewed_clocks = WALL_CLOCKS + (MONOTONIC_CLOCKS if skews_monotonic else ())
        self.current = Generation(0, dict.fromkeys(self.skewed_clocks, Skew()))
        self._start_ns = self._earlier_reads = 0
        self.set_clock()

    def set_clock(self, offset_ms: float = 0.0, rate: float = 1.0, strobe_ms: float = 0.0) -> None:
        """Skew the clocks from now on, and forget the evidence. Raises ValueError for an impossible setting.

        The offset is limited to what keeps the wall time between 1970 and 2232.
        """
        if not (math.isfinite(offset_ms) and _MIN_RATE <= rate <= _MAX_RATE and 0 <= strobe_ms < math.inf):
            raise ValueError(f"a clock cannot have the offset {offset_ms} ms, rate {rate} and strobe {strobe_ms} ms")
        drift = round((rate - 1) * DRIFT_UNIT)
        skews = {}
        self._start_ns = time.monotonic_ns()
        for clock in self.skewed_clocks:
            if clock in _BASE_CLOCKS:
                continue
            now_ns = time.clock_gettime_ns(clock)
            if clock in WALL_CLOCKS:
                offset_ns = round(min(max(offset_ms * _NS_PER_MS, _MIN_WALL_NS - now_ns), _MAX_WALL_NS - now_ns))
                skews[clock] = Skew(now_ns, offset_ns, drift, round(min(strobe_ms * _NS_PER_MS, _MAX_WALL_NS)))
            else:  # it continues from where it is
                skews[clock] = Skew(now_ns, self.current.skews[clock].show(now_ns) - now_ns, drift)
        self._publish({clock: skews[_BASE_CLOCKS.get(clock, clock)] for clock in self.skewed_clocks})

    def count_reads(self) -> int:
        """Return how often the node has read a clock, with any setting."""
        recent = sum(int(setting.wall_reads + setting.monotonic_reads) for setting in self._page.settings)
        return self._earlier_reads + recent

    def _publish(self, skews: dict[int, Skew]) -> None:
        setting = _Setting()
        number = self.current.number + 1
        for clock, skew in skews.items():
            setting.skews[clock][:] = skew
        oldest = self._page.settings[number % _SETTING_COUNT]
        self._earlier_reads += oldest.wall_reads + oldest.monotonic_reads
        self._page.settings[number % _SETTING_COUNT] = setting
        self.current = Generation(number, skews)
        self._page.generation = number

    def read_evidence(self) -> Evidence:
        """Return what the node has read since the clock was set."""
        setting = self._page.settings[self.current.number % _SETTING_COUNT]
        skew = self.current.skews[REALTIME]
        evidence = Evidence(wall_reads=0, monotonic_reads=0, off_ns=None, shown_ns=None, time_ns=None)
        for last, is_skewed in ((setting.last_true, False), (setting.last_skewed, True)):
            reading = _Pair()
            self._copy_reading(last, reading)
            shown_ns, elapsed_ns = reading
            if shown_ns:
                evidence["off_ns"] = skew.offset_after(elapsed_ns) if is_skewed else 0
                evidence["shown_ns"] = shown_ns
                evidence["time_ns"] = self._start_ns + elapsed_ns
        # The stub counts a read before it records it, so the counts include the read above.
        evidence["wall_reads"] = setting.wall_reads
        evidence["monotonic_reads"] = setting.monotonic_reads
        if evidence["shown_ns"] is None and evidence["monotonic_reads"]:
            # A correct program may never ask for the wall time. Its other reads prove that it has the stub.
            evidence["time_ns"] = now_ns = time.monotonic_ns()
            evidence["off_ns"] = skew.offset_after(now_ns - self._start_ns)
        return evidence

    def read_for_node(self, clock: int) -> tuple[int, int]:
        """Return seconds and nanoseconds as the node's own read would, and count it as one. Raises OSError."""
        result = _Pair()
        error = -self._clock_gettime(clock, result)
        if error:
            raise OSError(error, os.strerror(error))
        return result[0], result[1]

    def bypass_vdso(self, clock: int) -> None:
        """Let the stub read a true clock with a system call of its own, which the filter does not report."""
        self._page.needs_system_call[clock] = True


def _map_stub(code: bytes, page: int) -> int:
    """Map the stub and the page into this process, and return the address."""
    writable = mmap.PROT_READ | mmap.PROT_WRITE
    address = libc.system_call(MMAP, 0, 2 * PAGE_SIZE, writable, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, -1, 0)
    ctypes.memmove(address, code, len(code))
    libc.call("mprotect", address, PAGE_SIZE, mmap.PROT_READ | mmap.PROT_EXEC)
    libc.system_call(MMAP, address + PAGE_SIZE, PAGE_SIZE, writable, mmap.MAP_SHARED | MAP_FIXED, page, 0)
    return address
