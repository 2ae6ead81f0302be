"""Name several Compose files as one system. As in COMPOSE_FILE, colons separate the files that are merged."""

from __future__ import annotations

import re


def split_compose_files(name: str) -> list[str]:
    """Return the files in the name of a system, such as `compose.yaml:test.yml`."""
    return re.split(r"(?:(?<=\.yml)|(?<=\.yaml)):", name)


def join_compose_files(files: object) -> str:
    """Return the name of the system for a path, or for a list of paths."""
    return ":".join(map(str, files if isinstance(files, list | tuple) else [files]))
