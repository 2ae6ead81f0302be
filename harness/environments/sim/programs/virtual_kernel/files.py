"""Replace what would let the real file system into a run: the time of syncs, file times, paths and listing order.

The files themselves are real, so that `mmap` and SQLite work.
"""

from __future__ import annotations

import os
import posixpath
import stat
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from typing import Any, Final, Self

from . import channel as channel
from . import scheduler
from .clocks import peek_wall_ns
from .endpoints import build_error
from .patching import replace_functions
from .polling import to_descriptor

_DAY_NS: Final = 86_400 * 10**9
_REAL_TIMES_NS: Final = range(time.time_ns() - _DAY_NS, time.time_ns() + 365 * _DAY_NS)
"""A file time in this range comes from the real clock. Virtual time begins years before it."""

_real = dict(vars(os))
_real_realpath = posixpath.realpath

_directories: dict[str, str] = {}
"""The path under which programs know each node's directory, by its real path."""
_device: int | None = None
_sync_numbers = count()
_sync_errors: dict[int, int] = {}
_syncing: list[scheduler.Thread] = []


def _sync(name: str, fd: Any) -> None:
    """Wait for the simulated disk, while other threads continue."""
    descriptor = to_descriptor(fd)
    channel.require_node()
    if channel.is_forked_child or stat.S_IFMT(_real["fstat"](descriptor).st_mode) not in (stat.S_IFREG, stat.S_IFDIR):
        _real[name](descriptor)  # the harness answers it, as it does for C code
        return
    copy = _real["dup"](descriptor)  # another thread may close the original
    number = next(_sync_numbers)
    try:
        channel.emit("sync", number, copy, name == "fdatasync")
        while number not in _sync_errors:
            scheduler.wait_in(_syncing, None)
    finally:
        _real["close"](copy)
    if error := _sync_errors.pop(number):
        raise build_error(error)


def _complete_sync(number: int, error: int) -> None:
    _sync_errors[number] = error
    for thread in _syncing:
        scheduler.wake(thread)


def _get_status(path: Any, *, dir_fd: int | None = None, follow_symlinks: bool = True) -> Any:
    """Return the status of a file. A node's file counts as modified when the modification is first seen."""
    if channel.is_preloading and not isinstance(path, int) and not posixpath.isabs(path):
        channel.require_node()
    options = {"dir_fd": dir_fd, "follow_symlinks": follow_symlinks}
    status = _real["stat"](path, **options)
    if status.st_dev != _device or (stat.S_IFMT(status.st_mode) not in (stat.S_IFREG, stat.S_IFDIR)):
        return status
    modified_ns = peek_wall_ns() if status.st_mtime_ns in _REAL_TIMES_NS else status.st_mtime_ns
    accessed_ns = modified_ns if status.st_atime_ns in _REAL_TIMES_NS else status.st_atime_ns
    if modified_ns != status.st_mtime_ns:
        if not _belongs_to_node(path, dir_fd):
            return status
        with suppress(OSError):
            _real["utime"](path, ns=(accessed_ns, modified_ns), **options)
    fields = {name: getattr(status, name) for name in ("st_blksize", "st_blocks", "st_rdev")}
    times_ns = {"st_atime": accessed_ns, "st_mtime": modified_ns, "st_ctime": modified_ns}
    for name, time_ns in times_ns.items():
        fields |= {name: time_ns / 1e9, f"{name}_ns": time_ns}
    return os.stat_result((*status[:7], *(time_ns // 10**9 for time_ns in times_ns.values())), fields)


def _belongs_to_node(path: Any, dir_fd: int | None) -> bool:
    """Return whether a file is in a node's directory. The user's own files may be on the same device."""
    descriptor = _real["dup"](path) if isinstance(path, int) else _real["open"](path, os.O_PATH, dir_fd=dir_fd)
    try:
        real_path = _real["readlink"](f"/proc/self/fd/{descriptor}")
    finally:
        _real["close"](descriptor)
    return bool(_hide_real_path(real_path) != real_path)


def _hide_real_path(path: Any) -> Any:
    text = os.fsdecode(path)
    for real, shown in _directories.items():
        if text == real or text.startswith(f"{real}/"):
            text = shown + text[len(real) :]
    return os.fsencode(text) if isinstance(path, bytes) else text


def _get_directory() -> Any:
    channel.require_node()
    return _hide_real_path(_real["getcwd"]())


class _SortedScan:
    """What `os.scandir` returns, but in the order of the names."""

    def __init__(self, path: Any = ".") -> None:
        with _real["scandir"](path) as scan:
            entries = sorted(scan, key=lambda entry: entry.name)
        if _real["stat"](path).st_dev == _device:
            dir_fd = path if isinstance(path, int) else None
            for entry in entries:
                _get_status(entry.path, dir_fd=dir_fd, follow_symlinks=False)
        self._entries: Iterator[Any] = iter(entries)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return next(self._entries)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        self._entries = iter(())


def install() -> None:
    replacements = {
        "fsync": lambda fd: _sync("fsync", fd),
        "fdatasync": lambda fd: _sync("fdatasync", fd),
        "stat": _get_status,
        "fstat": lambda fd: _get_status(fd),
        "lstat": lambda path, *, dir_fd=None: _get_status(path, dir_fd=dir_fd, follow_symlinks=False),
        "getcwd": _get_directory,
        "getcwdb": lambda: os.fsencode(_get_directory()),
        "listdir": lambda path=".": sorted(_real["listdir"](path)),
        "scandir": lambda path=".": _SortedScan("." if path is None else path),
    }
    replace_functions(os, replacements)
    replace_functions(posixpath, {"realpath": lambda path, **options: _hide_real_path(_real_realpath(path, **options))})
    scheduler.input_handlers["synced"] = _complete_sync


def start(directories: list[str]) -> None:
    """Tell a new process the paths of the nodes' directories."""
    global _device
    _directories.update({os.readlink(path): path for path in directories})
    _device = _real["stat"](directories[0]).st_dev
