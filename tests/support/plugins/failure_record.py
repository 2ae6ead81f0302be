"""The record of rotated cases that have failed, which `tiers` selects every night until they pass."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

import pytest

DIRECTORY = ".failed-tests"


def name_entry(node_id: str) -> str:
    """Return the name of a case's file. A node id may be too long for a name, and contains slashes."""
    return hashlib.sha256(node_id.encode()).hexdigest()[:32]


class FailureRecord:
    """A directory with one file for each case that has failed and has not passed since.

    Only a file's name counts, and its text tells people the node id. So processes need no lock, a session changes only
    the entries of the cases that it runs, and a damaged file loses nothing.
    """

    def __init__(self, root: Path) -> None:
        self._directory = root / DIRECTORY

    def list_entries(self) -> list[str]:
        """Return the names of all entries. Raises `pytest.UsageError` if the record cannot be read."""
        try:
            return os.listdir(self._directory)
        except FileNotFoundError:
            return []
        except OSError as error:
            advice = "remove it, and run `make test-all` to find the failures again"
            raise pytest.UsageError(f"{self._directory}: {error.strerror}; {advice}") from error

    def has(self, item: pytest.Item) -> bool:
        return os.path.lexists(self._locate(item))

    def add(self, item: pytest.Item) -> None:
        try:
            self._directory.mkdir(exist_ok=True)
            self._locate(item).write_text(f"{item.nodeid}\n", encoding="utf-8")
        except OSError as error:
            item.warn(pytest.PytestWarning(f"a failure of this case cannot be recorded: {error}"))

    def remove(self, item: pytest.Item) -> None:
        try:
            self._locate(item).unlink(missing_ok=True)
        except OSError as error:
            item.warn(pytest.PytestWarning(f"this case cannot be removed from the record of failures: {error}"))

    def _locate(self, item: pytest.Item) -> Path:
        return self._directory / name_entry(item.nodeid)
