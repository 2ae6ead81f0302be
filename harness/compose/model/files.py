"""Look into the team's files that services mount. A mounted directory may be huge, so all searches are bounded."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from splitbrain.harness.compose.model.program import Model

_MAX_ENTRIES = 10_000
_MAX_TEXT_BYTES = 1 << 20
_NOT_FILES = ("dev", "proc", "sys")
"""Monitoring services mount these top-level directories, where a read may block."""


def list_bind_sources(service: Model) -> list[str]:
    """Return the paths on this machine of the service's bind mounts."""
    return [mount["source"] for mount in service.get("volumes", ()) if mount["type"] == "bind"]


def find_bound_path(model: Model, mount: Model) -> str | None:
    """Return the path on this machine for which the mount's volume only stands, if it is such a volume."""
    volume = model.get("volumes", {}).get(mount.get("source"), {})
    options = volume.get("driver_opts", {})
    return options.get("device") if "bind" in options.get("o", "").split(",") else None


def list_mounted(model: Model, service: Model) -> list[str]:
    """Return the paths on this machine of the service's bind mounts, configs and secrets."""
    paths = list_bind_sources(service)
    for section in ("configs", "secrets"):
        definitions = [model[section][use["source"]] for use in service.get(section, ())]
        paths += [definition["file"] for definition in definitions if "file" in definition]
    return paths


def list_entries(root: str) -> Iterator[Path]:
    """Yield the path and what is below it, nearest first, except symbolic links."""

    def walk() -> Iterator[Path]:
        pending = deque([Path(root)])
        while pending:
            path = pending.popleft()
            yield path
            with suppress(OSError), os.scandir(path) as entries:
                pending += [Path(entry.path) for entry in entries if not entry.is_symlink() and entry.name != ".git"]

    return islice(walk(), _MAX_ENTRIES)


def read_texts(roots: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield the path and the content of each text file at or below these paths."""
    for root in sorted(set(roots)):
        for path in list_entries(root):
            if (text := read_text(path)) is not None:
                yield str(path), text


def read_text(path: Path) -> str | None:
    """Return the content of a small text file; None if the path is anything else, or is empty or unreadable."""
    if len(path.parts) > 1 and path.parts[1] in _NOT_FILES:
        return None
    try:
        if not path.is_file() or not 0 < path.stat().st_size <= _MAX_TEXT_BYTES:
            return None
        data = path.read_bytes()
        return None if b"\0" in data else data.decode()
    except (OSError, UnicodeDecodeError):
        return None
