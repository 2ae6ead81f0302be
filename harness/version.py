"""The version of splitbrain, made of the next release number, the commit time and the commit hash.

A build of a later commit therefore installs as an upgrade, and records show which commit wrote them.
"""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

_NEXT_RELEASE = "0.3.0"
_GIT_TIMEOUT_S = 60
"""Generous, since a run that lost its version on a busy machine would seem to come from other code."""
_ROOT = Path(__file__).resolve().parent.parent
_PACKAGED_PATHS = ("pyproject.toml", "checkers", "harness", "raft_impl", "src", "docker")
_VERSION_FILE = Path(__file__).with_name("VERSION")
"""Only an installed package has this file. Reading the package metadata instead would take longer than a command."""


def _detect_version() -> str:
    """Return the version of the running code: from git in a checkout, else from the file written at build time."""
    if (commit := _read_last_commit()) is not None:
        return _format_version(*commit)
    return _VERSION_FILE.read_text() if _VERSION_FILE.exists() else f"{_NEXT_RELEASE}.dev0"


def version_to_build() -> str:
    """Return the version for a package built from these files.

    If there is no commit, or the checkout is dirty, the version has the modification time of the newest file.
    """
    seconds, commit = _read_last_commit() or (0, "")
    if not commit or commit.endswith(".dirty"):
        files = (file for name in _PACKAGED_PATHS for file in [_ROOT / name, *(_ROOT / name).rglob("*")])
        newest = max(file.stat().st_mtime for file in files if file.is_file() and "__pycache__" not in file.parts)
        seconds = max(seconds, int(newest))
    return _format_version(seconds, commit)


def _format_version(seconds: int, commit: str) -> str:
    """Return the development version for a commit time, with the commit's hash appended if it is known."""
    stamp = time.strftime("%Y%m%d%H%M%S", time.gmtime(seconds))
    return f"{_NEXT_RELEASE}.dev{stamp}+g{commit}" if commit else f"{_NEXT_RELEASE}.dev{stamp}"


def _read_last_commit() -> tuple[int, str] | None:
    """Return the time and short hash of HEAD, such as `1a2b3c4`, or `1a2b3c4.dirty` if files have been modified.

    Return None if this is not a git checkout, or if git fails.
    """
    # A simulated adapter may import the test API from its test module, and cannot start git.
    if not (_ROOT / ".git").exists() or "virtual_kernel" in sys.modules:
        return None
    # Take no locks: many runs may call this while a user commits. `git describe` would read the whole history.
    git = ["git", "--no-optional-locks", "-C", str(_ROOT)]
    status = [*git, "status", "--porcelain=v2", "--branch", "--no-ahead-behind", "--untracked-files=no"]
    date = [*git, "log", "-1", "--format=%ct"]
    try:
        # Run both concurrently, since every command waits for them.
        with subprocess.Popen(date, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as date_process:
            try:
                status_result = subprocess.run(
                    status, capture_output=True, text=True, timeout=_GIT_TIMEOUT_S, check=True
                )
                seconds = int(date_process.communicate(timeout=_GIT_TIMEOUT_S)[0])
            finally:
                date_process.kill()
    except (OSError, subprocess.SubprocessError, ValueError):
        return None
    lines = status_result.stdout.splitlines()
    commit = lines[0].removeprefix("# branch.oid ")[:7]
    return seconds, commit if all(line.startswith("#") for line in lines) else f"{commit}.dirty"


VERSION = __version__ = _detect_version()
