"""Run the `splitbrain` command in a process of its own, for tests that start local nodes."""

from __future__ import annotations

import json
import subprocess
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.environments.local import namespaces
from support.processes.preloaded import run_forked

_why_unavailable = cache(namespaces.why_unavailable)


def run_command(directory: Path, *arguments: object) -> subprocess.CompletedProcess[str]:
    """Run `splitbrain` in that directory. Skips the test where local nodes cannot be started."""
    if (reason := _why_unavailable()) is not None:
        pytest.skip(reason)
    return run_forked(*arguments, cwd=directory)


def run_test(directory: Path, adapter: Path | str, options: str) -> dict[str, Any]:
    """Run a test on three local nodes in `directory/run`, and return its results."""
    arguments = ["run", "--system", adapter, "--env", "local", "--nodes", 3, "--directory", "run", *options.split()]
    done = run_command(directory, *arguments)
    results = directory / "run" / "results.json"
    assert results.exists(), done.stdout + done.stderr
    return json.loads(results.read_text())
