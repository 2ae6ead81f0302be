"""The cache of downloaded packages and booted images.

An entry is a directory that appears atomically, with a checksum of its files. If they no longer match it, as after a
power failure or a partial clean-up, the entry is built again. An entry also has a mark with its name, so that a copy or
another directory of the user is never evicted.
"""

from __future__ import annotations

import fcntl
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from zlib import crc32

from splitbrain.harness.errors import UsageError
from splitbrain.harness.store import Say

_CHECKSUM = "checksum"
_MARK = ".splitbrain-owner"
_BLOCK_BYTES = 1 << 20


def cache_directory() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "splitbrain", "vm").absolute()


def ensure_cached(
    name: str, build: Callable[[Path], None], say: Say, is_complete: Callable[[], bool] = lambda: True
) -> Path:
    """Return an entry, which `build` fills unless it is intact and complete. Parallel runs wait for one of them."""
    path = cache_directory() / name

    def is_usable() -> bool:
        return _is_intact(path) and is_complete()

    try:
        if not is_usable():
            path.parent.mkdir(0o700, parents=True, exist_ok=True)
            with (path.parent / "lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)  # this ends, because each step of the lock's holder has a timeout
                if not is_usable():
                    _build_entry(path, build, say)
        os.utime(path)  # the least recently used images are evicted
    except OSError as error:
        raise UsageError(f"--env vm: {path} cannot be built: {error}; XDG_CACHE_HOME can name another place") from None
    return path


def list_entries(pattern: str) -> list[Path]:
    """Return the entries whose names match the pattern, and that splitbrain has built under those names."""
    return [path for path in cache_directory().glob(pattern) if _is_marked(path)]


def _is_marked(entry: Path) -> bool:
    try:
        return not entry.is_symlink() and (entry / _MARK).read_bytes() == os.fsencode(entry.name)
    except OSError:
        return False


def _build_entry(path: Path, build: Callable[[Path], None], say: Say) -> None:
    if os.path.lexists(path):
        say(f"{path} is damaged or incomplete, so it is built again")
        _remove(path)

    draft = path.with_name("draft")
    _remove(draft)  # a build that was killed leaves one
    try:
        draft.mkdir()
        build(draft)
        (draft / _MARK).write_text(path.name, encoding="utf-8")
        (draft / _CHECKSUM).write_bytes(_compute_checksum(draft))
        draft.rename(path)
    finally:
        shutil.rmtree(draft, ignore_errors=True)  # it may be what has filled the disk


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _is_intact(entry: Path) -> bool:
    try:
        return (entry / _CHECKSUM).read_bytes() == _compute_checksum(entry)
    except OSError:
        return False


def _compute_checksum(entry: Path) -> bytes:
    """Return a CRC of all names, links and contents. Every run reads them, so a cryptographic hash would be slow."""
    crc = 0
    for path in sorted(entry.rglob("*")):
        if path == entry / _CHECKSUM:
            continue
        crc = crc32(bytes(path.relative_to(entry)), crc)
        if path.is_symlink():
            crc = crc32(bytes(path.readlink()), crc)
        elif path.is_file():
            with path.open("rb") as file:
                while block := file.read(_BLOCK_BYTES):
                    crc = crc32(block, crc)
    return b"%08x" % crc
