"""Replace the clocks that Python code reads. The harness answers C code."""

from __future__ import annotations

import ctypes
import os
import time
from datetime import UTC, datetime, tzinfo
from typing import Any, Final

from . import channel as channel
from . import scheduler
from .patching import replace_functions, replace_method

_TICK_NS: Final = 1000
"""Each reading advances the clock, since programs use readings as unique timestamps and divide by differences."""
_WALL = 0
_MONOTONIC = 1
_WALL_CLOCK_IDS: Final = (time.CLOCK_REALTIME, 5, time.CLOCK_TAI)  # 5 is CLOCK_REALTIME_COARSE

_real = dict(vars(time))
_look_up_real_function = ctypes.CDLL.__getitem__


def _read_clock(clock: int) -> int:
    if clock == _WALL:  # a library may test the monotonic clock when it is imported, but cannot depend on its value
        channel.require_node()
    scheduler.count_busy_work(1)
    scheduler.clock_reads[clock] += 1
    return scheduler.advance_clock(_TICK_NS)


def _read_monotonic_ns() -> int:
    return _read_clock(_MONOTONIC)


def _read_monotonic_s() -> float:
    return _read_clock(_MONOTONIC) / 1e9


def _read_wall_ns() -> int:
    return _read_clock(_WALL) + scheduler.wall_offset_ns


def _read_wall_s() -> float:
    return _read_wall_ns() / 1e9


def _read_by_id_ns(clock_id: int) -> int:
    return _read_wall_ns() if clock_id in _WALL_CLOCK_IDS else _read_monotonic_ns()


def peek_wall_ns() -> int:
    """Return the wall time without advancing the clock."""
    return scheduler.advance_clock() + scheduler.wall_offset_ns


def _sleep(seconds: float) -> None:
    if not seconds >= 0:
        raise ValueError("sleep length must be non-negative")
    deadline_ns = scheduler.compute_deadline(seconds)
    if scheduler.has_passed(deadline_ns):
        scheduler.count_busy_work(scheduler.POLL_COST)
        scheduler.preempt(1)
    while not scheduler.has_passed(deadline_ns):
        scheduler.block(deadline_ns)


def _default_to_now(name: str) -> Any:
    return lambda seconds=None: _real[name](_read_wall_s() if seconds is None else seconds)


def _read_datetime(cls: type[datetime], tz: tzinfo | None = None) -> datetime:
    return cls.fromtimestamp(_read_wall_s(), tz)


def _write_timespec(clock_id: int, address: int) -> int:
    (ctypes.c_long * 2).from_address(address)[:] = list(divmod(_read_by_id_ns(clock_id), 10**9))
    return 0


_clock_gettime = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_int, ctypes.c_void_p)(_write_timespec)


def _look_up_function(library: ctypes.CDLL, name: str) -> Any:
    """Return a function of a C library. Programs that call `clock_gettime` through ctypes do so very often."""
    function: Any = _look_up_real_function(library, name)
    return type(function)(ctypes.cast(_clock_gettime, ctypes.c_void_p).value) if name == "clock_gettime" else function


def _read_process_times() -> os.times_result:
    seconds = _read_monotonic_s()
    return os.times_result((seconds, 0.0, 0.0, 0.0, seconds))


def install() -> None:
    functions = {
        "time": _read_wall_s,
        "time_ns": _read_wall_ns,
        "clock_gettime": lambda clock_id: _read_by_id_ns(clock_id) / 1e9,
        "clock_gettime_ns": _read_by_id_ns,
        "sleep": _sleep,
        "strftime": lambda pattern, when=None: _real["strftime"](pattern, when or time.localtime()),
        "asctime": lambda when=None: _real["asctime"](when or time.localtime()),
    }
    for name in ("monotonic", "perf_counter", "process_time", "thread_time"):
        functions |= {name: _read_monotonic_s, f"{name}_ns": _read_monotonic_ns}
    replace_functions(time, functions | {name: _default_to_now(name) for name in ("gmtime", "localtime", "ctime")})
    replace_functions(os, {"times": _read_process_times})
    replace_method(ctypes.CDLL, "__getitem__", _look_up_function)
    replace_method(datetime, "now", classmethod(_read_datetime))
    replace_method(datetime, "utcnow", classmethod(lambda cls: _read_datetime(cls, UTC).replace(tzinfo=None)))
