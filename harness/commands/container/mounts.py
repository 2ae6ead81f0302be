"""Choose the directories that the container shares with this machine: the working directory, and what a command names.

Each has the same path on both sides, so that the paths and commands that splitbrain prints are true on this machine.
"""

from __future__ import annotations

import csv
import io
import os
import tomllib
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.commands.container.arguments import pair_with_flags
from splitbrain.harness.errors import UsageError
from splitbrain.harness.store import LINKS

_CREATED_DIRECTORY_FLAGS = frozenset({"--store", "--to"})
_OUTPUT_FLAGS = frozenset({"--archive", "--bug-report", "--directory", "--output", "--pytest", "--write-baseline"})
_TEXT_FLAGS = frozenset({"--client", "--on-failure", "--tuning"})
"""A path in one of these values may well be that of a program in the image."""

_STORE_DEPTH = 4
"""How far below its store a path can be, as in `store/campaign/run/shrunk/artefact.json`."""

_IMAGE_PATHS = tuple(
    map(Path, ("/bin", "/dev", "/etc", "/lib", "/proc", "/sbin", "/sys", "/var/tmp", "/opt/splitbrain"))
) + tuple(Path("/usr", name) for name in ("bin", "lib", "sbin", "local/bin", "local/lib"))
"""What the container needs of its own, so that no mount may cover it."""
_TMP = Path("/tmp")


class Mount(NamedTuple):
    """A file or a directory of this machine, and its path in the container. They differ only by symbolic links."""

    source: Path
    target: Path
    is_writable: bool

    def format(self) -> str:
        """Return the value of Docker's `--mount`, which is a line of CSV."""
        fields = ["type=bind", f"source={self.source}", f"target={self.target}"]
        line = io.StringIO()
        csv.writer(line).writerow(fields if self.is_writable else [*fields, "readonly"])
        return line.getvalue().removesuffix("\r\n")


def select_mounts(arguments: Sequence[str], requested: Sequence[Path]) -> list[Mount]:
    """Return the mounts for a command with these arguments, and for `--mount`. Parents precede their children.

    Creates the store and the directory for reports if they are outside the working directory. Raises `UsageError`.
    """
    for path in requested:
        if not os.path.exists(path):
            raise UsageError(f"--mount {path}: no such file or directory")
    shared = [(path, True) for path in (Path.cwd(), *requested)]
    for flag, word in [(None, "store"), *pair_with_flags(arguments)]:  # the default store may be a symbolic link
        shared += _find_shared_paths(flag, word)

    mounts = {
        Mount(path.resolve(), target, is_writable)
        for path, is_writable in shared
        for target in (path.resolve(), Path(os.path.abspath(path)))
    }
    selected = _drop_covered(mounts)
    for mount in selected:
        if _covers_image(mount.target):
            raise UsageError(f"{mount.target}: it would hide the container's own files; use a directory below it")
    return selected


def _find_shared_paths(flag: str | None, word: str) -> Iterator[tuple[Path, bool]]:
    """Yield what must be shared for one word of the command, and whether it must be writable."""
    if flag in _CREATED_DIRECTORY_FLAGS:
        yield _create_if_outside(flag, Path(word)), True
    elif flag in _OUTPUT_FLAGS:
        yield next(parent for parent in Path(os.path.abspath(word)).parents if os.path.isdir(parent)), True
    elif flag not in _TEXT_FLAGS:
        for path in _find_inputs(word):
            yield _choose_surroundings(path)
            if os.path.islink(path):
                yield _choose_surroundings(path.resolve())


def _create_if_outside(flag: str, directory: Path) -> Path:
    """Return the directory after creating it, or the working directory if that contains it."""
    if Path(os.path.realpath(directory)).is_relative_to(Path.cwd()) and not directory.is_absolute():
        return Path.cwd()
    try:
        directory.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UsageError(f"{flag} {directory}: {error.strerror}; name a writable directory") from error
    return directory


def _find_inputs(word: str) -> list[Path]:
    """Return the existing paths that a word names, as in `kv.py`, `a.py,b.py` or `kv.py:Kv`, and the code of a plan."""
    if os.path.isfile(word) and word.endswith(".toml"):
        names = [word, *_read_code_names(Path(word))]
    else:
        names = [word] if os.path.exists(word) else word.split(",")
    candidates = (name if os.path.exists(name) else name.rpartition(":")[0] for name in names)
    return [Path(name) for name in candidates if os.path.isfile(name) or os.path.isdir(name)]


def _read_code_names(plan: Path) -> list[str]:
    """Return the systems and workloads that a plan or a scenario names. The inner command reports any errors in it."""
    try:
        table = tomllib.loads(plan.read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return []
    sections = [section for section in (table, *table.values()) if isinstance(section, dict)]
    values = [section.get(key) for section in sections for key in ("system", "workload")]
    names = [name for value in values for name in (value if isinstance(value, list) else [value])]
    return [name for name in names if isinstance(name, str)]


def _choose_surroundings(path: Path) -> tuple[Path, bool]:
    """Return what to share for an input: a run needs its store, and an adapter may read the files beside it."""
    absolute = Path(os.path.abspath(path))
    if store := next(filter(_is_store, absolute.parents[:_STORE_DEPTH]), None):
        return store, True
    if path.is_dir():
        return path, True  # `report` writes into a run
    is_needed_by_image = absolute.parent == _TMP or _covers_image(absolute.parent)
    return (path if is_needed_by_image else absolute.parent), False


def _is_store(directory: Path) -> bool:
    return os.path.isfile(directory / "catalogue.sqlite") or all(os.path.islink(directory / name) for name in LINKS)


def _covers_image(directory: Path) -> bool:
    return any(path.is_relative_to(directory) for path in _IMAGE_PATHS)


def _drop_covered(mounts: Iterable[Mount]) -> list[Mount]:
    """Return the mounts without those that the container already reaches through another, with the same rights."""
    kept: list[Mount] = []
    for mount in sorted(mounts, key=lambda mount: (mount.target, not mount.is_writable)):
        parents = [other for other in kept if mount.target.is_relative_to(other.target)]
        if not parents:
            kept.append(mount)
            continue
        parent = parents[-1]
        is_behind_link = mount.source != parent.source / mount.target.relative_to(parent.target)
        if mount.is_writable and not parent.is_writable and not is_behind_link:
            kept.append(mount)
    return kept
