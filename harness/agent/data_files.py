"""Delete and damage the files in a node's data directory, and nothing outside it. The node must be down.

The node, or its setup commands, may have left a way out: a symbolic link, a second hard link, or a mount.
"""

from __future__ import annotations

import filecmp
import os
import re
import shutil
from collections.abc import Collection
from pathlib import Path
from random import Random

from .mounts import list_mounts

TRUNCATE = "truncate"
FLIP = "flip"
DELETE = "delete"
ROLLBACK = "rollback"
KINDS = (TRUNCATE, FLIP, DELETE, ROLLBACK)

ALL_FILES = "**/*"
COPIES_DIRECTORY = ".copies"

# One component of a path, such as `**` or `*.log`, but not "." or "..".
_GLOB_PART = r"\*\*|(?!\.\.?(?:/|$))(?:[\w.?\[\]!+=@-]|\*(?!\*))+"
_MAX_GLOB_LENGTH = 200
_OWN_FILE_SYSTEMS = ("tmpfs", "fuse")
"""Those that the harness may have mounted on the data directory: a small disk, or the disk layer."""
_CHUNK_BYTES = 1 << 20


def is_glob(pattern: object) -> bool:
    """Return whether this is a glob pattern for files that is relative, and never goes up."""
    is_short = isinstance(pattern, str) and len(pattern) <= _MAX_GLOB_LENGTH
    # For example "wal/**/*.log". The last component must not be "**".
    return is_short and re.fullmatch(rf"(?:(?:{_GLOB_PART})/)*(?!\*\*$)(?:{_GLOB_PART})", str(pattern)) is not None


def list_data_paths(paths: Collection[str]) -> list[str]:
    """Return those paths of a node's directory that are below `data`, relative to it."""
    return [path.removeprefix("data/") for path in map(os.path.normpath, paths) if path.startswith("data/")]


class DataFiles:
    """The files below `data` in a node's directory. Methods raise OSError."""

    def __init__(self, directory: Path) -> None:
        self._data = directory.resolve() / "data"
        self._copies = directory / COPIES_DIRECTORY

    def clear(self, kept: Collection[str] = ()) -> int:
        """Delete everything, and return how many files there were. `kept` directories at the top are only emptied."""
        count = len(self._match(ALL_FILES))
        self._data.mkdir(exist_ok=True)
        paths: list[Path] = []
        for path in self._data.iterdir():
            paths += path.iterdir() if path.name in kept else [path]
        for path in paths:
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()
        self.remove_copies()
        return count

    def find(self, kind: str, pattern: str, spared: Collection[str] = ()) -> list[str]:
        """Return the matching files that this kind of damage would change, except the `spared` ones."""
        names = [name for name in self._match(pattern) if name not in spared]
        return names if kind == DELETE else [name for name in names if self._can_change(kind, name)]

    def save_copies(self, pattern: str) -> None:
        """Copy the matching files for a later rollback. The node may be running, and delete them meanwhile."""
        self.remove_copies()
        for name in self._match(pattern):
            (self._copies / name).parent.mkdir(parents=True, exist_ok=True)
            try:
                shutil.copyfile(self._data / name, self._copies / name)
            except FileNotFoundError:
                continue

    def remove_copies(self) -> None:
        shutil.rmtree(self._copies, ignore_errors=True)

    def damage(self, kind: str, pattern: str, seed: int, spared: Collection[str] = ()) -> str | None:
        """Damage one of the files that `find` returns, and describe that. Return None if there is none."""
        if not (names := self.find(kind, pattern, spared)):
            return None
        random = Random(seed)
        name = random.choice(names)
        path = self._data / name
        size = path.stat().st_size
        if kind == DELETE:
            path.unlink()
            return f"deleted {name}, of {size} bytes"
        if kind == ROLLBACK:
            shutil.copyfile(self._copies / name, path)  # into the same inode, which keeps its owner
            return f"rolled back {name}, of {size} bytes, to a copy of {path.stat().st_size}"
        used = _measure_content(path)
        offset = random.randrange(used)
        with path.open("r+b") as file:
            if kind == TRUNCATE:
                file.truncate(offset)
                return f"truncated {name} from {used} to {offset} bytes"
            bit = random.randrange(8)
            os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, offset)[0] ^ 1 << bit]), offset)
            return f"flipped bit {bit} of byte {offset} in {name}"

    def _match(self, pattern: str) -> list[str]:
        """Return the names of the matching regular files whose paths have no symbolic link."""
        self._require_own_directory()
        if not is_glob(pattern):
            raise ValueError(f"{pattern} is not a pattern for files below node.data")
        paths = (path for path in self._data.glob(pattern) if path.resolve() == path and path.is_file())
        names = (str(path.relative_to(self._data)) for path in paths)
        return sorted(name for name in names if name.isprintable())

    def _can_change(self, kind: str, name: str) -> bool:
        path = self._data / name
        copy = self._copies / name
        try:
            if path.stat().st_nlink > 1:  # its other name may be anywhere
                return False
            filecmp.clear_cache()
            return not filecmp.cmp(path, copy, shallow=False) if kind == ROLLBACK else _measure_content(path) > 0
        except FileNotFoundError:
            return False

    def _require_own_directory(self) -> None:
        refusal = "and faults change only the directories that this run has created"
        if self._data.is_symlink():
            raise OSError(f"node.data is a symbolic link, {refusal}")
        for mount, kind in list_mounts():
            if mount.is_relative_to(self._data) and not (mount == self._data and kind.startswith(_OWN_FILE_SYSTEMS)):
                raise OSError(f"{mount} is a mount point, {refusal}")


def _measure_content(path: Path) -> int:
    """Return the size of the file without the zeros at its end. Logs are preallocated, and mostly consist of those."""
    with path.open("rb") as file:
        for offset in reversed(range(0, path.stat().st_size, _CHUNK_BYTES)):
            chunk = os.pread(file.fileno(), _CHUNK_BYTES, offset)
            if chunk != bytes(len(chunk)):
                return offset + len(chunk.rstrip(b"\0"))
    return 0
