"""Adapt the few modules of the standard library for which replacing the lowest modules is not enough.

Import it only after the lowest modules have been replaced.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import ctypes.util
import glob
import io
import logging
import os
import platform
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable, Iterable
from itertools import count
from types import ModuleType, SimpleNamespace
from typing import Any, Final

from . import channel as channel
from .clocks import peek_wall_ns
from .patching import replace_method
from .threads import QuietRLock

_READING_METHODS: Final = ("read", "read1", "readinto", "readinto1", "readline", "peek")
_WRITING_METHODS: Final = ("write", "flush")
_LIBRARY_DIRECTORIES: Final = ("/lib/x86_64-linux-gnu", "/usr/lib/x86_64-linux-gnu", "/usr/lib64", "/usr/lib")

_hashes = count(1)


def _copy_module(module: ModuleType, **replacements: object) -> SimpleNamespace:
    return SimpleNamespace(**vars(module) | replacements)


def _make_logging_invisible() -> None:
    """Let logging neither advance the clock nor preempt threads, so that adding a message does not change a run."""
    vars(logging).update(
        time=_copy_module(time, time=lambda: peek_wall_ns() / 1e9, time_ns=peek_wall_ns),
        threading=_copy_module(threading, RLock=QuietRLock),
        _lock=QuietRLock(),
    )
    for reference in vars(logging)["_handlerList"]:
        reference().createLock()


def _hash_by_first_use(instance: Any) -> int:
    number: int | None = getattr(instance, "_simulated_hash", None)
    if number is None:
        number = instance._simulated_hash = next(_hashes)
    return number


def _make_set_order_stable() -> None:
    """Hash tasks, threads and streams by a counter. Their addresses change with any edit of the program."""
    futures = (asyncio.Future, asyncio.Task, concurrent.futures.Future)
    for cls in (*futures, threading.Thread, asyncio.StreamReader, asyncio.StreamWriter):
        replace_method(cls, "__hash__", _hash_by_first_use)
    original_as_completed = asyncio.as_completed

    def as_completed(fs: Iterable[Any], *, timeout: float | None = None) -> object:
        """Start the coroutines in their order, and not in that of a set."""
        return original_as_completed(list(map(asyncio.ensure_future, dict.fromkeys(fs))), timeout=timeout)

    for module in (asyncio, asyncio.tasks):
        vars(module)["as_completed"] = as_completed


def _add_locks(base: Any, **groups: Iterable[str]) -> type:
    """Return a class of buffered streams with a virtual lock for each group of methods. `close` takes all of them.

    The lock in C belongs to the real thread. If one virtual thread blocked with it, another would get an error.
    """
    methods = {"close": base.close}
    for lock, names in groups.items():
        methods |= {name: _with_lock(methods.get(name) or getattr(base, name), lock) for name in (*names, "close")}
    return type(base.__name__, (base,), methods)


def _with_lock(method: Callable[..., object], name: str) -> Callable[..., object]:
    def call(stream: object, *arguments: object) -> object:
        with vars(stream).get(name) or vars(stream).setdefault(name, QuietRLock()):
            return method(stream, *arguments)

    return call


def _find_library(name: str) -> str | None:
    """Find a shared library without running ldconfig."""
    paths = (path for directory in _LIBRARY_DIRECTORIES for path in sorted(glob.glob(f"{directory}/lib{name}.so.*")))
    return next(map(os.path.basename, paths), None)


def _avoid_helper_programs() -> None:
    """Answer the questions about the machine for which the standard library would start a program."""
    vars(sys)["modules"]["_uuid"] = None
    import uuid

    vars(uuid)["getnode"] = lambda: int.from_bytes(
        b"\2\0" + socket.inet_aton(socket.gethostbyname(socket.gethostname()))
    )
    vars(platform)["_Processor"].get = staticmethod(lambda: "x86_64")
    vars(ctypes.util)["find_library"] = _find_library


def install() -> None:
    _make_logging_invisible()
    _make_set_order_stable()
    _avoid_helper_programs()
    vars(socket)["io"] = _copy_module(
        io,
        BufferedReader=_add_locks(io.BufferedReader, _read_lock=_READING_METHODS),
        BufferedWriter=_add_locks(io.BufferedWriter, _write_lock=_WRITING_METHODS),
        BufferedRWPair=_add_locks(io.BufferedRWPair, _read_lock=_READING_METHODS, _write_lock=_WRITING_METHODS),
    )
    replace_method(ssl.SSLContext, "wrap_socket", lambda *_, **__: channel.refuse("it uses TLS on a blocking socket"))
    vars(sys)["modules"]["uvloop"] = None  # programs that use it only if it is installed fall back on asyncio's loop
