"""Look into the team's files that services mount. A mounted directory may be huge, so all searches are bounded."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from splitbrain.harness.compose.program import Model

_MAX_ENTRIES = 10_000
_MAX_TEXT_BYTES = 1 << 20
_NOT_FILES = (("dev",), ("proc",), ("sys",))
"""Monitoring services mount these, where a read may block."""


def list_mounted(model: Model, service: Model) -> list[str]:
    """Return the paths on this machine of the service's bind mounts, configs and secrets."""
    paths = [mount["source"] for mount in service.get("volumes", ()) if mount["type"] == "bind"]
    used = [model[part][item["source"]] for part in ("configs", "secrets") for item in service.get(part, ())]
    return [*paths, *(item["file"] for item in used if "file" in item)]


def list_entries(root: str) -> Iterator[Path]:
    """Yield the path and what is below it, nearest first, except symbolic links."""

    def walk() -> Iterator[Path]:
        pending = deque([Path(root)])
        while pending:
            yield (path := pending.popleft())
            with suppress(OSError), os.scandir(path) as entries:
                pending += [Path(entry.path) for entry in entries if not entry.is_symlink() and entry.name != ".git"]

    return islice(walk(), _MAX_ENTRIES)


def read_texts(roots: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield the path and the content of each text file at or below these paths."""
    for path in (path for root in sorted({*roots}) for path in list_entries(root)):
        with suppress(OSError, UnicodeDecodeError):
            if (
                path.parts[1:2] not in _NOT_FILES
                and path.is_file()
                and 0 < path.stat().st_size <= _MAX_TEXT_BYTES
                and b"\0" not in (data := path.read_bytes())
            ):
                yield str(path), data.decode()
